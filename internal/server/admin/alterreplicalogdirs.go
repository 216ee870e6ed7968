package admin

import (
	"path/filepath"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// AlterReplicaLogDirs handles AlterReplicaLogDirs v1-2 (KIP-113). A node has one log directory, so
// a request that succeeds has nothing to move. kafka-reassign-partitions sends it for every plan
// that names directories, as its own rollback plans do.
func (h *Handler) AlterReplicaLogDirs(c *request.Call, req *kmsg.AlterReplicaLogDirsRequest) error {
	const response, topic, partition = 16, 16, 8 // upper bounds on the fixed parts
	size := response
	for _, dir := range req.Dirs {
		for _, t := range dir.Topics {
			size += topic + len(t.Topic) + partition*len(t.Partitions)
		}
	}
	view, own := h.Node.Topics(), h.Node.Disk().Dir
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrAlterReplicaLogDirsResponse()
		for _, dir := range req.Dirs {
			found := filepath.Clean(dir.Dir) == own
			for _, t := range dir.Topics {
				rows := make([]kmsg.AlterReplicaLogDirsResponseTopicPartition, len(t.Partitions))
				for i, index := range t.Partitions {
					code := errcode.LogDirNotFound
					if found {
						code = h.checkLocalReplica(view, t.Topic, index)
					}
					rows[i].Partition, rows[i].ErrorCode = index, int16(code)
				}
				resp.Topics = append(resp.Topics, kmsg.AlterReplicaLogDirsResponseTopic{Topic: t.Topic, Partitions: rows})
			}
		}
		return resp
	})
}

// checkLocalReplica returns an error code unless this node has, or is about to get, a working
// replica of a partition. Kafka's tool retries REPLICA_NOT_AVAILABLE, so the view may be stale.
func (h *Handler) checkLocalReplica(view *metadata.View, name string, index int32) errcode.Code {
	topic, ok := view.ByName(name)
	if !ok || index < 0 || int(index) >= len(topic.Partitions) {
		return errcode.UnknownTopicOrPartition
	}
	if !slices.Contains(topic.Partitions[index].Replicas, h.Node.NodeID()) {
		return errcode.ReplicaNotAvailable
	}
	if p, open := h.Node.Partition(topic.ID, index); open && p.Status().Offline != nil {
		return errcode.StorageError
	}
	return errcode.None
}
