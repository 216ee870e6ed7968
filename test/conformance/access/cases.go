package main

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// timeoutMillis is the timeout in requests. No request is expected to reach it.
const timeoutMillis = 60_000

// testCase is one kind of request, which each caller sends at each version.
type testCase struct {
	key     kmsg.Key
	variant string  // tells the cases of one API apart
	since   int16   // the first version to send
	needs   []right // the rights that Kafka requires
	request func(f *fixture) kmsg.Request
}

func (c testCase) name() string {
	if c.variant == "" {
		return c.key.Name()
	}
	return c.key.Name() + ", " + c.variant
}

func needs(rights ...right) []right { return rights }

const (
	read            = kmsg.ACLOperationRead
	write           = kmsg.ACLOperationWrite
	create          = kmsg.ACLOperationCreate
	remove          = kmsg.ACLOperationDelete
	alter           = kmsg.ACLOperationAlter
	describe        = kmsg.ACLOperationDescribe
	describeConfigs = kmsg.ACLOperationDescribeConfigs
	alterConfigs    = kmsg.ACLOperationAlterConfigs
	idempotentWrite = kmsg.ACLOperationIdempotentWrite
)

// cases has the requests that change nothing first, so that listings do not depend on the rest.
var cases = slices.Concat(readingCases, changingCases)

var readingCases = []testCase{
	{kmsg.ApiVersions, "", 0, nil, func(*fixture) kmsg.Request { return apiVersionsRequest() }},
	{kmsg.SASLHandshake, "unknown mechanism", 0, nil, func(*fixture) kmsg.Request { return handshake(1, "GSSAPI") }},
	{kmsg.SASLAuthenticate, "no handshake", 0, nil, func(*fixture) kmsg.Request { return authenticate("\x00a\x00b") }},

	{kmsg.Fetch, "", 0, needs(onTopic(read)), func(f *fixture) kmsg.Request { return fetch(f, -1) }},
	{kmsg.Fetch, "new session", 7, needs(onTopic(read)), func(f *fixture) kmsg.Request { return fetch(f, 0) }},
	{kmsg.Fetch, "as a replica", 0, nil, fetchAsReplica},
	{kmsg.ListOffsets, "", 0, needs(onTopic(describe)), listOffsets},
	{kmsg.OffsetForLeaderEpoch, "", 0, needs(onTopic(describe)), offsetForLeaderEpoch},
	{kmsg.DescribeProducers, "", 0, needs(onTopic(read)), describeProducers},

	{kmsg.Metadata, "all topics", 0, needs(onTopic(describe)), func(*fixture) kmsg.Request { return metadata() }},
	{kmsg.Metadata, "by name", 4, needs(onTopic(describe)), func(f *fixture) kmsg.Request { return metadata(f.topics()...) }},
	{kmsg.Metadata, "by ID", 12, needs(onTopic(describe)), metadataByID},
	{kmsg.Metadata, "authorized operations", 8, needs(onTopic(write), onCluster(alter)), metadataOperations},
	{kmsg.DescribeTopicPartitions, "all topics", 0, needs(onTopic(describe)), func(*fixture) kmsg.Request { return describeTopicPartitions() }},
	{kmsg.DescribeTopicPartitions, "by name", 0, needs(onTopic(describe)), func(f *fixture) kmsg.Request { return describeTopicPartitions(f.topics()...) }},
	{kmsg.DescribeConfigs, "topics", 0, needs(onTopic(describeConfigs)), describeTopicConfigs},
	{kmsg.DescribeConfigs, "groups", 0, needs(onGroup(describeConfigs)), func(*fixture) kmsg.Request { return describeConfigsOf(groupConfigs()) }},
	{kmsg.ListConfigResources, "", 0, needs(onCluster(describeConfigs)), listBrokerResources},
	{kmsg.DescribeConfigs, "brokers", 0, needs(onCluster(describeConfigs)), describeBrokerConfigs},
	{kmsg.DescribeLogDirs, "", 0, needs(onCluster(describe)), describeLogDirs},
	{kmsg.ListPartitionReassignments, "", 0, needs(onCluster(describe)), func(*fixture) kmsg.Request { return kmsg.NewPtrListPartitionReassignmentsRequest() }},
	{kmsg.ElectLeaders, "all partitions", 0, needs(onCluster(alter)), func(*fixture) kmsg.Request { return kmsg.NewPtrElectLeadersRequest() }},
	{kmsg.DescribeQuorum, "", 0, needs(onCluster(describe)), describeQuorum},
	{kmsg.DescribeCluster, "", 0, needs(onCluster(alter)), func(*fixture) kmsg.Request {
		return &kmsg.DescribeClusterRequest{IncludeClusterAuthorizedOperations: true, EndpointType: 1}
	}},

	{kmsg.FindCoordinator, "", 0, needs(onGroup(describe)), func(*fixture) kmsg.Request { return findCoordinator(0, groups...) }},
	{kmsg.FindCoordinator, "transactional ID", 1, needs(onTransaction(describe)), func(*fixture) kmsg.Request { return findCoordinator(1, transactionalIDs...) }},
	{kmsg.DescribeTransactions, "", 0, needs(onTransaction(describe), onTopic(describe)), describeTransactions},
	{kmsg.ListTransactions, "", 0, needs(onTransaction(describe)), listTransactions},
	{kmsg.OffsetFetch, "", 0, needs(onGroup(describe), onTopic(describe)), func(f *fixture) kmsg.Request { return offsetFetch(f.topics(), groups...) }},
	{kmsg.OffsetFetch, "all topics", 2, needs(onGroup(describe), onTopic(describe)), func(*fixture) kmsg.Request { return offsetFetch(nil, groups...) }},
	{kmsg.DescribeGroups, "", 0, needs(onGroup(describe)), func(*fixture) kmsg.Request {
		return &kmsg.DescribeGroupsRequest{Groups: append([]string{activeGroup}, groups...), IncludeAuthorizedOperations: true}
	}},
	{kmsg.ConsumerGroupDescribe, "", 0, needs(onGroup(describe), onTopic(describe)), func(*fixture) kmsg.Request {
		return &kmsg.ConsumerGroupDescribeRequest{Groups: append([]string{ownReaders, otherReaders}, groups...), IncludeAuthorizedOperations: true}
	}},
	{kmsg.ListGroups, "", 0, needs(onGroup(describe)), func(*fixture) kmsg.Request { return new(kmsg.ListGroupsRequest) }},
	{kmsg.ListGroups, "by the cluster's right", 0, needs(onCluster(describe)), func(*fixture) kmsg.Request { return new(kmsg.ListGroupsRequest) }},
	{kmsg.Heartbeat, "", 0, needs(onGroup(read)), func(f *fixture) kmsg.Request {
		return &kmsg.HeartbeatRequest{Group: activeGroup, Generation: 1, MemberID: f.member}
	}},
	{kmsg.Heartbeat, "missing group", 0, needs(onGroup(read)), func(f *fixture) kmsg.Request {
		return &kmsg.HeartbeatRequest{Group: missingGroup, Generation: 1, MemberID: f.member}
	}},
	{kmsg.SyncGroup, "", 0, needs(onGroup(read)), func(f *fixture) kmsg.Request { return syncGroup(activeGroup, f.member, nil) }},

	{kmsg.ShareGroupDescribe, "", 0, needs(onGroup(describe), onTopic(describe)), describeShareGroups},
	{kmsg.DescribeShareGroupOffsets, "", 0, needs(onGroup(describe), onTopic(describe)), func(f *fixture) kmsg.Request { return describeShareOffsets(f.topics()...) }},
	{kmsg.DescribeShareGroupOffsets, "all topics", 0, needs(onGroup(describe), onTopic(describe)), func(*fixture) kmsg.Request { return describeShareOffsets() }},

	{kmsg.DescribeACLs, "", 0, needs(onCluster(describe)), func(*fixture) kmsg.Request { return describeACLs(filterOf(plantedACL)) }},
	{kmsg.DescribeUserSCRAMCredentials, "", 0, needs(onCluster(describe)), func(*fixture) kmsg.Request { return describeUsers(plantedUser, "missing") }},
	{kmsg.DescribeUserSCRAMCredentials, "all users", 0, nil, func(*fixture) kmsg.Request {
		// Empty instead of null, for which Kafka never responds to a caller that it denies.
		return &kmsg.DescribeUserSCRAMCredentialsRequest{Users: []kmsg.DescribeUserSCRAMCredentialsRequestUser{}}
	}},
	{kmsg.DescribeClientQuotas, "", 0, needs(onCluster(describeConfigs)), func(*fixture) kmsg.Request { return describeQuotas(false) }},
}

var changingCases = []testCase{
	{kmsg.Produce, "", 0, needs(onTopic(write)), func(f *fixture) kmsg.Request { return produce(-1, "new", f.topics()...) }},
	{kmsg.Produce, "acks=0", 3, needs(onTopic(write)), func(f *fixture) kmsg.Request { return produce(0, "new", f.own) }},
	{kmsg.InitProducerID, "", 0, needs(onTopic(write)), func(*fixture) kmsg.Request { return initProducerID(nil) }},
	{kmsg.InitProducerID, "by the cluster's right", 0, needs(onCluster(idempotentWrite)), func(*fixture) kmsg.Request { return initProducerID(nil) }},
	{kmsg.DeleteRecords, "", 0, needs(onTopic(remove)), deleteRecords},

	{kmsg.Metadata, "auto-creation", 0, needs(onTopic(describe), onTopic(create)), autoCreate},
	{kmsg.Metadata, "auto-creation by the cluster's right", 12, needs(onTopic(describe), onCluster(create)), autoCreate},
	{kmsg.CreateTopics, "", 0, needs(onTopic(create)), createOwnTopics},
	{kmsg.CreateTopics, "with configs in the response", 5, needs(onTopic(create), onTopic(describeConfigs)), createOwnTopics},
	{kmsg.CreateTopics, "by the cluster's right", 0, needs(onCluster(create)), createOwnTopics},
	{kmsg.CreatePartitions, "", 0, needs(onTopic(alter)), createPartitions},
	{kmsg.DeleteTopics, "by name", 0, needs(onTopic(remove)), deleteTopics},
	{kmsg.DeleteTopics, "by ID", 6, needs(onTopic(remove)), deleteTopicsByID},
	{kmsg.AlterConfigs, "topics", 0, needs(onTopic(alterConfigs)), func(f *fixture) kmsg.Request { return alterConfigsOf(topicConfigs(f)) }},
	{kmsg.AlterConfigs, "brokers", 0, needs(onCluster(alterConfigs)), func(*fixture) kmsg.Request { return alterConfigsOf(brokerConfigs[:1]) }},
	{kmsg.IncrementalAlterConfigs, "topics", 0, needs(onTopic(alterConfigs)), func(f *fixture) kmsg.Request { return setConfigs(topicConfigs(f)) }},
	{kmsg.IncrementalAlterConfigs, "groups", 0, needs(onGroup(alterConfigs)), func(*fixture) kmsg.Request { return setConfigs(groupConfigs()) }},
	{kmsg.IncrementalAlterConfigs, "brokers", 0, needs(onCluster(alterConfigs)), func(*fixture) kmsg.Request { return setConfigs(brokerConfigs) }},
	{kmsg.ElectLeaders, "", 0, needs(onCluster(alter)), electLeaders},
	{kmsg.AlterPartitionAssignments, "", 0, needs(onCluster(alter)), reassign},
	{kmsg.AlterReplicaLogDirs, "", 0, needs(onCluster(alter)), alterReplicaLogDirs},
	{kmsg.UpdateFeatures, "", 0, needs(onCluster(alter)), updateFeatures},
	{kmsg.UnregisterBroker, "", 0, needs(onCluster(alter)), func(*fixture) kmsg.Request { return &kmsg.UnregisterBrokerRequest{BrokerID: 99} }},

	{kmsg.OffsetCommit, "", 0, needs(onGroup(read), onTopic(read)), func(f *fixture) kmsg.Request { return offsetCommit(idleGroup, 0, f.topics()...) }},
	{kmsg.OffsetCommit, "new group", 0, needs(onGroup(read), onTopic(read)), func(f *fixture) kmsg.Request { return offsetCommit(f.unusedName(), 0, f.own) }},
	{kmsg.OffsetDelete, "", 0, needs(onGroup(remove), onTopic(read)), func(f *fixture) kmsg.Request { return offsetDelete(f, f.spareGroup()) }},
	{kmsg.OffsetDelete, "missing group", 0, needs(onGroup(remove), onTopic(read)), func(f *fixture) kmsg.Request { return offsetDelete(f, missingGroup) }},
	{kmsg.JoinGroup, "", 0, needs(onGroup(read)), func(f *fixture) kmsg.Request { return joinGroup(f.unusedName()) }},
	{kmsg.ConsumerGroupHeartbeat, "", 0, needs(onGroup(read), onTopic(describe)), func(f *fixture) kmsg.Request {
		return joinAsConsumer(f.unusedName(), f.own, missingTopic)
	}},
	{kmsg.ConsumerGroupHeartbeat, "with a denied topic", 0, needs(onGroup(read), onTopic(describe)), func(f *fixture) kmsg.Request {
		return joinAsConsumer(f.unusedName(), f.topics()...)
	}},
	{kmsg.ConsumerGroupHeartbeat, "regex", 1, needs(onGroup(read)), func(f *fixture) kmsg.Request {
		req := joinAsConsumer(f.unusedName())
		req.SubscribedTopicRegex = new("other-.*")
		return req
	}},
	{kmsg.LeaveGroup, "", 0, needs(onGroup(read)), leaveGroup},
	{kmsg.DeleteGroups, "", 0, needs(onGroup(remove)), func(f *fixture) kmsg.Request {
		return &kmsg.DeleteGroupsRequest{Groups: []string{f.spareGroup(), missingGroup, otherGroup}}
	}},

	{kmsg.ShareGroupHeartbeat, "", 0, needs(onGroup(read), onTopic(describe)), func(f *fixture) kmsg.Request {
		return joinShareGroup(f.unusedName(), f.own, missingTopic)
	}},
	{kmsg.ShareGroupHeartbeat, "with a denied topic", 0, needs(onGroup(read), onTopic(describe)), func(f *fixture) kmsg.Request {
		return joinShareGroup(f.unusedName(), f.topics()...)
	}},
	{kmsg.ShareFetch, "", 0, needs(onGroup(read), onTopic(read)), func(f *fixture) kmsg.Request { return shareFetch(f.spareQueueName(), f.own) }},
	{kmsg.ShareFetch, "with a denied topic", 0, needs(onGroup(read), onTopic(read)), shareFetchOfDeniedTopic},
	{kmsg.ShareFetch, "with acknowledgments", 0, needs(onGroup(read), onTopic(read)), shareFetchWithAcknowledgment},
	{kmsg.ShareAcknowledge, "", 0, needs(onGroup(read), onTopic(read)), shareAcknowledge},
	{kmsg.AlterShareGroupOffsets, "", 0, needs(onGroup(read), onTopic(read)), func(f *fixture) kmsg.Request {
		return alterShareOffsets(f.spareQueueName(), 1, f.topics()...)
	}},
	{kmsg.DeleteShareGroupOffsets, "", 0, needs(onGroup(remove), onTopic(read)), deleteShareOffsets},
	{kmsg.DeleteGroups, "share groups", 0, needs(onGroup(remove)), func(f *fixture) kmsg.Request {
		return &kmsg.DeleteGroupsRequest{Groups: []string{f.spareQueueName(), otherQueue}}
	}},

	{kmsg.InitProducerID, "transactional ID", 0, needs(onTransaction(write)), func(f *fixture) kmsg.Request { return initProducerID(new(f.unusedName())) }},
	{kmsg.AddPartitionsToTxn, "", 0, needs(onTransaction(write), onTopic(write)), func(f *fixture) kmsg.Request { return f.spareProducer().addPartitions(f.own) }},
	{kmsg.AddPartitionsToTxn, "with a denied topic", 0, needs(onTransaction(write), onTopic(write)), func(f *fixture) kmsg.Request {
		return f.spareProducer().addPartitions(f.topics()...)
	}},
	{kmsg.Produce, "in a transaction", 3, needs(onTransaction(write), onTopic(write)), func(f *fixture) kmsg.Request { return f.spareProducer().produce(f.topics()...) }},
	{kmsg.AddOffsetsToTxn, "", 0, needs(onTransaction(write), onGroup(read)), func(f *fixture) kmsg.Request { return f.spareProducer().addOffsets(idleGroup) }},
	{kmsg.TxnOffsetCommit, "", 0, needs(onTransaction(write), onGroup(read), onTopic(read)), func(f *fixture) kmsg.Request {
		return f.spareProducer().commitOffsets(idleGroup, f.topics()...)
	}},
	{kmsg.EndTxn, "", 0, needs(onTransaction(write)), func(f *fixture) kmsg.Request { return f.spareProducer().commit() }},

	{kmsg.CreateACLs, "", 0, needs(onCluster(alter)), func(*fixture) kmsg.Request { return createACLs(literalACL("new")) }},
	{kmsg.DeleteACLs, "", 0, needs(onCluster(alter)), func(f *fixture) kmsg.Request { return deleteACLs(filterOf(f.spareACL())) }},
	{kmsg.AlterUserSCRAMCredentials, "", 0, needs(onCluster(alter)), func(*fixture) kmsg.Request { return upsertUsers(credential("new", "password")) }},
	{kmsg.AlterClientQuotas, "", 0, needs(onCluster(alterConfigs)), func(*fixture) kmsg.Request { return alterQuotas(quota("user=new", "producer_byte_rate", 1e9)) }},
}

// each returns the results of convert for all items. It returns nil for none, which a request
// encodes as "all".
func each[T, U any](items []T, convert func(T) U) (all []U) {
	for _, item := range items {
		all = append(all, convert(item))
	}
	return all
}

type topic = rawclient.Topic
