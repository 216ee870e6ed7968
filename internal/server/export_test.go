package server

import (
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/request"
)

// Exported for the tests in package server_test.
const (
	FirstStep             = firstStep
	OutstandingMax        = outstandingMax
	ProducedBytes         = producedBytes
	ReadProgressBytes     = readProgressBytes
	StallTimeout          = stallTimeout
	StallTimeoutNearLimit = stallTimeoutNearLimit
	WriteProgressBytes    = writeProgressBytes
)

// FrameOf returns the request frame that holds the batch of s.
func FrameOf(s *partition.Submission) *request.Frame {
	return s.Done.(*producedPartition).call.frame
}
