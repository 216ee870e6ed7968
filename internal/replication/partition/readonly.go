package partition

import (
	"errors"
	"fmt"
	"math"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// ErrKeysCorrupt is wrapped by the error of a read-only replica whose key runs are corrupt.
var ErrKeysCorrupt = errors.New("the partition's idempotency keys are corrupt, so it is read-only until an operator runs `oncemq accept-loss`")

// readOnlyLog serves the reads of a Replica from OpenReadOnly.
type readOnlyLog struct {
	*raftlog.ReadOnlyLog
	report func(error)
}

// OpenReadOnly returns the only replica of a partition whose log failed to open with err. It is
// like one from OpenOffline, except that Read, Available, EpochEnd and ReadIndex work as on a
// leader in term. A read that starts at a corrupt record fails with ErrCorrupt, and passes the
// cause to report.
func OpenReadOnly(id seglog.ReplicaID, term batch.Term, err error, log *raftlog.ReadOnlyLog, report func(error)) *Replica {
	p := OpenOffline(term, err)
	p.readOnly = &readOnlyLog{log, report}
	s := &p.status
	s.ReadOnly, s.Leader, s.InSync = true, id, []seglog.ReplicaID{id}
	s.LogStart, s.LastStable, s.HighWatermark, s.NextOffset = log.LogStart, log.End, log.End, log.End
	if log.CorruptEnd { // a consumer that has read further must not be told to reset its offset
		s.NextOffset = math.MaxInt64
	}
	return p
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
func (l *readOnlyLog) available(from batch.Offset, maxBytes int) (a Availability, err error) {
	read, err := l.read(nil, from, maxBytes, true)
	for a.Bytes < len(read) {
		h, _ := batch.ParseHeader(read[a.Bytes:])
		a.Bytes, a.More, a.Inside = a.Bytes+h.Size, h.NextOffset() < l.End, a.Inside || h.BaseOffset < from
	}
	return a, err
}
