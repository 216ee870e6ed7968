package metadata

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/base/clienterr"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/settings"
)

// CreateTopic creates a topic. It is safe to retry: an existing topic with the same name and ID
// counts as success, and a topic deleted in the meantime is not recreated (ErrInvalidTopicID).
type CreateTopic struct {
	Name string `json:"name"`
	ID   ID     `json:"id"`
	// Partitions lists the nodes of each partition, preferred leader first.
	Partitions [][]int32 `json:"partitions"`
	// Provisional is Placement.Provisional of the partitions. It needs Version6.
	Provisional bool `json:"provisional,omitempty"`
	// Rules is the version of the deduplication rules with which the partitions start.
	Rules uint16 `json:"rules"`
	// ProducerIDFloor makes the partitions treat producers from lower ID blocks as possibly expired.
	ProducerIDFloor uint32 `json:"floor"`
	// AfterDeletion means that a topic of this name was deleted recently, and producers may have
	// survived it. It raises ProducerIDFloor above all blocks allocated before this command.
	AfterDeletion bool `json:"after_deletion"`
	// DeletedSince, if not 0, acts like AfterDeletion if View.DeletedAt is at or after this time
	// when the command is applied. It is in milliseconds by the proposer's clock.
	DeletedSince int64 `json:"deleted_since,omitempty"`
	// Predecessor, if not nil, is View.LastDeleted from before the proposer's metadata barrier.
	// After a later deletion of the name, the command is rejected with ErrTopicExists, because
	// other nodes may still use the deleted topic. It needs Version3.
	Predecessor *ID `json:"predecessor,omitempty"`
	// Settings are the topic's overrides.
	Settings Settings `json:"settings,omitempty"`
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
	if last := s.view.LastDeleted(c.Name); c.Predecessor != nil && last != *c.Predecessor && last != (ID{}) {
		return Result{Rejected: fmt.Errorf("%w: %q was created and deleted by concurrent requests", ErrTopicExists, c.Name)}
	}
	n := len(c.Partitions)
	if n < 1 || n > PartitionsPerTopicMax {
		return Result{Rejected: fmt.Errorf("%w: %d for topic %q, must be 1 to %d", ErrInvalidPartitions, n, c.Name, PartitionsPerTopicMax)}
	}
	if err := c.Settings.check(); err != nil {
		return Result{Rejected: fmt.Errorf("topic %q: %w", c.Name, err)}
	}
	topic := &Topic{Name: c.Name, ID: c.ID, Rules: c.Rules, ProducerIDFloor: c.ProducerIDFloor}
	topic.Settings = s.view.WithTopicDefaults(c.Settings)
	if err := s.addPartitions(topic, c.Partitions); err != nil {
		return Result{Rejected: err}
	}
	if c.Provisional {
		for i, p := range topic.Partitions {
			topic.Partitions[i] = s.view.withProvisionalFactor(p)
		}
	}
	deleted, ok := s.view.DeletedAt(c.Name)
	if c.AfterDeletion || ok && c.DeletedSince != 0 && deleted >= c.DeletedSince {
		topic.ProducerIDFloor = max(topic.ProducerIDFloor, s.view.nextBlock)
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
	voters, founders := make([]raftid.Replica, len(nodes)), true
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

// AddPartitions extends the topic with this name and ID. The new partitions get the topic's Rules
// and ProducerIDFloor, since a producer that survived an earlier topic of this name may write to
// them too. It is safe to retry: partitions that already exist on the same nodes count as success.
type AddPartitions struct {
	Name string `json:"name"`
	ID   ID     `json:"id"`
	// From is the index of the first new partition, which must be the current partition count.
	From int `json:"from"`
	// Partitions lists the nodes of each new partition, preferred leader first.
	Partitions [][]int32 `json:"partitions"`
	// Copier means that the command is rejected with ErrMirror unless the topic still accepts the
	// copier. It needs Version4, as mirrors do.
	Copier bool `json:"copier,omitempty"`
}

func (c *AddPartitions) apply(s *State) Result {
	topic, err := s.view.find(c.Name, c.ID)
	if err == nil && c.Copier {
		err = topic.CheckWriter(true)
	}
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
	for i := have; i < total; i++ {
		grown.Partitions[i] = grown.Partitions[i].withGoal(topic.Partitions[0].Placement().Goal)
		if topic.Partitions[0].Provisional() {
			grown.Partitions[i] = s.view.withProvisionalFactor(grown.Partitions[i])
		}
	}
	// The partitions' logs store their count with the key settings. At the same revision, a leader
	// with stale metadata would write the old count back.
	if s.view.Version() >= Version3 {
		grown.SettingsRevision++
	}
	s.view = s.view.without(topic).with(&grown)
	return Result{Topic: &grown}
}

func (p Partition) isOn(nodes []int32) bool { return slices.Equal(p.Replicas, nodes) }

// DeleteTopic permanently deletes the topic with this name and ID, and its Raft groups. It is safe
// to retry: once the topic is deleted, it is rejected with ErrUnknownTopic. Deleting a
// Permanent topic is rejected with ErrInvalidName.
type DeleteTopic struct {
	Name string `json:"name"`
	ID   ID     `json:"id"`
	// Time is the proposer's wall clock in milliseconds. It affects only View.DeletedAt.
	Time int64 `json:"time"`
}

func (c *DeleteTopic) apply(s *State) Result {
	topic, err := s.view.find(c.Name, c.ID)
	if err != nil {
		return Result{Rejected: err}
	}
	if topic.Traits().Permanent {
		return Result{Rejected: fmt.Errorf("%w: %s cannot be deleted", ErrInvalidName, c.Name)}
	}
	next := s.view.without(topic)
	entry := &deletion{name: c.Name, id: c.ID, time: c.Time}
	entry.hadKeys = s.view.Version() >= Version6 && settings.HasKeys(topic.Settings)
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

// TopicNameMax is the maximum length of a topic name in bytes. As in Kafka, the name and a
// partition number then fit into a file name.
const TopicNameMax = 249

// CheckTopicName returns an error wrapping ErrInvalidName unless Kafka allows the name: 1 to 249
// characters from a-z, A-Z, 0-9, '.', '_' and '-', other than "." and "..".
func CheckTopicName(name string) error {
	switch {
	case name == "":
		return fmt.Errorf("%w: name is empty", ErrInvalidName)
	case name == "." || name == "..":
		return fmt.Errorf("%w: %q is not allowed", ErrInvalidName, name)
	case len(name) > TopicNameMax:
		return fmt.Errorf("%w: %d bytes, must be at most %d", ErrInvalidName, len(name), TopicNameMax)
	}
	for i := range len(name) {
		if !allowedInName(name[i]) {
			return fmt.Errorf("%w: %q has %q at byte %d, must contain only ASCII letters, digits, '.', '_' and '-'",
				ErrInvalidName, name, []rune(name[i:])[0], i)
		}
	}
	return nil
}

// kafkaOnlyTopics are the internal topics of Kafka that OnceMQ does not have.
var kafkaOnlyTopics = []string{"__share_group_state", "__cluster_metadata", "__remote_log_metadata"}

// CheckReserved returns an error wrapping ErrInvalidName for the names of Kafka's internal topics.
// Clients must not create them, or their records would later be read as broker state.
func CheckReserved(name string) error {
	traits := TraitsOf(name)
	alwaysInternal := traits != &ordinaryTraits && traits.note == ""
	if alwaysInternal || slices.Contains(kafkaOnlyTopics, name) {
		return fmt.Errorf("%w: %q is reserved for brokers", ErrInvalidName, name)
	}
	return nil
}

func allowedInName(c byte) bool {
	return 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '.' || c == '_' || c == '-'
}

// compareNames orders names bytewise with '.' treated as '_'. Names that compare equal collide in
// Kafka's metric names, so only one may exist, and one lookup finds both a name and its collision.
func compareNames(a, b string) int {
	for i := range min(len(a), len(b)) {
		x, y := a[i], b[i]
		if x == y {
			continue
		}
		if x == '.' {
			x = '_'
		}
		if y == '.' {
			y = '_'
		}
		if x != y {
			return cmp.Compare(x, y)
		}
	}
	return cmp.Compare(len(a), len(b))
}
