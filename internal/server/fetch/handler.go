// Package fetch serves the APIs that read a partition's log: Fetch, ListOffsets and
// OffsetForLeaderEpoch.
//
// Reads run on the connection's goroutine, never on the partition's, and stop at the high
// watermark, or with read_committed at the last stable offset. An error that makes a consumer
// change its position, such as OFFSET_OUT_OF_RANGE, is returned only after the leader has confirmed
// its leadership.
//
// fetch.go plans, waits and responds; plan.go does so for one partition; sessions.go implements
// incremental fetch sessions (KIP-227) on top of package session; follower.go lets a consumer read
// from a follower in its rack (KIP-392); gap.go takes it across offsets without records.
package fetch

import (
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/server/fetch/session"
	"github.com/oncemq/oncemq/internal/server/request"
)

// readUncommitted is the isolation level that also returns the records of open and aborted
// transactions. Any other counts as read_committed.
const readUncommitted = 0

// Handler serves Fetch, ListOffsets and OffsetForLeaderEpoch. It is safe for concurrent use.
type Handler struct {
	*request.Env
	sessions fetchSessions
}

// New returns a Handler with an empty fetch session cache.
func New(env *request.Env) *Handler {
	h := &Handler{Env: env}
	h.sessions.init(env.Config.FetchSessionsMax, env.Config.Memory)
	return h
}

// SessionStats returns the number of open fetch sessions, their total size, and the number of
// sessions evicted so far.
func (h *Handler) SessionStats() (open int, size session.Size, evicted int64) {
	h.sessions.mu.Lock()
	defer h.sessions.mu.Unlock()
	return h.sessions.cache.Stats()
}

// errUnreadable means that the records of a batch stored without validation cannot be decoded.
var errUnreadable = errors.New("cannot decode the records of a stored batch")

// withBatch reads the first batch that ends at or above an offset, calls use with it, and returns
// its header. The read waits for the response budget, so the caller must hold none of that.
func (h *Handler) withBatch(
	c *request.Call, log request.Partition, at batch.Offset, use func([]byte, batch.Header) error,
) (batch.Header, error) {
	work := c.Meter.StartWork()
	available, err := log.Available(at, 0)
	work.End()
	if err != nil {
		return batch.Header{}, err
	}

	mem, ok := h.Budgets.Responses.Reserve(int64(request.BufferSize(available.Bytes)), c.Aborted, nil)
	if !ok {
		return batch.Header{}, raftgroup.ErrStopped
	}
	defer mem.Release()
	f := h.Frames.Get(available.Bytes)
	defer f.Release()

	work = c.Meter.StartWork()
	b, err := log.Read(f.Buf[:0], at, 0, true)
	work.End()
	if err != nil {
		return batch.Header{}, err
	}

	header, ok := batch.ParseHeader(b)
	if !ok { // the leader has begun to withhold the offset, or compaction has removed the last batch
		return header, raftgroup.ErrNotLeader
	}
	return header, use(b, header)
}

// eachRecord calls see for each record of batch b until see returns true. It fails with
// errUnreadable.
func (h *Handler) eachRecord(
	meter *quota.Meter, b []byte, header batch.Header, see func(record.Record) (enough bool),
) error {
	err := h.Decompressors.Decompress(meter, b, header, func(plain []byte) error {
		for r, err := range record.All(plain, header) {
			if err != nil || see(r) {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("%w: %w", errUnreadable, err)
	}
	return nil
}
