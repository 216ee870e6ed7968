package partition

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/invariant"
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
func (p *Replica) Read(dst []byte, from batch.Offset, maxBytes int, minOne bool) ([]byte, error) {
	if p.readOnly != nil {
		return p.readOnly.read(dst, from, maxBytes, minOne)
	}
	return p.read(dst, from, math.MaxInt64, maxBytes, minOne)
}

// read is Read for the batches below end.
func (p *Replica) read(dst []byte, from, end batch.Offset, maxBytes int, minOne bool) ([]byte, error) {
	high, withheld, err := p.readable(from)
	if err != nil || withheld {
		return dst, err
	}
	return p.readStored(dst, from, min(high, end), maxBytes, minOne)
}

// readStored is read without the checks of the status, so the batches need not be committed.
func (p *Replica) readStored(dst []byte, from, high batch.Offset, maxBytes int, minOne bool) ([]byte, error) {
	read := dst
	err := p.search(from, high, func(limit batch.Offset) (done bool, err error) {
		var found prefix.Extent
		read, found, err = p.prefix.Read(dst, from, limit, maxBytes, minOne)
		return found.Bytes > 0 || found.More, err
	}, func(from batch.Offset) error {
		ranges, err := p.log.Locate(from, high, maxBytes, minOne, nil)
		if err == nil {
			read, err = p.log.Read(dst, ranges)
		}
		return err
	})
	if err != nil {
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
func (p *Replica) Available(from batch.Offset, maxBytes int) (Availability, error) {
	return p.available(from, math.MaxInt64, maxBytes)
}

func (p *Replica) available(from, end batch.Offset, maxBytes int) (a Availability, err error) {
	if p.readOnly != nil {
		return p.readOnly.available(from, maxBytes)
	}
	high, withheld, err := p.readable(from)
	if err != nil || withheld {
		return a, err
	}
	high = min(high, end)
	err = p.search(from, high, func(limit batch.Offset) (done bool, err error) {
		found, err := p.prefix.Available(from, limit, maxBytes, true)
		if done = found.Bytes > 0; done {
			a = Availability{Bytes: found.Bytes, More: found.More || limit < high, Sealed: true, Inside: found.Inside}
		}
		return done, err
	}, func(from batch.Offset) error {
		ranges, err := p.log.Locate(from, high, maxBytes, true, nil)
		for _, r := range ranges {
			first, next := r.Offsets()
			a.Bytes, a.More, a.Inside = a.Bytes+r.Length, next < high, a.Inside || first < from
		}
		a.Sealed = len(ranges) > 0 && from < p.log.ActiveOffset()
		return err
	})
	return a, err
}

// Fresh returns the file ranges that Read without minOne would copy, for use with sendfile. It
// returns nil unless this process wrote all of them within the last minute, and on any error. The
// caller then falls back to Read.
//
// Compaction deletes sealed segments within seconds, which would fail the send and the connection.
// A compacted partition therefore offers only its active segment.
func (p *Replica) Fresh(from batch.Offset, maxBytes int) []seglog.Range {
	return p.freshBefore(from, math.MaxInt64, maxBytes)
}

func (p *Replica) freshBefore(from, end batch.Offset, maxBytes int) []seglog.Range {
	p.mu.Lock()
	fresh, target, compact := p.fresh, p.status.Compaction.Target, p.settings != nil && p.settings.Compaction.Compact
	p.mu.Unlock()
	if p.loop == nil || !fresh.Covers(p.clock.Now(), from) || from < target || compact && from < p.log.ActiveOffset() {
		return nil
	}
	high, withheld, err := p.readable(from)
	if err != nil || withheld || from >= end {
		return nil
	}
	ranges, err := p.log.Locate(from, min(high, end), maxBytes, false, nil)
	if err != nil || slices.ContainsFunc(ranges, func(r seglog.Range) bool { return !r.HeaderMatches() }) {
		return nil
	}
	return ranges
}

// readable returns the high watermark and whether a leader withholds the records at from, or why a
// read at from must fail.
func (p *Replica) readable(from batch.Offset) (high batch.Offset, withheld bool, err error) {
	p.mu.Lock()
	s := p.status
	p.mu.Unlock()
	if s.Following {
		p.loop.ReportRead()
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
// clean point, and unless that is done, inLog with the start of the rest. If a pass has replaced
// those segments meanwhile, it starts again.
func (p *Replica) search(from, limit batch.Offset, inPrefix func(limit batch.Offset) (done bool, err error), inLog func(from batch.Offset) error) error {
	for from < limit {
		cleanPoint := p.prefix.Manifest().CleanPoint
		if from < cleanPoint {
			if done, err := inPrefix(min(cleanPoint, limit)); err != nil || done || cleanPoint >= limit {
				return p.readError(from, err)
			}
		}
		err := inLog(max(from, cleanPoint))
		if !errors.Is(err, seglog.ErrOutOfRange) || p.prefix.Manifest().CleanPoint == cleanPoint {
			return p.readError(from, err)
		}
	}
	return nil
}

// searchable returns why a lookup by time from an offset must fail, or nil.
func (p *Replica) searchable(from batch.Offset) error {
	_, withheld, err := p.readable(from)
	if withheld {
		return errWithheld
	}
	return err
}

// FindTime returns the offset of the first batch whose header has a maximum timestamp of at least
// timestamp, in Unix milliseconds, or limit if there is none. It searches from the first batch that
// ends at or above from up to limit, which must not exceed the high watermark. It fails like Read,
// and with raftgroup.ErrNotLeader for withheld records.
func (p *Replica) FindTime(from, limit batch.Offset, timestamp int64) (found batch.Offset, err error) {
	if err := p.searchable(from); err != nil {
		return 0, err
	}
	return p.searchTime(from, limit, timestamp)
}

// searchTime is FindTime, also for records that are withheld.
func (p *Replica) searchTime(from, limit batch.Offset, timestamp int64) (found batch.Offset, err error) {
	found = limit
	err = p.search(from, limit, func(end batch.Offset) (done bool, err error) {
		found, err = p.prefix.FindTime(from, end, timestamp)
		return found < end, err
	}, func(from batch.Offset) (err error) {
		found, err = p.log.FindTime(from, limit, timestamp)
		return err
	})
	return found, err
}

// NewestTime returns the largest header timestamp of the batches that FindTime searches, or -1.
func (p *Replica) NewestTime(from, limit batch.Offset) (int64, error) {
	if err := p.searchable(from); err != nil {
		return 0, err
	}
	inPrefix, inLog := int64(-1), int64(-1)
	err := p.search(from, limit, func(end batch.Offset) (done bool, err error) {
		inPrefix, err = p.prefix.NewestTime(from, end)
		return false, err
	}, func(from batch.Offset) (err error) {
		inLog, err = p.log.NewestTime(from, limit)
		return err
	})
	return max(inPrefix, inLog), err
}

// EpochEnd returns the offset at which the records of epoch and all earlier leader epochs end, and
// the epoch of the last such record. If none is left, it returns epoch and the log start offset, as
// Kafka does. If the epoch ended in the compacted prefix, it returns epoch and the first offset of
// the Raft log, which no position in that epoch exceeds. Both results are -1 for a future epoch. It
// fails like Read.
func (p *Replica) EpochEnd(epoch int32) (last int32, end batch.Offset, err error) {
	s := p.Status()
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
	end, term, err := p.log.EndOfTerm(batch.Term(epoch))
	switch {
	case err != nil:
		return -1, -1, p.readError(s.LogStart, err)
	case end <= s.LogStart || term == 0:
		return epoch, max(end, s.LogStart), nil
	}
	return int32(term), end, nil
}

// readError translates the result of a read. A segment may have been deleted since the status was
// checked.
func (p *Replica) readError(from batch.Offset, err error) error {
	if errors.Is(err, seglog.ErrOutOfRange) {
		if from < p.Status().LogStart {
			return ErrOutOfRange
		}
		return raftgroup.ErrNotLeader // a snapshot replaced the log, so another replica leads
	}

	err = p.corruptionError(err)
	if err != nil && !errors.Is(err, ErrCorrupt) { // corruption is a condition until it is repaired
		p.noteReadError(err)
	}
	return err
}

// corruptionError reports err to the host and wraps it in ErrCorrupt if it is corruption.
func (p *Replica) corruptionError(err error) error {
	if _, corrupt := errors.AsType[*seglog.CorruptionError](err); !corrupt {
		return err
	}

	defer invariant.NoPanic("reporting corruption")
	p.host.ReportCorruption(err)
	return fmt.Errorf("%w: %w", ErrCorrupt, err)
}

// Committed is the part of a replica's log that never changes, except that its start is deleted.
type Committed struct {
	// Log may be used only through the methods that are safe for concurrent use.
	Log *raftlog.Log
	// Last is the last applied entry, and the offsets are those after it.
	Last                    seglog.Index
	LogStart, HighWatermark batch.Offset
}

// Committed returns a part of the log that includes every batch acknowledged before the call. It
// fails like ReadIndex, and on a read-only replica.
func (p *Replica) Committed(ctx context.Context) (Committed, error) {
	if p.loop == nil {
		return Committed{}, p.offline()
	}
	if err := p.loop.ReadIndex(ctx); err != nil {
		return Committed{}, err
	}
	return raftgroup.Query(ctx, p.loop, func() Committed {
		return Committed{p.sm.raft.Log(), p.sm.raft.Applied(), p.sm.logStart, p.sm.highWatermark}
	})
}

// Segments returns the stored log for reading, including entries that are not committed, or nil if
// the replica is offline.
func (p *Replica) Segments() *seglog.Log {
	if p.loop == nil || p.Status().Offline != nil {
		return nil
	}
	return p.sm.raft.Log().Segments()
}
