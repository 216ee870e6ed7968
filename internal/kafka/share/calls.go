package share

import "github.com/oncemq/oncemq/internal/kafka/batch"

// Join is the call by which a partition's leader gets a group's Position from the coordinator.
type Join struct {
	Group     string
	Topic     [16]byte
	Partition int32
	// Proposed is the start offset by share.auto.offset.reset, in case the coordinator has none.
	Proposed batch.Offset
}

// Report is the call by which a partition's leader passes a group's committed Position to the
// coordinator.
type Report struct {
	Group     string
	Topic     [16]byte
	Partition int32
	Position
}
