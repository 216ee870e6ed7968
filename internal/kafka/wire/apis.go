package wire

import "github.com/twmb/franz-go/pkg/kmsg"

// shortBytesMax limits the frame of an API that carries only a client ID (at most 32 KiB) and a few
// short fields.
const shortBytesMax = 64 << 10

// api describes the framing of one API. Its layouts cover the versions that the broker serves, and
// tests compare them with kmsg.
type api struct {
	name     string
	flexible int16 // the first version with compact lengths and tagged fields (KIP-482)
	bytesMax int   // of the frame after the length field; 0: only the caller's limit applies
	request  layout
	// rejection is the response that reports an error for the whole request, or for each entry.
	rejection layout
}

// api returns the description of the API, or nil if it is unknown.
func (k Key) api() *api {
	if k == KeyAdmin {
		return &adminAPI
	}
	if k < 0 || int(k) >= len(apis) {
		return nil
	}
	return apis[k]
}

// acl is an ACL binding or a filter for such.
var acl = layout{resourceType, text, fixed(1).from(1), text, text, fixed(2)}

var apis = [...]*api{
	KeyProduce: {name: "Produce", flexible: 9},
	KeyFetch: {
		name: "Fetch", flexible: 12, bytesMax: FrameBytesMax,
		request: layout{
			fixed(4).upTo(14), fixed(13), fixed(8).from(7),
			entries[kmsg.FetchRequestTopic](name.upTo(12), topicID.from(13),
				entries[kmsg.FetchRequestTopicPartition](index, fixed(4).from(9), fixed(8), fixed(4).from(12), fixed(8).from(5), fixed(4))),
			entries[kmsg.FetchRequestForgottenTopic](name.upTo(12), topicID.from(13), entries[int32](index)).from(7),
			text.from(11),
		},
		rejection: layout{
			throttle, errorCode.from(7), zeros(4).from(7), emptyArray.from(7),
			rows(name, rows(index, errorCode, unknown(16), unknown(8).from(5), emptyArray, emptyArray)).upTo(6),
		},
	},
	KeyListOffsets: {
		name: "ListOffsets", flexible: 6, bytesMax: FrameBytesMax,
		request: layout{
			fixed(4), fixed(1).from(2),
			entries[kmsg.ListOffsetsRequestTopic](name,
				entries[kmsg.ListOffsetsRequestTopicPartition](index, fixed(4).from(4), fixed(8), fixed(4).upTo(0))),
			fixed(4).from(10),
		},
		rejection: layout{throttle.from(2), rows(name, rows(index, errorCode, emptyArray.upTo(0), unknown(16).from(1), unknown(4).from(4)))},
	},
	KeyMetadata: {
		name: "Metadata", flexible: 9, bytesMax: FrameBytesMax,
		request: layout{entries[kmsg.MetadataRequestTopic](topicID.from(10), name), fixed(1).from(4), fixed(1).in(8, 10), fixed(1).from(8)},
		rejection: layout{
			throttle.from(3), emptyArray, nullText.from(2), unknown(4).from(1),
			rows(errorCode, name, topicID.from(10), zeros(1).from(1), emptyArray, noOperations.from(8)),
			noOperations.in(8, 10), errorCode.from(13),
		},
	},
	KeyOffsetCommit: {
		name: "OffsetCommit", flexible: 8, bytesMax: FrameBytesMax,
		request: layout{
			text, fixed(4), text, text.from(7), fixed(8).in(2, 4),
			entries[kmsg.OffsetCommitRequestTopic](name.upTo(9), topicID.from(10),
				entries[kmsg.OffsetCommitRequestTopicPartition](index, fixed(8), fixed(8).upTo(1), fixed(4).from(6), text)),
		},
		rejection: layout{throttle.from(3), rows(name.upTo(9), topicID.from(10), rows(index, errorCode))},
	},
	KeyOffsetFetch: {
		name: "OffsetFetch", flexible: 6, bytesMax: FrameBytesMax,
		request: layout{
			text.upTo(7), entries[kmsg.OffsetFetchRequestTopic](name, entries[int32](index)).upTo(7),
			entries[kmsg.OffsetFetchRequestGroup](name, text.from(9), fixed(4).from(9),
				entries[kmsg.OffsetFetchRequestGroupTopic](name.upTo(9), topicID.from(10), entries[int32](index))).from(8),
			fixed(1).from(7),
		},
		rejection: layout{
			throttle.from(3), rows(name, rows(index, unknown(8), emptyText, errorCode)).upTo(1),
			emptyArray.in(2, 7), errorCode.in(2, 7), rows(name, emptyArray, errorCode).from(8),
		},
	},
	KeyFindCoordinator: {
		name: "FindCoordinator", flexible: 3, bytesMax: FrameBytesMax,
		request: layout{text.upTo(3), fixed(1).from(1), entries[string](name).from(4)},
		rejection: layout{
			throttle.from(1), errorCode.upTo(3), nullText.in(1, 3), unknown(4).upTo(3), emptyText.upTo(3), unknown(4).upTo(3),
			rows(name, unknown(4), emptyText, unknown(4), errorCode, nullText).from(4),
		},
	},
	KeyJoinGroup: {
		name: "JoinGroup", flexible: 6, bytesMax: FrameBytesMax,
		request:   layout{text, fixed(4), fixed(4).from(1), text, text.from(5), text, entries[kmsg.JoinGroupRequestProtocol](text, blob), text.from(8)},
		rejection: layout{throttle.from(2), errorCode, unknown(4), nullText.from(7), emptyText, emptyText, zeros(1).from(9), emptyText, emptyArray},
	},
	KeyHeartbeat: {
		name: "Heartbeat", flexible: 4, bytesMax: shortBytesMax,
		request:   layout{text, fixed(4), text, text.from(3)},
		rejection: layout{throttle.from(1), errorCode},
	},
	KeyLeaveGroup: {
		name: "LeaveGroup", flexible: 4, bytesMax: FrameBytesMax,
		request:   layout{text, text.upTo(2), entries[kmsg.LeaveGroupRequestMember](text, text, text.from(5)).from(3)},
		rejection: layout{throttle.from(1), errorCode, emptyArray.from(3)},
	},
	KeySyncGroup: {
		name: "SyncGroup", flexible: 4, bytesMax: FrameBytesMax,
		request:   layout{text, fixed(4), text, text.from(3), text.from(5), text.from(5), entries[kmsg.SyncGroupRequestGroupAssignment](text, blob)},
		rejection: layout{throttle.from(1), errorCode, nullText.from(5), nullText.from(5), emptyArray},
	},
	KeyDescribeGroups: {
		name: "DescribeGroups", flexible: 5, bytesMax: FrameBytesMax,
		request:   layout{entries[string](name), fixed(1).from(3)},
		rejection: layout{throttle.from(1), rows(errorCode, nullText.from(6), name, emptyText, emptyText, emptyText, emptyArray, noOperations.from(3))},
	},
	KeyListGroups: {
		name: "ListGroups", flexible: 3, bytesMax: shortBytesMax,
		request:   layout{details[string](text).from(4), details[string](text).from(5)},
		rejection: layout{throttle.from(1), errorCode, emptyArray},
	},
	KeySaslHandshake: {
		name: "SaslHandshake", flexible: 2, bytesMax: shortBytesMax, // no version is flexible
		request:   layout{text},
		rejection: layout{errorCode, emptyArray},
	},
	KeyApiVersions: {
		name: "ApiVersions", flexible: 3, bytesMax: shortBytesMax,
		request:   layout{text.from(3), text.from(3)},
		rejection: layout{errorCode, emptyArray, throttle.from(1)},
	},
	KeyCreateTopics: {
		name: "CreateTopics", flexible: 5, bytesMax: FrameBytesMax,
		request: layout{
			entries[kmsg.CreateTopicsRequestTopic](name, fixed(6),
				details[kmsg.CreateTopicsRequestTopicReplicaAssignment](index, details[int32](fixed(4))),
				details[kmsg.CreateTopicsRequestTopicConfig](text, text)),
			fixed(4), fixed(1).from(1),
		},
		rejection: layout{throttle.from(2), rows(name, zeros(16).from(7), errorCode, nullText.from(1), unknown(6).from(5), emptyArray.from(5))},
	},
	KeyDeleteTopics: {
		name: "DeleteTopics", flexible: 4, bytesMax: FrameBytesMax,
		request:   layout{entries[string](name).upTo(5), entries[kmsg.DeleteTopicsRequestTopic](name, topicID).from(6), fixed(4)},
		rejection: layout{throttle.from(1), rows(name, topicID.from(6), errorCode, nullText.from(5))},
	},
	KeyDeleteRecords: {
		name: "DeleteRecords", flexible: 2, bytesMax: FrameBytesMax,
		request:   layout{entries[kmsg.DeleteRecordsRequestTopic](name, entries[kmsg.DeleteRecordsRequestTopicPartition](index, fixed(8))), fixed(4)},
		rejection: layout{throttle, rows(name, rows(index, unknown(8), errorCode))},
	},
	KeyInitProducerID: {
		name: "InitProducerId", flexible: 2, bytesMax: shortBytesMax,
		request:   layout{text, fixed(4), fixed(10).from(3)},
		rejection: layout{throttle, errorCode, unknown(10)},
	},
	KeyOffsetForLeaderEpoch: {
		name: "OffsetForLeaderEpoch", flexible: 4, bytesMax: FrameBytesMax,
		request: layout{
			fixed(4).from(3),
			entries[kmsg.OffsetForLeaderEpochRequestTopic](name, entries[kmsg.OffsetForLeaderEpochRequestTopicPartition](index, fixed(8))),
		},
		rejection: layout{throttle, rows(name, rows(errorCode, index, unknown(12)))},
	},
	KeyDescribeACLs: {
		name: "DescribeAcls", flexible: 2, bytesMax: shortBytesMax,
		request:   acl,
		rejection: layout{throttle, errorCode, nullText, emptyArray},
	},
	KeyCreateACLs: {
		name: "CreateAcls", flexible: 2, bytesMax: FrameBytesMax,
		request:   layout{entries[kmsg.CreateACLsRequestCreation](acl...)},
		rejection: layout{throttle, rows(errorCode, nullText)},
	},
	KeyDeleteACLs: {
		name: "DeleteAcls", flexible: 2, bytesMax: FrameBytesMax,
		request:   layout{entries[kmsg.DeleteACLsRequestFilter](acl...)},
		rejection: layout{throttle, rows(errorCode, nullText, emptyArray)},
	},
	KeyDescribeConfigs: {
		name: "DescribeConfigs", flexible: 4, bytesMax: FrameBytesMax,
		request:   layout{entries[kmsg.DescribeConfigsRequestResource](resourceType, name, details[string](text)), fixed(1).from(1), fixed(1).from(3)},
		rejection: layout{throttle, rows(errorCode, nullText, resourceType, name, emptyArray)},
	},
	KeyAlterConfigs: {
		name: "AlterConfigs", flexible: 2, bytesMax: FrameBytesMax,
		request: layout{
			entries[kmsg.AlterConfigsRequestResource](resourceType, name, details[kmsg.AlterConfigsRequestResourceConfig](text, text)),
			fixed(1),
		},
		rejection: layout{throttle, rows(errorCode, nullText, resourceType, name)},
	},
	KeyDescribeLogDirs: {
		name: "DescribeLogDirs", flexible: 2, bytesMax: FrameBytesMax,
		request:   layout{entries[kmsg.DescribeLogDirsRequestTopic](name, entries[int32](index))},
		rejection: layout{throttle, errorCode.from(3), emptyArray},
	},
	KeySaslAuthenticate: {
		name: "SaslAuthenticate", flexible: 2, bytesMax: shortBytesMax,
		request:   layout{blob},
		rejection: layout{errorCode, nullText, emptyArray, zeros(8).from(1)},
	},
	KeyCreatePartitions: {
		name: "CreatePartitions", flexible: 2, bytesMax: FrameBytesMax,
		request: layout{
			entries[kmsg.CreatePartitionsRequestTopic](name, fixed(4), details[kmsg.CreatePartitionsRequestTopicAssignment](details[int32](fixed(4)))),
			fixed(5),
		},
		rejection: layout{throttle, rows(name, errorCode, nullText)},
	},
	KeyDeleteGroups: {
		name: "DeleteGroups", flexible: 2, bytesMax: FrameBytesMax,
		request:   layout{entries[string](name)},
		rejection: layout{throttle, rows(name, errorCode, nullText.from(3))},
	},
	KeyElectLeaders: {
		name: "ElectLeaders", flexible: 2, bytesMax: FrameBytesMax,
		request:   layout{fixed(1).from(1), entries[kmsg.ElectLeadersRequestTopic](name, entries[int32](index)), fixed(4)},
		rejection: layout{throttle, errorCode.from(1), rows(name, rows(index, errorCode, nullText))},
	},
	KeyIncrementalAlterConfigs: {
		name: "IncrementalAlterConfigs", flexible: 1, bytesMax: FrameBytesMax,
		request: layout{
			entries[kmsg.IncrementalAlterConfigsRequestResource](resourceType, name,
				details[kmsg.IncrementalAlterConfigsRequestResourceConfig](text, fixed(1), text)),
			fixed(1),
		},
		rejection: layout{throttle, rows(errorCode, nullText, resourceType, name)},
	},
	KeyAlterPartitionReassignments: {
		name: "AlterPartitionReassignments", flexible: 0, bytesMax: FrameBytesMax,
		request: layout{
			fixed(4), fixed(1).from(1),
			entries[kmsg.AlterPartitionAssignmentsRequestTopic](name,
				entries[kmsg.AlterPartitionAssignmentsRequestTopicPartition](index, details[int32](fixed(4)))),
		},
		rejection: layout{throttle, zeros(1).from(1), errorCode, nullText, rows(name, rows(index, errorCode, nullText))},
	},
	KeyListPartitionReassignments: {
		name: "ListPartitionReassignments", flexible: 0, bytesMax: FrameBytesMax,
		request:   layout{fixed(4), entries[kmsg.ListPartitionReassignmentsRequestTopic](name, entries[int32](index))},
		rejection: layout{throttle, errorCode, nullText, emptyArray},
	},
	KeyOffsetDelete: {
		name: "OffsetDelete", flexible: 1, bytesMax: FrameBytesMax, // no served version is flexible
		request:   layout{text, entries[kmsg.OffsetDeleteRequestTopic](name, entries[kmsg.OffsetDeleteRequestTopicPartition](index))},
		rejection: layout{errorCode, throttle, emptyArray},
	},
	KeyDescribeClientQuotas: {
		name: "DescribeClientQuotas", flexible: 1, bytesMax: shortBytesMax,
		request:   layout{entries[kmsg.DescribeClientQuotasRequestComponent](text, fixed(1), text), fixed(1)},
		rejection: layout{throttle, errorCode, nullText, emptyArray},
	},
	KeyAlterClientQuotas: {
		name: "AlterClientQuotas", flexible: 1, bytesMax: FrameBytesMax,
		request: layout{
			entries[kmsg.AlterClientQuotasRequestEntry](
				entries[kmsg.AlterClientQuotasRequestEntryEntity](entityType, name),
				details[kmsg.AlterClientQuotasRequestEntryOp](text, fixed(9))),
			fixed(1),
		},
		rejection: layout{throttle, rows(errorCode, nullText, rows(entityType, name))},
	},
	KeyDescribeUserScramCredentials: {
		name: "DescribeUserScramCredentials", flexible: 0, bytesMax: FrameBytesMax,
		request:   layout{entries[kmsg.DescribeUserSCRAMCredentialsRequestUser](name)},
		rejection: layout{throttle, errorCode, nullText, emptyArray},
	},
	KeyAlterUserScramCredentials: {
		name: "AlterUserScramCredentials", flexible: 0, bytesMax: FrameBytesMax,
		request: layout{
			entries[kmsg.AlterUserSCRAMCredentialsRequestDeletion](name, fixed(1)),
			entries[kmsg.AlterUserSCRAMCredentialsRequestUpsertion](name, fixed(5), blob, blob),
		},
		rejection: layout{throttle, rows(name, errorCode, nullText)},
	},
	KeyDescribeQuorum: {
		name: "DescribeQuorum", flexible: 0, bytesMax: shortBytesMax,
		request:   layout{entries[kmsg.DescribeQuorumRequestTopic](name, entries[kmsg.DescribeQuorumRequestTopicPartition](index))},
		rejection: layout{errorCode, nullText.from(2), emptyArray, emptyArray.from(2)},
	},
	KeyUpdateFeatures: {
		name: "UpdateFeatures", flexible: 0, bytesMax: shortBytesMax,
		request:   layout{fixed(4), entries[kmsg.UpdateFeaturesRequestFeatureUpdate](name, fixed(3)), fixed(1).from(1)},
		rejection: layout{throttle, errorCode, nullText, emptyArray.upTo(1)},
	},
	KeyDescribeCluster: {
		name: "DescribeCluster", flexible: 0, bytesMax: shortBytesMax,
		request:   layout{fixed(1), fixed(1).from(1), fixed(1).from(2)},
		rejection: layout{throttle, errorCode, nullText, zeros(1).from(1), emptyText, unknown(4), emptyArray, noOperations},
	},
	KeyDescribeProducers: {
		name: "DescribeProducers", flexible: 0, bytesMax: FrameBytesMax,
		request:   layout{entries[kmsg.DescribeProducersRequestTopic](name, entries[int32](index))},
		rejection: layout{throttle, rows(name, rows(index, errorCode, nullText, emptyArray))},
	},
	KeyUnregisterBroker: {
		name: "UnregisterBroker", flexible: 0, bytesMax: shortBytesMax,
		request:   layout{fixed(4)},
		rejection: layout{throttle, errorCode, nullText},
	},
	KeyConsumerGroupHeartbeat: {
		name: "ConsumerGroupHeartbeat", flexible: 0, bytesMax: FrameBytesMax,
		request: layout{
			text, text, fixed(4), text, text, fixed(4), details[string](text), text.from(1), text,
			entries[kmsg.ConsumerGroupHeartbeatRequestTopic](topicID, entries[int32](index)),
		},
		rejection: layout{throttle, errorCode, nullText, nullText, zeros(8), unknown(1)},
	},
	KeyConsumerGroupDescribe: {
		name: "ConsumerGroupDescribe", flexible: 0, bytesMax: FrameBytesMax,
		request:   layout{entries[string](name), fixed(1)},
		rejection: layout{throttle, rows(errorCode, nullText, name, emptyText, zeros(8), emptyText, emptyArray, noOperations)},
	},
	KeyListConfigResources: {
		name: "ListConfigResources", flexible: 0, bytesMax: shortBytesMax,
		request:   layout{details[int8](fixed(1)).from(1)},
		rejection: layout{throttle, errorCode, emptyArray},
	},
	KeyDescribeTopicPartitions: {
		name: "DescribeTopicPartitions", flexible: 0, bytesMax: FrameBytesMax,
		request:   layout{entries[kmsg.DescribeTopicPartitionsRequestTopic](name), fixed(4), optional(text, fixed(4))},
		rejection: layout{throttle, rows(errorCode, name, zeros(17), emptyArray, noOperations), unknown(1)},
	},
}
