package consumer

import (
	"cmp"
	"slices"
	"unique"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// partition is a partition in an assignment.
type partition struct {
	topic unique.Handle[store.Topic]
	index int32
	// since is the member epoch at which the member got the partition; 0 in a target.
	since Epoch
}

// byName returns the partition as classic members and offsets name it.
func (p partition) byName() store.Partition {
	return store.Partition{Topic: p.topic.Value().Name, Index: p.index}
}

// byID returns the partition as heartbeats name it.
func (p partition) byID() partitionID { return partitionID{topic: p.topic.Value().ID, index: p.index} }

func comparePartitions(a, b partition) int {
	if a.topic == b.topic {
		return cmp.Compare(a.index, b.index)
	}
	return compareByName(a, b.byName())
}

func compareByName(a partition, b store.Partition) int {
	return cmp.Or(cmp.Compare(a.topic.Value().Name, b.Topic), cmp.Compare(a.index, b.Index))
}

// assignment is a set of partitions, ordered by topic name and index. It is never modified, so a
// Task may read it.
type assignment []partition

// sorted orders partitions in place and returns them as an assignment.
func sorted(partitions []partition) assignment {
	slices.SortFunc(partitions, comparePartitions)
	return partitions
}

// find returns the partition with the given topic name and index.
func (a assignment) find(p store.Partition) (partition, bool) {
	if i, ok := slices.BinarySearchFunc(a, p, compareByName); ok {
		return a[i], true
	}
	return partition{}, false
}

// has reports whether a has p, with the same topic ID.
func (a assignment) has(p partition) bool {
	found, ok := a.find(p.byName())
	return ok && found.topic == p.topic
}

// split returns the partitions that match and those that do not.
func (a assignment) split(matches func(partition) bool) (yes, no assignment) {
	for _, p := range a {
		if matches(p) {
			yes = append(yes, p)
		} else {
			no = append(no, p)
		}
	}
	return yes, no
}

// byTopic returns the runs of partitions with the same topic.
func (a assignment) byTopic() []assignment {
	var runs []assignment
	for len(a) > 0 {
		n := 1
		for n < len(a) && a[n].topic == a[0].topic {
			n++
		}
		runs, a = append(runs, a[:n]), a[n:]
	}
	return runs
}

// topics returns the assignment as in a response. The result is not nil.
func (a assignment) topics() []TopicPartitions {
	all := []TopicPartitions{}
	for _, run := range a.byTopic() {
		topic := run[0].topic.Value()
		t := TopicPartitions{ID: topic.ID, Name: topic.Name, Partitions: make([]int32, len(run))}
		for i, p := range run {
			t.Partitions[i] = p.index
		}
		all = append(all, t)
	}
	return all
}
