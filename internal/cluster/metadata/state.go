package metadata

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/clienterr"
	"github.com/oncemq/oncemq/internal/storage/seglog"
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
	partitions int    // of all topics
	nodes      []node // sorted by ID
	// deletions are the last DeletedNamesMax deletions, oldest first, and deletedIDs their topic
	// IDs.
	deletions  []*deletion
	deletedIDs map[ID]bool
}

// node is the part of a broker's registration that Views do not show.
type node struct {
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
	if s.view.Version() < infoOf(c).since {
		return Result{Rejected: ErrNotFinalized}, nil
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

func (c *RegisterNode) apply(s *State) Result {
	at, known := slices.BinarySearchFunc(s.nodes, c.Node, func(n node, id int32) int { return cmp.Compare(n.id, id) })
	if known && s.view.brokers[at].Nonce == c.Nonce {
		return Result{ProducerIDBlock: s.nodes[at].block}
	}
	broker := Broker{ID: c.Node, Host: c.Host, Port: c.Port, Rack: c.Rack, Listeners: c.Listeners, Nonce: c.Nonce}
	if err := cmp.Or(broker.check(), broker.checkListeners(s.view.Version())); err != nil {
		return Result{Rejected: err}
	}
	if _, err := s.view.member(c.Node); err != nil && s.view.Version() >= Version2 {
		return Result{Rejected: err}
	}
	switch {
	case c.Nonce == ID{}:
		return Result{Rejected: fmt.Errorf("%w: node %d has nonce 0", ErrInvalidNode, c.Node)}
	case !known && len(s.nodes) == NodesMax:
		return Result{Rejected: fmt.Errorf("%w: node %d would be number %d, the limit is %d", ErrInvalidNode, c.Node, NodesMax+1, NodesMax)}
	case s.view.nextBlock > ProducerIDBlockMax:
		return Result{Rejected: ErrProducerIDBlocksExhausted}
	}
	next := *s.view
	next.brokers = slices.Clone(next.brokers)
	registered := node{id: c.Node, block: s.view.nextBlock}
	if known {
		s.nodes[at], next.brokers[at] = registered, broker
	} else {
		s.nodes = slices.Insert(s.nodes, at, registered)
		next.brokers = slices.Insert(next.brokers, at, broker)
	}
	next.nextBlock++
	s.view = &next
	result := Result{ProducerIDBlock: registered.block}
	if n, ok := s.view.Node(c.Node); ok && !known {
		e := s.newEdit()
		e.registered(n)
		committed := s.commit(e)
		result.Moved, result.Membership = committed.Moved, committed.Membership
	}
	return result
}

// check validates a broker's ID, address and rack.
func (b Broker) check() error {
	if b.ID < 1 {
		return fmt.Errorf("%w: ID %d, must be positive", ErrInvalidNode, b.ID)
	}
	if b.Port < 1 || b.Port > 1<<16-1 {
		return fmt.Errorf("%w: node %d has port %d", ErrInvalidNode, b.ID, b.Port)
	}
	if err := CheckHost(b.Host); err != nil {
		return fmt.Errorf("%w: node %d has a %w", ErrInvalidNode, b.ID, err)
	}
	if err := CheckRack(b.Rack); err != nil {
		return fmt.Errorf("%w: node %d has a %w", ErrInvalidNode, b.ID, err)
	}
	return nil
}

// CheckRack validates a rack name. The empty name means no rack.
func CheckRack(rack string) error {
	if len(rack) > rackMax {
		return fmt.Errorf("rack of %d bytes, must be at most %d", len(rack), rackMax)
	}
	if i := firstUnprintable(rack); i >= 0 {
		return fmt.Errorf("rack %q with %q at byte %d, must be printable ASCII", rack, rack[i], i)
	}
	return nil
}

// firstUnprintable returns the index of the first byte that is not printable ASCII, or -1.
func firstUnprintable(text string) int {
	return strings.IndexFunc(text, func(r rune) bool { return r < ' ' || r > '~' })
}

// CheckHost validates a host name or address that is advertised to clients.
func CheckHost(host string) error {
	if len(host) == 0 || len(host) > hostMax {
		return fmt.Errorf("host name of %d bytes, must be 1 to %d", len(host), hostMax)
	}
	for i := range len(host) {
		if c := host[i]; c <= ' ' || c > '~' {
			return fmt.Errorf("host name %q with %q at byte %d, must be printable ASCII without spaces", host, c, i)
		}
	}
	return nil
}

func (c *CreateTopic) apply(s *State) Result {
	if existing, ok := s.view.ByName(c.Name); ok && existing.ID == c.ID {
		return Result{Topic: existing}
	}
	if err := s.view.CheckNewTopic(c.Name); err != nil {
		return Result{Rejected: err}
	}
	if other, ok := s.view.ByID(c.ID); ok {
		return Result{Rejected: fmt.Errorf("%w: topic %q already has the ID requested for %q", ErrInvalidTopicID, other.Name, c.Name)}
	}
	if c.ID == (ID{}) {
		return Result{Rejected: fmt.Errorf("%w: 0 for topic %q", ErrInvalidTopicID, c.Name)}
	}
	if s.deletedIDs[c.ID] {
		return Result{Rejected: fmt.Errorf("%w: the ID requested for topic %q belonged to a deleted topic", ErrInvalidTopicID, c.Name)}
	}
	n := len(c.Partitions)
	if n < 1 || n > PartitionsPerTopicMax {
		return Result{Rejected: fmt.Errorf("%w: %d for topic %q, must be 1 to %d", ErrInvalidPartitions, n, c.Name, PartitionsPerTopicMax)}
	}
	if err := c.Settings.check(); err != nil {
		return Result{Rejected: fmt.Errorf("topic %q: %w", c.Name, err)}
	}
	topic := &Topic{Name: c.Name, ID: c.ID, Rules: c.Rules, ExpiryFloor: c.ExpiryFloor, Settings: c.Settings}
	if err := s.addPartitions(topic, c.Partitions); err != nil {
		return Result{Rejected: err}
	}
	deleted, ok := s.view.DeletedAt(c.Name)
	if c.AfterDeletion || ok && c.DeletedSince != 0 && deleted >= c.DeletedSince {
		topic.ExpiryFloor = max(topic.ExpiryFloor, s.view.nextBlock)
	}
	s.view = s.view.with(topic)
	return Result{Topic: topic}
}

// addPartitions appends partitions to a topic that is not published yet.
func (s *State) addPartitions(topic *Topic, assignment [][]int32) error {
	n := len(assignment)
	if n > PartitionsMax-s.partitions {
		return fmt.Errorf("%w: the cluster has %d partitions, %d more for topic %q would exceed %d",
			ErrInvalidPartitions, s.partitions, n, topic.Name, PartitionsMax)
	}
	partitions := slices.Clip(topic.Partitions)
	for i, replicas := range assignment {
		if err := s.view.checkNewReplicas(replicas); err != nil {
			return fmt.Errorf("%w: partition %d of topic %q: %w", ErrInvalidAssignment, len(partitions), topic.Name, err)
		}
		partitions = append(partitions, s.view.newPartition(s.nextGroup+uint64(i), replicas))
	}
	topic.Partitions = partitions
	s.nextGroup += uint64(n)
	s.partitions += n
	return nil
}

// newPartition returns a partition whose replicas have the first incarnation of each node's disk.
func (v *View) newPartition(group uint64, nodes []int32) Partition {
	p := Partition{Group: group, Replicas: nodes}
	voters, founders := make([]seglog.ReplicaID, len(nodes)), true
	for i, id := range nodes {
		n, _ := v.Node(id)
		voters[i] = ReplicaID(id, max(n.Admitted, FirstIncarnation))
		founders = founders && n.Admitted <= FirstIncarnation
	}
	if founders {
		return p
	}
	return p.WithPlacement(initialPlacement(voters))
}

func (c *AddPartitions) apply(s *State) Result {
	topic, err := s.view.find(c.Name, c.ID)
	if err != nil {
		return Result{Rejected: err}
	}
	have, total := len(topic.Partitions), c.From+len(c.Partitions)
	switch {
	case len(c.Partitions) == 0 || c.From < 1 || c.From > PartitionsPerTopicMax-len(c.Partitions):
		return Result{Rejected: fmt.Errorf("%w: cannot add %d to the %d of topic %q: must add at least 1, up to a total of %d",
			ErrInvalidPartitions, len(c.Partitions), c.From, c.Name, PartitionsPerTopicMax)}
	case total <= have && slices.EqualFunc(topic.Partitions[c.From:total], c.Partitions, Partition.isOn):
		return Result{Topic: topic}
	case c.From != have:
		return Result{Rejected: fmt.Errorf("%w: topic %q now has %d partitions", ErrInvalidPartitions, c.Name, have)}
	}
	grown := *topic
	if err := s.addPartitions(&grown, c.Partitions); err != nil {
		return Result{Rejected: err}
	}
	s.view = s.view.without(topic).with(&grown)
	return Result{Topic: &grown}
}

func (p Partition) isOn(nodes []int32) bool { return slices.Equal(p.Replicas, nodes) }

func (c *DeleteTopic) apply(s *State) Result {
	topic, err := s.view.find(c.Name, c.ID)
	if err != nil {
		return Result{Rejected: err}
	}
	next := s.view.without(topic)
	entry := &deletion{name: c.Name, id: c.ID, time: c.Time}
	next.deleted.add(entry)
	next.deleted.addGroups(topic.Partitions)
	s.deletions, s.deletedIDs[c.ID] = append(s.deletions, entry), true
	if oldest := s.deletions[0]; len(s.deletions) > DeletedNamesMax {
		next.deleted.drop(oldest)
		s.deletions = s.deletions[1:]
		delete(s.deletedIDs, oldest.id)
	}
	s.partitions -= len(topic.Partitions)
	s.view = next
	return Result{Deleted: topic}
}

// checkReplicas requires at least one replica, all on distinct registered nodes.
func (v *View) checkReplicas(replicas []int32) error {
	if len(replicas) == 0 {
		return clienterr.New("no replicas")
	}
	for i, id := range replicas {
		if slices.Contains(replicas[:i], id) {
			return clienterr.New("duplicate node %d", id)
		}
		if _, ok := v.Broker(id); !ok {
			return clienterr.New("node %d is not registered", id)
		}
	}
	return nil
}

// checkNewReplicas is checkReplicas for nodes that must also stay in the cluster.
func (v *View) checkNewReplicas(replicas []int32) error {
	for _, id := range replicas {
		if n, ok := v.Node(id); ok && !n.State.Staying() {
			return clienterr.New("node %d is %s", id, n.State)
		}
	}
	return v.checkReplicas(replicas)
}

func (s *State) isRegistered(id int32) bool {
	_, known := s.view.Broker(id)
	return known
}
