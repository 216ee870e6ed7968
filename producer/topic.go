package producer

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// stickyBytes is how many bytes of records without a key go to one partition before the next.
	stickyBytes = 64 << 10
	// absencesMax is how many responses in a row must lack a topic before it counts as deleted. A
	// single broker may not know of a new topic yet.
	absencesMax = 10
)

// topic is a topic that is known to exist. One that is created again under its name is another
// topic. The producer's mutex guards it.
type topic struct {
	name       string
	id         [16]byte // zero if the brokers have no topic IDs
	bytesMax   int      // max.message.bytes
	partitions []*partition
	absences   int // metadata responses in a row without the topic
	// isDeleted makes the next record fail, so that a program learns of a deletion while it was idle.
	isDeleted bool

	sticky      *partition // takes the records without a key
	stickyBytes int        // of those that it has taken

	keyHash kgo.TopicPartitioner // the Java client's
	hashed  kgo.Record           // the argument for keyHash, which would otherwise be allocated
}

// newTopic returns the topic that metadata describes, which must have no error.
func newTopic(name string, metadata *kmsg.MetadataResponseTopic, bytesMax int) *topic {
	t := &topic{name: name, id: metadata.TopicID, bytesMax: bytesMax, keyHash: kgo.StickyKeyPartitioner(nil).ForTopic(name)}
	t.setLeaders(metadata)
	return t
}

// update takes new metadata. It returns an error if the buffered records cannot be stored, which is
// UNKNOWN_TOPIC_ID if the topic was deleted.
func (t *topic) update(metadata *kmsg.MetadataResponseTopic) error {
	err := kerr.TypedErrorForCode(metadata.ErrorCode)
	if err == kerr.UnknownTopicOrPartition {
		t.absences++
	} else {
		t.absences = 0
	}

	// During an upgrade of Apache Kafka, only some brokers may have topic IDs.
	var noID [16]byte
	hasOtherID := metadata.TopicID != t.id && metadata.TopicID != noID && t.id != noID

	switch {
	case t.absences >= absencesMax, err == nil && hasOtherID:
		return kerr.UnknownTopicID
	case err == nil:
		t.setLeaders(metadata)
	case !err.Retriable:
		return err
	}
	return nil
}

// setLeaders also adds partitions. It removes none, because only outdated metadata has fewer.
func (t *topic) setLeaders(metadata *kmsg.MetadataResponseTopic) {
	for len(t.partitions) < len(metadata.Partitions) {
		t.partitions = append(t.partitions, newPartition(t, int32(len(t.partitions))))
	}

	for _, p := range metadata.Partitions {
		if p.Partition >= 0 && int(p.Partition) < len(t.partitions) {
			t.partitions[p.Partition].setLeader(max(p.Leader, unknown), p.LeaderEpoch)
		}
	}
}

func (t *topic) lacksLeader() bool {
	return slices.ContainsFunc(t.partitions, func(p *partition) bool { return p.leader == unknown })
}

// partitionOf returns the partition that the Java client chooses for a key that is not nil.
func (t *topic) partitionOf(key []byte) *partition {
	t.hashed.Key = key
	index := t.keyHash.Partition(&t.hashed, len(t.partitions))
	t.hashed.Key = nil
	return t.partitions[index]
}

// stickyPartition returns the partition for a record of that size without a key. It prefers those
// that have a leader and the fewest batches, so a slow broker gets fewer records. random returns a
// number in [0, 1).
func (t *topic) stickyPartition(bytes int, random func() float64) *partition {
	if t.sticky != nil && t.sticky.leader != unknown && t.stickyBytes+bytes < stickyBytes {
		t.stickyBytes += bytes
		return t.sticky
	}

	start := int(random() * float64(len(t.partitions)))
	best := t.partitions[start]
	for i := range t.partitions {
		p := t.partitions[(start+i)%len(t.partitions)]
		if p.leader != unknown && (best.leader == unknown || len(p.batches) < len(best.batches)) {
			best = p
		}
	}

	t.sticky = best
	t.stickyBytes = bytes
	return best
}
