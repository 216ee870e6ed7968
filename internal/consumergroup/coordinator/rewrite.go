package coordinator

import (
	"time"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// rewriteFactor is how many times as large as the live state the log becomes before that is written anew.
const rewriteFactor = 4

// rewriting keeps the log short: when most of it is outdated the live state is appended anew, in pieces between which requests
// are served, and then the log start moves up to where that began. What changes meanwhile stands behind the piece that it changes.
type rewriting struct {
	stage    rewriteStage
	logBytes int64        // of the batches from the log start on
	newBytes int64        // of those since the rewriting began
	from     batch.Offset // the high watermark when it began: what lies below is outdated when all pieces are committed
	next     string       // the group that is written next
	pieces   int          // batches of them on their way into the log
	trimmed  chan struct{}
}

type rewriteStage uint8

const (
	notRewriting rewriteStage = iota
	writing                   // there are groups that are not written yet
	written                   // not all is committed
	trimming                  // the log start moves
)

// grow takes note of a batch of the log.
func (r *rewriting) grow(bytes int) {
	r.logBytes += int64(bytes)
	r.newBytes += int64(bytes)
}

// rewrite returns the next piece of the live state, if one is to be written now: one is on its way at a time.
func (s *shard) rewrite() []classic.Record {
	r := &s.rewriting
	if r.stage == notRewriting && r.logBytes >= s.c.config.RewriteBytesMin && r.logBytes > rewriteFactor*s.groups.Bytes() {
		r.stage, r.newBytes, r.next, r.from = writing, 0, "", s.partition.Status().HighWatermark
	}
	if r.stage != writing || r.pieces > 0 {
		return nil
	}
	var piece []classic.Record
	size := 0
	r.next = s.groups.LiveRecords(r.next, func(one classic.Record) bool {
		piece = append(piece, one)
		size += len(one.Key) + len(one.Value)
		return size < batchBytes
	})
	if r.next == "" {
		r.stage = written
	}
	return piece
}

// trimPause is how long to wait before the log start is moved again, when that has failed.
const trimPause = time.Second

// trim moves the log start when all pieces are committed.
func (s *shard) trim() {
	r := &s.rewriting
	if r.stage != written || r.pieces > 0 {
		return
	}
	r.stage = trimming
	from := r.from
	s.c.tasks.Go(func() {
		for {
			if _, err := s.partition.DeleteRecords(s.ctx, from); err == nil {
				r.trimmed <- struct{}{}
				return
			}
			select {
			case <-time.After(trimPause):
			case <-s.ctx.Done():
				return
			}
		}
	})
}

// trimmed takes note that the log start has moved.
func (r *rewriting) end() { r.stage, r.logBytes = notRewriting, r.newBytes }
