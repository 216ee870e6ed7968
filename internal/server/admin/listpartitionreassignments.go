package admin

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// ListPartitionReassignments handles ListPartitionReassignments v0 (KIP-455). It lists the
// partitions that gain or lose a node, whoever started the move. A replica that is rebuilt on its
// node is no reassignment. As in Kafka, unknown partitions are omitted.
func (h *Handler) ListPartitionReassignments(c *request.Call, req *kmsg.ListPartitionReassignmentsRequest) error {
	ctx, cancel := h.ChangeContext(c, req.TimeoutMillis)
	defer cancel()
	find := c.ConfirmedResolver(ctx)
	resp := kmsg.NewPtrListPartitionReassignmentsResponse()
	const response, topic, partition, replica = 16, 16, 16, 8 // upper bounds on the fixed parts
	if find.Unconfirmed && find.View.Version() > metadata.Version1 {
		resp.ErrorCode, resp.ErrorMessage = int16(errcode.RequestTimedOut), new(msgUnconfirmed)
		return c.Reply(response+len(msgUnconfirmed), func() kmsg.Response { return resp })
	}
	requested := make(map[string][]int32, len(req.Topics))
	for _, t := range req.Topics {
		requested[t.Topic] = append(requested[t.Topic], t.Partitions...)
	}
	size := response
	var moving []*metadata.Topic
	for _, t := range find.View.All() {
		slices.Sort(requested[t.Name])
		before := size
		for _, p := range reassignments(t, requested[t.Name], req.Topics == nil) {
			size += partition + replica*len(p.Replicas)
		}
		if size > before {
			size, moving = size+topic+len(t.Name), append(moving, t)
		}
	}
	return c.Reply(size, func() kmsg.Response {
		for _, t := range moving {
			resp.Topics = append(resp.Topics, kmsg.ListPartitionReassignmentsResponseTopic{
				Topic: t.Name, Partitions: reassignments(t, requested[t.Name], req.Topics == nil),
			})
		}
		return resp
	})
}

// reassignments returns the reassignments among all partitions of a topic, or among the requested
// ones, which must be ascending.
func reassignments(t *metadata.Topic, requested []int32, all bool) (rows []kmsg.ListPartitionReassignmentsResponseTopicPartition) {
	for i, p := range t.Partitions {
		if _, wanted := slices.BinarySearch(requested, int32(i)); p.Settled() || !wanted && !all {
			continue
		}
		placement, factor := p.Placement(), p.ReplicationFactor()
		before := placement.Previous
		if before == nil {
			before = metadata.NodesOf(placement.Voters)
		}
		adding := slices.DeleteFunc(slices.Clone(p.Replicas[:factor]), func(node int32) bool { return slices.Contains(before, node) })
		if removing := p.Replicas[factor:]; len(adding)+len(removing) > 0 {
			rows = append(rows, kmsg.ListPartitionReassignmentsResponseTopicPartition{
				Partition: int32(i), Replicas: p.Replicas, AddingReplicas: adding, RemovingReplicas: removing,
			})
		}
	}
	return rows
}
