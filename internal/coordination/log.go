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

// load replays the log from the log start offset to the high watermark.
func (s *Shard) load() error {
	// Once the partition is ready, the high watermark covers all records of earlier terms. Only this
	// shard writes in the current one, so the log does not grow during the replay.
	status := s.partition.Status()
	if !status.Ready || status.Term != s.term {
		return ErrNotCoordinator
	}

	var unread unreadable
	if err := s.replayRange(status.LogStart, status.HighWatermark, &unread); err != nil {
		return err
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

// replayRange applies the batches from at to end. It skips invalid records, but fails if it cannot
// read a batch.
func (s *Shard) replayRange(at, end batch.Offset, unread *unreadable) (err error) {
	var buffer []byte
	for at < end {
		buffer, err = s.partition.Read(buffer[:0], at, loadBytes, true)
		if err != nil {
			return fmt.Errorf("%w: offset %d: %w", errUnreadable, at, err)
		}
		if len(buffer) == 0 {
			return fmt.Errorf("%w: no data at offset %d", errUnreadable, at)
		}

		for rest := buffer; len(rest) > 0; {
			h, ok := batch.ParseHeader(rest)
			if !ok || h.Size < batch.HeaderSize || h.Size > len(rest) {
				return fmt.Errorf("%w: no batch at offset %d", errUnreadable, at)
			}
			s.replay(rest[:h.Size], h, unread)
			s.rewriting.grow(h)
			rest = rest[h.Size:]
			at = h.NextOffset()
		}

		if s.ctx.Err() != nil {
			return errStopping
		}
	}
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
		u.first = at
		u.err = err
	}
}

// replay applies the records of a batch.
func (s *Shard) replay(b []byte, h batch.Header, unread *unreadable) {
	if h.Codec() != 0 {
		unread.note(h.BaseOffset, fmt.Errorf("compressed with codec %d", h.Codec()))
		return
	}

	// The machine may retain the records, and the read buffer is reused.
	records := append([]byte(nil), b[batch.HeaderSize:]...)

	at := h.BaseOffset
	for r, err := range record.All(records, h) {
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
	for _, r := range records {
		// A batch takes its first record, however large that is.
		if n > 0 && len(b)+len(r.Key)+len(r.Value) > BatchBytes {
			break
		}
		b = record.Append(b, int32(n), r.Key, r.Value)
		n++
	}

	h = batch.PutHeader(b, int32(n), milliseconds)
	return b, h, n
}

const (
	// rewriteFactor is the ratio of log size to live state at which the log is rewritten.
	rewriteFactor = 4
	// rewriteSpan is the time between the first and the last batch at which a log of any size is
	// rewritten. A quiet partition would otherwise collect a new segment every week, for years.
	rewriteSpan = 7 * 24 * time.Hour
)

// rewriting takes the place of log compaction. Every change adds a record, and a new coordinator
// must replay them all before it serves. So when most of the log is obsolete, the shard appends the
// live state in chunks, serving requests in between, and then deletes everything before them.
//
// Suppose that a rewrite starts at offset 9,000, and writes group a in its first chunk and group b
// in its second. A commit of a between the two follows a's chunk, and so wins in a replay. A commit
// of b between them is repeated in b's chunk. Once both chunks are committed, the log start offset
// moves to 9,000.
type rewriting struct {
	stage  rewriteStage
	log    extent // the log from the log start offset
	newLog extent // what was appended since the rewrite started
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

// extent describes consecutive batches.
type extent struct {
	bytes int64
	// first and last are the timestamps of those batches, in Unix milliseconds. A wrong clock costs at
	// most a needless rewrite.
	first, last int64
}

func (e *extent) grow(h batch.Header) {
	if e.bytes == 0 {
		e.first = h.MaxTimestamp
	}
	e.last = h.MaxTimestamp
	e.bytes += int64(h.Size)
}

// grow accounts for a batch in the log.
func (r *rewriting) grow(h batch.Header) {
	r.log.grow(h)
	r.newLog.grow(h)
}

// rewrite returns the next chunk of live state, if one is due.
func (s *Shard) rewrite() []Record {
	r := &s.rewriting

	large := r.log.bytes >= s.c.config.RewriteBytesMin && r.log.bytes > rewriteFactor*s.machine.Bytes()
	old := max(r.log.last-r.log.first, r.log.first-r.log.last) >= rewriteSpan.Milliseconds()

	// Nothing is deleted until the new copy is complete, so the disk must have space for all of it.
	if r.stage == notRewriting && (large || old) && s.c.config.Headroom() > s.machine.Bytes() {
		r.stage = writing
		r.newLog = extent{}
		r.next = ""
		r.from = s.partition.Status().HighWatermark
	}

	// With one chunk in flight at a time, a request waits behind at most one.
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
func (r *rewriting) end() {
	r.stage = notRewriting
	r.log = r.newLog
}
