// Package fetch serves the APIs that read a partition's log: Fetch, ListOffsets and
// OffsetForLeaderEpoch.
//
// Reads run on the connection's goroutine, never on the partition's, and stop at the high
// watermark. An error that makes a consumer change its position, such as OFFSET_OUT_OF_RANGE, is
// returned only after the leader has confirmed its leadership.
//
// fetch.go plans, waits and responds; plan.go does so for one partition; sessions.go implements
// incremental fetch sessions (KIP-227) on top of package session; follower.go lets a consumer read
// from a follower in its rack (KIP-392).
package fetch

import (
	"github.com/oncemq/oncemq/internal/server/fetch/session"
	"github.com/oncemq/oncemq/internal/server/request"
)

// Handler serves Fetch, ListOffsets and OffsetForLeaderEpoch. It is safe for concurrent use.
type Handler struct {
	*request.Env
	sessions fetchSessions
}

// New returns a Handler with an empty fetch session cache.
func New(env *request.Env) *Handler {
	h := &Handler{Env: env}
	h.sessions.init(env.Config.FetchSessionsMax)
	return h
}

// SessionStats returns the number of open fetch sessions, their total size, and the number of
// sessions evicted so far.
func (h *Handler) SessionStats() (open int, size session.Size, evicted int64) {
	h.sessions.mu.Lock()
	defer h.sessions.mu.Unlock()
	return h.sessions.cache.Stats()
}
