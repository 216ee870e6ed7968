package partition

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// errWithheld fails a read below the compaction mark that cannot be answered with "no records yet".
var errWithheld = fmt.Errorf("%w: this replica has yet to compact these offsets", raftgroup.ErrNotLeader)

// Read appends to dst whole batches below the high watermark, up to maxBytes in total. It starts
// with the first batch that ends at or above from, and stops at the end of the compacted prefix.
// With minOne the first batch is returned even if it is larger. A read at the high watermark
// returns nothing. So does a read of a leader's withheld records (Status.Withholding), and one
// during which the high watermark rises and a pass removes all that was below it.
//
// It returns dst unchanged with raftgroup.ErrNotLeader if the replica is neither ready nor a
// follower that has committed up to from and does not withhold it, raftgroup.ErrOffline if it is
// offline, ErrOutOfRange if from is outside the log, and ErrCorrupt if the stored data is corrupt.
func (r *Replica) Read(dst []byte, from batch.Offset, maxBytes int, minOne bool) ([]byte, error) {
	if r.readOnly != nil {
		return r.readOnly.read(dst, from, maxBytes, minOne)
	}
	return r.read(dst, from, math.MaxInt64, maxBytes, minOne)
}

// read is Read for the batches below end.
func (r *Replica) read(dst []byte, from, end batch.Offset, maxBytes int, minOne bool) ([]byte, error) {
	high, withheld, err := r.readable(from)
	if err != nil || withheld {
		return dst, err
	}
	return r.readStored(dst, from, min(high, end), maxBytes, minOne)
}

// readStored is read without the checks of the status, so the batches need not be committed.
func (r *Replica) readStored(dst []byte, from, high batch.Offset, maxBytes int, minOne bool) ([]byte, error) {
	read := dst
	inPrefix := func(limit batch.Offset) (done bool, err error) {
		var found prefix.Extent
		read, found, err = r.prefix.Read(dst, from, limit, maxBytes, minOne)
		return found.Bytes > 0 || found.More, err
	}
	inLog := func(from batch.Offset) error {
		ranges, err := r.log.Locate(from, high, maxBytes, minOne, nil)
		if err == nil {
			read, err = r.log.Read(dst, ranges)
		}
		return err
	}

	if err := r.search(from, high, inPrefix, inLog); err != nil {
		return dst, err
	}
	return read, nil
}

// Availability describes what a read would return.
type Availability struct {
	// Bytes is the size of the whole batches that fit, or of the first batch if that is larger.
	Bytes int
	// More means that the read leaves out further batches below the high watermark.
	More bool
	// Sealed means that the read starts before the active segment.
	Sealed bool
	// Inside means that the first batch starts before the requested offset.
	Inside bool
	// MayListAborted means that a read_committed read may also return aborted transactions.
	MayListAborted bool
}

// Available describes what Read with minOne would append. It fails like Read.
func (r *Replica) Available(from batch.Offset, maxBytes int) (Availability, error) {
	return r.available(from, math.MaxInt64, maxBytes)
}

func (r *Replica) available(from, end batch.Offset, maxBytes int) (a Availability, err error) {
	if r.readOnly != nil {
		return r.readOnly.available(from, maxBytes)
	}

	high, withheld, err := r.readable(from)
	if err != nil || withheld {
		return a, err
	}
	high = min(high, end)

	inPrefix := func(limit batch.Offset) (done bool, err error) {
		found, err := r.prefix.Available(from, limit, maxBytes, true)
		done = found.Bytes > 0
		if done {
			a = Availability{Bytes: found.Bytes, More: found.More || limit < high, Sealed: true, Inside: found.Inside}
		}
		return done, err
	}
	inLog := func(from batch.Offset) error {
		ranges, err := r.log.Locate(from, high, maxBytes, true, nil)
		for _, part := range ranges {
			first, next := part.Offsets()
			a.Bytes += part.Length
			a.More = next < high
			a.Inside = a.Inside || first < from
		}
		a.Sealed = len(ranges) > 0 && from < r.log.ActiveOffset()
		return err
	}

	err = r.search(from, high, inPrefix, inLog)
	return a, err
}

// Fresh returns the file ranges that Read without minOne would copy, to be sent without verifying
// their checksums. It returns nil unless this process wrote all of them within the last minute. It
// also does so if they may end the log with an offset gap, if their segment is marked as corrupt or
// a header is wrong, and on any error. The caller then falls back to Read.
func (r *Replica) Fresh(from batch.Offset, maxBytes int) []seglog.Range {
	return r.freshBefore(from, math.MaxInt64, maxBytes)
}

func (r *Replica) freshBefore(from, end batch.Offset, maxBytes int) []seglog.Range {
	r.mu.Lock()
	fresh := r.fresh
	target := r.status.Compaction.Target
	compact := r.settings != nil && r.settings.Compaction.Compact
	r.mu.Unlock()

	// sendfile verifies no CRC, so older data has to be read.
	if r.loop == nil || !fresh.Covers(r.clock.Now(), from) {
		return nil
	}

	// Compaction deletes sealed segments within seconds, which would fail the send and the
	// connection. A compacted partition therefore offers only its active segment.
	if from < target || compact && from < r.log.ActiveOffset() {
		return nil
	}

	high, withheld, err := r.readable(from)
	if err != nil || withheld || from >= end {
		return nil
	}

	end = min(high, end)
	ranges, err := r.log.Locate(from, end, maxBytes, false, nil)
	if err != nil || len(ranges) == 0 {
		return nil
	}

	// A fetch has to rewrite a batch that ends the log with an offset gap.
	if _, next := ranges[len(ranges)-1].Offsets(); next == end && r.mayHaveOffsetGaps(next) {
		return nil
	}
	if slices.ContainsFunc(ranges, func(part seglog.Range) bool { return !part.MaySend() }) {
		return nil
	}
	return ranges
}

// mayHaveOffsetGaps reports whether the fresh batch that ends before next may have offset gaps.
func (r *Replica) mayHaveOffsetGaps(next batch.Offset) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return next <= r.status.sparseEnd
}

// readable returns the high watermark and whether a leader withholds the records at from, or why a
// read at from must fail.
func (r *Replica) readable(from batch.Offset) (high batch.Offset, withheld bool, err error) {
	r.mu.Lock()
	s := r.status
	r.mu.Unlock()

	// A follower that nobody reads from may learn of commits late.
	if s.Following {
		r.loop.ReportRead()
	}

	withheld = s.Withholding && from < s.Compaction.Mark
	switch {
	case s.Offline != nil:
		return 0, false, s.offlineError()
	case !s.Ready && !s.Following:
		return 0, false, raftgroup.ErrNotLeader
	case s.Following && from > s.HighWatermark: // only the leader knows where the log ends
		return 0, false, raftgroup.ErrNotLeader
	case from < s.LogStart || from > s.NextOffset:
		return 0, false, ErrOutOfRange
	case s.Following && withheld:
		return 0, false, errWithheld
	}
	return s.HighWatermark, withheld, nil
}

// withheldBelow returns the offset from which the replica serves records, or 0 if it withholds
// none.
func (s *Status) withheldBelow() batch.Offset {
	if !s.Withholding {
		return 0
	}
	return s.Compaction.Mark
}

// search covers the offsets [from, limit). It calls inPrefix with the end of the part below the
// clean point, and unless that is done, inLog with the start of the rest.
func (r *Replica) search(
	from, limit batch.Offset,
	inPrefix func(limit batch.Offset) (done bool, err error),
	inLog func(from batch.Offset) error,
) error {
	for from < limit {
		cleanPoint := r.prefix.Manifest().CleanPoint
		if from < cleanPoint {
			if done, err := inPrefix(min(cleanPoint, limit)); err != nil || done || cleanPoint >= limit {
				return r.readError(from, err)
			}
		}

		// If compaction has moved these segments into the prefix meanwhile, the search starts
		// again.
		err := inLog(max(from, cleanPoint))
		if !errors.Is(err, seglog.ErrOutOfRange) || r.prefix.Manifest().CleanPoint == cleanPoint {
			return r.readError(from, err)
		}
	}
	return nil
}

// searchable returns why a lookup by time from an offset must fail, or nil.
func (r *Replica) searchable(from batch.Offset) error {
	_, withheld, err := r.readable(from)
	if withheld {
		return errWithheld
	}
	return err
}

// FindTime returns the offset of the first batch whose header has a maximum timestamp of at least
// timestamp, in Unix milliseconds, or limit if there is none. It searches from the first batch that
// ends at or above from up to limit, which must not exceed the high watermark. It fails like Read,
// and with raftgroup.ErrNotLeader for withheld records.
func (r *Replica) FindTime(from, limit batch.Offset, timestamp int64) (found batch.Offset, err error) {
	if err := r.searchable(from); err != nil {
		return 0, err
	}
	return r.searchTime(from, limit, timestamp)
}

// searchTime is FindTime, also for records that are withheld.
func (r *Replica) searchTime(from, limit batch.Offset, timestamp int64) (found batch.Offset, err error) {
	found = limit
	err = r.search(from, limit, func(end batch.Offset) (done bool, err error) {
		found, err = r.prefix.FindTime(from, end, timestamp)
		return found < end, err
	}, func(from batch.Offset) (err error) {
		found, err = r.log.FindTime(from, limit, timestamp)
		return err
	})
	return found, err
}

// NewestTime returns the largest header timestamp of the batches that FindTime searches, or -1.
func (r *Replica) NewestTime(from, limit batch.Offset) (int64, error) {
	if err := r.searchable(from); err != nil {
		return 0, err
	}

	inPrefix, inLog := int64(-1), int64(-1)
	err := r.search(from, limit, func(end batch.Offset) (done bool, err error) {
		inPrefix, err = r.prefix.NewestTime(from, end)
		return false, err
	}, func(from batch.Offset) (err error) {
		inLog, err = r.log.NewestTime(from, limit)
		return err
	})
	return max(inPrefix, inLog), err
}

// EpochEnd returns the offset at which the records of epoch and all earlier leader epochs end, and
// the epoch of the last such record. If none is left, it returns epoch and the log start offset, as
// Kafka does. If the epoch ended in the compacted prefix, it returns epoch and the first offset of
// the Raft log, which no position in that epoch exceeds. Both results are -1 for a future epoch. It
// fails like Read.
func (r *Replica) EpochEnd(epoch int32) (last int32, end batch.Offset, err error) {
	s := r.Status()
	switch {
	case s.ReadOnly: // no leader has ever replaced entries of the only replica
		return epoch, s.NextOffset, nil
	case s.Offline != nil:
		return -1, -1, s.offlineError()
	case !s.Ready && !s.Following:
		return -1, -1, raftgroup.ErrNotLeader
	case epoch < 0 || int64(epoch) > int64(s.Term):
		return -1, -1, nil
	case int64(epoch) == int64(s.Term):
		return epoch, s.HighWatermark, nil
	}

	end, term, err := r.log.EndOfTerm(batch.Term(epoch))
	switch {
	case err != nil:
		return -1, -1, r.readError(s.LogStart, err)
	case end <= s.LogStart || term == 0:
		return epoch, max(end, s.LogStart), nil
	}
	return int32(term), end, nil
}

// readError translates the result of a read. A segment may have been deleted since the status was
// checked.
func (r *Replica) readError(from batch.Offset, err error) error {
	if errors.Is(err, seglog.ErrOutOfRange) {
		if from < r.Status().LogStart {
			return ErrOutOfRange
		}
		return raftgroup.ErrNotLeader // a snapshot replaced the log, so another replica leads
	}

	err = r.corruptionError(err)
	if err != nil && !errors.Is(err, ErrCorrupt) { // corruption is a condition until it is repaired
		r.noteReadError(err)
	}
	return err
}

// corruptionError reports err to the host and wraps it in ErrCorrupt if it is corruption.
func (r *Replica) corruptionError(err error) error {
	if _, corrupt := errors.AsType[*seglog.CorruptionError](err); !corrupt {
		return err
	}

	defer invariant.NoPanic("reporting corruption")
	r.host.ReportCorruption(err)
	return fmt.Errorf("%w: %w", ErrCorrupt, err)
}

// Committed is the part of a replica's log that never changes, except that its start is deleted.
type Committed struct {
	// Log may be used only through the methods that are safe for concurrent use.
	Log *raftlog.Log
	// Last is the last applied entry, and the offsets are those after it.
	Last                    raftid.Index
	LogStart, HighWatermark batch.Offset
	// KeysLearnedAt is the last entry by which the partition has learned idempotency keys, or 0. The key
	// runs have those keys.
	KeysLearnedAt raftid.Index
}

// Committed returns a part of the log that includes every batch acknowledged before the call. It
// fails like ReadIndex, and on a read-only replica.
func (r *Replica) Committed(ctx context.Context) (Committed, error) {
	if r.loop == nil {
		return Committed{}, r.offline()
	}
	if err := r.loop.ReadIndex(ctx); err != nil {
		return Committed{}, err
	}

	var flush func() error
	c, err := raftgroup.Query(ctx, r.loop, func() Committed {
		c := Committed{
			Log:           r.sm.raft.Log(),
			Last:          r.sm.raft.Applied(),
			LogStart:      r.sm.logStart,
			HighWatermark: r.sm.highWatermark,
		}
		c.KeysLearnedAt, flush = r.sm.keys.Learned()
		return c
	})
	if err != nil {
		return Committed{}, err
	}
	return c, flush()
}

// Segments returns the stored log for reading, including entries that are not committed, or nil if
// the replica is offline.
func (r *Replica) Segments() *seglog.Log {
	if r.loop == nil || r.Status().Offline != nil {
		return nil
	}
	return r.sm.raft.Log().Segments()
}
