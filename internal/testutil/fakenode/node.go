// Package fakenode is an in-memory request.Node for testing the Kafka server.
//
// Tests inject errors and delays through exported fields. While a server is running, a test must
// hold Mu to access a field that a request in flight may use.
package fakenode

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// ID is the node ID of every Node.
const ID = 7

// Key identifies a partition.
type Key struct {
	Topic [16]byte
	Index int32
}

// Node is an in-memory request.Node that creates topics instantly. A field named XxxErr makes the
// matching operation fail.
type Node struct {
	Mu            sync.Mutex
	state         *metadata.State
	Partitions    map[Key]*Partition
	nextID        batch.ProducerID
	ProducerIDErr error
	RefreshFunc   func() error // if set, replaces Refresh; called without the lock
	Refreshes     int
	LeaseExpired  atomic.Bool // the opposite of Leased
	CreateErr     error
	CreateGate    chan struct{} // if set, CreateTopic waits for it or its context
	Created       []request.NewTopic
	leaders       map[Key]request.Leadership // overrides set by SetLeader
	ElectFunc     func(topic string, index int32) error
	Elected       []string
	Down          map[int32]bool
	Hung          atomic.Bool // the result of ReadsHung
	DeleteErr     error
	FenceErr      error
	ChangeErr     error
	JoinErr       error
	Joins         []txn.Join // of the group coordinator
	changed       chan struct{}
	// DeleteTopic waits for the topic's channel or its context
	DeleteGates   map[string]chan struct{}
	ClusterStatus adminapi.Status
	// Shares has the results of ShareProgress, for any group.
	Shares map[Key]share.LeaderProgress
	// Holds has the results of ShareHolds, for any group.
	Holds map[Key]share.HoldsPage
	// BalancingMoves is the next result of Rebalance.
	BalancingMoves []metadata.Move
	BeforeChange   func() // if set, each change of settings or other command calls it first, without the lock
	BeforeReassign func() // if set, Reassign calls it first, without the lock
}

// New returns the only node of a cluster without topics.
func New() *Node {
	n := &Node{state: metadata.New(), Partitions: make(map[Key]*Partition), nextID: 1 << 32}
	n.Apply(&metadata.CreateCluster{ID: metadata.ID{1}, FirstProducerIDBlock: 1})
	founder := metadata.Founder{Node: ID, Disk: metadata.ID{ID}, Address: "broker.example:9192"}
	n.Apply(&metadata.Finalize{Version: metadata.VersionMin, Founders: []metadata.Founder{founder}})
	n.Apply(&metadata.RegisterNode{Node: ID, Nonce: metadata.ID{1}, Host: "broker.example", Port: 9092})
	return n
}

// Apply applies a metadata command and panics if it is rejected. The caller must hold Mu.
func (n *Node) Apply(c metadata.Command) {
	if result, err := n.state.Apply(metadata.Encode(c)); err != nil || result.Rejected != nil {
		panic(errors.Join(err, result.Rejected))
	}
}

// AddTopic creates a topic whose partitions are led by this node.
func (n *Node) AddTopic(name string, partitions int) *metadata.Topic {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	return n.PlaceTopic(name, slices.Repeat([][]int32{{ID}}, partitions), nil)
}

// PlaceTopic creates a topic with a replica assignment. This node leads its local replicas. The
// caller must hold Mu.
func (n *Node) PlaceTopic(name string, assignment [][]int32, settings metadata.Settings) *metadata.Topic {
	id := kafkatest.TopicID(name)
	n.Apply(&metadata.CreateTopic{Name: name, ID: id, Partitions: assignment, Settings: settings})
	for i, replicas := range assignment {
		if slices.Contains(replicas, ID) {
			n.Partitions[Key{Topic: id, Index: int32(i)}] = NewPartition()
		}
	}
	if n.changed != nil {
		close(n.changed)
		n.changed = nil
	}
	topic, _ := n.state.View().ByName(name)
	return topic
}

// At returns the local replica of a partition, or nil.
func (n *Node) At(name string, index int32) *Partition {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	return n.Partitions[Key{Topic: kafkatest.TopicID(name), Index: index}]
}

// NodeID implements request.Node.
func (n *Node) NodeID() int32 { return ID }

// ClusterID implements request.Node.
func (n *Node) ClusterID() string { return "bm9uc2Vuc2Utbm9uc2Vuc2U" }

// Brokers implements request.Node.
func (n *Node) Brokers() []metadata.Broker {
	return n.Topics().Brokers()
}

// Up implements request.Node.
func (n *Node) Up(node int32) bool { return !n.Down[node] }

// ServesAsFollower implements request.Node.
func (n *Node) ServesAsFollower(node int32) bool { return n.Up(node) }

// ReadsHung implements request.Node.
func (n *Node) ReadsHung() bool { return n.Hung.Load() }

// KeyCounts implements request.Node. Its partitions count nothing.
func (n *Node) KeyCounts([16]byte, int32) keydedup.Counts { return keydedup.Counts{} }

// Disk implements request.Node.
func (n *Node) Disk() request.Disk { return request.Disk{Dir: "/data", Usable: 5, Total: 9} }

// AddBroker adds a node to the cluster.
func (n *Node) AddBroker(id int32, rack string) {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	n.Apply(&metadata.JoinNode{Node: id, Disk: metadata.ID{byte(id)}, Address: fmt.Sprintf("broker%d.example:9192", id)})
	n.Apply(&metadata.RegisterNode{Node: id, Nonce: metadata.ID{byte(id)}, Host: fmt.Sprintf("broker%d.example", id), Port: 9000 + id, Rack: rack})
}

// SetLeader sets the leader that Leadership reports for a partition; -1 means none.
func (n *Node) SetLeader(name string, index, leader, epoch int32, inSync ...int32) {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	if n.leaders == nil {
		n.leaders = make(map[Key]request.Leadership)
	}
	n.leaders[Key{Topic: kafkatest.TopicID(name), Index: index}] = request.Leadership{Leader: leader, Epoch: epoch, InSync: inSync, Ready: leader >= 0}
}

// Leadership implements request.Node.
func (n *Node) Leadership(topic *metadata.Topic, index int32) request.Leadership {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	key := Key{Topic: topic.ID, Index: index}
	if known, ok := n.leaders[key]; ok {
		return known
	}
	known := request.Leadership{Leader: -1, Epoch: 1, InSync: topic.Partitions[index].Replicas}
	if p, ok := n.Partitions[key]; ok {
		status := p.Status()
		known.Epoch = max(known.Epoch, int32(status.Term))
		if status.Ready {
			known.Leader, known.Ready = ID, true
		}
	}
	return known
}

// ElectLeader implements request.Node.
func (n *Node) ElectLeader(ctx context.Context, topic *metadata.Topic, index int32) error {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	n.Elected = append(n.Elected, fmt.Sprintf("%s/%d", topic.Name, index))
	if n.ElectFunc == nil {
		return nil
	}
	return n.ElectFunc(topic.Name, index)
}

// Refresh implements request.Node.
func (n *Node) Refresh(context.Context) error {
	n.Mu.Lock()
	n.Refreshes++
	refresh := n.RefreshFunc
	n.Mu.Unlock()
	if refresh == nil {
		return nil
	}
	return refresh()
}

// Leased implements request.Node.
func (n *Node) Leased() bool { return !n.LeaseExpired.Load() }

// Topics implements request.Node.
func (n *Node) Topics() *metadata.View {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	return n.state.View()
}

// Partition implements request.Node.
func (n *Node) Partition(topic [16]byte, index int32) (request.Partition, bool) {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	if p, ok := n.Partitions[Key{Topic: topic, Index: index}]; ok {
		return p, true
	}
	return nil, false
}

// ProducerIDFor implements request.Node. Each owned ID has its own block.
func (n *Node) ProducerIDFor(_ context.Context, p security.Principal) (batch.ProducerID, error) {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	if view := n.state.View(); p != security.Anonymous {
		n.Apply(&metadata.AllocateBlocks{Owners: []metadata.ID{metadata.OwnerID(p)}})
		return batch.ProducerID(view.NextProducerIDBlock()) << 32, n.ProducerIDErr
	}
	n.nextID++
	return n.nextID - 1, n.ProducerIDErr
}

// CreateTopic implements request.Node.
func (n *Node) CreateTopic(ctx context.Context, spec request.NewTopic, validateOnly bool) (*metadata.Topic, error) {
	n.Mu.Lock()
	err, creating := n.CreateErr, n.CreateGate
	invalid := n.state.View().CheckNewTopic(spec.Name)
	brokers := n.state.View().Brokers()
	n.Mu.Unlock()
	if creating != nil {
		select {
		case <-creating:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	switch {
	case err != nil:
		return nil, err
	case invalid != nil:
		return nil, invalid
	case spec.Partitions < 1 || spec.Partitions > 1000:
		return nil, metadata.ErrInvalidPartitions
	case spec.Replication != -1 && (spec.Replication < 1 || int(spec.Replication) > len(brokers)):
		return nil, metadata.ErrInvalidReplication
	}
	assignment := spec.Assignment
	if assignment != nil {
		if err := metadata.CheckAssignment(assignment, brokers); err != nil {
			return nil, err
		}
	} else {
		var replicas []int32
		replication := int(spec.Replication)
		if replication == -1 {
			replication = min(len(brokers), 3)
		}
		for _, b := range brokers[:replication] {
			replicas = append(replicas, b.ID)
		}
		assignment = slices.Repeat([][]int32{replicas}, int(spec.Partitions))
	}
	if validateOnly {
		topic := &metadata.Topic{Name: spec.Name, Settings: spec.Settings}
		for _, replicas := range assignment {
			topic.Partitions = append(topic.Partitions, metadata.Partition{Replicas: replicas})
		}
		return topic, nil
	}
	n.Mu.Lock()
	defer n.Mu.Unlock()
	n.Created = append(n.Created, spec)
	return n.PlaceTopic(spec.Name, assignment, spec.Settings), nil
}

// InternalTopic implements request.Node.
func (n *Node) InternalTopic(ctx context.Context, name string) (*metadata.Topic, error) {
	if topic, ok := n.Topics().ByName(name); ok {
		return topic, nil
	}
	if check := metadata.TraitsOf(name).CheckCreate; check != nil {
		if err := check(n.Topics()); err != nil {
			return nil, err
		}
	}

	topic, err := n.CreateTopic(ctx, request.NewTopic{Name: name, Partitions: 5, Replication: -1}, false)
	if existing, ok := n.Topics().ByName(name); ok && errors.Is(err, metadata.ErrTopicExists) {
		return existing, nil // created concurrently
	}
	return topic, err
}

// Changed returns a channel that is closed when the next topic is created.
func (n *Node) Changed() <-chan struct{} {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	if n.changed == nil {
		n.changed = make(chan struct{})
	}
	return n.changed
}

// AlterTopic implements request.Node.
func (n *Node) AlterTopic(_ context.Context, topic *metadata.Topic, change metadata.Change) error {
	return n.change(&metadata.AlterTopic{Name: topic.Name, ID: topic.ID, Change: change})
}

// AlterNodes implements request.Node.
func (n *Node) AlterNodes(_ context.Context, node int32, change metadata.Change) error {
	return n.change(&metadata.AlterNodes{Node: node, Change: change})
}

// Execute implements request.Node.
func (n *Node) Execute(_ context.Context, command metadata.Command) error {
	return n.change(command)
}

// AddPartitions implements request.Node.
func (n *Node) AddPartitions(_ context.Context, topic *metadata.Topic, count int32, assignment [][]int32, validateOnly bool) error {
	if assignment == nil && int(count) > len(topic.Partitions) {
		assignment = slices.Repeat([][]int32{{ID}}, int(count)-len(topic.Partitions))
	}
	if validateOnly && len(assignment) > 0 {
		return nil
	}
	return n.change(&metadata.AddPartitions{Name: topic.Name, ID: topic.ID, From: len(topic.Partitions), Partitions: assignment})
}

// change applies a command unless ChangeErr is set.
func (n *Node) change(c metadata.Command) error {
	if n.BeforeChange != nil {
		n.BeforeChange()
	}
	n.Mu.Lock()
	defer n.Mu.Unlock()
	if n.ChangeErr != nil {
		return n.ChangeErr
	}
	result, err := n.state.Apply(metadata.Encode(c))
	return errors.Join(err, result.Rejected)
}

// AwaitDeletions implements request.Node.
func (n *Node) AwaitDeletions(context.Context) error {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	return n.FenceErr
}

// AwaitChanges implements request.Node.
func (n *Node) AwaitChanges(ctx context.Context) error { return n.AwaitDeletions(ctx) }

// ClusterTime implements request.Node.
func (*Node) ClusterTime() time.Time { return time.Now() }

// DeleteTopic implements request.Node.
func (n *Node) DeleteTopic(ctx context.Context, topic *metadata.Topic) error {
	n.Mu.Lock()
	err, deleting := n.DeleteErr, n.DeleteGates[topic.Name]
	n.Mu.Unlock()
	if deleting != nil {
		select {
		case <-deleting:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if err != nil {
		return err
	}
	n.Mu.Lock()
	defer n.Mu.Unlock()
	result, err := n.state.Apply(metadata.Encode(&metadata.DeleteTopic{Name: topic.Name, ID: topic.ID}))
	for i := range topic.Partitions {
		key := Key{Topic: topic.ID, Index: int32(i)}
		if p := n.Partitions[key]; p != nil {
			p.SetStatus(func(s *partition.Status) { s.Ready = false }) // like a closed replica
		}
		delete(n.Partitions, key)
	}
	return errors.Join(err, result.Rejected)
}
