package metadata

import (
	"fmt"
)

// Cluster limits. They keep a mistaken command from permanently filling every node's memory and
// disk.
const (
	// FirstProducerIDBlockMax is the highest initial block. It is below 2^20, so that for the first
	// million starts producer IDs stay below 2^53 and are exact in JavaScript.
	FirstProducerIDBlockMax = 1<<20 - 1
	// ProducerIDBlockMax is the last block, since a producer ID is a positive int64.
	ProducerIDBlockMax = 1<<31 - 1
	// NodesMax is the maximum number of nodes that can ever register.
	NodesMax = 1024
	// PartitionsPerTopicMax is the maximum number of partitions of a topic.
	PartitionsPerTopicMax = 10_000
	// PartitionsMax is the maximum number of partitions, and thus of topics, in the cluster.
	PartitionsMax = 200_000

	hostMax = 255 // bytes of a host name
	rackMax = 255
)

// Result is the outcome of a command. It is the same on every node.
type Result struct {
	// Rejected is the reason why the command changed nothing, or nil if it was executed.
	Rejected error
	// ProducerIDBlock is the block that a RegisterNode allocated, or the first of an AllocateBlocks.
	ProducerIDBlock uint32
	// Topic is the topic after a CreateTopic (even a retried one), AlterTopic or AddPartitions.
	Topic *Topic
	// Deleted is the topic that a DeleteTopic removed.
	Deleted *Topic
	// Nodes is the View after an executed AlterNodes, and otherwise nil.
	Nodes *View
	// Moved are the topics in which a placement has changed, or all after a ResetMetadata.
	Moved []*Topic
	// Membership is the View after a change of the version, the nodes or the metadata group's
	// placement, and otherwise nil.
	Membership *View
}

// State is the mutable metadata. One goroutine owns it, and others read its Views.
type State struct {
	view       *View
	nextGroup  uint64
	partitions int            // of all topics
	nodes      []registration // sorted by ID
	// deletions are the last DeletedNamesMax deletions, oldest first, and deletedIDs their topic
	// IDs.
	deletions  []*deletion
	deletedIDs map[ID]bool
}

// registration is the part of a broker's registration that Views do not show.
type registration struct {
	id    int32
	block uint32 // allocated for the broker's nonce
}

// New returns the state before the first command.
func New() *State {
	return &State{view: &View{}, nextGroup: 1, deletedIDs: map[ID]bool{}}
}

// View returns an immutable view of the current metadata.
func (s *State) View() *View { return s.view }

// Apply executes one encoded command. The error wraps ErrNewerVersion: nothing was changed, and the
// caller must stop applying.
func (s *State) Apply(encoded []byte) (Result, error) {
	c, err := Decode(encoded)
	if err != nil {
		return Result{}, err
	}
	if _, creates := c.(*CreateCluster); !creates && s.view.nextBlock == 0 {
		return Result{Rejected: ErrNoCluster}, nil
	}
	if err := s.view.Version().Require(infoOf(c).since); err != nil {
		return Result{Rejected: err}, nil
	}
	return c.apply(s), nil
}

// updateView executes a command that changes only the View. update gets a shallow copy, so it must
// replace what the copy points to and never modify it. If update fails, the copy is discarded.
func (s *State) updateView(update func(*View) error) Result {
	next := *s.view
	if err := update(&next); err != nil {
		return Result{Rejected: err}
	}
	s.view = &next
	return Result{}
}

// CreateCluster is the first command of a cluster. Later ones are rejected with ErrClusterExists,
// so several nodes can propose it concurrently.
type CreateCluster struct {
	ID ID `json:"id"`
	// FirstProducerIDBlock is the block of the first RegisterNode. The proposer picks it at random
	// from 1 to FirstProducerIDBlockMax: clients may outlive a cluster, so one recreated at the
	// same address must not reuse its producer IDs.
	FirstProducerIDBlock uint32 `json:"first_start_number"`
}

func (c *CreateCluster) apply(s *State) Result {
	if s.view.nextBlock != 0 {
		return Result{Rejected: ErrClusterExists}
	}
	if c.ID == (ID{}) {
		return Result{Rejected: fmt.Errorf("%w: ID is zero", ErrInvalidCluster)}
	}
	if c.FirstProducerIDBlock == 0 || c.FirstProducerIDBlock > FirstProducerIDBlockMax {
		return Result{Rejected: fmt.Errorf("%w: first producer ID block %d, must be 1 to %d",
			ErrInvalidCluster, c.FirstProducerIDBlock, FirstProducerIDBlockMax)}
	}
	next := *s.view
	next.cluster, next.nextBlock = c.ID, c.FirstProducerIDBlock
	s.view = &next
	return Result{}
}
