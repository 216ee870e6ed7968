package server_test

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// workload is what a request asks about: the same partitions of each topic, or consumer groups.
type workload struct {
	topics, groups []string
	partitions     []int32
}

// sizedAPI builds an API's request for a workload, and describes its response if the topics exist
// and the consumer groups do not.
type sizedAPI struct {
	build   func(w workload) kmsg.Request
	results func(w workload) int // the least number of error code fields that hold code
	code    errcode.Code
}

func perPartition(w workload) int { return len(w.topics) * len(w.partitions) }
func perTopic(w workload) int     { return len(w.topics) }
func perGroup(w workload) int     { return len(w.groups) }
func once(workload) int           { return 1 }

func each[In, Out any](in []In, f func(In) Out) []Out {
	out := make([]Out, len(in))
	for i := range in {
		out[i] = f(in[i])
	}
	return out
}

// topicConfigs are name and value.
var topicConfigs = [][2]string{{"retention.ms", "86400000"}, {"segment.bytes", "1048576"}, {"max.message.bytes", "2000000"}}

// sizedAPIs has a row for every row of the dispatch table. Versions are the newest that name topics.
var sizedAPIs = map[kmsg.Key]sizedAPI{
	kmsg.Produce: {func(w workload) kmsg.Request {
		records := kafkatest.Plain(1, "")
		partitions := each(w.partitions, func(p int32) kmsg.ProduceRequestTopicPartition {
			return kmsg.ProduceRequestTopicPartition{Partition: p, Records: records}
		})
		return &kmsg.ProduceRequest{Version: 12, Acks: -1, TimeoutMillis: 1000, Topics: each(w.topics, func(t string) kmsg.ProduceRequestTopic {
			return kmsg.ProduceRequestTopic{Topic: t, Partitions: partitions}
		})}
	}, perPartition, errcode.None},
	kmsg.Fetch: {func(w workload) kmsg.Request {
		req := kafkatest.Fetch(12, make([]int64, len(w.partitions))...)
		partitions := req.Topics[0].Partitions
		for i, p := range w.partitions {
			partitions[i].Partition = p
		}
		req.SessionEpoch, req.MaxWaitMillis = 0, 500
		req.Topics = each(w.topics, func(t string) kmsg.FetchRequestTopic { return kmsg.FetchRequestTopic{Topic: t, Partitions: partitions} })
		return req
	}, perPartition, errcode.None},
	kmsg.ListOffsets: {func(w workload) kmsg.Request {
		partitions := each(w.partitions, func(p int32) kmsg.ListOffsetsRequestTopicPartition {
			return kmsg.ListOffsetsRequestTopicPartition{Partition: p, CurrentLeaderEpoch: -1, Timestamp: -1}
		})
		return &kmsg.ListOffsetsRequest{Version: 9, ReplicaID: -1, Topics: each(w.topics, func(t string) kmsg.ListOffsetsRequestTopic {
			return kmsg.ListOffsetsRequestTopic{Topic: t, Partitions: partitions}
		})}
	}, perPartition, errcode.None},
	kmsg.Metadata: {func(w workload) kmsg.Request { return kafkatest.Metadata(13, w.topics...) }, perPartition, errcode.None},
	kmsg.OffsetCommit: {func(w workload) kmsg.Request {
		partitions := each(w.partitions, func(p int32) kmsg.OffsetCommitRequestTopicPartition {
			return kmsg.OffsetCommitRequestTopicPartition{Partition: p}
		})
		return &kmsg.OffsetCommitRequest{Version: 9, Group: w.groups[0], Generation: -1, Topics: each(w.topics, func(t string) kmsg.OffsetCommitRequestTopic {
			return kmsg.OffsetCommitRequestTopic{Topic: t, Partitions: partitions}
		})}
	}, perPartition, errcode.None},
	kmsg.OffsetFetch: {func(w workload) kmsg.Request {
		req := &kmsg.OffsetFetchRequest{Version: 9, Groups: each(w.groups, func(g string) kmsg.OffsetFetchRequestGroup {
			return kmsg.OffsetFetchRequestGroup{Group: g, MemberEpoch: -1}
		})}
		req.Groups[0].Topics = each(w.topics, func(t string) kmsg.OffsetFetchRequestGroupTopic {
			return kmsg.OffsetFetchRequestGroupTopic{Topic: t, Partitions: w.partitions}
		})
		return req
	}, func(w workload) int { return perGroup(w) + perPartition(w) }, errcode.None},
	kmsg.FindCoordinator: {func(w workload) kmsg.Request {
		return &kmsg.FindCoordinatorRequest{Version: 6, CoordinatorKeys: w.groups}
	}, perGroup, errcode.None},
	kmsg.JoinGroup: {func(w workload) kmsg.Request {
		subscription := (&kmsg.ConsumerMemberMetadata{Topics: w.topics}).AppendTo(nil)
		return &kmsg.JoinGroupRequest{
			Version: 9, Group: w.groups[0], InstanceID: &w.groups[0], SessionTimeoutMillis: 10_000, RebalanceTimeoutMillis: 10_000, ProtocolType: "consumer",
			Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription}, {Name: "cooperative-sticky", Metadata: subscription}},
		}
	}, once, errcode.None},
	kmsg.Heartbeat: {func(w workload) kmsg.Request {
		return &kmsg.HeartbeatRequest{Version: 4, Group: w.groups[0], MemberID: "m"}
	}, once, errcode.UnknownMemberID},
	kmsg.LeaveGroup: {func(w workload) kmsg.Request {
		return &kmsg.LeaveGroupRequest{Version: 5, Group: w.groups[0], Members: each(w.groups, func(id string) kmsg.LeaveGroupRequestMember {
			return kmsg.LeaveGroupRequestMember{MemberID: id}
		})}
	}, once, errcode.UnknownMemberID},
	kmsg.SyncGroup: {func(w workload) kmsg.Request {
		return &kmsg.SyncGroupRequest{Version: 5, Group: w.groups[0], MemberID: "m", GroupAssignment: each(w.groups, func(id string) kmsg.SyncGroupRequestGroupAssignment {
			return kmsg.SyncGroupRequestGroupAssignment{MemberID: id, MemberAssignment: make([]byte, 60)}
		})}
	}, once, errcode.UnknownMemberID},
	kmsg.DescribeGroups: {func(w workload) kmsg.Request {
		return &kmsg.DescribeGroupsRequest{Version: 6, Groups: w.groups}
	}, perGroup, errcode.GroupIDNotFound},
	kmsg.ConsumerGroupHeartbeat: {func(w workload) kmsg.Request {
		return &kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: w.groups[0], MemberID: "m", MemberEpoch: 1, SubscribedTopicNames: w.topics,
			Topics: each(w.topics, func(string) kmsg.ConsumerGroupHeartbeatRequestTopic {
				return kmsg.ConsumerGroupHeartbeatRequestTopic{Partitions: w.partitions}
			})}
	}, once, errcode.GroupIDNotFound},
	kmsg.ConsumerGroupDescribe: {func(w workload) kmsg.Request {
		return &kmsg.ConsumerGroupDescribeRequest{Version: 1, Groups: w.groups}
	}, perGroup, errcode.GroupIDNotFound},
	kmsg.ShareGroupHeartbeat: {func(w workload) kmsg.Request {
		return &kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: w.groups[0], MemberID: "m", MemberEpoch: 1, SubscribedTopicNames: w.topics}
	}, once, errcode.UnknownMemberID},
	kmsg.ShareGroupDescribe: {func(w workload) kmsg.Request {
		return &kmsg.ShareGroupDescribeRequest{Version: 1, GroupIDs: w.groups}
	}, perGroup, errcode.GroupIDNotFound},
	kmsg.DescribeShareGroupOffsets: {func(w workload) kmsg.Request {
		topics := each(w.topics, func(t string) kmsg.DescribeShareGroupOffsetsRequestGroupTopic {
			return kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: t, Partitions: w.partitions}
		})
		return &kmsg.DescribeShareGroupOffsetsRequest{Version: 1, Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: w.groups[0], Topics: topics}}}
	}, func(w workload) int { return 1 + perPartition(w) }, errcode.None},
	kmsg.AlterShareGroupOffsets: {func(w workload) kmsg.Request {
		partitions := each(w.partitions, func(p int32) kmsg.AlterShareGroupOffsetsRequestTopicPartition {
			return kmsg.AlterShareGroupOffsetsRequestTopicPartition{Partition: p}
		})
		return &kmsg.AlterShareGroupOffsetsRequest{GroupID: "share-" + w.groups[0], Topics: each(w.topics, func(t string) kmsg.AlterShareGroupOffsetsRequestTopic {
			return kmsg.AlterShareGroupOffsetsRequestTopic{Topic: t, Partitions: partitions}
		})}
	}, func(w workload) int { return 1 + perPartition(w) }, errcode.None},
	kmsg.DeleteShareGroupOffsets: {func(w workload) kmsg.Request {
		return &kmsg.DeleteShareGroupOffsetsRequest{GroupID: w.groups[0], Topics: each(w.topics, func(t string) kmsg.DeleteShareGroupOffsetsRequestTopic {
			return kmsg.DeleteShareGroupOffsetsRequestTopic{Topic: t}
		})}
	}, once, errcode.GroupIDNotFound},
	kmsg.ListGroups: {func(w workload) kmsg.Request {
		return &kmsg.ListGroupsRequest{Version: 5, StatesFilter: w.groups[:1]}
	}, once, errcode.None},
	kmsg.ApiVersions: {func(w workload) kmsg.Request {
		return &kmsg.ApiVersionsRequest{Version: 4, ClientSoftwareName: w.groups[0], ClientSoftwareVersion: "1"}
	}, once, errcode.None},
	kmsg.CreateTopics: {func(w workload) kmsg.Request {
		configs := each(topicConfigs, func(c [2]string) kmsg.CreateTopicsRequestTopicConfig {
			return kmsg.CreateTopicsRequestTopicConfig{Name: c[0], Value: &c[1]}
		})
		return &kmsg.CreateTopicsRequest{Version: 7, Topics: each(w.topics, func(t string) kmsg.CreateTopicsRequestTopic {
			return kmsg.CreateTopicsRequestTopic{Topic: t, NumPartitions: int32(len(w.partitions)), ReplicationFactor: 1, Configs: configs}
		})}
	}, perTopic, errcode.None},
	kmsg.DeleteTopics: {func(w workload) kmsg.Request { return kafkatest.DeleteTopics(5, w.topics...) }, perTopic, errcode.None},
	kmsg.DeleteRecords: {func(w workload) kmsg.Request {
		partitions := each(w.partitions, func(p int32) kmsg.DeleteRecordsRequestTopicPartition {
			return kmsg.DeleteRecordsRequestTopicPartition{Partition: p}
		})
		return &kmsg.DeleteRecordsRequest{Version: 2, Topics: each(w.topics, func(t string) kmsg.DeleteRecordsRequestTopic {
			return kmsg.DeleteRecordsRequestTopic{Topic: t, Partitions: partitions}
		})}
	}, perPartition, errcode.None},
	kmsg.InitProducerID: {func(workload) kmsg.Request {
		return &kmsg.InitProducerIDRequest{Version: 5, ProducerID: -1, ProducerEpoch: -1}
	}, once, errcode.None},
	kmsg.OffsetForLeaderEpoch: {func(w workload) kmsg.Request {
		partitions := each(w.partitions, func(p int32) kmsg.OffsetForLeaderEpochRequestTopicPartition {
			return kmsg.OffsetForLeaderEpochRequestTopicPartition{Partition: p, CurrentLeaderEpoch: -1}
		})
		return &kmsg.OffsetForLeaderEpochRequest{Version: 4, ReplicaID: -1, Topics: each(w.topics, func(t string) kmsg.OffsetForLeaderEpochRequestTopic {
			return kmsg.OffsetForLeaderEpochRequestTopic{Topic: t, Partitions: partitions}
		})}
	}, perPartition, errcode.None},
	kmsg.AddPartitionsToTxn: {func(w workload) kmsg.Request {
		return &kmsg.AddPartitionsToTxnRequest{Version: 3, TransactionalID: w.groups[0], Topics: each(w.topics, func(t string) kmsg.AddPartitionsToTxnRequestTopic {
			return kmsg.AddPartitionsToTxnRequestTopic{Topic: t, Partitions: w.partitions}
		})}
	}, perPartition, errcode.None},
	kmsg.AddOffsetsToTxn: {func(w workload) kmsg.Request {
		return &kmsg.AddOffsetsToTxnRequest{Version: 4, TransactionalID: "x", Group: w.groups[0]}
	}, once, errcode.None},
	kmsg.EndTxn: {func(w workload) kmsg.Request {
		return &kmsg.EndTxnRequest{Version: 5, TransactionalID: w.groups[0]}
	}, once, errcode.None},
	kmsg.TxnOffsetCommit: {func(w workload) kmsg.Request {
		partitions := each(w.partitions, func(p int32) kmsg.TxnOffsetCommitRequestTopicPartition {
			return kmsg.TxnOffsetCommitRequestTopicPartition{Partition: p}
		})
		topics := each(w.topics, func(t string) kmsg.TxnOffsetCommitRequestTopic {
			return kmsg.TxnOffsetCommitRequestTopic{Topic: t, Partitions: partitions}
		})
		return &kmsg.TxnOffsetCommitRequest{Version: 5, TransactionalID: "x", Group: w.groups[0], Generation: -1, Topics: topics}
	}, perPartition, errcode.None},
	kmsg.DescribeTransactions: {func(w workload) kmsg.Request {
		return &kmsg.DescribeTransactionsRequest{TransactionalIDs: w.groups}
	}, perGroup, errcode.TransactionalIDNotFound},
	kmsg.ListTransactions: {func(w workload) kmsg.Request {
		return &kmsg.ListTransactionsRequest{Version: 2, StateFilters: w.groups, ProducerIDFilters: make([]int64, len(w.groups)), TransactionalIDPattern: new("a.*")}
	}, once, errcode.None},
	kmsg.DescribeACLs: {func(w workload) kmsg.Request {
		return &kmsg.DescribeACLsRequest{Version: 3, ResourceName: &w.topics[0]}
	}, once, errcode.SecurityDisabled},
	kmsg.CreateACLs: {func(w workload) kmsg.Request {
		return &kmsg.CreateACLsRequest{Version: 3, Creations: each(w.groups, func(g string) kmsg.CreateACLsRequestCreation {
			return kmsg.CreateACLsRequestCreation{ResourceName: g}
		})}
	}, perGroup, errcode.SecurityDisabled},
	kmsg.DeleteACLs: {func(w workload) kmsg.Request {
		return &kmsg.DeleteACLsRequest{Version: 3, Filters: each(w.groups, func(g string) kmsg.DeleteACLsRequestFilter {
			return kmsg.DeleteACLsRequestFilter{ResourceName: &g}
		})}
	}, perGroup, errcode.SecurityDisabled},
	kmsg.DescribeConfigs: {func(w workload) kmsg.Request {
		return &kmsg.DescribeConfigsRequest{Version: 4, IncludeSynonyms: true, IncludeDocumentation: true, Resources: each(w.topics, func(t string) kmsg.DescribeConfigsRequestResource {
			return kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: t}
		})}
	}, perTopic, errcode.None},
	kmsg.AlterConfigs: {func(w workload) kmsg.Request {
		configs := each(topicConfigs, func(c [2]string) kmsg.AlterConfigsRequestResourceConfig {
			return kmsg.AlterConfigsRequestResourceConfig{Name: c[0], Value: &c[1]}
		})
		return &kmsg.AlterConfigsRequest{Version: 2, Resources: each(w.topics, func(t string) kmsg.AlterConfigsRequestResource {
			return kmsg.AlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: t, Configs: configs}
		})}
	}, perTopic, errcode.None},
	kmsg.AlterReplicaLogDirs: {func(w workload) kmsg.Request {
		topics := each(w.topics, func(t string) kmsg.AlterReplicaLogDirsRequestDirTopic {
			return kmsg.AlterReplicaLogDirsRequestDirTopic{Topic: t, Partitions: w.partitions}
		})
		return &kmsg.AlterReplicaLogDirsRequest{Version: 2, Dirs: []kmsg.AlterReplicaLogDirsRequestDir{{Dir: "/data", Topics: topics}}}
	}, perPartition, errcode.None},
	kmsg.DescribeLogDirs: {func(w workload) kmsg.Request {
		return &kmsg.DescribeLogDirsRequest{Version: 4, Topics: each(w.topics, func(t string) kmsg.DescribeLogDirsRequestTopic {
			return kmsg.DescribeLogDirsRequestTopic{Topic: t, Partitions: w.partitions}
		})}
	}, once, errcode.None},
	kmsg.CreatePartitions: {func(w workload) kmsg.Request {
		return &kmsg.CreatePartitionsRequest{Version: 3, Topics: each(w.topics, func(t string) kmsg.CreatePartitionsRequestTopic {
			return kmsg.CreatePartitionsRequestTopic{Topic: t, Count: int32(len(w.partitions)) + 1}
		})}
	}, perTopic, errcode.None},
	kmsg.DeleteGroups: {func(w workload) kmsg.Request {
		return &kmsg.DeleteGroupsRequest{Version: 3, Groups: w.groups}
	}, perGroup, errcode.GroupIDNotFound},
	kmsg.ElectLeaders: {func(w workload) kmsg.Request {
		return &kmsg.ElectLeadersRequest{Version: 2, Topics: each(w.topics, func(t string) kmsg.ElectLeadersRequestTopic {
			return kmsg.ElectLeadersRequestTopic{Topic: t, Partitions: w.partitions}
		})}
	}, perPartition, errcode.None},
	kmsg.IncrementalAlterConfigs: {func(w workload) kmsg.Request {
		configs := each(topicConfigs, func(c [2]string) kmsg.IncrementalAlterConfigsRequestResourceConfig {
			return kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: c[0], Value: &c[1]}
		})
		return &kmsg.IncrementalAlterConfigsRequest{Version: 1, Resources: each(w.topics, func(t string) kmsg.IncrementalAlterConfigsRequestResource {
			return kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: t, Configs: configs}
		})}
	}, perTopic, errcode.None},
	kmsg.AlterPartitionAssignments: {func(w workload) kmsg.Request {
		partitions := each(w.partitions, func(p int32) kmsg.AlterPartitionAssignmentsRequestTopicPartition {
			return kmsg.AlterPartitionAssignmentsRequestTopicPartition{Partition: p}
		})
		return &kmsg.AlterPartitionAssignmentsRequest{Topics: each(w.topics, func(t string) kmsg.AlterPartitionAssignmentsRequestTopic {
			return kmsg.AlterPartitionAssignmentsRequestTopic{Topic: t, Partitions: partitions}
		})}
	}, perPartition, errcode.NoReassignmentInProgress},
	kmsg.DescribeQuorum:   {func(workload) kmsg.Request { return &kmsg.DescribeQuorumRequest{} }, once, errcode.InvalidRequest},
	kmsg.UpdateFeatures:   {func(workload) kmsg.Request { return &kmsg.UpdateFeaturesRequest{} }, once, errcode.InvalidRequest},
	kmsg.UnregisterBroker: {func(workload) kmsg.Request { return &kmsg.UnregisterBrokerRequest{} }, once, errcode.BrokerIDNotRegistered},
	kmsg.ListPartitionReassignments: {func(w workload) kmsg.Request {
		return &kmsg.ListPartitionReassignmentsRequest{Topics: each(w.topics, func(t string) kmsg.ListPartitionReassignmentsRequestTopic {
			return kmsg.ListPartitionReassignmentsRequestTopic{Topic: t, Partitions: w.partitions}
		})}
	}, once, errcode.None},
	kmsg.OffsetDelete: {func(w workload) kmsg.Request {
		partitions := each(w.partitions, func(p int32) kmsg.OffsetDeleteRequestTopicPartition {
			return kmsg.OffsetDeleteRequestTopicPartition{Partition: p}
		})
		// Without compact strings, a name has at most 32,767 bytes.
		return &kmsg.OffsetDeleteRequest{Group: "g", Topics: each(w.topics, func(t string) kmsg.OffsetDeleteRequestTopic {
			return kmsg.OffsetDeleteRequestTopic{Topic: t[:min(len(t), 32_767)], Partitions: partitions}
		})}
	}, once, errcode.GroupIDNotFound},
	kmsg.DescribeClientQuotas: {func(workload) kmsg.Request { return &kmsg.DescribeClientQuotasRequest{Version: 1} }, once, errcode.None},
	kmsg.AlterClientQuotas: {func(w workload) kmsg.Request {
		return &kmsg.AlterClientQuotasRequest{Version: 1, Entries: each(w.topics, func(name string) kmsg.AlterClientQuotasRequestEntry {
			return kmsg.AlterClientQuotasRequestEntry{
				Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: "user", Name: &name}},
				Ops:    []kmsg.AlterClientQuotasRequestEntryOp{{Key: "producer_byte_rate", Value: 1}},
			}
		})}
	}, perTopic, errcode.None},
	kmsg.SASLHandshake:    {func(workload) kmsg.Request { return &kmsg.SASLHandshakeRequest{Version: 1} }, once, errcode.IllegalSaslState},
	kmsg.SASLAuthenticate: {func(workload) kmsg.Request { return &kmsg.SASLAuthenticateRequest{Version: 2} }, once, errcode.IllegalSaslState},
	kmsg.DescribeUserSCRAMCredentials: {func(w workload) kmsg.Request {
		return &kmsg.DescribeUserSCRAMCredentialsRequest{Users: each(w.groups, func(name string) kmsg.DescribeUserSCRAMCredentialsRequestUser {
			return kmsg.DescribeUserSCRAMCredentialsRequestUser{Name: name}
		})}
	}, perGroup, errcode.ResourceNotFound},
	kmsg.AlterUserSCRAMCredentials: {func(w workload) kmsg.Request {
		return &kmsg.AlterUserSCRAMCredentialsRequest{Upsertions: each(w.topics, func(name string) kmsg.AlterUserSCRAMCredentialsRequestUpsertion {
			return kmsg.AlterUserSCRAMCredentialsRequestUpsertion{Name: name, Mechanism: 1, Iterations: 4096, Salt: []byte{1}, SaltedPassword: make([]byte, 32)}
		})}
	}, perTopic, errcode.None},
	kmsg.ListConfigResources: {func(workload) kmsg.Request { return &kmsg.ListConfigResourcesRequest{Version: 0} }, once, errcode.None},
	kmsg.DescribeCluster: {func(workload) kmsg.Request {
		return &kmsg.DescribeClusterRequest{Version: 2, EndpointType: 1}
	}, once, errcode.None},
	kmsg.DescribeProducers: {func(w workload) kmsg.Request {
		return &kmsg.DescribeProducersRequest{Topics: each(w.topics, func(t string) kmsg.DescribeProducersRequestTopic {
			return kmsg.DescribeProducersRequestTopic{Topic: t, Partitions: w.partitions}
		})}
	}, perPartition, errcode.None},
	kmsg.DescribeTopicPartitions: {func(w workload) kmsg.Request {
		return &kmsg.DescribeTopicPartitionsRequest{ResponsePartitionLimit: 2000, Topics: each(w.topics, func(t string) kmsg.DescribeTopicPartitionsRequestTopic {
			return kmsg.DescribeTopicPartitionsRequestTopic{Topic: t}
		})}
	}, func(w workload) int { return min(perPartition(w), 2000) }, errcode.None},
	kmsg.ShareFetch: {func(w workload) kmsg.Request {
		partitions := each(w.partitions, func(p int32) kmsg.ShareFetchRequestTopicPartition {
			return kmsg.ShareFetchRequestTopicPartition{Partition: p}
		})
		return &kmsg.ShareFetchRequest{Version: 2, GroupID: &w.groups[0], MemberID: new("m"), MaxRecords: 500, Topics: each(w.topics, func(t string) kmsg.ShareFetchRequestTopic {
			return kmsg.ShareFetchRequestTopic{TopicID: kafkatest.TopicID(t), Partitions: partitions}
		})}
	}, perPartition, errcode.None},
	kmsg.ShareAcknowledge: {func(w workload) kmsg.Request {
		partitions := each(w.partitions, func(p int32) kmsg.ShareAcknowledgeRequestTopicPartition {
			return kmsg.ShareAcknowledgeRequestTopicPartition{Partition: p}
		})
		return &kmsg.ShareAcknowledgeRequest{Version: 2, GroupID: &w.groups[0], MemberID: new("m"), ShareSessionEpoch: 1, Topics: each(w.topics, func(t string) kmsg.ShareAcknowledgeRequestTopic {
			return kmsg.ShareAcknowledgeRequestTopic{TopicID: kafkatest.TopicID(t), Partitions: partitions}
		})}
	}, once, errcode.ShareSessionNotFound},
}
