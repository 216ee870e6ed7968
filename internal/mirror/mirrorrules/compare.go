package mirrorrules

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// DivergedError means that the source's log is not the one that the mirror has copied.
type DivergedError struct {
	Offset batch.Offset
	Reason string
}

func (e DivergedError) Error() string {
	return fmt.Sprintf("the source has diverged from the mirror at offset %d: %s", e.Offset, e.Reason)
}

// missingKeysMax limits LogComparison.missing.
const missingKeysMax = 1 << 20

// LogComparison checks a source's log against the Tail of its mirror. The mirror's last record must
// be equal unless it lies below the source's log start offset, and no committed record may follow
// it below the mirror's end.
//
// With compaction, the source may also have removed that last record. And a record may follow it
// that the mirror has removed, or an earlier leader of the source. That record then has no key, or
// a later record has its key, or it is a tombstone where the mirror's compaction has left a hole.
type LogComparison struct {
	tail      *Tail
	compacted bool
	from      batch.Offset // the first offset that both logs have and that is compared
	next      batch.Offset
	missing   map[digest]batch.Offset // by key, the records that need a later one
	matched   bool                    // the source has the mirror's last record
}

// Compare returns the LogComparison for a Tail that is done, and a source whose log starts at
// start.
func (t *Tail) Compare(start batch.Offset, compacted bool) *LogComparison {
	from := max(t.last, t.start, start)
	return &LogComparison{tail: t, compacted: compacted, from: from, next: from, missing: make(map[digest]batch.Offset)}
}

// Inconclusive reports whether the mirror has a last record that the source has removed. It is
// meaningful once the LogComparison is done.
func (c *LogComparison) Inconclusive() bool { return c.tail.last >= 0 && !c.matched }

// Reverse returns a Tail for the source, below the record that it has removed. The source's last
// record there is the next best thing to compare, with CompareRecord.
func (c *LogComparison) Reverse(sourceStart batch.Offset) *Tail {
	return NewTail(max(sourceStart, c.tail.start), c.tail.last, c.tail.decompressor)
}

// CompareRecord returns a LogComparison of only the Tail's record, if any, with a compacted log.
func (t *Tail) CompareRecord() *LogComparison {
	only := *t
	only.end = t.last + 1
	return only.Compare(t.start, true)
}

// Next returns the offset to fetch.
func (c *LogComparison) Next() batch.Offset { return c.next }

// Done reports whether the source is known to continue the mirror.
func (c *LogComparison) Done() bool { return c.next >= c.tail.end && len(c.missing) == 0 }

// Add takes the response to a fetch at Next. An error that is neither a DivergedError nor a
// BadBatchError may pass.
func (c *LogComparison) Add(r recordclient.Response) error {
	batches, err := stableBatches(r, c.next)
	for _, b := range batches {
		c.next = max(c.next, b.BaseOffset)
		if c.Done() {
			break
		}
		if err := c.compare(b); err != nil {
			return err
		}
		c.next = b.NextOffset()
	}

	switch {
	case c.Done() && c.Inconclusive() && c.from == c.tail.last && !c.compacted:
		return DivergedError{Offset: c.tail.last, Reason: "only the mirror has a record there"}
	case c.Done():
		return nil
	case err != nil || c.next < r.LastStable():
		return err
	case c.next < c.tail.end:
		return fmt.Errorf("the source's last stable offset %d is below the mirror's end at %d", r.LastStable(), c.tail.end)
	}
	return missingRecord(slices.Min(slices.Collect(maps.Values(c.missing))))
}

func (c *LogComparison) compare(b recordclient.Batch) error {
	if !b.Visible() {
		// A source's fillers and gap markers stand for removed records, and have no real producer.
		marker := b.Control() && b.ProducerID >= 0 && !b.IsGapMarker()
		atLastRecord := b.BaseOffset <= c.tail.last && c.from == c.tail.last
		if (b.Aborted || marker) && atLastRecord {
			return DivergedError{Offset: c.tail.last, Reason: "one has a record, and the other a marker or an aborted record"}
		}
		return nil
	}

	var diverged error
	err := b.EachRecord(c.tail.decompressor, func(r record.Record) {
		if diverged == nil && r.Offset >= c.from {
			diverged = c.compareRecord(r)
		}
	})
	if err != nil {
		return err
	}
	return diverged
}

func (c *LogComparison) compareRecord(r record.Record) error {
	inMirror := r.Offset < c.tail.end
	switch {
	case r.Offset == c.tail.last:
		if digestOf(r) != c.tail.digest {
			return DivergedError{Offset: r.Offset, Reason: "the records differ"}
		}
		c.matched = true
	case inMirror && (!c.compacted || len(c.missing) == missingKeysMax):
		return missingRecord(r.Offset)
	case r.Key == nil:
	case inMirror && (r.Value != nil || r.Offset >= c.tail.holesEnd):
		c.missing[sha256.Sum256(r.Key)] = r.Offset
	case len(c.missing) > 0:
		delete(c.missing, sha256.Sum256(r.Key))
	}
	return nil
}

func missingRecord(offset batch.Offset) error {
	return DivergedError{Offset: offset, Reason: "it has a committed record where the mirror has none"}
}
