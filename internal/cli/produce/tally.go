package produce

import (
	"fmt"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/producer"
)

// tally counts produce results. It is safe for concurrent use.
type tally struct {
	mu         sync.Mutex
	sent       counts
	acked      counts
	duplicates int64 // acknowledged records that are known to be dropped and to equal their originals
	lastAcked  int64 // highest line number that was acknowledged
	// failed has the line numbers of the failed records. The first one stops the input, so the
	// producer's buffer limits their number.
	failed   []int64
	unknown  int64 // failed records that may have been stored
	first    int64 // lowest line number that failed
	firstErr error

	// An acknowledged line that is neither stored nor a duplicate is in one of these lists.
	conflicts  lineList
	uncompared lineList // dropped, and either a duplicate or a conflict
	unclear    lineList // stored, a duplicate or a conflict

	// rejected is the part of acked that dedup.conflict=reject has failed without its batch. Those
	// lines are in conflicts or uncompared.
	rejected counts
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

// ack counts an acknowledgment. It reports whether no records remain in flight, and the number of
// conflicts so far.
func (t *tally) ack(line int64, bytes int, result producer.Receipt, rejected bool) (last bool, conflicts int64) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.acked.add(bytes)
	t.lastAcked = max(t.lastAcked, line)
	if rejected {
		t.rejected.add(bytes)
	}

	switch {
	case result.Conflict:
		t.conflicts.add(line)
	case isUncompared(result):
		t.uncompared.add(line)
	case result.ConflictUnknown:
		t.unclear.add(line)
	case result.Duplicate:
		t.duplicates++
	}
	return t.waitingLocked() == 0, t.conflicts.count
}

// allStoredLocked reports whether every acknowledged record is known to be stored.
func (t *tally) allStoredLocked() bool {
	return t.duplicates+t.conflicts.count+t.uncompared.count+t.unclear.count == 0
}

// outcomesLocked says how many of the acknowledged records are stored, and what became of the others.
func (t *tally) outcomesLocked() string {
	dropped := t.duplicates + t.conflicts.count + t.uncompared.count

	text := humanize.Int(t.acked.records-dropped-t.unclear.count) + " stored"
	if t.unclear.count > 0 {
		text += " for certain"
	}
	if dropped > t.rejected.records {
		text += ", " + humanize.Int(dropped-t.rejected.records) + " dropped for a known idempotency key"
	}
	if t.unclear.count > 0 {
		text += ", " + humanize.Int(t.unclear.count) + " either stored or dropped"
	}
	if t.rejected.records > 0 {
		text += "; " + humanize.Int(t.rejected.records) + " rejected for a known idempotency key"
	}
	return text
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
	return fmt.Sprintf("%s, %s, %s waiting", cmdutil.FormatRecords(t.acked.records), cmdutil.FormatThroughput(t.acked.bytes, took), humanize.Int(t.waitingLocked()))
}

// summary formats the volume. It adds rates if the run lasted at least a second and averaged at
// least one record per second.
func (c counts) summary(took time.Duration) string {
	if took < time.Second || float64(c.records) < took.Seconds() {
		return cmdutil.FormatBytes(float64(c.bytes))
	}
	return fmt.Sprintf("%s in %.1f s: %s records/s, %s/s", cmdutil.FormatBytes(float64(c.bytes)), took.Seconds(),
		humanize.Int(int64(float64(c.records)/took.Seconds())), cmdutil.FormatBytes(float64(c.bytes)/took.Seconds()))
}
