package fetch

import (
	"errors"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// timeSearch finds a record by timestamp. The log locates the batch by its header, and the
// connection's goroutine reads and scans it. Another batch is read only if the match lies before
// the log start offset, or if the header of an unvalidated batch disagrees with its records.
type timeSearch struct {
	handler *Handler
	call    *request.Call
	log     request.Partition
	// from and end are the log start offset and the high watermark or last stable offset. Only
	// records in [from, end) match.
	from, end batch.Offset
}

// searchCode returns the code for a failed search.
func searchCode(err error) errcode.Code {
	if errors.Is(err, errUnreadable) {
		return errcode.InvalidRecord // not retriable: the batch will not change
	}
	if c := errcode.OfRead(err); c != errcode.OffsetOutOfRange {
		return c
	}
	return errcode.NotLeaderOrFollower // the log start offset moved, and the client retries
}

// run returns the first record at or after timestamp. For timestampNewest it returns the first
// record with the largest timestamp.
func (s *timeSearch) run(timestamp int64) (offsetResult, error) {
	best := noOffset
	for at := s.from; ; {
		least := timestamp
		if timestamp == timestampNewest {
			work := s.call.Meter.StartWork()
			newest, err := s.log.NewestTime(at, s.end)
			work.End()
			if err != nil || newest <= best.timestamp {
				return best, err
			}
			least = newest
		}

		work := s.call.Meter.StartWork()
		start, err := s.log.FindTime(at, s.end, least)
		work.End()
		if err != nil || start >= s.end {
			return best, err
		}

		h, err := s.scanBatch(start, func(r record.Record, epoch int32) (enough bool) {
			if r.Timestamp > best.timestamp && (timestamp == timestampNewest || r.Timestamp >= timestamp) {
				best = offsetResult{offset: r.Offset, timestamp: r.Timestamp, epoch: epoch}
			}
			return best.timestamp >= least
		})
		if err != nil || best.timestamp >= least {
			return best, err
		}

		// The header promised a timestamp that no readable record has, so the search goes on.
		at = h.NextOffset()
	}
}

// scanBatch calls see for each record of the batch at an offset until see returns true. It returns
// the batch header.
func (s *timeSearch) scanBatch(
	at batch.Offset, see func(r record.Record, epoch int32) (enough bool),
) (batch.Header, error) {
	at = max(at, s.from) // the log start offset may be inside the batch
	return s.handler.withBatch(s.call, s.log, at, func(b []byte, h batch.Header) error {
		return s.handler.eachRecord(s.call.Meter, b, h, func(r record.Record) bool {
			return r.Offset >= s.from && see(r, int32(h.Term))
		})
	})
}
