package metadata

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/quota"
)

// Topic is an immutable version of a topic. A change produces a new Topic with the same ID.
type Topic struct {
	Name       string
	ID         [16]byte
	Partitions []Partition // by index
	// Rules is the version of the deduplication rules with which the partitions start. They treat
	// producers from ID blocks below ProducerIDFloor as possibly expired.
	Rules           uint16
	ProducerIDFloor uint32
	// Settings are the topic's overrides of the broker settings.
	Settings Settings
	// SettingsRevision rises with each change of Settings from Version2 on, and with added partitions
	// from Version3 on. It jumps when changes may have been lost. A partition's log records it, so
	// that a leader with older metadata cannot undo a change.
	SettingsRevision uint64
}

// Equal reports whether two versions of the same topic have the same partitions and settings.
func (t *Topic) Equal(other *Topic) bool {
	return slices.EqualFunc(t.Partitions, other.Partitions, Partition.Equal) && maps.Equal(t.Settings, other.Settings) &&
		t.SettingsRevision == other.SettingsRevision
}

// Partition is one partition of a topic.
type Partition struct {
	Group uint64 // Raft group ID, from 1 and never reused
	// Replicas are the wanted nodes, preferred leader first, and then those that are being left.
	Replicas []int32
	// placement is nil as long as the replicas are the initial ones and have FirstIncarnation.
	placement *Placement
}

// View is an immutable version of the metadata, safe for concurrent use. Callers must not modify
// the results of its methods, except those of All, Loads and TogetherLeaders.
type View struct {
	cluster ID // zero before CreateCluster
	brokers []Broker
	names   index[*Topic] // all topics by compareNames
	ids     index[*Topic] // all topics by ID
	totals  totals
	deleted deletions
	// settings are the dynamic broker settings; see Settings.
	settings map[int32]Settings
	// nextBlock is the next producer ID block: 1 to ProducerIDBlockMax+1, or 0 before CreateCluster.
	nextBlock uint32

	// The following are zero at Version1.
	version         Version
	nodes           []Node // sorted by ID
	retired         []ID   // the last replaced disks, oldest first
	quorum          Placement
	nextIncarnation uint32
	skips           []skip                 // oldest first
	owners          []ownedBlock           // sorted by block
	groups          index[configuredGroup] // by ID
	quotas          *quota.Set
	users           *Users
	acls            *acl.Set
	aclMode         acl.Mode // empty if never set
}

// Cluster returns the cluster ID. ok is false before CreateCluster.
func (v *View) Cluster() (id [16]byte, ok bool) { return v.cluster, v.cluster != ID{} }

// Brokers returns the nodes that have registered and are not removed, sorted by ID.
func (v *View) Brokers() []Broker { return v.brokers }

// Broker returns one of Brokers.
func (v *View) Broker(id int32) (Broker, bool) {
	if at, ok := slices.BinarySearchFunc(v.brokers, id, func(b Broker, id int32) int { return cmp.Compare(b.ID, id) }); ok {
		return v.brokers[at], true
	}
	return Broker{}, false
}

// All returns all topics sorted by name, with '.' treated as '_'. The caller owns the slice.
func (v *View) All() []*Topic { return v.names.all() }

// Loads returns what each node hosts. The caller owns the map. Its cost does not depend on the
// number of topics.
func (v *View) Loads() Loads { return v.totals.loads.clone() }

// TogetherLeaders counts the preferred leaders of the topics that are kept together, at the cost of
// Loads. topics counts each topic once, and partitions each partition. The caller owns the maps.
func (v *View) TogetherLeaders() (topics, partitions Loads) {
	return v.totals.togetherTopics.clone(), v.totals.togetherPartitions.clone()
}

// PartitionsSettled reports whether every partition is Settled, without looking at each.
func (v *View) PartitionsSettled() bool { return v.totals.unsettled == 0 }

// totals are sums over all topics. They keep the cost of a new topic independent of the others.
type totals struct {
	loads                              Loads
	togetherTopics, togetherPartitions Loads
	unsettled                          int // partitions
}

// with returns a copy with the topics added n times.
func (sums totals) with(n int, topics ...*Topic) totals {
	next := totals{
		loads:              sums.loads.clone(),
		togetherTopics:     sums.togetherTopics.clone(),
		togetherPartitions: sums.togetherPartitions.clone(),
		unsettled:          sums.unsettled,
	}
	for _, t := range topics {
		for _, p := range t.Partitions {
			next.loads.Add(p.Replicas, n)
			if !p.Settled() {
				next.unsettled += n
			}
		}

		if settings.TopicPlacement(t.Settings) == settings.PlaceTogether {
			leader := t.Partitions[t.FirstUnpinned()].Replicas[:1]
			next.togetherTopics.Add(leader, n)
			next.togetherPartitions.Add(leader, n*len(t.Partitions))
		}
	}
	return next
}

// ByName returns the topic with the given name.
func (v *View) ByName(name string) (*Topic, bool) {
	if p, found := v.findName(name); found && v.names.at(p).Name == name {
		return v.names.at(p), true
	}
	return nil, false
}

// ByID returns the topic with the given ID.
func (v *View) ByID(id [16]byte) (*Topic, bool) {
	if p, found := v.findID(id); found {
		return v.ids.at(p), true
	}
	return nil, false
}

// find returns the topic with this name and ID, or an error wrapping ErrUnknownTopic.
func (v *View) find(name string, id ID) (*Topic, error) {
	if topic, ok := v.ByName(name); ok && topic.ID == id {
		return topic, nil
	}
	return nil, fmt.Errorf("%w: %q with id %x", ErrUnknownTopic, name, id)
}

// CheckNewTopic checks that a topic with this name can be created. Errors wrap ErrTopicExists, or
// ErrInvalidName if the name is invalid or collides with another.
func (v *View) CheckNewTopic(name string) error {
	if err := CheckTopicName(name); err != nil {
		return err
	}
	p, found := v.findName(name)
	if !found {
		return nil
	}
	if other := v.names.at(p).Name; other != name {
		return fmt.Errorf("%w: %q differs from the topic %q only in '.' and '_'", ErrInvalidName, name, other)
	}
	return fmt.Errorf("%w: %q", ErrTopicExists, name)
}

// findName returns the position of the topic with this or a colliding name, or the insertion point.
func (v *View) findName(name string) (position, bool) {
	return v.names.find(func(t *Topic) int { return compareNames(t.Name, name) })
}

func (v *View) findID(id [16]byte) (position, bool) {
	return v.ids.find(func(t *Topic) int { return bytes.Compare(t.ID[:], id[:]) })
}

// with returns a copy of the view with t added. Its name and ID must be unused.
func (v *View) with(t *Topic) *View {
	next := *v
	p, _ := v.findName(t.Name)
	next.names = v.names.inserted(p, t)
	p, _ = v.findID(t.ID)
	next.ids = v.ids.inserted(p, t)
	next.totals = v.totals.with(1, t)
	return &next
}

// without returns a copy of the view without t.
func (v *View) without(t *Topic) *View {
	next := *v
	p, _ := v.findName(t.Name)
	next.names = v.names.removed(p)
	p, _ = v.findID(t.ID)
	next.ids = v.ids.removed(p)
	next.totals = v.totals.with(-1, t)
	return &next
}
