package coordinator

import (
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

var errUnreadable = errors.New("read log")

// loadBytes is the size of each log read during replay.
const loadBytes = 1 << 20

// load replays the log from the log start offset to the high watermark. Once the partition is
// ready, that includes all records of earlier terms, and only this shard writes in the current
// term.
func (s *shard) load() error {
	status := s.partition.Status()
	if !status.Ready || status.Term != s.term {
		return ErrNotCoordinator
	}
	var unread unreadable
	var buffer []byte
	for at := status.LogStart; at < status.HighWatermark; {
		var err error
		if buffer, err = s.partition.Read(buffer[:0], at, loadBytes, true); err != nil {
			return fmt.Errorf("%w: offset %d: %w", errUnreadable, at, err)
		}
		if len(buffer) == 0 {
			return fmt.Errorf("%w: no data at offset %d", errUnreadable, at)
		}
		s.rewriting.grow(len(buffer))
		for rest := buffer; len(rest) > 0; {
			h, ok := batch.ParseHeader(rest)
			if !ok || h.Size < batch.HeaderSize || h.Size > len(rest) {
				return fmt.Errorf("%w: no batch at offset %d", errUnreadable, at)
			}
			s.replay(rest[:h.Size], h, &unread)
			rest, at = rest[h.Size:], h.NextOffset()
		}
		if s.ctx.Err() != nil {
			return errStopping
		}
	}
	if unread.records > 0 {
		s.c.skipped.Add(unread.records)
		s.c.log.Error("skipped corrupt or unknown consumer group records", "topic", metadata.OffsetsTopic,
			"partition", s.id.index, "records", unread.records, "first", int64(unread.first), "error", unread.err)
	}
	s.c.loads.Add(1)
	now := s.c.time()
	s.groups.SetBatchLimit(s.c.groupBatchLimit())
	s.groups.FinishReplay(now)
	s.sweeping.due = now
	s.scheduleExpiry()
	return nil
}

// unreadable summarizes the records that a replay skipped.
type unreadable struct {
	records int64
	first   batch.Offset
	err     error // of the first
}

func (u *unreadable) note(at batch.Offset, err error) {
	u.records++
	if u.records == 1 {
		u.first, u.err = at, err
	}
}

// replay applies the records of a batch. It copies them, because the read buffer is reused.
func (s *shard) replay(b []byte, h batch.Header, unread *unreadable) {
	if h.Codec() != 0 {
		unread.note(h.BaseOffset, fmt.Errorf("compressed with codec %d", h.Codec()))
		return
	}
	at := h.BaseOffset
	for r, err := range record.All(append([]byte(nil), b[batch.HeaderSize:]...), h) {
		if err == nil {
			at = r.Offset
			err = s.groups.Replay(store.Record{Key: r.Key, Value: r.Value})
		}
		if err != nil {
			unread.note(at, err)
		}
	}
}

// encode builds a batch of about batchBytes from the first n records.
func encode(records []store.Record, milliseconds int64) (b []byte, h batch.Header, n int) {
	b = make([]byte, batch.HeaderSize, batch.HeaderSize+1024)
	for n < len(records) && (n == 0 || len(b)+len(records[n].Key)+len(records[n].Value) <= batchBytes) {
		b = record.Append(b, int32(n), records[n].Key, records[n].Value)
		n++
	}
	return b, batch.PutHeader(b, int32(n), milliseconds), n
}
