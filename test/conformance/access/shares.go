package main

import (
	"github.com/twmb/franz-go/pkg/kmsg"
)

// This file builds the requests of share groups, which use partition 0. ShareFetch and
// ShareAcknowledge name no missing topic, for which a Kafka with an authorizer fails the whole request
// with UNKNOWN_SERVER_ERROR.

const (
	// These have no member, and start at offset 0 of own-topic and other-topic.
	ownQueue, otherQueue = "own-queue", "other-queue"
	// These have one member that reads own-topic or other-topic.
	ownWorkers, otherWorkers = "own-workers", "own-workers-of-other"

	shareMember = "c2hhcmUtZ3JvdXAtdXNlcg"
	acceptType  = 1
	// shareFetchWaitMillis is the longest wait for a record that is due.
	shareFetchWaitMillis = 20_000
)

var queues = []string{ownQueue, missingGroup, otherQueue}

// plantShareGroups returns once the members have their partitions.
func (f *fixture) plantShareGroups() {
	f.do(alterShareOffsets(ownQueue, 0, f.own, f.other))
	f.do(alterShareOffsets(otherQueue, 0, f.own, f.other))

	for group, t := range map[string]topic{ownWorkers: f.own, otherWorkers: f.other} {
		req := joinShareGroup(group, t)
		f.await("an assignment", func() bool {
			resp := f.ask(req).(*kmsg.ShareGroupHeartbeatResponse)
			req.MemberEpoch = resp.MemberEpoch
			return resp.Assignment != nil && len(resp.Assignment.TopicPartitions) > 0
		})
	}
}

// spareQueue returns a share group without members, and the offset of the next record that it gets
// from own-topic.
func (f *fixture) spareQueue() (group string, next int64) {
	if !f.mayChange {
		return ownQueue, 0
	}

	for _, t := range f.do(produce(-1, "new", f.own)).(*kmsg.ProduceResponse).Topics {
		next = t.Partitions[0].BaseOffset
	}
	group = f.spare(ownQueue)
	f.do(alterShareOffsets(group, next, f.own, f.other))
	return group, next
}

func (f *fixture) spareQueueName() string {
	group, _ := f.spareQueue()
	return group
}

func joinShareGroup(group string, topics ...topic) *kmsg.ShareGroupHeartbeatRequest {
	return &kmsg.ShareGroupHeartbeatRequest{GroupID: group, MemberID: shareMember, SubscribedTopicNames: each(topics, func(t topic) string { return t.Name })}
}

func describeShareGroups(*fixture) kmsg.Request {
	return &kmsg.ShareGroupDescribeRequest{GroupIDs: append([]string{ownWorkers, otherWorkers, idleGroup}, queues...), IncludeAuthorizedOperations: true}
}

// shareFetch opens a share session.
func shareFetch(group string, topics ...topic) kmsg.Request {
	return &kmsg.ShareFetchRequest{
		GroupID: &group, MemberID: new(shareMember), MaxWaitMillis: shareFetchWaitMillis, MinBytes: 1, MaxBytes: 1 << 20, MaxRecords: 1, BatchSize: 1,
		Topics: each(topics, func(t topic) kmsg.ShareFetchRequestTopic {
			return kmsg.ShareFetchRequestTopic{TopicID: t.ID, Partitions: []kmsg.ShareFetchRequestTopicPartition{{}}}
		}),
	}
}

// shareFetchOfDeniedTopic does not wait, because it can get no record.
func shareFetchOfDeniedTopic(f *fixture) kmsg.Request {
	req := shareFetch(f.spareQueueName(), f.other).(*kmsg.ShareFetchRequest)
	req.MaxWaitMillis = 0
	return req
}

// acquire has the caller open a session and lock a record of own-topic, if it may. It returns the
// share group and the record's acknowledgment.
func (f *fixture) acquire() (string, kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch) {
	group, offset := f.spareQueue()
	if f.mayChange {
		f.askAsCaller(shareFetch(group, f.own))
	}
	return group, kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{FirstOffset: offset, LastOffset: offset, AcknowledgeTypes: []int8{acceptType}}
}

func shareAcknowledge(f *fixture) kmsg.Request {
	group, ack := f.acquire()
	partitions := []kmsg.ShareAcknowledgeRequestTopicPartition{{AcknowledgementBatches: []kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{ack}}}
	return &kmsg.ShareAcknowledgeRequest{GroupID: &group, MemberID: new(shareMember), ShareSessionEpoch: 1,
		Topics: each([]topic{f.own, f.other}, func(t topic) kmsg.ShareAcknowledgeRequestTopic {
			return kmsg.ShareAcknowledgeRequestTopic{TopicID: t.ID, Partitions: partitions}
		})}
}

func shareFetchWithAcknowledgment(f *fixture) kmsg.Request {
	group, ack := f.acquire()
	req := shareFetch(group, f.own, f.other).(*kmsg.ShareFetchRequest)
	req.ShareSessionEpoch = 1
	req.MaxWaitMillis = 0
	for i := range req.Topics {
		req.Topics[i].Partitions[0].AcknowledgementBatches = []kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch{
			kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch(ack),
		}
	}
	return req
}

func describeShareOffsets(topics ...topic) kmsg.Request {
	return &kmsg.DescribeShareGroupOffsetsRequest{Groups: each(queues, func(group string) kmsg.DescribeShareGroupOffsetsRequestGroup {
		return kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: group, Topics: each(topics, func(t topic) kmsg.DescribeShareGroupOffsetsRequestGroupTopic {
			return kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: t.Name, Partitions: firstPartition}
		})}
	})}
}

func alterShareOffsets(group string, offset int64, topics ...topic) kmsg.Request {
	return &kmsg.AlterShareGroupOffsetsRequest{GroupID: group, Topics: each(topics, func(t topic) kmsg.AlterShareGroupOffsetsRequestTopic {
		return kmsg.AlterShareGroupOffsetsRequestTopic{Topic: t.Name, Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: offset}}}
	})}
}

func deleteShareOffsets(f *fixture) kmsg.Request {
	return &kmsg.DeleteShareGroupOffsetsRequest{GroupID: f.spareQueueName(), Topics: each(f.topics(), func(t topic) kmsg.DeleteShareGroupOffsetsRequestTopic {
		return kmsg.DeleteShareGroupOffsetsRequestTopic{Topic: t.Name}
	})}
}
