package metadata

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/security/quota"
)

// snapshot is the JSON form of a State in the metadata group's snapshots. Lists keep the State's
// order.
type snapshot struct {
	Cluster             ID              `json:"cluster"`
	NextProducerIDBlock uint32          `json:"next_start_number"`
	NextGroup           uint64          `json:"next_group"`
	Nodes               []snapshotNode  `json:"nodes"`
	Topics              []snapshotTopic `json:"topics"`
	// Settings are the dynamic broker settings by node ID, or AllNodes.
	Settings map[int32]Settings `json:"settings,omitempty"`
	snapshotDeletions
	snapshotMembership
	snapshotACLs
	Owners         []ownedBlock      `json:"owners,omitempty"`
	Quotas         []quota.Change    `json:"quotas,omitempty"`
	Users          *snapshotUsers    `json:"users,omitempty"`
	ConsumerGroups []configuredGroup `json:"consumer_groups,omitempty"`
}

type snapshotNode struct {
	ID              int32      `json:"id"`
	Host            string     `json:"host"`
	Port            int32      `json:"port"`
	Nonce           ID         `json:"nonce"`
	ProducerIDBlock uint32     `json:"start_number"`
	Rack            string     `json:"rack,omitempty"`
	Listeners       []Listener `json:"listeners,omitempty"`
}

type snapshotTopic struct {
	Name            string              `json:"name"`
	ID              ID                  `json:"id"`
	Rules           uint16              `json:"rules"`
	ProducerIDFloor uint32              `json:"floor"`
	Settings        Settings            `json:"settings,omitempty"`
	Partitions      []snapshotPartition `json:"partitions"`

	SettingsRevision uint64 `json:"settings_revision,omitempty"`
}

type snapshotPartition struct {
	Group     uint64     `json:"group"`
	Replicas  []int32    `json:"replicas"`
	Placement *Placement `json:"placement,omitempty"`
}

// AppendTo appends the state's snapshot, which Parse reads. Equal states produce equal bytes.
func (s *State) AppendTo(dst []byte) []byte {
	b := snapshot{
		Cluster:             s.view.cluster,
		NextProducerIDBlock: s.view.nextBlock,
		NextGroup:           s.nextGroup,
		Nodes:               make([]snapshotNode, len(s.nodes)),
		Topics:              []snapshotTopic{}, // encodes as [], not null
		Settings:            s.view.settings,
		snapshotDeletions:   s.snapshotDeletions(),
		snapshotMembership:  s.view.snapshotMembership(),
		snapshotACLs:        s.view.snapshotACLs(),
		Owners:              s.view.owners,
		Quotas:              s.view.quotas.Changes(),
		Users:               s.view.users.snapshot(),
		ConsumerGroups:      s.view.groups.all(),
	}
	for i, n := range s.nodes {
		broker := s.view.brokers[i]
		b.Nodes[i] = snapshotNode{
			ID: n.id, Host: broker.Host, Port: broker.Port, Nonce: broker.Nonce, ProducerIDBlock: n.block, Rack: broker.Rack,
			Listeners: broker.Listeners,
		}
	}
	for _, t := range s.view.All() {
		saved := t.snapshot()
		if s.view.Version() < Version6 {
			saved.Settings = settings.WithoutEarlierDefaults(t.Settings)
		}
		b.Topics = append(b.Topics, saved)
	}
	text, err := json.Marshal(b)
	if err != nil {
		invariant.Bug("encode cluster metadata: %v", err)
	}
	return append(dst, text...)
}

func (t *Topic) snapshot() snapshotTopic {
	partitions := make([]snapshotPartition, len(t.Partitions))
	for i, p := range t.Partitions {
		partitions[i] = snapshotPartition{p.Group, p.Replicas, p.placement}
	}
	return snapshotTopic{
		Name: t.Name, ID: t.ID, Rules: t.Rules, ProducerIDFloor: t.ProducerIDFloor, Settings: t.Settings, Partitions: partitions,
		SettingsRevision: t.SettingsRevision,
	}
}

// Parse decodes the result of AppendTo. Invalid JSON or an unknown field is an ErrNewerVersion. A
// state that no sequence of commands could produce is a different error.
func Parse(src []byte) (*State, error) {
	var b snapshot
	if err := decodeStrictly(src, &b); err != nil {
		return nil, fmt.Errorf("%w: metadata snapshot: %w", ErrNewerVersion, err)
	}
	s, err := b.state()
	if err != nil {
		return nil, fmt.Errorf("read cluster metadata: %w", err)
	}
	return s, nil
}

func (b *snapshot) state() (*State, error) {
	s := New()
	if b.Cluster == (ID{}) {
		if b.NextProducerIDBlock != 0 || b.NextGroup != 1 || len(b.Nodes) > 0 || len(b.Topics) > 0 || len(b.Settings) > 0 || b.Users != nil || !b.isEmpty() || b.isSet() {
			return nil, errors.New("snapshot has nodes, topics, settings, deletions or counters, but no cluster ID")
		}
		return s, cmp.Or(s.view.addOwners(b.Owners), s.view.addQuotas(b.Quotas), s.view.readACLs(&b.snapshotACLs), s.view.addGroups(b.ConsumerGroups))
	}
	if b.NextProducerIDBlock == 0 || b.NextProducerIDBlock > ProducerIDBlockMax+1 || b.NextGroup == 0 || b.NextGroup > 1<<62 {
		return nil, fmt.Errorf("invalid counters: next producer ID block %d, next Raft group %d",
			b.NextProducerIDBlock, b.NextGroup)
	}
	s.view.cluster, s.view.nextBlock, s.nextGroup = b.Cluster, b.NextProducerIDBlock, b.NextGroup
	if err := s.addNodes(b.Nodes, b.Version); err != nil {
		return nil, err
	}
	if err := s.addMembership(&b.snapshotMembership); err != nil {
		return nil, err
	}
	if err := s.addUsers(b.Users); err != nil {
		return nil, err
	}
	if err := cmp.Or(s.view.addOwners(b.Owners), s.view.addQuotas(b.Quotas), s.view.readACLs(&b.snapshotACLs), s.view.addGroups(b.ConsumerGroups)); err != nil {
		return nil, err
	}
	if err := s.addSettings(b.Settings); err != nil {
		return nil, err
	}
	topics := make([]*Topic, len(b.Topics))
	for i := range b.Topics {
		var err error
		if topics[i], err = s.readTopic(&b.Topics[i]); err != nil {
			return nil, fmt.Errorf("topic %q: %w", b.Topics[i].Name, err)
		}
	}
	if err := s.addTopics(topics); err != nil {
		return nil, err
	}
	if err := s.addDeletions(&b.snapshotDeletions); err != nil {
		return nil, err
	}
	return s, s.checkGroups(topics)
}

func (s *State) addNodes(nodes []snapshotNode, version Version) error {
	if len(nodes) > NodesMax {
		return fmt.Errorf("too many nodes: %d", len(nodes))
	}
	previous := int32(0)
	blocks := make(map[uint32]int32, len(nodes))
	for _, n := range nodes {
		broker := Broker{ID: n.ID, Host: n.Host, Port: n.Port, Rack: n.Rack, Listeners: n.Listeners, Nonce: n.Nonce}
		if err := cmp.Or(broker.check(), broker.checkListeners(version)); err != nil {
			return err
		}
		if n.ID <= previous {
			return fmt.Errorf("nodes out of order: %d after %d", n.ID, previous)
		}
		if other, used := blocks[n.ProducerIDBlock]; used || n.ProducerIDBlock == 0 || n.ProducerIDBlock >= s.view.nextBlock || n.Nonce == (ID{}) {
			return fmt.Errorf("invalid registration: node %d has producer ID block %d (used by node %d: %t), next is %d",
				n.ID, n.ProducerIDBlock, other, used, s.view.nextBlock)
		}
		blocks[n.ProducerIDBlock], previous = n.ID, n.ID
		s.nodes = append(s.nodes, registration{id: n.ID, block: n.ProducerIDBlock})
		s.view.brokers = append(s.view.brokers, broker)
	}
	return nil
}

func (s *State) addSettings(byNode map[int32]Settings) error {
	for _, id := range slices.Sorted(maps.Keys(byNode)) {
		set := byNode[id]
		if id != AllNodes && !s.isRegistered(id) || len(set) == 0 {
			return fmt.Errorf("invalid entry of %d settings for node %d", len(set), id)
		}
		if err := set.check(); err != nil {
			return err
		}
	}
	s.view.settings = byNode
	return nil
}

// readTopic validates and converts a topic, and adds its partitions to the state's count.
func (s *State) readTopic(b *snapshotTopic) (*Topic, error) {
	if err := CheckTopicName(b.Name); err != nil {
		return nil, err
	}
	if b.ID == (ID{}) {
		return nil, errors.New("topic ID is zero")
	}
	n := len(b.Partitions)
	if n < 1 || n > PartitionsPerTopicMax || n > PartitionsMax-s.partitions {
		return nil, fmt.Errorf("invalid partition count %d", n)
	}
	if err := b.Settings.check(); err != nil {
		return nil, err
	}
	s.partitions += n
	t := &Topic{Name: b.Name, ID: b.ID, Rules: b.Rules, ProducerIDFloor: b.ProducerIDFloor, Partitions: make([]Partition, n)}
	t.Settings = s.view.WithTopicDefaults(b.Settings)
	t.SettingsRevision = b.SettingsRevision
	for i, p := range b.Partitions {
		if err := s.view.checkPartition(p); err != nil {
			return nil, fmt.Errorf("partition %d: %w", i, err)
		}
		t.Partitions[i] = Partition{p.Group, p.Replicas, p.Placement}
	}
	return t, nil
}

func (v *View) checkPartition(p snapshotPartition) error {
	if p.Placement != nil {
		if err := v.checkPlacement(*p.Placement); err != nil {
			return err
		}
		if len(p.Placement.Observers) > 0 || !slices.Equal(p.Replicas, p.Placement.nodes()) {
			return errors.New("replicas contradict the placement")
		}
	}
	return v.checkReplicas(p.Replicas)
}

// addTopics builds the indexes of the state's view, which must not be published yet.
func (s *State) addTopics(topics []*Topic) error {
	for i := 1; i < len(topics); i++ {
		if one, other := topics[i-1], topics[i]; compareNames(one.Name, other.Name) >= 0 {
			return fmt.Errorf("topics out of order: %q after %q", other.Name, one.Name)
		}
	}
	ids := slices.Clone(topics)
	slices.SortFunc(ids, func(a, b *Topic) int { return bytes.Compare(a.ID[:], b.ID[:]) })
	for i := 1; i < len(ids); i++ {
		if ids[i].ID == ids[i-1].ID {
			return fmt.Errorf("topics %q and %q have the same ID %x", ids[i-1].Name, ids[i].Name, ids[i].ID)
		}
	}
	s.view.names = newIndex(topics)
	s.view.ids = newIndex(ids)
	s.view.totals = totals{}.with(1, topics...)
	return nil
}

// checkGroups checks that every allocated Raft group is exactly one partition, deleted or skipped,
// and that adjacent deleted ranges are merged.
func (s *State) checkGroups(topics []*Topic) error {
	type part struct {
		groupRange
		deleted bool
	}
	parts := make([]part, 0, s.partitions)
	for _, t := range topics {
		for _, p := range t.Partitions {
			parts = append(parts, part{groupRange: groupRange{p.Group, p.Group}})
		}
	}
	for _, g := range s.view.deleted.groups.all() {
		parts = append(parts, part{groupRange: g, deleted: true})
	}
	for _, skipped := range s.view.skips {
		parts = append(parts, part{groupRange: groupRange{skipped.Group, skipped.Group + counterJump - 1}})
	}
	slices.SortFunc(parts, func(a, b part) int { return cmp.Compare(a.first, b.first) })
	previous := part{}
	for _, p := range parts {
		if p.first != previous.last+1 || p.last < p.first || p.deleted && previous.deleted {
			return fmt.Errorf("the Raft groups %d to %d (deleted: %t) cannot follow %d to %d (%t)",
				p.first, p.last, p.deleted, previous.first, previous.last, previous.deleted)
		}
		previous = p
	}
	if previous.last != s.nextGroup-1 {
		return fmt.Errorf("last Raft group is %d, but next is %d", previous.last, s.nextGroup)
	}
	return nil
}

// snapshotMembership is the part of a snapshot that Version2 adds. It is empty at Version1.
type snapshotMembership struct {
	Version         Version    `json:"version,omitempty"`
	NextIncarnation uint32     `json:"next_incarnation,omitempty"`
	Members         []Node     `json:"members,omitempty"`
	RetiredDisks    []ID       `json:"retired_disks,omitempty"` // oldest first
	Quorum          *Placement `json:"quorum,omitempty"`
	Skips           []skip     `json:"skips,omitempty"`
}

func (v *View) snapshotMembership() snapshotMembership {
	if v.Version() < Version2 {
		return snapshotMembership{}
	}
	return snapshotMembership{v.version, v.nextIncarnation, v.nodes, v.retired, &v.quorum, v.skips}
}

func (b *snapshotMembership) isSet() bool {
	return b.Version != 0 || b.NextIncarnation != 0 || len(b.Members) > 0 || len(b.RetiredDisks) > 0 || b.Quorum != nil || len(b.Skips) > 0
}

// addMembership validates and loads the members of a snapshot, after its registrations.
func (s *State) addMembership(b *snapshotMembership) error {
	switch {
	case !b.isSet():
		return nil
	case b.Version > VersionMax:
		return fmt.Errorf("%w: cluster version %d", ErrNewerVersion, b.Version)
	case b.Version < Version2 || b.Quorum == nil || len(b.RetiredDisks) > retiredDisksMax:
		return fmt.Errorf("invalid membership at cluster version %d", b.Version)
	}
	e := s.newEdit()
	e.version, e.nextIncarnation, e.retired, e.quorum = b.Version, b.NextIncarnation, b.RetiredDisks, *b.Quorum
	e.skips = b.Skips
	for i, n := range b.Members {
		if i > 0 && n.ID <= b.Members[i-1].ID || n.Admitted < FirstIncarnation || n.Admitted >= b.NextIncarnation {
			return fmt.Errorf("member %d is out of order or has the invalid admission %d", n.ID, n.Admitted)
		}
		if err := e.setNode(n); err != nil {
			return err
		}
	}
	for _, broker := range e.brokers {
		if _, err := e.member(broker.ID); err != nil {
			return err
		}
	}
	s.view = new(e.View)
	if err := s.view.checkPlacement(e.quorum); err != nil {
		return fmt.Errorf("metadata group: %w", err)
	}
	return nil
}

// checkPlacement rejects a placement that no sequence of commands could produce.
func (v *View) checkPlacement(p Placement) error {
	for _, list := range [][]raftid.Replica{p.Initial, p.Observers, p.Voters, p.Learners, p.Live, p.Lost} {
		if !slices.Equal(list, sorted(list)) {
			return errors.New("replicas are out of order")
		}
	}
	wanted := slices.Concat(p.Wanted, p.Observers)
	switch {
	case len(p.Initial) == 0 || len(p.Wanted) == 0 || len(p.Voters) == 0:
		return errors.New("no voters")
	case p.Goal < 0 || p.Goal > NodesMax || p.Goal > 0 && v.Version() < Version4:
		return fmt.Errorf("invalid goal of %d replicas at cluster version %d", p.Goal, v.Version())
	case p.Provisional && v.Version() < Version6:
		return fmt.Errorf("provisional replication factor at cluster version %d", v.Version())
	case len(NodesOf(wanted)) != len(wanted):
		return errors.New("two wanted replicas on one node")
	case p.Reported > p.Revision || !isSubset(slices.Concat(wanted, p.Voters, p.Learners, p.Lost), p.Live):
		return errors.New("reported members contradict the wanted or live replicas")
	}
	for _, r := range p.Live {
		if _, known := v.Node(r.Node()); !known || IncarnationOf(r) < FirstIncarnation || IncarnationOf(r) >= v.nextIncarnation {
			return fmt.Errorf("replica %x was never issued", uint64(r))
		}
	}
	return nil
}
