package fetch

import "github.com/oncemq/oncemq/internal/server/fetch/session"

// Exported for the tests in package fetch_test.
const (
	FetchWaitMax          = fetchWaitMax
	FetchedBytes          = fetchedBytes
	SessionPartitionBytes = sessionPartitionBytes
	SessionTopicBytes     = sessionTopicBytes
	TimestampEarliest     = timestampEarliest
	TimestampLatest       = timestampLatest
	TimestampNewest       = timestampNewest
)

// SetSessionCache replaces the session cache with one that gives every session the same ID.
func (h *Handler) SetSessionCache(limits session.Limits, id int32) {
	h.sessions.cache = session.New[*sessionPartitions](limits, func() int32 { return id })
}
