package share

import (
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Join is the call by which a partition's leader gets a group's Position from the coordinator.
type Join struct {
	Group     string
	Topic     [16]byte
	Partition int32
	// Proposed is the start offset by share.auto.offset.reset, in case the coordinator has none.
	Proposed batch.Offset
	// ProposedEarlier replaces a lower Proposed for a group with settings.EarlierShareDefaults. The leader
	// learns which defaults the group has only from the reply.
	ProposedEarlier batch.Offset
}

// Report is the call by which a partition's leader passes a group's committed Position to the
// coordinator.
type Report struct {
	Group     string
	Topic     [16]byte
	Partition int32
	Position
	// Park asks whether the partition may drop the group's state.
	Park bool
}

// Reported is the coordinator's reply to a Join or a Report.
type Reported struct {
	Position
	// Parked means that the coordinator will never lower the position's offset. After Report.Park, it
	// also means that the reported position is committed, and that no member subscribes to the topic.
	Parked bool
	// Defaults are the group's. They are set only in the reply to a Join that has a position.
	Defaults settings.ShareDefaults
}

// The limit on the encoded Readers of a Listing, and the sizes of a Reader without its group's name and
// of a ReadPartition.
const (
	ListingBytesMax    = 192 << 10
	ReaderBytes        = 24
	ReadPartitionBytes = 28
)

// Listing has the groups of one coordinator that read the partitions of one leader.
type Listing struct {
	Readers []Reader
	// Unlisted counts the pairs of a group and a partition that did not fit, and one for each group
	// after the first that did not.
	Unlisted int64
}

// Reader is a group that has a position in a topic.
type Reader struct {
	Group      string
	Topic      [16]byte
	Partitions []ReadPartition
}

// ReadPartition is where a Reader starts or resumes in one partition. The position has no state ID
// if the group has yet to join the partition. Its offset may then be outside the log.
type ReadPartition struct {
	Index int32
	Position
}
