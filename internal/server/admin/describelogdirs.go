package admin

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/request"
)

// describeLogDirs answers DescribeLogDirs (KIP-113, KIP-827), version 1 to 4: the data directory, and how many bytes each partition
// has there, of those that are asked for and have a replica on this node. One that is offline is left out, as in Kafka.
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
				// OffsetLag is by how much the high watermark lies above the end of the log: never.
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

// storedTopic is a topic with those of its partitions that are asked for and have a replica here, ascending.
type storedTopic struct {
	topic      *metadata.Topic
	partitions []int32
}

// storedPartitions finds what a request asks for, each partition once, and at least the size of the answer.
func (h *Handler) storedPartitions(req *kmsg.DescribeLogDirsRequest) (stored []storedTopic, size int) {
	const response, topic, partition = 64, 16, 32 // more than the fixed parts of each
	wanted := make(map[string][]int32)
	for _, t := range req.Topics {
		wanted[t.Topic] = append(wanted[t.Topic], t.Partitions...)
	}
	size = response
	for _, t := range h.Node.Topics().All() {
		of, requested := wanted[t.Name]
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
