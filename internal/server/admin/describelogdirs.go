package admin

import (
	"iter"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/request"
)

// DescribeLogDirs handles DescribeLogDirs v1-4 (KIP-113, KIP-827). It reports the data directory
// and the size of each requested replica on this node. Offline replicas are omitted, as in Kafka.
func (h *Handler) DescribeLogDirs(c *request.Call, req *kmsg.DescribeLogDirsRequest) error {
	const response, topic, partition = 64, 16, 32 // upper bounds on the fixed parts
	stored, size := h.storedPartitions(req), response
	for t, partitions := range stored {
		size += topic + len(t.Name) + partition*len(partitions)
	}
	disk := h.Node.Disk()
	return c.Reply(size+len(disk.Dir), func() kmsg.Response {
		resp := kmsg.NewPtrDescribeLogDirsResponse()
		dir := kmsg.NewDescribeLogDirsResponseDir()
		dir.Dir, dir.TotalBytes, dir.UsableBytes = disk.Dir, disk.Total, disk.Usable
		for t, partitions := range stored {
			topic := kmsg.NewDescribeLogDirsResponseDirTopic()
			topic.Topic = t.Name
			for _, index := range partitions {
				here, ok := h.Node.Partition(t.ID, index)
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

// storedPartitions returns the requested topics with their requested partitions that have a local
// replica, ascending and without duplicates. It yields the same values each time.
func (h *Handler) storedPartitions(req *kmsg.DescribeLogDirsRequest) iter.Seq2[*metadata.Topic, []int32] {
	view, requested := h.Node.Topics(), make(map[string][]int32)
	for _, t := range req.Topics {
		requested[t.Topic] = append(requested[t.Topic], t.Partitions...)
	}
	var named []*metadata.Topic
	for _, name := range slices.Sorted(maps.Keys(requested)) {
		if topic, ok := view.ByName(name); ok {
			named = append(named, topic)
			slices.Sort(requested[name])
		}
	}
	return func(yield func(*metadata.Topic, []int32) bool) {
		topics := named
		if req.Topics == nil {
			topics = view.All()
		}
		for _, t := range topics {
			var local []int32
			for i := range t.Partitions {
				if _, wanted := slices.BinarySearch(requested[t.Name], int32(i)); (wanted || req.Topics == nil) && slices.Contains(t.Partitions[i].Replicas, h.Node.NodeID()) {
					local = append(local, int32(i))
				}
			}
			if !yield(t, local) {
				return
			}
		}
	}
}
