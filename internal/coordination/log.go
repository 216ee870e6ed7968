package coordination

import (
	"errors"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

var errUnreadable = errors.New("read log")

// loadBytes is the size of each log read during replay.
const loadBytes = 1 << 20

// load replays the log from the log start offset to the high watermark. Once the partition is
// ready, that includes all records of earlier terms, and only this shard writes in the current
// term.
func (s *Shard) load() error {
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
		s.c.config.Log.Error("skipped corrupt or unknown "+s.c.config.Subject+" records", "topic", s.c.config.Topic,
			"partition", s.id.index, "records", unread.records, "first", int64(unread.first), "error", unread.err)
	}
	s.end = status.HighWatermark
	s.c.loads.Add(1)
	s.machine.FinishReplay(s.Now())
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
func (s *Shard) replay(b []byte, h batch.Header, unread *unreadable) {
	if h.Codec() != 0 {
		unread.note(h.BaseOffset, fmt.Errorf("compressed with codec %d", h.Codec()))
		return
	}
	at := h.BaseOffset
	for r, err := range record.All(append([]byte(nil), b[batch.HeaderSize:]...), h) {
		if err == nil {
			at = r.Offset
			err = s.machine.Replay(Record{Key: r.Key, Value: r.Value})
		}
		if err != nil {
			unread.note(at, err)
		}
	}
}

// encode builds a batch of about BatchBytes from the first n records.
func encode(records []Record, milliseconds int64) (b []byte, h batch.Header, n int) {
	b = make([]byte, batch.HeaderSize, batch.HeaderSize+1024)
	for n < len(records) && (n == 0 || len(b)+len(records[n].Key)+len(records[n].Value) <= BatchBytes) {
		b = record.Append(b, int32(n), records[n].Key, records[n].Value)
		n++
	}
	return b, batch.PutHeader(b, int32(n), milliseconds), n
}

// rewriteFactor is the ratio of log size to live state at which the log is rewritten.
const rewriteFactor = 4

// rewriting takes the place of log compaction. Every change adds a record, and a new coordinator
// must replay them all before it serves. So when most of the log is obsolete, the shard appends the
// live state in chunks, serving requests in between, and then deletes everything before them.
//
// Suppose that a rewrite starts at offset 9,000, and writes group a in its first chunk and group b
// in its second. A commit of a between the two follows a's chunk, and so wins in a replay. A commit
// of b between them is repeated in b's chunk. Once both chunks are committed, the log start offset
// moves to 9,000.
type rewriting struct {
	stage    rewriteStage
	logBytes int64 // size of the log from the log start offset
	newBytes int64 // bytes appended since the rewrite started
	// high watermark at the start; lower offsets are obsolete once all chunks commit
	from   batch.Offset
	next   string // next name to write
	chunks int    // batches of the rewrite in flight
}

type rewriteStage uint8

const (
	notRewriting rewriteStage = iota
	writing                   // some of the state is not written yet
	written                   // waiting for the chunks to commit
	trimming                  // advancing the log start offset
)

// grow accounts for a batch in the log.
func (r *rewriting) grow(bytes int) {
	r.logBytes += int64(bytes)
	r.newBytes += int64(bytes)
}

// rewrite returns the next chunk of live state, if one is due. Only one chunk is in flight at a
// time, and a rewrite starts only if the disk has space for it.
func (s *Shard) rewrite() []Record {
	r := &s.rewriting
	due := r.logBytes >= s.c.config.RewriteBytesMin && r.logBytes > rewriteFactor*s.machine.Bytes()
	if r.stage == notRewriting && due && s.c.config.Headroom() > s.machine.Bytes() {
		r.stage, r.newBytes, r.next, r.from = writing, 0, "", s.partition.Status().HighWatermark
	}
	if r.stage != writing || r.chunks > 0 || s.c.DiskFull() {
		return nil
	}
	var chunk []Record
	size := 0
	r.next = s.machine.LiveRecords(r.next, func(one Record) bool {
		chunk = append(chunk, one)
		size += len(one.Key) + len(one.Value)
		return size < BatchBytes
	})
	if r.next == "" {
		r.stage = written
	}
	return chunk
}

// trimRetryInterval is the delay before retrying a failed DeleteRecords.
const trimRetryInterval = time.Second

// trim advances the log start offset once all chunks are committed.
func (s *Shard) trim() {
	r := &s.rewriting
	if r.stage != written || r.chunks > 0 {
		return
	}
	r.stage = trimming
	from := r.from
	s.c.tasks.Go(func() {
		for {
			if _, err := s.partition.DeleteRecords(s.ctx, from); err == nil {
				s.Post(func(Time) { r.end() })
				return
			}
			if !s.Sleep(trimRetryInterval) {
				return
			}
		}
	})
}

// end finishes the rewrite after the log start offset has advanced.
func (r *rewriting) end() { r.stage, r.logBytes = notRewriting, r.newBytes }
