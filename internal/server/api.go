package server

import (
	"bytes"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/request"
)

// api is one row of the dispatch table: an API and the versions of it that are served.
type api struct {
	key      wire.Key
	min, max int16
	// handle carries out a request and appends the whole response frame to call.out. It is nil for Produce, whose
	// requests overlap. An error closes the connection.
	handle func(*request.Call) error
}

// apis is the dispatch table. The answer to ApiVersions is made from it. Handlers reach it as Server.apis: by its own
// name the table would refer to itself.
//
// Produce 0 to 2 are advertised but only refused: librdkafka before 2.8.0 looks for version 0 before it compresses
// (KAFKA-18659).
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
		{wire.KeyApiVersions, 0, 4, decoded(s.apiVersions)},
		{wire.KeyCreateTopics, 0, 7, decoded(s.admin.CreateTopics)},
		{wire.KeyDeleteTopics, 0, 6, decoded(s.admin.DeleteTopics)},
		{wire.KeyDeleteRecords, 0, 2, decoded(s.admin.DeleteRecords)},
		{wire.KeyInitProducerID, 0, 5, decoded(s.initProducerID)},
		{wire.KeyOffsetForLeaderEpoch, 2, 4, decoded(s.Fetch.OffsetForLeaderEpoch)},
		{wire.KeyDescribeConfigs, 0, 4, decoded(s.admin.DescribeConfigs)},
		{wire.KeyAlterConfigs, 0, 2, decoded(s.admin.AlterConfigs)},
		{wire.KeyDescribeLogDirs, 1, 4, decoded(s.admin.DescribeLogDirs)},
		{wire.KeyCreatePartitions, 0, 3, decoded(s.admin.CreatePartitions)},
		{wire.KeyDeleteGroups, 0, 3, decoded(s.groups.DeleteGroups)},
		{wire.KeyElectLeaders, 0, 2, decoded(s.admin.ElectLeaders)},
		{wire.KeyIncrementalAlterConfigs, 0, 1, decoded(s.admin.IncrementalAlterConfigs)},
		{wire.KeyListPartitionReassignments, 0, 0, decoded(s.admin.ListPartitionReassignments)},
		{wire.KeyOffsetDelete, 0, 0, decoded(s.groups.OffsetDelete)},
		{wire.KeyDescribeCluster, 0, 2, decoded(s.admin.DescribeCluster)},
		{wire.KeyDescribeProducers, 0, 0, decoded(s.admin.DescribeProducers)},
		{wire.KeyDescribeTopicPartitions, 0, 0, decoded(s.admin.DescribeTopicPartitions)},
	}
}

// kmsgRequest is a pointer to a kmsg request type.
type kmsgRequest[R any] interface {
	*R
	kmsg.Request
}

// decoded makes a handler of a function that takes a request decoded by kmsg. What is decoded keeps no part of the
// frame, which is released before the function runs: one may wait for minutes.
func decoded[R any, P kmsgRequest[R]](handle func(*request.Call, P) error) func(*request.Call) error {
	return func(c *request.Call) error {
		req, err := P(new(R)), request.ErrAborted
		var ok bool
		if c.DecodedMem, ok = c.Env.Budgets.Decoded.Reserve(wire.DecodedBytes(len(c.Body))-request.UnmeteredBytes, c.Aborted, nil); ok {
			err = c.Prefix.Decode(req, c.Body)
		}
		c.Body = nil
		c.Frame.Release()
		if err != nil {
			return err
		}
		return handle(c, req)
	}
}

// owned makes a handler of one that keeps bytes of the request, which are not in the frame then.
func owned(handle func(*request.Call) error) func(*request.Call) error {
	return func(c *request.Call) error {
		c.ClientID, c.Body = bytes.Clone(c.ClientID), bytes.Clone(c.Body)
		return handle(c)
	}
}
