package coordinator

import (
	"time"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// rewriteFactor is the ratio of log size to live state at which the log is rewritten.
const rewriteFactor = 4

// rewriting takes the place of log compaction. When most of the log is obsolete, the shard appends
// the live state in chunks, serving requests in between, and then advances the log start offset to
// where the rewrite started. A later change to a group follows that group's chunk in the log.
type rewriting struct {
	stage    rewriteStage
	logBytes int64 // size of the log from the log start offset
	newBytes int64 // bytes appended since the rewrite started
	// high watermark at the start; lower offsets are obsolete once all chunks commit
	from    batch.Offset
	next    string // next group to write
	chunks  int    // batches of the rewrite in flight
	trimmed chan struct{}
}

type rewriteStage uint8

const (
	notRewriting rewriteStage = iota
	writing                   // some groups are not written yet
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
func (s *shard) rewrite() []store.Record {
	r := &s.rewriting
	due := r.logBytes >= s.c.config.RewriteBytesMin && r.logBytes > rewriteFactor*s.groups.Bytes()
	if r.stage == notRewriting && due && s.c.node.OffsetsHeadroom() > s.groups.Bytes() {
		r.stage, r.newBytes, r.next, r.from = writing, 0, "", s.partition.Status().HighWatermark
	}
	if r.stage != writing || r.chunks > 0 || s.c.diskFull() {
		return nil
	}
	var chunk []store.Record
	size := 0
	r.next = s.groups.LiveRecords(r.next, func(one store.Record) bool {
		chunk = append(chunk, one)
		size += len(one.Key) + len(one.Value)
		return size < batchBytes
	})
	if r.next == "" {
		r.stage = written
	}
	return chunk
}

// trimRetryInterval is the delay before retrying a failed DeleteRecords.
const trimRetryInterval = time.Second

// trim advances the log start offset once all chunks are committed.
func (s *shard) trim() {
	r := &s.rewriting
	if r.stage != written || r.chunks > 0 {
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
			case <-time.After(trimRetryInterval):
			case <-s.ctx.Done():
				return
			}
		}
	})
}

// end finishes the rewrite after the log start offset has advanced.
func (r *rewriting) end() { r.stage, r.logBytes = notRewriting, r.newBytes }
