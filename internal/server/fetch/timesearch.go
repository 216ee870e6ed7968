package fetch

import (
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// timeSearch looks for a record by its timestamp. Which batch has one its log knows from the headers; that one is read and looked
// into, here, on a goroutine of the connection. A second one is read only when the log start lies within the first, and hides
// what it was found for, or when a producer was trusted that wrote something else into a header than into its records.
type timeSearch struct {
	handler *Handler
	call    *request.Call
	log     request.Partition
	// from and end are the log start and the high watermark: what lies before the one, or from the other on, is not found.
	from, end batch.Offset
}

// errUnreadable: the records of a stored batch cannot be read. It came from a producer that was trusted.
var errUnreadable = errors.New("the records of a batch cannot be read")

// searchCode is the code of a failed search.
func searchCode(err error) errcode.Code {
	if errors.Is(err, errUnreadable) {
		return errcode.InvalidRecord // and no other, as it stays so
	}
	if c := errcode.OfRead(err); c != errcode.OffsetOutOfRange {
		return c
	}
	return errcode.NotLeaderOrFollower // the log start has moved meanwhile: the client asks again
}

// run finds the first record of at least that timestamp, or for timestampNewest the first with the largest one.
func (s *timeSearch) run(timestamp int64) (offsetResult, error) {
	best := noOffset
	for at := s.from; ; {
		least := timestamp
		if timestamp == timestampNewest {
			newest, err := s.log.NewestTime(at, s.end)
			if err != nil || newest <= best.timestamp {
				return best, err
			}
			least = newest
		}
		start, err := s.log.FindTime(at, s.end, least)
		if err != nil || start >= s.end {
			return best, err
		}
		h, err := s.scanBatch(start, func(r record.Record, epoch int32) (enough bool) {
			if r.Timestamp > best.timestamp && (timestamp == timestampNewest || r.Timestamp >= timestamp) {
				best = offsetResult{r.Offset, r.Timestamp, epoch}
			}
			return best.timestamp >= least
		})
		if err != nil || best.timestamp >= least {
			return best, err
		}
		at = h.NextOffset()
	}
}

// look calls see with the records of the batch at an offset until it has seen enough, and returns the header of the batch.
func (s *timeSearch) scanBatch(at batch.Offset, see func(r record.Record, epoch int32) (enough bool)) (batch.Header, error) {
	at = max(at, s.from) // which may be within the batch
	size, err := s.log.Available(at, 0)
	if err != nil {
		return batch.Header{}, err
	}
	// What is read counts as a part of the answer, as a fetch of it would.
	mem, ok := s.handler.Budgets.Responses.Reserve(int64(request.BufferSize(size)), s.call.Aborted, nil)
	if !ok {
		return batch.Header{}, raftgroup.ErrStopped
	}
	defer mem.Release()
	f := s.handler.Frames.Get(size)
	defer f.Release()
	b, err := s.log.Read(f.Buf[:0], at, 0, true)
	if err != nil {
		return batch.Header{}, err
	}
	h, _ := batch.ParseHeader(b)
	err = s.handler.Decompressors.Decompress(b, h, func(plain []byte) error {
		for r, err := range record.All(plain, h) {
			if err != nil {
				return err
			}
			if r.Offset >= s.from && see(r, int32(h.Term)) {
				return nil
			}
		}
		return nil
	})
	if err != nil {
		err = fmt.Errorf("%w: %w", errUnreadable, err)
	}
	return h, err
}
