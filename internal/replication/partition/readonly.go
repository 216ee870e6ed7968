package partition

import (
	"errors"
	"fmt"
	"math"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// ErrKeysCorrupt is wrapped by the error of a read-only replica whose key runs are corrupt.
var ErrKeysCorrupt = errors.New("the partition's idempotency keys are corrupt, so it is read-only " +
	"until an operator runs `oncemq accept-loss`")

// errUndecided names no offset, so that the host logs it only once.
var errUndecided = errors.New("read_committed consumers stop at transactions without a known outcome; " +
	"`oncemq consume -e --isolation-level read_committed` names their offsets and reads on")

// readOnlyLog serves the reads of a Replica from OpenReadOnly.
type readOnlyLog struct {
	*offlinelog.ReadOnlyLog
	outcomes *txnstate.Salvage
	report   func(error)
}

// OpenReadOnly returns the only replica of a partition whose log failed to open with err. It is
// like one from OpenOffline, except that Read, Available, EpochEnd and ReadIndex work as on a
// leader in term. A read that starts at a corrupt record fails with ErrCorrupt, and passes the
// cause to report.
//
// OpenReadOnly reads the log from its newest snapshot on. Open transactions can never end here, so
// they do not hold back the last stable offset. A read_committed read fails at their batches.
func OpenReadOnly(
	id raftid.Replica, term batch.Term, err error, log *offlinelog.ReadOnlyLog, report func(error),
) *Replica {
	r := OpenOffline(term, err)
	r.readOnly = &readOnlyLog{ReadOnlyLog: log, outcomes: readOutcomes(log, report), report: report}

	s := &r.status
	s.ReadOnly = true
	s.Leader = id
	s.InSync = []raftid.Replica{id}

	s.LogStart = log.LogStart
	s.Lost = log.Lost
	s.LastStable = log.End
	s.HighWatermark = log.End
	s.NextOffset = log.End
	if log.CorruptEnd { // a consumer that has read further must not be told to reset its offset
		s.NextOffset = math.MaxInt64
	}
	return r
}

// readOutcomes finds out how the transactions of a log have ended. After an error, which it passes
// to report, those that it has not seen end are undecided.
func readOutcomes(log *offlinelog.ReadOnlyLog, report func(error)) *txnstate.Salvage {
	state, err := txnstate.Parse(log.Snapshot.Sections[sections.TransactionsTag])
	if err != nil {
		report(fmt.Errorf("read the transactions of the snapshot: %w", err))
		return txnstate.NewSalvage(txnstate.State{}, 0)
	}

	outcomes := txnstate.NewSalvage(state, log.Snapshot.NextOffset)
	next := log.Snapshot.Index + 1
	err = log.Segments.Walk(next, func(index raftid.Index, e seglog.Entry, h batch.Header) error {
		outcomes.Skip(uint64(index - next))
		next = index + 1

		switch e.Kind {
		case seglog.KindBatch:
			outcomes.Add(h, e.Data)
		case seglog.KindBegin:
			begin, err := txnstate.ParseBegin(e.Data)
			if err != nil {
				return err
			}
			outcomes.Begin(begin.ID)
		}
		return nil
	})
	if err != nil {
		report(fmt.Errorf("read the outcomes of transactions: %w", err))
	}
	return outcomes
}

// readDecided is StableLog.Read on a read-only replica. It treats an undecided batch like a corrupt
// one: the read stops before it, or fails with ErrCorrupt if it is the first.
func (r *Replica) readDecided(
	dst []byte, from batch.Offset, maxBytes int, minOne bool,
) ([]byte, []txnstate.Listed, error) {
	l := r.readOnly
	read, err := l.read(dst, from, maxBytes, minOne)
	if err != nil || nextOffset(read[len(dst):]) <= l.CleanPoint { // the prefix has no aborted batches
		return read, nil, err
	}

	size, aborted, err := l.outcomes.Decided(read[len(dst):], r.readFrame)
	if size == 0 {
		l.report(errUndecided)
		return dst, nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return read[:len(dst)+size], aborted, nil
}

func (l *readOnlyLog) read(dst []byte, from batch.Offset, maxBytes int, minOne bool) ([]byte, error) {
	switch {
	case from < l.LogStart || from > l.End && !l.CorruptEnd:
		return dst, ErrOutOfRange
	case from >= l.End:
		return dst, nil
	}

	read, err := l.Read(dst, from, maxBytes, minOne)
	if _, corrupt := errors.AsType[*seglog.CorruptionError](err); corrupt {
		l.report(err)
		return dst, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return read, err
}

// available reads the batches to count them, since no index can be trusted.
func (l *readOnlyLog) available(from batch.Offset, maxBytes int) (Availability, error) {
	read, err := l.read(nil, from, maxBytes, true)
	return l.describe(read, from), err
}

// describe returns the Availability of the batches that were read from an offset.
func (l *readOnlyLog) describe(read []byte, from batch.Offset) (a Availability) {
	for a.Bytes < len(read) {
		h, _ := batch.ParseHeader(read[a.Bytes:])
		a.Bytes += h.Size
		a.More = h.NextOffset() < l.End
		a.Inside = a.Inside || h.BaseOffset < from
	}
	return a
}
