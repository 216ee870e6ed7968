package server

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/request"
)

// api is one row of the dispatch table: an API and its supported versions.
type api struct {
	key      wire.Key
	min, max int16
	// handle executes a request and appends the whole response frame to Call.Out. An error closes
	// the connection. handle is nil for Produce, which is pipelined.
	handle func(*request.Call) error
}

// dispatchTable returns the supported Kafka APIs in key order. ApiVersions responds from it.
//
// To add an API:
//
//  1. Add its key and layouts to package wire, and to served in its tests.
//  2. Write a Handler method, in a file named after the API, in package fetch (log reads), groups
//     (consumer groups) or admin (topics, configs, cluster).
//  3. Add a row here and to the table in docs/compatibility.md. A test compares the two.
//
// Produce v0-2 are advertised but always rejected: librdkafka before 2.8.0 compresses only if it
// sees v0 (KAFKA-18659).
func (s *Server) dispatchTable() []api {
	return []api{
		{wire.KeyProduce, 0, 13, nil},
		{wire.KeyFetch, 4, 17, decoded(s.Fetch.Fetch)},
		{wire.KeyListOffsets, 0, 11, decoded(s.Fetch.ListOffsets)},
		{wire.KeyMetadata, 0, 13, decoded(s.admin.Metadata)},
		{wire.KeyOffsetCommit, 1, 10, decoded(s.groups.OffsetCommit)},
		{wire.KeyOffsetFetch, 1, 10, decoded(s.groups.OffsetFetch)},
		{wire.KeyFindCoordinator, 0, 6, decoded(s.groups.FindCoordinator)},
		{wire.KeyJoinGroup, 0, 9, owned(decoded(s.groups.JoinGroup))},
		{wire.KeyHeartbeat, 0, 4, decoded(s.groups.Heartbeat)},
		{wire.KeyLeaveGroup, 0, 5, decoded(s.groups.LeaveGroup)},
		{wire.KeySyncGroup, 0, 5, owned(decoded(s.groups.SyncGroup))},
		{wire.KeyDescribeGroups, 0, 6, decoded(s.groups.DescribeGroups)},
		{wire.KeyListGroups, 0, 5, decoded(s.groups.ListGroups)},
		{wire.KeySaslHandshake, 0, 1, decoded(saslHandshake)},
		{wire.KeyApiVersions, 0, 4, decoded(s.apiVersions)},
		{wire.KeyCreateTopics, 0, 7, decoded(s.admin.CreateTopics)},
		{wire.KeyDeleteTopics, 0, 6, decoded(s.admin.DeleteTopics)},
		{wire.KeyDeleteRecords, 0, 2, decoded(s.admin.DeleteRecords)},
		{wire.KeyInitProducerID, 0, 5, decoded(s.initProducerID)},
		{wire.KeyOffsetForLeaderEpoch, 2, 4, decoded(s.Fetch.OffsetForLeaderEpoch)},
		{wire.KeyDescribeACLs, 0, 3, decoded(s.admin.DescribeACLs)},
		{wire.KeyCreateACLs, 0, 3, decoded(s.admin.CreateACLs)},
		{wire.KeyDeleteACLs, 0, 3, decoded(s.admin.DeleteACLs)},
		{wire.KeyDescribeConfigs, 0, 4, decoded(s.admin.DescribeConfigs)},
		{wire.KeyAlterConfigs, 0, 2, decoded(s.admin.AlterConfigs)},
		{wire.KeyDescribeLogDirs, 1, 4, decoded(s.admin.DescribeLogDirs)},
		{wire.KeySaslAuthenticate, 0, 2, decoded(saslAuthenticate)},
		{wire.KeyCreatePartitions, 0, 3, decoded(s.admin.CreatePartitions)},
		{wire.KeyDeleteGroups, 0, 3, decoded(s.groups.DeleteGroups)},
		{wire.KeyElectLeaders, 0, 2, decoded(s.admin.ElectLeaders)},
		{wire.KeyIncrementalAlterConfigs, 0, 1, decoded(s.admin.IncrementalAlterConfigs)},
		{wire.KeyAlterPartitionReassignments, 0, 1, decoded(s.admin.AlterPartitionReassignments)},
		{wire.KeyListPartitionReassignments, 0, 0, decoded(s.admin.ListPartitionReassignments)},
		{wire.KeyOffsetDelete, 0, 0, decoded(s.groups.OffsetDelete)},
		{wire.KeyDescribeClientQuotas, 0, 1, decoded(s.admin.DescribeClientQuotas)},
		{wire.KeyAlterClientQuotas, 0, 1, decoded(s.admin.AlterClientQuotas)},
		{wire.KeyDescribeUserScramCredentials, 0, 0, decoded(s.admin.DescribeUserScramCredentials)},
		{wire.KeyAlterUserScramCredentials, 0, 0, owned(decoded(s.admin.AlterUserScramCredentials))},
		{wire.KeyDescribeQuorum, 0, 2, decoded(s.admin.DescribeQuorum)},
		{wire.KeyUpdateFeatures, 0, 2, decoded(s.admin.UpdateFeatures)},
		{wire.KeyDescribeCluster, 0, 2, decoded(s.admin.DescribeCluster)},
		{wire.KeyDescribeProducers, 0, 0, decoded(s.admin.DescribeProducers)},
		{wire.KeyUnregisterBroker, 0, 0, decoded(s.admin.UnregisterBroker)},
		{wire.KeyDescribeTopicPartitions, 0, 0, decoded(s.admin.DescribeTopicPartitions)},
	}
}

// kmsgRequest is a pointer to a kmsg request type.
type kmsgRequest[R any] interface {
	*R
	kmsg.Request
}

// decoded adapts a handler that takes a kmsg request. The frame is released before the handler
// runs, since it may wait for minutes. A handler that needs ClientID or byte fields of the request
// must be wrapped in owned.
func decoded[R any, P kmsgRequest[R]](handle func(*request.Call, P) error) func(*request.Call) error {
	return func(c *request.Call) error {
		req := P(new(R))
		if ok, err := c.Decode(req); !ok {
			return err
		}
		return handle(c, req)
	}
}

// owned wraps a handler that keeps bytes of the request, which are then copied out of the frame.
func owned(handle func(*request.Call) error) func(*request.Call) error {
	return func(c *request.Call) error {
		c.KeepsBytes = true
		return handle(c)
	}
}
