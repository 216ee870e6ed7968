package copyrules

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

// DivergedError means that the source's log is not the one that the mirror has copied.
type DivergedError struct {
	Offset batch.Offset
	Reason string
}

func (e DivergedError) Error() string {
	return fmt.Sprintf("the source has diverged from the mirror at offset %d: %s", e.Offset, e.Reason)
}

// missingKeysMax limits Comparison.missing.
const missingKeysMax = 1 << 20

// Comparison checks a source against the Tail of its mirror. The mirror's last record must be equal
// unless the source has removed it, and no committed record may follow it below the mirror's end.
//
// With compaction, such a record may also be one that the mirror has removed, or that an earlier
// leader of the source had. It is then a tombstone or has no key, or a later record has its key.
type Comparison struct {
	tail      *Tail
	compacted bool
	from      batch.Offset // the first offset that both logs have and that is compared
	next      batch.Offset
	missing   map[digest]batch.Offset // by key, the records that need a later one
}

// Compare returns the Comparison for a Tail that is done, and a source whose log starts at start.
func (t *Tail) Compare(start batch.Offset, compacted bool) *Comparison {
	from := max(t.last, t.start, start)
	return &Comparison{tail: t, compacted: compacted, from: from, next: from, missing: make(map[digest]batch.Offset)}
}

// Next returns the offset to fetch from the source.
func (c *Comparison) Next() batch.Offset { return c.next }

// Done reports whether the source is known to continue the mirror.
func (c *Comparison) Done() bool { return c.next >= c.tail.end && len(c.missing) == 0 }

// Add takes the response to a fetch at Next. An error that is neither a DivergedError nor a
// BadBatchError may pass.
func (c *Comparison) Add(r Response) error {
	batches, err := r.batches(c.next)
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
	case c.Done():
		return nil
	case err != nil || c.next < r.lastStable():
		return err
	case c.next < c.tail.end:
		return fmt.Errorf("the source's last stable offset %d is below the mirror's end at %d", r.lastStable(), c.tail.end)
	}
	return missingRecord(slices.Min(slices.Collect(maps.Values(c.missing))))
}

func (c *Comparison) compare(b fetched) error {
	if !b.committed() {
		// A source's fillers and gap markers stand for removed records, and have no real producer.
		marker := b.Control() && b.ProducerID >= 0 && b.ProducerID != math.MaxInt64
		if (b.aborted || marker) && b.BaseOffset <= c.tail.last && c.from == c.tail.last {
			return DivergedError{Offset: c.tail.last, Reason: "it has a marker or an aborted record in place of the mirror's record"}
		}
		return nil
	}

	var diverged error
	err := b.eachRecord(c.tail.decompressor, func(r record.Record) {
		if diverged == nil && r.Offset >= c.from {
			diverged = c.compareRecord(r)
		}
	})
	if err != nil {
		return err
	}
	return diverged
}

func (c *Comparison) compareRecord(r record.Record) error {
	inMirror := r.Offset < c.tail.end
	switch {
	case r.Offset == c.tail.last:
		if digestOf(r) != c.tail.digest {
			return DivergedError{Offset: r.Offset, Reason: "the records differ"}
		}
	case inMirror && (!c.compacted || len(c.missing) == missingKeysMax):
		return missingRecord(r.Offset)
	case r.Key == nil:
	case inMirror && r.Value != nil:
		c.missing[sha256.Sum256(r.Key)] = r.Offset
	case len(c.missing) > 0:
		delete(c.missing, sha256.Sum256(r.Key))
	}
	return nil
}

func missingRecord(offset batch.Offset) error {
	return DivergedError{Offset: offset, Reason: "it has a committed record where the mirror has none"}
}
