package server

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/server/request"
)

// Exported for the tests in package server_test.
const (
	FirstStep             = firstStep
	HangUpAfter           = hangUpAfter
	AllowanceWaitMax      = allowanceWaitMax
	SlowAllowance         = slowAllowance
	OutstandingMax        = outstandingMax
	ProducedBytes         = producedBytes
	ReadProgressBytes     = readProgressBytes
	StallTimeout          = stallTimeout
	StallTimeoutNearLimit = stallTimeoutNearLimit
	WriteProgressBytes    = writeProgressBytes
)

// FrameOf returns the request frame that holds the batch of s.
func FrameOf(s *partition.Submission) *request.Frame {
	return s.Done.(*producedPartition).frame
}

// ServedKeys returns the APIs of the dispatch table.
func ServedKeys() (keys []wire.Key) {
	for _, a := range apis {
		keys = append(keys, a.key)
	}
	return keys
}

// IsTransactional reports whether only a cluster with transactions serves an API.
func IsTransactional(key wire.Key) bool {
	return slices.ContainsFunc(apis, func(a api) bool { return a.key == key && a.transactional })
}

// ReservedBytes returns the memory reserved in all budgets of s.
func ReservedBytes(s *Server) (bytes int64) {
	for _, b := range namedBudgets(&s.Budgets) {
		bytes += b.budget.Reserved()
	}
	return bytes
}

// SetQuotaClock replaces the clock of the quotas for later connections. The server must be idle.
func SetQuotaClock(s *Server, now func() time.Time) {
	s.throttling.limiter = quota.NewLimiter(func() *quota.Set { return s.Node.Topics().Quotas() }, now)
}
