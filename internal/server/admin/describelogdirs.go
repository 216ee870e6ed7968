package admin

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/request"
)

// DescribeLogDirs handles DescribeLogDirs v1-4 (KIP-113, KIP-827). It reports the data directory
// and the size of each requested replica on this node. Offline replicas are omitted, as in Kafka.
func (h *Handler) DescribeLogDirs(c *request.Call, req *kmsg.DescribeLogDirsRequest) error {
	stored, size := h.storedPartitions(req)
	disk := h.Node.Disk()
	return c.Reply(size+len(disk.Dir), func() kmsg.Response {
		resp := kmsg.NewPtrDescribeLogDirsResponse()
		dir := kmsg.NewDescribeLogDirsResponseDir()
		dir.Dir, dir.TotalBytes, dir.UsableBytes = disk.Dir, disk.Total, disk.Usable
		for _, t := range stored {
			topic := kmsg.NewDescribeLogDirsResponseDirTopic()
			topic.Topic = t.topic.Name
			for _, index := range t.partitions {
				here, ok := h.Node.Partition(t.topic.ID, index)
				if !ok || here.Status().Offline != nil {
					continue
				}
				// OffsetLag stays 0: the high watermark never exceeds the log end offset.
				p := kmsg.NewDescribeLogDirsResponseDirTopicPartition()
				p.Partition, p.Size = index, here.Size()
				topic.Partitions = append(topic.Partitions, p)
			}
			if len(topic.Partitions) > 0 {
				dir.Topics = append(dir.Topics, topic)
			}
		}
		resp.Dirs = append(resp.Dirs, dir)
		return resp
	})
}

// storedTopic is a topic with its requested partitions that have a local replica, in ascending
// order.
type storedTopic struct {
	topic      *metadata.Topic
	partitions []int32
}

// storedPartitions returns the requested local partitions without duplicates, and an upper bound on
// the response size.
func (h *Handler) storedPartitions(req *kmsg.DescribeLogDirsRequest) (stored []storedTopic, size int) {
	const response, topic, partition = 64, 16, 32 // upper bounds on the fixed parts
	spec := make(map[string][]int32)
	for _, t := range req.Topics {
		spec[t.Topic] = append(spec[t.Topic], t.Partitions...)
	}
	size = response
	for _, t := range h.Node.Topics().All() {
		of, requested := spec[t.Name]
		if !requested && req.Topics != nil {
			continue
		}
		slices.Sort(of)
		here := storedTopic{topic: t}
		for i := range t.Partitions {
			if _, wants := slices.BinarySearch(of, int32(i)); (wants || req.Topics == nil) && slices.Contains(t.Partitions[i].Replicas, h.Node.NodeID()) {
				here.partitions = append(here.partitions, int32(i))
			}
		}
		stored = append(stored, here)
		size += topic + len(t.Name) + partition*len(here.partitions)
	}
	return stored, size
}
