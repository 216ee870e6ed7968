package consumer

import "errors"

// Request errors beyond those of packages store and classic, each with the Kafka error code to
// which the server maps it. They are often wrapped, and the whole text is meant for the client.
var (
	ErrInvalidRequest      = errors.New("invalid request")                                      // 42
	ErrFencedEpoch         = errors.New("member epoch is fenced")                               // 110
	ErrUnreleasedInstance  = errors.New("group.instance.id is still in use by another member")  // 111
	ErrUnsupportedAssignor = errors.New("unsupported assignor")                                 // 112
	ErrStaleEpoch          = errors.New("member epoch is stale")                                // 113
	ErrInvalidRegex        = errors.New("invalid regular expression")                           // 128
	ErrCommitVersion       = errors.New("the consumer protocol needs OffsetCommit v9 or later") // 35
	// 35
	ErrDisabled = errors.New("the consumer protocol is disabled by group.coordinator.rebalance.protocols; use group.protocol=classic")
	// 14 (retriable); see Groups.SetTopics
	ErrNoTopics = errors.New("coordinator has not confirmed its topic metadata")
)
