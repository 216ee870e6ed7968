package cli

import (
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/humanize"
)

// tally counts produce results. It is safe for concurrent use.
type tally struct {
	mu         sync.Mutex
	sent       counts
	acked      counts
	duplicates int64 // acknowledged records that are known to be dropped by idempotency key
	lastAcked  int64 // highest line number that was acknowledged
	// failed has the line numbers of the failed records. The first one stops the input, so the
	// producer's buffer limits their number.
	failed   []int64
	unknown  int64 // failed records that may have been stored
	first    int64 // lowest line number that failed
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

// withdraw undoes send.
func (t *tally) withdraw(bytes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sent.records--
	t.sent.bytes -= int64(bytes)
}

// ack counts an acknowledgment and reports whether no records remain in flight.
func (t *tally) ack(line int64, bytes int, duplicate bool) (last bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.acked.add(bytes)
	if duplicate {
		t.duplicates++
	}
	t.lastAcked = max(t.lastAcked, line)
	return t.waitingLocked() == 0
}

// fail counts a failed record.
func (t *tally) fail(line int64, err error, unknown bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.failed = append(t.failed, line)
	if unknown {
		t.unknown++
	}
	if t.firstErr == nil || line < t.first {
		t.first, t.firstErr = line, err
	}
}

func (t *tally) waitingLocked() int64 { return t.sent.records - t.acked.records - int64(len(t.failed)) }

// waiting returns the number of records in flight.
func (t *tally) waiting() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.waitingLocked()
}

// progress returns the status line.
func (t *tally) progress(took time.Duration) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return fmt.Sprintf("%s, %s, %s waiting", formatRecords(t.acked.records), FormatThroughput(t.acked.bytes, took), humanize.Int(t.waitingLocked()))
}

// FormatThroughput formats a byte count and its rate, as in "1.5 MB, 750.0 kB/s".
func FormatThroughput(bytes int64, took time.Duration) string {
	return fmt.Sprintf("%s, %s/s", FormatBytes(float64(bytes)), FormatBytes(float64(bytes)/max(took.Seconds(), 0.001)))
}

// FormatProgress returns a status line suffix with the percentage done and the estimated time left.
// It returns "" if total is unknown or nothing is done yet.
func FormatProgress(done, total int64, took time.Duration) string {
	if total <= 0 || done <= 0 {
		return ""
	}
	part := min(float64(done)/float64(total), 1)
	return fmt.Sprintf(", %.0f %%, %.0f s left", math.Floor(100*part), took.Seconds()*(1-part)/part)
}

// summary formats the volume. It adds rates if the run lasted at least a second and averaged at
// least one record per second.
func (c counts) summary(took time.Duration) string {
	if took < time.Second || float64(c.records) < took.Seconds() {
		return FormatBytes(float64(c.bytes))
	}
	return fmt.Sprintf("%s in %.1f s: %s records/s, %s/s", FormatBytes(float64(c.bytes)), took.Seconds(),
		humanize.Int(int64(float64(c.records)/took.Seconds())), FormatBytes(float64(c.bytes)/took.Seconds()))
}

// FormatBytes formats a byte count in decimal units, as in "20.9 MB".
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

// FormatCount formats n with a singular noun, adding "s" unless n is 1.
func FormatCount(n int64, thing string) string { return humanize.Count(n, thing) }
