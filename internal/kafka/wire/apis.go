package wire

import (
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Key is a Kafka API key.
type Key int16

// The keys that code refers to by name. Other APIs need no constant.
const (
	KeyProduce          = Key(kmsg.Produce)
	KeyFetch            = Key(kmsg.Fetch)
	KeyListOffsets      = Key(kmsg.ListOffsets)
	KeyMetadata         = Key(kmsg.Metadata)
	KeySaslHandshake    = Key(kmsg.SASLHandshake)
	KeyApiVersions      = Key(kmsg.ApiVersions)
	KeyCreateTopics     = Key(kmsg.CreateTopics)
	KeyDeleteTopics     = Key(kmsg.DeleteTopics)
	KeySaslAuthenticate = Key(kmsg.SASLAuthenticate)
	KeyCreatePartitions = Key(kmsg.CreatePartitions)
	KeyShareFetch       = Key(kmsg.ShareFetch)

	// KeyAdmin is OnceMQ's own API, far from the keys of Kafka and of other brokers.
	KeyAdmin Key = 20300
)

// String returns the API's protocol name, or its number if it is unknown.
func (k Key) String() string {
	if a := k.api(); a != nil {
		return a.name
	}
	return "API key " + strconv.Itoa(int(k))
}

// Flexible reports whether a version uses compact lengths and tagged fields (KIP-482).
func (k Key) Flexible(version int16) bool {
	a := k.api()
	return a != nil && version >= a.flexible
}

// Versions returns the oldest and the newest version that the broker serves. For an unknown API it
// returns the empty range from 0 to -1.
func (k Key) Versions() (oldest, newest int16) {
	if a := k.api(); a != nil {
		return a.min, a.max
	}
	return 0, -1
}

// shortBytesMax limits the frame of an API that carries only a client ID (at most 32 KiB) and a few
// short fields.
const shortBytesMax = 64 << 10

// api describes the framing of one API. Its layouts cover the versions that the broker serves, and
// tests compare them with kmsg.
type api struct {
	name     string
	min, max int16 // the versions that the broker serves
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

// apis has one row for each Kafka API that the broker serves, at the index of its key. The comment
// of dispatchTable in package server lists the other steps that a new API needs.
var apis = [...]*api{
	// Produce v0-2 are advertised but always rejected: librdkafka before 2.8.0 compresses only if it
	// sees v0 (KAFKA-18659).
	kmsg.Produce: {name: "Produce", min: 0, max: 13, flexible: 9},
	kmsg.Fetch: {
		name: "Fetch", min: 4, max: 17, flexible: 12, bytesMax: FrameBytesMax,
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
	kmsg.ListOffsets: {
		name: "ListOffsets", min: 0, max: 11, flexible: 6, bytesMax: FrameBytesMax,
		request: layout{
			fixed(4), fixed(1).from(2),
			entries[kmsg.ListOffsetsRequestTopic](name,
				entries[kmsg.ListOffsetsRequestTopicPartition](index, fixed(4).from(4), fixed(8), fixed(4).upTo(0))),
			fixed(4).from(10),
		},
		rejection: layout{throttle.from(2), rows(name, rows(index, errorCode, emptyArray.upTo(0), unknown(16).from(1), unknown(4).from(4)))},
	},
	kmsg.Metadata: {
		name: "Metadata", min: 0, max: 13, flexible: 9, bytesMax: FrameBytesMax,
		request: layout{entries[kmsg.MetadataRequestTopic](topicID.from(10), name), fixed(1).from(4), fixed(1).in(8, 10), fixed(1).from(8)},
		rejection: layout{
			throttle.from(3), emptyArray, nullText.from(2), unknown(4).from(1),
			rows(errorCode, name, topicID.from(10), zeros(1).from(1), emptyArray, noOperations.from(8)),
			noOperations.in(8, 10), errorCode.from(13),
		},
	},
	kmsg.OffsetCommit: {
		name: "OffsetCommit", min: 1, max: 10, flexible: 8, bytesMax: FrameBytesMax,
		request: layout{
			text, fixed(4), text, text.from(7), fixed(8).in(2, 4),
			entries[kmsg.OffsetCommitRequestTopic](name.upTo(9), topicID.from(10),
				entries[kmsg.OffsetCommitRequestTopicPartition](index, fixed(8), fixed(8).upTo(1), fixed(4).from(6), text)),
		},
		rejection: layout{throttle.from(3), rows(name.upTo(9), topicID.from(10), rows(index, errorCode))},
	},
	kmsg.OffsetFetch: {
		name: "OffsetFetch", min: 1, max: 10, flexible: 6, bytesMax: FrameBytesMax,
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
	kmsg.FindCoordinator: {
		name: "FindCoordinator", min: 0, max: 6, flexible: 3, bytesMax: FrameBytesMax,
		request: layout{text.upTo(3), fixed(1).from(1), entries[string](name).from(4)},
		rejection: layout{
			throttle.from(1), errorCode.upTo(3), nullText.in(1, 3), unknown(4).upTo(3), emptyText.upTo(3), unknown(4).upTo(3),
			rows(name, unknown(4), emptyText, unknown(4), errorCode, errorMessage).from(4),
		},
	},
	kmsg.JoinGroup: {
		name: "JoinGroup", min: 0, max: 9, flexible: 6, bytesMax: FrameBytesMax,
		request:   layout{text, fixed(4), fixed(4).from(1), text, text.from(5), text, entries[kmsg.JoinGroupRequestProtocol](text, blob), text.from(8)},
		rejection: layout{throttle.from(2), errorCode, unknown(4), nullText.from(7), emptyText, emptyText, zeros(1).from(9), emptyText, emptyArray},
	},
	kmsg.Heartbeat: {
		name: "Heartbeat", min: 0, max: 4, flexible: 4, bytesMax: shortBytesMax,
		request:   layout{text, fixed(4), text, text.from(3)},
		rejection: layout{throttle.from(1), errorCode},
	},
	kmsg.LeaveGroup: {
		name: "LeaveGroup", min: 0, max: 5, flexible: 4, bytesMax: FrameBytesMax,
		request:   layout{text, text.upTo(2), entries[kmsg.LeaveGroupRequestMember](text, text, text.from(5)).from(3)},
		rejection: layout{throttle.from(1), errorCode, emptyArray.from(3)},
	},
	kmsg.SyncGroup: {
		name: "SyncGroup", min: 0, max: 5, flexible: 4, bytesMax: FrameBytesMax,
		request:   layout{text, fixed(4), text, text.from(3), text.from(5), text.from(5), entries[kmsg.SyncGroupRequestGroupAssignment](text, blob)},
		rejection: layout{throttle.from(1), errorCode, nullText.from(5), nullText.from(5), emptyArray},
	},
	kmsg.DescribeGroups: {
		name: "DescribeGroups", min: 0, max: 6, flexible: 5, bytesMax: FrameBytesMax,
		request:   layout{entries[string](name), fixed(1).from(3)},
		rejection: layout{throttle.from(1), rows(errorCode, errorMessage.from(6), name, emptyText, emptyText, emptyText, emptyArray, noOperations.from(3))},
	},
	kmsg.ListGroups: {
		name: "ListGroups", min: 0, max: 5, flexible: 3, bytesMax: shortBytesMax,
		request:   layout{details[string](text).from(4), details[string](text).from(5)},
		rejection: layout{throttle.from(1), errorCode, emptyArray},
	},
	kmsg.SASLHandshake: {
		name: "SaslHandshake", min: 0, max: 1, flexible: 2, bytesMax: shortBytesMax, // no version is flexible
		request:   layout{text},
		rejection: layout{errorCode, emptyArray},
	},
	kmsg.ApiVersions: {
		name: "ApiVersions", min: 0, max: 4, flexible: 3, bytesMax: shortBytesMax,
		request:   layout{text.from(3), text.from(3)},
		rejection: layout{errorCode, emptyArray, throttle.from(1)},
	},
	kmsg.CreateTopics: {
		name: "CreateTopics", min: 0, max: 7, flexible: 5, bytesMax: FrameBytesMax,
		request: layout{
			entries[kmsg.CreateTopicsRequestTopic](name, fixed(6),
				details[kmsg.CreateTopicsRequestTopicReplicaAssignment](index, details[int32](fixed(4))),
				details[kmsg.CreateTopicsRequestTopicConfig](text, text)),
			fixed(4), fixed(1).from(1),
		},
		rejection: layout{throttle.from(2), rows(name, zeros(16).from(7), errorCode, errorMessage.from(1), unknown(6).from(5), emptyArray.from(5))},
	},
	kmsg.DeleteTopics: {
		name: "DeleteTopics", min: 0, max: 6, flexible: 4, bytesMax: FrameBytesMax,
		request:   layout{entries[string](name).upTo(5), entries[kmsg.DeleteTopicsRequestTopic](name, topicID).from(6), fixed(4)},
		rejection: layout{throttle.from(1), rows(name, topicID.from(6), errorCode, errorMessage.from(5))},
	},
	kmsg.DeleteRecords: {
		name: "DeleteRecords", min: 0, max: 2, flexible: 2, bytesMax: FrameBytesMax,
		request:   layout{entries[kmsg.DeleteRecordsRequestTopic](name, entries[kmsg.DeleteRecordsRequestTopicPartition](index, fixed(8))), fixed(4)},
		rejection: layout{throttle, rows(name, rows(index, unknown(8), errorCode))},
	},
	kmsg.InitProducerID: {
		name: "InitProducerId", min: 0, max: 5, flexible: 2, bytesMax: shortBytesMax,
		request:   layout{text, fixed(4), fixed(10).from(3)},
		rejection: layout{throttle, errorCode, unknown(10)},
	},
	kmsg.OffsetForLeaderEpoch: {
		name: "OffsetForLeaderEpoch", min: 2, max: 4, flexible: 4, bytesMax: FrameBytesMax,
		request: layout{
			fixed(4).from(3),
			entries[kmsg.OffsetForLeaderEpochRequestTopic](name, entries[kmsg.OffsetForLeaderEpochRequestTopicPartition](index, fixed(8))),
		},
		rejection: layout{throttle, rows(name, rows(errorCode, index, unknown(12)))},
	},
	kmsg.AddPartitionsToTxn: { // from v4, only Kafka's brokers send it
		name: "AddPartitionsToTxn", min: 0, max: 3, flexible: 3, bytesMax: FrameBytesMax,
		request:   layout{text, fixed(10), entries[kmsg.AddPartitionsToTxnRequestTopic](name, entries[int32](index))},
		rejection: layout{throttle, rows(name, rows(index, errorCode))},
	},
	kmsg.AddOffsetsToTxn: {
		name: "AddOffsetsToTxn", min: 0, max: 4, flexible: 3, bytesMax: shortBytesMax,
		request:   layout{text, fixed(10), text},
		rejection: layout{throttle, errorCode},
	},
	kmsg.EndTxn: {
		name: "EndTxn", min: 0, max: 5, flexible: 3, bytesMax: shortBytesMax,
		request:   layout{text, fixed(11)},
		rejection: layout{throttle, errorCode, unknown(10).from(5)},
	},
	kmsg.TxnOffsetCommit: {
		name: "TxnOffsetCommit", min: 0, max: 6, flexible: 3, bytesMax: FrameBytesMax,
		request: layout{
			text, text, fixed(10), fixed(4).from(3), text.from(3), text.from(3),
			entries[kmsg.TxnOffsetCommitRequestTopic](name.upTo(5), topicID.from(6),
				entries[kmsg.TxnOffsetCommitRequestTopicPartition](index, fixed(8), fixed(4).from(2), text)),
		},
		rejection: layout{throttle, rows(name.upTo(5), topicID.from(6), rows(index, errorCode))},
	},
	kmsg.DescribeACLs: {
		name: "DescribeAcls", min: 0, max: 3, flexible: 2, bytesMax: shortBytesMax,
		request:   acl,
		rejection: layout{throttle, errorCode, errorMessage, emptyArray},
	},
	kmsg.CreateACLs: {
		name: "CreateAcls", min: 0, max: 3, flexible: 2, bytesMax: FrameBytesMax,
		request:   layout{entries[kmsg.CreateACLsRequestCreation](acl...)},
		rejection: layout{throttle, rows(errorCode, errorMessage)},
	},
	kmsg.DeleteACLs: {
		name: "DeleteAcls", min: 0, max: 3, flexible: 2, bytesMax: FrameBytesMax,
		request:   layout{entries[kmsg.DeleteACLsRequestFilter](acl...)},
		rejection: layout{throttle, rows(errorCode, errorMessage, emptyArray)},
	},
	kmsg.DescribeConfigs: {
		name: "DescribeConfigs", min: 0, max: 4, flexible: 4, bytesMax: FrameBytesMax,
		request:   layout{entries[kmsg.DescribeConfigsRequestResource](resourceType, name, details[string](text)), fixed(1).from(1), fixed(1).from(3)},
		rejection: layout{throttle, rows(errorCode, errorMessage, resourceType, name, emptyArray)},
	},
	kmsg.AlterConfigs: {
		name: "AlterConfigs", min: 0, max: 2, flexible: 2, bytesMax: FrameBytesMax,
		request: layout{
			entries[kmsg.AlterConfigsRequestResource](resourceType, name, details[kmsg.AlterConfigsRequestResourceConfig](text, text)),
			fixed(1),
		},
		rejection: layout{throttle, rows(errorCode, errorMessage, resourceType, name)},
	},
	kmsg.AlterReplicaLogDirs: {
		name: "AlterReplicaLogDirs", min: 1, max: 2, flexible: 2, bytesMax: FrameBytesMax,
		request: layout{entries[kmsg.AlterReplicaLogDirsRequestDir](text,
			entries[kmsg.AlterReplicaLogDirsRequestDirTopic](name, entries[int32](index)))},
		rejection: layout{throttle, innerRows(name, rows(index, errorCode))},
	},
	kmsg.DescribeLogDirs: {
		name: "DescribeLogDirs", min: 1, max: 4, flexible: 2, bytesMax: FrameBytesMax,
		request:   layout{entries[kmsg.DescribeLogDirsRequestTopic](name, entries[int32](index))},
		rejection: layout{throttle, errorCode.from(3), emptyArray},
	},
	kmsg.SASLAuthenticate: {
		name: "SaslAuthenticate", min: 0, max: 2, flexible: 2, bytesMax: shortBytesMax,
		request:   layout{blob},
		rejection: layout{errorCode, errorMessage, emptyArray, zeros(8).from(1)},
	},
	kmsg.CreatePartitions: {
		name: "CreatePartitions", min: 0, max: 3, flexible: 2, bytesMax: FrameBytesMax,
		request: layout{
			entries[kmsg.CreatePartitionsRequestTopic](name, fixed(4), details[kmsg.CreatePartitionsRequestTopicAssignment](details[int32](fixed(4)))),
			fixed(5),
		},
		rejection: layout{throttle, rows(name, errorCode, errorMessage)},
	},
	kmsg.DeleteGroups: {
		name: "DeleteGroups", min: 0, max: 3, flexible: 2, bytesMax: FrameBytesMax,
		request:   layout{entries[string](name)},
		rejection: layout{throttle, rows(name, errorCode, errorMessage.from(3))},
	},
	kmsg.ElectLeaders: {
		name: "ElectLeaders", min: 0, max: 2, flexible: 2, bytesMax: FrameBytesMax,
		request:   layout{fixed(1).from(1), entries[kmsg.ElectLeadersRequestTopic](name, entries[int32](index)), fixed(4)},
		rejection: layout{throttle, errorCode.from(1), rows(name, rows(index, errorCode, errorMessage))},
	},
	kmsg.IncrementalAlterConfigs: {
		name: "IncrementalAlterConfigs", min: 0, max: 1, flexible: 1, bytesMax: FrameBytesMax,
		request: layout{
			entries[kmsg.IncrementalAlterConfigsRequestResource](resourceType, name,
				details[kmsg.IncrementalAlterConfigsRequestResourceConfig](text, fixed(1), text)),
			fixed(1),
		},
		rejection: layout{throttle, rows(errorCode, errorMessage, resourceType, name)},
	},
	kmsg.AlterPartitionAssignments: {
		name: "AlterPartitionReassignments", min: 0, max: 1, flexible: 0, bytesMax: FrameBytesMax,
		request: layout{
			fixed(4), fixed(1).from(1),
			entries[kmsg.AlterPartitionAssignmentsRequestTopic](name,
				entries[kmsg.AlterPartitionAssignmentsRequestTopicPartition](index, details[int32](fixed(4)))),
		},
		rejection: layout{throttle, zeros(1).from(1), errorCode, errorMessage, rows(name, rows(index, errorCode, errorMessage))},
	},
	kmsg.ListPartitionReassignments: {
		name: "ListPartitionReassignments", min: 0, max: 0, flexible: 0, bytesMax: FrameBytesMax,
		request:   layout{fixed(4), entries[kmsg.ListPartitionReassignmentsRequestTopic](name, entries[int32](index))},
		rejection: layout{throttle, errorCode, errorMessage, emptyArray},
	},
	kmsg.OffsetDelete: {
		name: "OffsetDelete", min: 0, max: 0, flexible: 1, bytesMax: FrameBytesMax, // no served version is flexible
		request:   layout{text, entries[kmsg.OffsetDeleteRequestTopic](name, entries[kmsg.OffsetDeleteRequestTopicPartition](index))},
		rejection: layout{errorCode, throttle, emptyArray},
	},
	kmsg.DescribeClientQuotas: {
		name: "DescribeClientQuotas", min: 0, max: 1, flexible: 1, bytesMax: shortBytesMax,
		request:   layout{entries[kmsg.DescribeClientQuotasRequestComponent](text, fixed(1), text), fixed(1)},
		rejection: layout{throttle, errorCode, errorMessage, emptyArray},
	},
	kmsg.AlterClientQuotas: {
		name: "AlterClientQuotas", min: 0, max: 1, flexible: 1, bytesMax: FrameBytesMax,
		request: layout{
			entries[kmsg.AlterClientQuotasRequestEntry](
				entries[kmsg.AlterClientQuotasRequestEntryEntity](entityType, name),
				details[kmsg.AlterClientQuotasRequestEntryOp](text, fixed(9))),
			fixed(1),
		},
		rejection: layout{throttle, rows(errorCode, errorMessage, rows(entityType, name))},
	},
	kmsg.DescribeUserSCRAMCredentials: {
		name: "DescribeUserScramCredentials", min: 0, max: 0, flexible: 0, bytesMax: FrameBytesMax,
		request:   layout{entries[kmsg.DescribeUserSCRAMCredentialsRequestUser](name)},
		rejection: layout{throttle, errorCode, errorMessage, emptyArray},
	},
	kmsg.AlterUserSCRAMCredentials: {
		name: "AlterUserScramCredentials", min: 0, max: 0, flexible: 0, bytesMax: FrameBytesMax,
		request: layout{
			entries[kmsg.AlterUserSCRAMCredentialsRequestDeletion](name, fixed(1)),
			entries[kmsg.AlterUserSCRAMCredentialsRequestUpsertion](name, fixed(5), blob, blob),
		},
		rejection: layout{throttle, rows(name, errorCode, errorMessage)},
	},
	kmsg.DescribeQuorum: {
		name: "DescribeQuorum", min: 0, max: 2, flexible: 0, bytesMax: shortBytesMax,
		request:   layout{entries[kmsg.DescribeQuorumRequestTopic](name, entries[kmsg.DescribeQuorumRequestTopicPartition](index))},
		rejection: layout{errorCode, errorMessage.from(2), emptyArray, emptyArray.from(2)},
	},
	kmsg.UpdateFeatures: {
		name: "UpdateFeatures", min: 0, max: 2, flexible: 0, bytesMax: shortBytesMax,
		request:   layout{fixed(4), entries[kmsg.UpdateFeaturesRequestFeatureUpdate](name, fixed(3)), fixed(1).from(1)},
		rejection: layout{throttle, errorCode, errorMessage, emptyArray.upTo(1)},
	},
	kmsg.DescribeCluster: {
		name: "DescribeCluster", min: 0, max: 2, flexible: 0, bytesMax: shortBytesMax,
		request:   layout{fixed(1), fixed(1).from(1), fixed(1).from(2)},
		rejection: layout{throttle, errorCode, errorMessage, zeros(1).from(1), emptyText, unknown(4), emptyArray, noOperations},
	},
	kmsg.DescribeProducers: {
		name: "DescribeProducers", min: 0, max: 0, flexible: 0, bytesMax: FrameBytesMax,
		request:   layout{entries[kmsg.DescribeProducersRequestTopic](name, entries[int32](index))},
		rejection: layout{throttle, rows(name, rows(index, errorCode, errorMessage, emptyArray))},
	},
	kmsg.UnregisterBroker: {
		name: "UnregisterBroker", min: 0, max: 0, flexible: 0, bytesMax: shortBytesMax,
		request:   layout{fixed(4)},
		rejection: layout{throttle, errorCode, errorMessage},
	},
	kmsg.DescribeTransactions: {
		name: "DescribeTransactions", min: 0, max: 0, flexible: 0, bytesMax: FrameBytesMax,
		request:   layout{entries[string](name)},
		rejection: layout{throttle, rows(errorCode, name, emptyText, zeros(22), emptyArray)},
	},
	kmsg.ListTransactions: {
		name: "ListTransactions", min: 0, max: 2, flexible: 0, bytesMax: FrameBytesMax,
		request:   layout{details[string](text), details[int64](fixed(8)), fixed(8).from(1), text.from(2)},
		rejection: layout{throttle, errorCode, emptyArray, emptyArray},
	},
	kmsg.ConsumerGroupHeartbeat: {
		name: "ConsumerGroupHeartbeat", min: 0, max: 1, flexible: 0, bytesMax: FrameBytesMax,
		request: layout{
			text, text, fixed(4), text, text, fixed(4), details[string](text), text.from(1), text,
			entries[kmsg.ConsumerGroupHeartbeatRequestTopic](topicID, entries[int32](index)),
		},
		rejection: layout{throttle, errorCode, errorMessage, nullText, zeros(8), unknown(1)},
	},
	kmsg.ConsumerGroupDescribe: {
		name: "ConsumerGroupDescribe", min: 0, max: 1, flexible: 0, bytesMax: FrameBytesMax,
		request:   layout{entries[string](name), fixed(1)},
		rejection: layout{throttle, rows(errorCode, errorMessage, name, emptyText, zeros(8), emptyText, emptyArray, noOperations)},
	},
	kmsg.ListConfigResources: {
		name: "ListConfigResources", min: 0, max: 1, flexible: 0, bytesMax: shortBytesMax,
		request:   layout{details[int8](fixed(1)).from(1)},
		rejection: layout{throttle, errorCode, emptyArray},
	},
	kmsg.DescribeTopicPartitions: {
		name: "DescribeTopicPartitions", min: 0, max: 0, flexible: 0, bytesMax: FrameBytesMax,
		request:   layout{entries[kmsg.DescribeTopicPartitionsRequestTopic](name), fixed(4), optional(text, fixed(4))},
		rejection: layout{throttle, rows(errorCode, name, zeros(17), emptyArray, noOperations), unknown(1)},
	},
	kmsg.ShareGroupHeartbeat: {
		name: "ShareGroupHeartbeat", min: 1, max: 1, flexible: 0, bytesMax: FrameBytesMax,
		request:   layout{text, text, fixed(4), text, entries[string](text)},
		rejection: layout{throttle, errorCode, errorMessage, nullText, zeros(8), unknown(1)},
	},
	kmsg.ShareGroupDescribe: {
		name: "ShareGroupDescribe", min: 1, max: 1, flexible: 0, bytesMax: FrameBytesMax,
		request:   layout{entries[string](name), fixed(1)},
		rejection: layout{throttle, rows(errorCode, errorMessage, name, emptyText, zeros(8), emptyText, emptyArray, noOperations)},
	},
	kmsg.ShareFetch: {
		name: "ShareFetch", min: 1, max: 2, flexible: 0, bytesMax: FrameBytesMax,
		request: layout{
			text, text, fixed(24), fixed(2).from(2),
			entries[kmsg.ShareFetchRequestTopic](topicID, entries[kmsg.ShareFetchRequestTopicPartition](index,
				details[kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch](fixed(16), details[int8](fixed(1))))),
			entries[kmsg.ShareFetchRequestForgottenTopicsData](topicID, entries[int32](index)),
		},
		rejection: layout{throttle, errorCode, errorMessage, zeros(4), emptyArray, emptyArray},
	},
	kmsg.ShareAcknowledge: {
		name: "ShareAcknowledge", min: 1, max: 2, flexible: 0, bytesMax: FrameBytesMax,
		request: layout{
			text, text, fixed(4), fixed(1).from(2),
			entries[kmsg.ShareAcknowledgeRequestTopic](topicID, entries[kmsg.ShareAcknowledgeRequestTopicPartition](index,
				details[kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch](fixed(16), details[int8](fixed(1))))),
		},
		rejection: layout{throttle, errorCode, errorMessage, zeros(4).from(2), emptyArray, emptyArray},
	},
	kmsg.DescribeShareGroupOffsets: {
		name: "DescribeShareGroupOffsets", min: 0, max: 1, flexible: 0, bytesMax: FrameBytesMax,
		request: layout{entries[kmsg.DescribeShareGroupOffsetsRequestGroup](name,
			entries[kmsg.DescribeShareGroupOffsetsRequestGroupTopic](name, entries[int32](index)))},
		rejection: layout{throttle, rows(name, emptyArray, errorCode, errorMessage)},
	},
	kmsg.AlterShareGroupOffsets: {
		name: "AlterShareGroupOffsets", min: 0, max: 0, flexible: 0, bytesMax: FrameBytesMax,
		request: layout{
			text,
			entries[kmsg.AlterShareGroupOffsetsRequestTopic](name, entries[kmsg.AlterShareGroupOffsetsRequestTopicPartition](index, fixed(8))),
		},
		rejection: layout{throttle, errorCode, errorMessage, emptyArray},
	},
	kmsg.DeleteShareGroupOffsets: {
		name: "DeleteShareGroupOffsets", min: 0, max: 0, flexible: 0, bytesMax: FrameBytesMax,
		request:   layout{text, entries[kmsg.DeleteShareGroupOffsetsRequestTopic](name)},
		rejection: layout{throttle, errorCode, errorMessage, emptyArray},
	},
}
