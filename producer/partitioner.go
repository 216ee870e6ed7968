package producer

import "github.com/twmb/franz-go/pkg/kgo"

// stickyBytes is how many bytes of records without a key go to one partition before the next.
const stickyBytes = 64 << 10

// partitioner adds Record.Partition and Record.IdempotencyKey to franz-go's version of the Java
// client's partitioner.
type partitioner struct{}

// ForTopic implements kgo.Partitioner.
func (partitioner) ForTopic(topic string) kgo.TopicPartitioner {
	const adaptive, hashKeys = true, true
	java := kgo.UniformBytesPartitioner(stickyBytes, adaptive, hashKeys, nil).ForTopic(topic)
	return topicPartitioner{java.(kgo.TopicBackupPartitioner)}
}

type topicPartitioner struct{ kgo.TopicBackupPartitioner }

// RequiresConsistency implements kgo.TopicPartitioner.
func (p topicPartitioner) RequiresConsistency(r *kgo.Record) bool {
	s := sendOf(r)
	return s.partition != unknown || s.keys != nil || p.TopicBackupPartitioner.RequiresConsistency(r)
}

// PartitionByBackup implements kgo.TopicBackupPartitioner.
func (p topicPartitioner) PartitionByBackup(r *kgo.Record, partitions int, backup kgo.TopicBackupIter) int {
	s := sendOf(r)
	if s.partition == unknown {
		if s.keys != nil && r.Key == nil {
			r = &kgo.Record{Key: r.Headers[len(r.Headers)-1].Value}
		}
		return p.TopicBackupPartitioner.PartitionByBackup(r, partitions, backup)
	}
	s.noPartition = int(s.partition) >= partitions // franz-go then fails the record
	return int(s.partition)
}
