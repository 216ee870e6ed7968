package partition

import (
	"errors"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// StableLog is what a read_committed consumer may read: a replica's log up to the last stable
// offset at the time of Replica.Stable. It is safe for concurrent use.
type StableLog struct {
	replica *Replica
	end     batch.Offset
	aborted *txnstate.Index
}

// Stable returns the log up to the current last stable offset.
func (r *Replica) Stable() StableLog {
	r.mu.Lock()
	defer r.mu.Unlock()
	return StableLog{replica: r, end: r.status.LastStable, aborted: r.status.aborted}
}

// AvailableStable is Stable().Available. It and the next two methods let an interface describe
// read_committed reads without an allocation.
func (r *Replica) AvailableStable(from batch.Offset, maxBytes int) (Availability, error) {
	return r.Stable().Available(from, maxBytes)
}

// FreshStable is Stable().Fresh.
func (r *Replica) FreshStable(from batch.Offset, maxBytes int) []seglog.Range {
	return r.Stable().Fresh(from, maxBytes)
}

// ReadStable is Stable().Read without minOne.
func (r *Replica) ReadStable(dst []byte, from batch.Offset, maxBytes int) ([]byte, []txnstate.Listed, error) {
	return r.Stable().Read(dst, from, maxBytes, false)
}

// Available is Replica.Available up to the last stable offset.
func (l StableLog) Available(from batch.Offset, maxBytes int) (Availability, error) {
	if l.replica.readOnly != nil {
		read, aborted, err := l.Read(nil, from, maxBytes, true)
		a := l.replica.readOnly.describe(read, from)
		a.MayListAborted = len(aborted) > 0
		return a, err
	}

	a, err := l.replica.available(from, l.end, maxBytes)
	if err == nil && a.Bytes == 0 && l.compactedToEnd(from) {
		a.Bytes = batch.MarkerSize
	}
	a.MayListAborted = l.aborted.Reaches(from)
	return a, err
}

// Fresh is Replica.Fresh up to the last stable offset. It also returns nil if the batches overlap
// an aborted transaction, so those that it returns need no list.
func (l StableLog) Fresh(from batch.Offset, maxBytes int) []seglog.Range {
	ranges := l.replica.freshBefore(from, l.end, maxBytes)
	if len(ranges) == 0 {
		return nil
	}

	_, next := ranges[len(ranges)-1].Offsets()
	if aborted, err := l.abortedBetween(from, next); err != nil || len(aborted) > 0 {
		return nil
	}
	return ranges
}

// Read is Replica.Read up to the last stable offset. It also returns the aborted transactions that
// have a batch or marker among the appended batches, and fails if it cannot find them. If no batch
// is left before the last stable offset, it appends a batch.NewGapMarker that ends there.
func (l StableLog) Read(dst []byte, from batch.Offset, maxBytes int, minOne bool) ([]byte, []txnstate.Listed, error) {
	if l.replica.readOnly != nil {
		return l.replica.readDecided(dst, from, maxBytes, minOne)
	}

	read, aborted, err := l.readStored(dst, from, maxBytes, minOne)
	if err == nil && len(read) == len(dst) && (minOne || maxBytes >= batch.MarkerSize) && l.compactedToEnd(from) {
		read = append(read, batch.NewGapMarker(l.end-1, batch.NoTerm)...)
	}
	return read, aborted, err
}

func (l StableLog) readStored(
	dst []byte, from batch.Offset, maxBytes int, minOne bool,
) ([]byte, []txnstate.Listed, error) {
	r := l.replica
	if l.aborted == nil {
		read, err := r.read(dst, from, l.end, maxBytes, minOne)
		return read, nil, err
	}

	for {
		// The compacted prefix has no aborted batches, and the frames that describe it may be gone.
		cleanPoint := r.prefix.Manifest().CleanPoint
		read, err := r.read(dst, from, l.end, maxBytes, minOne)
		if err != nil {
			return dst, nil, err
		}

		aborted, err := l.abortedBetween(max(from, cleanPoint), nextOffset(read[len(dst):]))
		if err == nil {
			// A transaction can span these offsets without a batch among them. kafkajs relies on
			// its absence from the list.
			return read, aborted.In(read[len(dst):]), nil
		}

		// If compaction has advanced during the read, it may have removed a frame. The records are
		// then read again, from the new prefix.
		if r.prefix.Manifest().CleanPoint == cleanPoint {
			return dst, nil, r.readError(from, err)
		}
	}
}

// compactedToEnd reports whether compaction has removed every batch between an offset and the last
// stable offset. That happens if the prefix ended with aborted records, and an open transaction
// precedes their marker. Consumers advance only by batches, so they would never reach the end.
func (l StableLog) compactedToEnd(from batch.Offset) bool {
	r := l.replica
	if from >= l.end || l.end > r.prefix.Manifest().CleanPoint {
		return false
	}

	if rest, err := r.prefix.Available(from, l.end, 0, true); err != nil || rest.Bytes > 0 {
		return false
	}

	// This comes last, so that records that were deleted meanwhile do not count as an offset gap.
	_, withheld, err := r.readable(from)
	return err == nil && !withheld
}

// nextOffset returns the offset after whole batches, or 0 if there are none.
func nextOffset(batches []byte) (next batch.Offset) {
	for len(batches) > 0 {
		h, _ := batch.ParseHeader(batches)
		next = h.NextOffset()
		batches = batches[h.Size:]
	}
	return next
}

// abortedBetween returns the aborted transactions that overlap the offsets [from, to), which must
// be stable. seglog.ErrOutOfRange means that retention, compaction or a snapshot has removed a
// frame.
func (l StableLog) abortedBetween(from, to batch.Offset) (txnstate.Ranges, error) {
	return l.aborted.Between(from, to, l.replica.readFrame)
}

// frameCache has the aborted frames that were read last. A consumer needs the same one for many
// fetches in a row.
type frameCache struct {
	frames [4]atomic.Pointer[cachedFrame]
	next   atomic.Uint32
}

type cachedFrame struct {
	span  txnstate.Span
	frame txnstate.Frame
}

func (r *Replica) readFrame(span txnstate.Span) (txnstate.Frame, error) {
	cache := &r.abortedFrames
	for i := range cache.frames {
		if c := cache.frames[i].Load(); c != nil && c.span == span {
			return c.frame, nil
		}
	}

	e, err := r.findAbortedFrame(span.Last + 1)
	if errors.Is(err, seglog.ErrNoFrame) {
		return nil, seglog.ErrOutOfRange
	}
	if err != nil {
		return nil, err
	}

	frame, err := txnstate.ParseFrame(e.Data)
	if err != nil {
		return nil, err
	}
	if frame.Span() != span { // a later one
		return nil, seglog.ErrOutOfRange
	}

	cache.frames[cache.next.Add(1)%uint32(len(cache.frames))].Store(&cachedFrame{span: span, frame: frame})
	return frame, nil
}

// findAbortedFrame returns the first aborted frame that follows the offsets below next.
func (r *Replica) findAbortedFrame(next batch.Offset) (seglog.Entry, error) {
	if r.readOnly != nil {
		return r.readOnly.Segments.FindFrame(seglog.KindAborted, next)
	}
	return r.log.FindFrame(seglog.KindAborted, next, raftgroup.MaxIndex)
}
