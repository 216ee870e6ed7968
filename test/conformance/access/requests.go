package main

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// This file builds the requests for topics, consumer groups and the cluster. Each request sets the
// fields of all versions, and uses partition 0.

var firstPartition = []int32{0}

func apiVersionsRequest() kmsg.Request {
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName, req.ClientSoftwareVersion = "conformance", "1"
	return req
}

func produce(acks int16, value string, topics ...topic) kmsg.Request {
	batch := rawclient.Plain([]byte(value))
	batch.Timestamp = time.Now().UnixMilli()
	return &kmsg.ProduceRequest{Acks: acks, TimeoutMillis: timeoutMillis, Topics: each(topics, func(t topic) kmsg.ProduceRequestTopic {
		return kmsg.ProduceRequestTopic{Topic: t.Name, TopicID: t.ID, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch.Bytes()}}}
	})}
}

func initProducerID(transactionalID *string) kmsg.Request {
	return &kmsg.InitProducerIDRequest{TransactionalID: transactionalID, TransactionTimeoutMillis: transactionTimeoutMillis, ProducerID: -1, ProducerEpoch: -1}
}

func fetch(f *fixture, sessionEpoch int32) *kmsg.FetchRequest {
	partition := kmsg.NewFetchRequestTopicPartition()
	partition.PartitionMaxBytes = 1 << 20
	req := kmsg.NewPtrFetchRequest()
	req.ReplicaID, req.SessionEpoch = -1, sessionEpoch
	req.Topics = each(f.topics(), func(t topic) kmsg.FetchRequestTopic {
		return kmsg.FetchRequestTopic{Topic: t.Name, TopicID: t.ID, Partitions: []kmsg.FetchRequestTopicPartition{partition}}
	})
	return req
}

func fetchAsReplica(f *fixture) kmsg.Request {
	req := fetch(f, -1)
	if req.ReplicaID = 2; f.version >= 15 {
		req.ReplicaState.ID = 2
	}
	return req
}

func listOffsets(f *fixture) kmsg.Request { return listOffsetsAt(-1, f.topics()...) }

func listOffsetsAt(timestamp int64, topics ...topic) kmsg.Request {
	partitions := []kmsg.ListOffsetsRequestTopicPartition{{CurrentLeaderEpoch: -1, Timestamp: timestamp, MaxNumOffsets: 1}}
	return &kmsg.ListOffsetsRequest{ReplicaID: -1, TimeoutMillis: timeoutMillis, Topics: each(topics, func(t topic) kmsg.ListOffsetsRequestTopic {
		return kmsg.ListOffsetsRequestTopic{Topic: t.Name, Partitions: partitions}
	})}
}

func offsetForLeaderEpoch(f *fixture) kmsg.Request {
	return &kmsg.OffsetForLeaderEpochRequest{ReplicaID: -1, Topics: each(f.topics(), func(t topic) kmsg.OffsetForLeaderEpochRequestTopic {
		return kmsg.OffsetForLeaderEpochRequestTopic{Topic: t.Name, Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{CurrentLeaderEpoch: -1}}}
	})}
}

func describeProducers(f *fixture) kmsg.Request {
	return &kmsg.DescribeProducersRequest{Topics: each(f.topics(), func(t topic) kmsg.DescribeProducersRequestTopic {
		return kmsg.DescribeProducersRequestTopic{Topic: t.Name, Partitions: firstPartition}
	})}
}

func deleteRecords(f *fixture) kmsg.Request {
	return &kmsg.DeleteRecordsRequest{TimeoutMillis: timeoutMillis, Topics: each(f.topics(), func(t topic) kmsg.DeleteRecordsRequestTopic {
		return kmsg.DeleteRecordsRequestTopic{Topic: t.Name, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 1}}}
	})}
}

func metadata(topics ...topic) *kmsg.MetadataRequest {
	return &kmsg.MetadataRequest{Topics: each(topics, func(t topic) kmsg.MetadataRequestTopic { return kmsg.MetadataRequestTopic{Topic: &t.Name} })}
}

func metadataByID(f *fixture) kmsg.Request {
	return &kmsg.MetadataRequest{Topics: each(f.topics(), func(t topic) kmsg.MetadataRequestTopic { return kmsg.MetadataRequestTopic{TopicID: t.ID} })}
}

func metadataOperations(f *fixture) kmsg.Request {
	req := metadata(f.topics()...)
	req.IncludeClusterAuthorizedOperations, req.IncludeTopicAuthorizedOperations = true, true
	return req
}

func autoCreate(f *fixture) kmsg.Request {
	req := metadata(f.own, topic{Name: f.unusedName()}, f.other, topic{Name: "other-missing"})
	req.AllowAutoTopicCreation = true
	return req
}

func describeTopicPartitions(topics ...topic) kmsg.Request {
	return &kmsg.DescribeTopicPartitionsRequest{ResponsePartitionLimit: 100, Topics: each(topics, func(t topic) kmsg.DescribeTopicPartitionsRequestTopic {
		return kmsg.DescribeTopicPartitionsRequestTopic{Topic: t.Name}
	})}
}

func createTopics(names ...string) kmsg.Request {
	return &kmsg.CreateTopicsRequest{TimeoutMillis: timeoutMillis, Topics: each(names, func(name string) kmsg.CreateTopicsRequestTopic {
		return kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: 1, ReplicationFactor: 1}
	})}
}

func createOwnTopics(f *fixture) kmsg.Request {
	return createTopics(f.own.Name, f.unusedName(), f.other.Name)
}

func createPartitions(f *fixture) kmsg.Request {
	return &kmsg.CreatePartitionsRequest{TimeoutMillis: timeoutMillis, Topics: each(f.spareTopics(), func(t topic) kmsg.CreatePartitionsRequestTopic {
		return kmsg.CreatePartitionsRequestTopic{Topic: t.Name, Count: 2}
	})}
}

func deleteTopics(f *fixture) kmsg.Request {
	req := &kmsg.DeleteTopicsRequest{TimeoutMillis: timeoutMillis}
	for _, t := range f.spareTopics() {
		req.TopicNames = append(req.TopicNames, t.Name)
		req.Topics = append(req.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &t.Name})
	}
	return req
}

func deleteTopicsByID(f *fixture) kmsg.Request {
	return &kmsg.DeleteTopicsRequest{TimeoutMillis: timeoutMillis, Topics: each(f.spareTopics(), func(t topic) kmsg.DeleteTopicsRequestTopic {
		return kmsg.DeleteTopicsRequestTopic{TopicID: t.ID}
	})}
}

// config is one config of a topic, broker or consumer group.
type config struct {
	kind           kmsg.ConfigResourceType
	resource, name string
}

const configValue = "50000"

// brokerConfigs has a config of node 1 and a cluster-wide default.
var brokerConfigs = []config{{kmsg.ConfigResourceTypeBroker, "1", "message.max.bytes"}, {kmsg.ConfigResourceTypeBroker, "", "message.max.bytes"}}

func topicConfigs(f *fixture) []config {
	return each(f.topics(), func(t topic) config { return config{kmsg.ConfigResourceTypeTopic, t.Name, "max.message.bytes"} })
}

func groupConfigs() []config {
	return each(groups, func(id string) config {
		return config{kmsg.ConfigResourceTypeGroupConfig, id, "consumer.session.timeout.ms"}
	})
}

func listBrokerResources(*fixture) kmsg.Request {
	return &kmsg.ListConfigResourcesRequest{ResourceTypes: []int8{int8(kmsg.ConfigResourceTypeBroker)}}
}

func describeConfigsOf(configs []config) kmsg.Request {
	return &kmsg.DescribeConfigsRequest{Resources: each(configs, func(c config) kmsg.DescribeConfigsRequestResource {
		return kmsg.DescribeConfigsRequestResource{ResourceType: c.kind, ResourceName: c.resource, ConfigNames: []string{c.name}}
	})}
}

func describeTopicConfigs(f *fixture) kmsg.Request { return describeConfigsOf(topicConfigs(f)) }
func describeBrokerConfigs(*fixture) kmsg.Request  { return describeConfigsOf(brokerConfigs) }

func alterConfigsOf(configs []config) kmsg.Request {
	return &kmsg.AlterConfigsRequest{Resources: each(configs, func(c config) kmsg.AlterConfigsRequestResource {
		return kmsg.AlterConfigsRequestResource{ResourceType: c.kind, ResourceName: c.resource,
			Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: c.name, Value: new(configValue)}}}
	})}
}

func setConfigs(configs []config) kmsg.Request {
	return &kmsg.IncrementalAlterConfigsRequest{Resources: each(configs, func(c config) kmsg.IncrementalAlterConfigsRequestResource {
		return kmsg.IncrementalAlterConfigsRequestResource{ResourceType: c.kind, ResourceName: c.resource,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: c.name, Value: new(configValue)}}}
	})}
}

func describeLogDirs(f *fixture) kmsg.Request {
	return &kmsg.DescribeLogDirsRequest{Topics: each(f.topics(), func(t topic) kmsg.DescribeLogDirsRequestTopic {
		return kmsg.DescribeLogDirsRequestTopic{Topic: t.Name, Partitions: firstPartition}
	})}
}

func alterReplicaLogDirs(f *fixture) kmsg.Request {
	return &kmsg.AlterReplicaLogDirsRequest{Dirs: each(f.topics(), func(t topic) kmsg.AlterReplicaLogDirsRequestDir {
		topics := []kmsg.AlterReplicaLogDirsRequestDirTopic{{Topic: t.Name, Partitions: firstPartition}}
		return kmsg.AlterReplicaLogDirsRequestDir{Dir: "/missing/" + t.Name, Topics: topics}
	})}
}

func describeQuorum(*fixture) kmsg.Request {
	return &kmsg.DescribeQuorumRequest{Topics: []kmsg.DescribeQuorumRequestTopic{
		{Topic: "__cluster_metadata", Partitions: []kmsg.DescribeQuorumRequestTopicPartition{{}}},
	}}
}

func electLeaders(f *fixture) kmsg.Request {
	return &kmsg.ElectLeadersRequest{TimeoutMillis: timeoutMillis, Topics: each(f.topics(), func(t topic) kmsg.ElectLeadersRequestTopic {
		return kmsg.ElectLeadersRequestTopic{Topic: t.Name, Partitions: firstPartition}
	})}
}

func reassign(f *fixture) kmsg.Request {
	req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
	req.Topics = each(f.topics(), func(t topic) kmsg.AlterPartitionAssignmentsRequestTopic {
		return kmsg.AlterPartitionAssignmentsRequestTopic{Topic: t.Name, Partitions: []kmsg.AlterPartitionAssignmentsRequestTopicPartition{{Replicas: []int32{1}}}}
	})
	return req
}

func updateFeatures(*fixture) kmsg.Request {
	return &kmsg.UpdateFeaturesRequest{TimeoutMillis: timeoutMillis, FeatureUpdates: []kmsg.UpdateFeaturesRequestFeatureUpdate{
		{Feature: "unknown.feature", MaxVersionLevel: 1, UpgradeType: 1},
	}}
}

func findCoordinator(kind int8, keys ...string) kmsg.Request {
	return &kmsg.FindCoordinatorRequest{CoordinatorType: kind, CoordinatorKey: keys[0], CoordinatorKeys: keys}
}

func offsetCommit(group string, offset int64, topics ...topic) kmsg.Request {
	partitions := []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset, Timestamp: -1, LeaderEpoch: -1}}
	return &kmsg.OffsetCommitRequest{Group: group, Generation: -1, RetentionTimeMillis: -1, Topics: each(topics, func(t topic) kmsg.OffsetCommitRequestTopic {
		return kmsg.OffsetCommitRequestTopic{Topic: t.Name, TopicID: t.ID, Partitions: partitions}
	})}
}

func offsetFetch(topics []topic, groups ...string) kmsg.Request {
	req := &kmsg.OffsetFetchRequest{Group: groups[0], Topics: each(topics, func(t topic) kmsg.OffsetFetchRequestTopic {
		return kmsg.OffsetFetchRequestTopic{Topic: t.Name, Partitions: firstPartition}
	})}
	for _, group := range groups {
		req.Groups = append(req.Groups, kmsg.OffsetFetchRequestGroup{Group: group, MemberEpoch: -1, Topics: each(topics, func(t topic) kmsg.OffsetFetchRequestGroupTopic {
			return kmsg.OffsetFetchRequestGroupTopic{Topic: t.Name, TopicID: t.ID, Partitions: firstPartition}
		})})
	}
	return req
}

func offsetDelete(f *fixture, group string) kmsg.Request {
	return &kmsg.OffsetDeleteRequest{Group: group, Topics: each(f.topics(), func(t topic) kmsg.OffsetDeleteRequestTopic {
		return kmsg.OffsetDeleteRequestTopic{Topic: t.Name, Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{}}}
	})}
}

// protocol is the type and name of the consumer groups' protocol. Brokers do not parse its data.
const protocol = "test"

func joinGroup(group string) kmsg.Request {
	const sessionMillis = 30 * 60_000 // no member expires during a run
	return &kmsg.JoinGroupRequest{Group: group, SessionTimeoutMillis: sessionMillis, RebalanceTimeoutMillis: sessionMillis,
		ProtocolType: protocol, Protocols: []kmsg.JoinGroupRequestProtocol{{Name: protocol}}}
}

// joinAsConsumer joins with the consumer protocol.
func joinAsConsumer(group string, topics ...topic) *kmsg.ConsumerGroupHeartbeatRequest {
	return &kmsg.ConsumerGroupHeartbeatRequest{Group: group, MemberID: "member", RebalanceTimeoutMillis: timeoutMillis,
		SubscribedTopicNames: each(topics, func(t topic) string { return t.Name }), Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{}}
}

func syncGroup(group, member string, assignment []byte) kmsg.Request {
	return &kmsg.SyncGroupRequest{Group: group, Generation: 1, MemberID: member, ProtocolType: new(protocol), Protocol: new(protocol),
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: member, MemberAssignment: assignment}}}
}

func leaveGroup(f *fixture) kmsg.Request {
	group, member := f.spareMember()
	return &kmsg.LeaveGroupRequest{Group: group, MemberID: member, Members: []kmsg.LeaveGroupRequestMember{{MemberID: member}}}
}
