package kafkatest

import "github.com/twmb/franz-go/pkg/kmsg"

// FindCoordinator looks up a consumer group's coordinator and returns it in the v4 layout.
func FindCoordinator(c *Client, version int16, group string) kmsg.FindCoordinatorResponseCoordinator {
	c.T.Helper()
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.Version, req.CoordinatorKey, req.CoordinatorKeys = version, group, []string{group}
	resp := Ask[*kmsg.FindCoordinatorResponse](c, req)
	if version >= 4 {
		return resp.Coordinators[0]
	}
	return kmsg.FindCoordinatorResponseCoordinator{Key: group, NodeID: resp.NodeID, Host: resp.Host, Port: resp.Port, ErrorCode: resp.ErrorCode}
}

// Commit commits offset without a member ID for the given partitions of topics "t" and "nowhere",
// and returns the error codes.
func Commit(c *Client, version int16, group string, offset int64, partitions ...int32) (codes []int16) {
	c.T.Helper()
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version, req.Group, req.Generation = version, group, -1
	for _, name := range []string{"t", "nowhere"} {
		topic := kmsg.NewOffsetCommitRequestTopic()
		topic.Topic, topic.TopicID = name, TopicID(name)
		for _, p := range partitions {
			row := kmsg.NewOffsetCommitRequestTopicPartition()
			row.Partition, row.Offset, row.LeaderEpoch, row.Metadata = p, offset, 3, kmsg.StringPtr("note")
			topic.Partitions = append(topic.Partitions, row)
		}
		req.Topics = append(req.Topics, topic)
	}
	for _, topic := range Ask[*kmsg.OffsetCommitResponse](c, req).Topics {
		for _, p := range topic.Partitions {
			codes = append(codes, p.ErrorCode)
		}
	}
	return codes
}
