package consumer

import (
	"encoding/binary"
	"hash/fnv"
	"maps"
	"slices"
	"unique"

	"github.com/oncemq/oncemq/internal/consumergroup/assignor"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

const (
	// inlineWorkMax is the number of members, subscribed names and partitions up to which a group is
	// assigned during the request, which then returns the result. A larger group gets a Task.
	inlineWorkMax = 4096
	// tooLargePause is the time until an assignment or regex that exceeded a limit is tried again.
	tooLargePause store.Millis = 10_000
)

// subscribed is the existing topics that a group subscribes to.
type subscribed struct {
	names      []string // sorted
	topics     []assignor.Topic
	hash       uint64 // of the IDs and partition counts
	partitions int
}

func (gr *group) subscribed() (s subscribed) {
	hash := fnv.New64a()
	var count [4]byte
	for _, name := range slices.Sorted(maps.Keys(gr.topics)) {
		id, partitions := gr.owner.topics.ByName(name)
		if partitions == 0 {
			continue
		}
		s.names, s.topics = append(s.names, name), append(s.topics, assignor.Topic{ID: id, Partitions: partitions})
		s.partitions += int(partitions)
		hash.Write(id[:])
		hash.Write(binary.BigEndian.AppendUint32(count[:0], uint32(partitions)))
	}
	s.hash = hash.Sum64()
	return s
}

// maybeAssign bumps the group epoch if a subscribed topic has changed, and computes new targets if
// they are due. Members' requests drive it, because only they can learn the result.
func (gr *group) maybeAssign(now store.Time) {
	g := gr.owner
	if g.paused || gr.assigning {
		return
	}
	if gr.epoch == gr.assignmentEpoch && gr.topicsVersion != g.topicsVersion {
		gr.topicsVersion = g.topicsVersion
		if gr.subscribed().hash != gr.topicsHash {
			gr.bumpEpoch(now, store.Cause{Reason: reasonTopics})
		}
	}
	if gr.epoch == gr.assignmentEpoch || now < gr.assignAfter || g.running >= tasksMax {
		return
	}
	gr.topicsVersion = g.topicsVersion
	t := &assignTask{group: gr, epoch: gr.epoch, assign: assignor.ByName(gr.assignor()), subscribed: gr.subscribed()}
	work := t.addMembers()
	if !t.fits(now) {
		return
	}
	if work > g.inlineWork {
		gr.assigning = true
		g.start(t)
		return
	}
	t.Step()
	t.finish(now)
}

// assignTask computes the targets for one group epoch.
type assignTask struct {
	group   *group    // for fits and finish only
	members []*member // for finish only
	epoch   Epoch
	assign  assignor.Func
	subscribed

	subscriptions [][2][]string // the distinct ones: topic names, and matches of the regex
	listed        int           // names in subscriptions
	inputs        []assignInput // parallel to members
	targets       []assignment  // the result, parallel to members
}

// assignInput is a member at the start of an assignTask.
type assignInput struct {
	id, instance string
	subscription int // index into assignTask.subscriptions
	target       assignment
}

// addMembers copies what Step needs of the members, and returns the amount of work.
func (t *assignTask) addMembers() (work int) {
	type subscription struct {
		topics *topicList
		regex  string
	}
	indexes := map[subscription]int{}
	t.members = t.group.sortedMembers()
	for _, m := range t.members {
		key := subscription{m.topics, m.regex}
		index, ok := indexes[key]
		if !ok {
			index, indexes[key] = len(t.subscriptions), len(t.subscriptions)
			t.subscriptions = append(t.subscriptions, [2][]string{m.topics.names, m.matches()})
			t.listed += len(m.topics.names) + len(m.matches())
		}
		t.inputs = append(t.inputs, assignInput{m.id, m.instance, index, m.target})
		work += 1 + len(m.target)
	}
	return work + t.listed + t.partitions
}

// fits reports whether the limits allow the targets. Otherwise the group keeps its old ones.
func (t *assignTask) fits(now store.Time) bool {
	gr := t.group
	// A member's record may have all partitions, and each topic as assigned and as revoking.
	record := 2*namesBytes(t.names) + 8*t.partitions
	more := (targetBytes + heldBytes + 12) * (t.partitions - gr.targeted)
	if t.partitions <= partitionsMax && t.listed <= subscribedNamesMax && gr.checkGrowth(more, record) == nil {
		return true
	}
	gr.assignAfter = now + store.Time(tooLargePause)
	gr.emit(store.AssignmentTooLarge, store.Cause{})
	return false
}

// Step implements Task.
func (t *assignTask) Step() bool {
	ids := make([][]assignor.TopicID, len(t.subscriptions))
	for i, s := range t.subscriptions {
		for _, name := range slices.Concat(s[0], s[1]) {
			if at, ok := slices.BinarySearch(t.names, name); ok {
				ids[i] = append(ids[i], t.topics[at].ID)
			}
		}
	}
	members := make([]assignor.Member, len(t.inputs))
	for i, in := range t.inputs {
		members[i] = assignor.Member{ID: in.id, Instance: in.instance, Topics: ids[in.subscription]}
		for _, topic := range in.target.topics() {
			members[i].Current = append(members[i].Current, assignor.TopicPartitions{Topic: topic.ID, Partitions: topic.Partitions})
		}
	}
	handles := make(map[assignor.TopicID]unique.Handle[store.Topic], len(t.topics))
	for i, topic := range t.topics {
		handles[topic.ID] = unique.Make(store.Topic{Name: t.names[i], ID: topic.ID})
	}
	for _, result := range t.assign(t.topics, members) {
		var target []partition
		for _, topic := range result {
			for _, index := range topic.Partitions {
				target = append(target, partition{topic: handles[topic.Topic], index: index})
			}
		}
		t.targets = append(t.targets, sorted(target))
	}
	return true
}

// finish writes the targets that have changed, and then the assignment epoch. If the group has
// changed since the task started, its epoch is higher and it stays Assigning.
func (t *assignTask) finish(now store.Time) {
	gr := t.group
	gr.assigning = false
	if !gr.exists() || !t.fits(now) {
		return
	}

	gr.owner.NoteSubscription(gr.name)
	for i, m := range t.members {
		if gr.members[m.id] == m && !slices.Equal(m.target, t.targets[i]) {
			m.setTarget(t.targets[i])
			m.writeTarget()
		}
	}
	gr.assignmentEpoch, gr.topicsHash, gr.settled = t.epoch, t.hash, 0
	gr.writeHeader()
	gr.assignAfter = now + store.Time(gr.owner.timing(gr.name).AssignmentInterval)
}

// setTarget changes the member's target in memory.
func (m *member) setTarget(target assignment) {
	more := len(target) - len(m.target)
	m.group.account(0, more*targetBytes)
	m.group.targeted += more
	m.target = target
}
