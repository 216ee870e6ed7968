package cli

import (
	"fmt"
	"math"
	"strings"
	"sync"
	"time"
)

// tally counts what becomes of the records. The client's goroutine counts answers while another sends.
type tally struct {
	mu       sync.Mutex
	sent     counts
	acked    counts
	failed   int64
	unknown  int64 // of the failed, those that may be stored all the same
	first    int64 // the lowest line that failed
	firstErr error
}

type counts struct{ records, bytes int64 }

func (c *counts) add(bytes int) {
	c.records++
	c.bytes += int64(bytes)
}

func (t *tally) send(bytes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sent.add(bytes)
}

// ack counts an answer and returns whether it was the last one expected.
func (t *tally) ack(bytes int) (last bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.acked.add(bytes)
	return t.waitingLocked() == 0
}

// fail counts a record that will get no acknowledgement.
func (t *tally) fail(line int64, err error, unknown bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.failed++
	if unknown {
		t.unknown++
	}
	if t.firstErr == nil || line < t.first {
		t.first, t.firstErr = line, err
	}
}

func (t *tally) waitingLocked() int64 { return t.sent.records - t.acked.records - t.failed }

// waiting is how many records are neither acknowledged nor failed.
func (t *tally) waiting() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.waitingLocked()
}

// answered is how many records are acknowledged.
func (t *tally) ackedRecords() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.acked.records
}

// progress is a line for a person who looks on.
func (t *tally) progress(took time.Duration) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return fmt.Sprintf("%s, %s, %s waiting", formatRecords(t.acked.records), FormatThroughput(t.acked.bytes, took), formatInt(t.waitingLocked()))
}

// Flow describes an amount of bytes and how fast it went.
func FormatThroughput(bytes int64, took time.Duration) string {
	return fmt.Sprintf("%s, %s/s", FormatBytes(float64(bytes)), FormatBytes(float64(bytes)/max(took.Seconds(), 0.001)))
}

// Share goes on with how much of the whole is done, and how long the rest will take at this pace. It is empty when the
// whole is not known.
func FormatProgress(done, total int64, took time.Duration) string {
	if total <= 0 || done <= 0 {
		return ""
	}
	part := min(float64(done)/float64(total), 1)
	return fmt.Sprintf(", %.0f %%, %.0f s left", math.Floor(100*part), took.Seconds()*(1-part)/part)
}

// amount describes what went through, and how fast, if that took long enough to tell and was not only a few records.
func (c counts) summary(took time.Duration) string {
	if took < time.Second || float64(c.records) < took.Seconds() {
		return FormatBytes(float64(c.bytes))
	}
	return fmt.Sprintf("%s in %.1f s: %s records/s, %s/s", FormatBytes(float64(c.bytes)), took.Seconds(),
		formatInt(int64(float64(c.records)/took.Seconds())), FormatBytes(float64(c.bytes)/took.Seconds()))
}

// Volume writes an amount of bytes in the largest unit of which there is one.
func FormatBytes(bytes float64) string {
	unit := "bytes"
	for _, larger := range []string{"kB", "MB", "GB", "TB"} {
		if bytes < 1000 {
			break
		}
		bytes, unit = bytes/1000, larger
	}
	if unit == "bytes" {
		return FormatCount(int64(math.Round(bytes)), "byte")
	}
	return fmt.Sprintf("%.1f %s", bytes, unit)
}

func formatRecords(n int64) string { return FormatCount(n, "record") }

// Count writes a number of things, of which thing is one.
func FormatCount(n int64, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return formatInt(n) + " " + thing + "s"
}

// grouped writes a number with a comma before every three digits.
func formatInt(n int64) string {
	digits := fmt.Sprint(n)
	var b strings.Builder
	for i := range len(digits) {
		if i > 0 && (len(digits)-i)%3 == 0 {
			b.WriteByte(',')
		}
		b.WriteByte(digits[i])
	}
	return b.String()
}
