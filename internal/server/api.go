package server

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/request"
)

// api is one row of the dispatch table: an API, its supported versions and its ACL rule.
type api struct {
	key      wire.Key
	min, max int16
	// handle executes a request and appends the whole response frame to Call.Out. An error closes
	// the connection. handle is nil for Produce, which is pipelined.
	handle func(*request.Call) error
	rule   rule
}

type rule = request.Rule

// produceRule has a name so that Produce need not look up its row.
var produceRule = rule{Topics: acl.Write}

// checkRules returns an error if a row does not say who may use its API.
func checkRules(apis []api) error {
	for _, a := range apis {
		if err := a.rule.Check(); err != nil {
			return fmt.Errorf("dispatch table row of %s: %w", a.key, err)
		}
	}
	return nil
}

// dispatchTable returns the supported Kafka APIs in key order. ApiVersions responds from it.
//
// To add an API:
//
//  1. Add its key and layouts to package wire, and to served in its tests.
//  2. Write a Handler method, in a file named after the API, in package fetch (log reads), groups
//     (consumer groups) or admin (topics, configs, cluster).
//  3. Add a row with Kafka's ACL rule here, and one to the table in docs/compatibility.md. A test
//     compares the two.
//
// Produce v0-2 are advertised but always rejected: librdkafka before 2.8.0 compresses only if it
// sees v0 (KAFKA-18659).
func (s *Server) dispatchTable() []api {
	return []api{
		{wire.KeyProduce, 0, 13, nil, produceRule},
		{wire.KeyFetch, 4, 17, decoded(s.Fetch.Fetch), rule{Topics: acl.Read}},
		{wire.KeyListOffsets, 0, 11, decoded(s.Fetch.ListOffsets), rule{Topics: acl.Describe}},
		{wire.KeyMetadata, 0, 13, decoded(s.admin.Metadata), rule{Topics: acl.Describe}},
		{wire.KeyOffsetCommit, 1, 10, decoded(s.groups.OffsetCommit), rule{Group: acl.Read, Topics: acl.Read}},
		{wire.KeyOffsetFetch, 1, 10, decoded(s.groups.OffsetFetch), rule{Groups: acl.Describe, Topics: acl.Describe}},
		{wire.KeyFindCoordinator, 0, 6, decoded(s.groups.FindCoordinator), rule{Groups: acl.Describe}},
		{wire.KeyJoinGroup, 0, 9, owned(decoded(s.groups.JoinGroup)), rule{Group: acl.Read}},
		{wire.KeyHeartbeat, 0, 4, decoded(s.groups.Heartbeat), rule{Group: acl.Read}},
		{wire.KeyLeaveGroup, 0, 5, decoded(s.groups.LeaveGroup), rule{Group: acl.Read}},
		{wire.KeySyncGroup, 0, 5, owned(decoded(s.groups.SyncGroup)), rule{Group: acl.Read}},
		{wire.KeyDescribeGroups, 0, 6, decoded(s.groups.DescribeGroups), rule{Groups: acl.Describe}},
		{wire.KeyListGroups, 0, 5, decoded(s.groups.ListGroups), rule{Groups: acl.Describe, OrCluster: acl.Describe}},
		{wire.KeySaslHandshake, 0, 1, decoded(saslHandshake), rule{Open: true}},
		{wire.KeyApiVersions, 0, 4, decoded(s.apiVersions), rule{Open: true}},
		{wire.KeyCreateTopics, 0, 7, decoded(s.admin.CreateTopics), rule{Topics: acl.Create, OrCluster: acl.Create, Changes: true}},
		{wire.KeyDeleteTopics, 0, 6, decoded(s.admin.DeleteTopics), rule{Topics: acl.Delete, OrCluster: acl.Delete, Changes: true}},
		{wire.KeyDeleteRecords, 0, 2, decoded(s.admin.DeleteRecords), rule{Topics: acl.Delete, Changes: true}},
		{wire.KeyInitProducerID, 0, 5, decoded(s.initProducerID), rule{Custom: true}},
		{wire.KeyOffsetForLeaderEpoch, 2, 4, decoded(s.Fetch.OffsetForLeaderEpoch), rule{Topics: acl.Describe, OrCluster: acl.ClusterAction}},
		{wire.KeyDescribeACLs, 0, 3, decoded(s.admin.DescribeACLs), rule{Cluster: acl.Describe}},
		{wire.KeyCreateACLs, 0, 3, decoded(s.admin.CreateACLs), rule{Cluster: acl.Alter, Changes: true}},
		{wire.KeyDeleteACLs, 0, 3, decoded(s.admin.DeleteACLs), rule{Cluster: acl.Alter, Changes: true}},
		{wire.KeyDescribeConfigs, 0, 4, decoded(s.admin.DescribeConfigs), rule{Topics: acl.DescribeConfigs}},
		{wire.KeyAlterConfigs, 0, 2, decoded(s.admin.AlterConfigs), rule{Topics: acl.AlterConfigs, Changes: true}},
		{wire.KeyDescribeLogDirs, 1, 4, decoded(s.admin.DescribeLogDirs), rule{Cluster: acl.Describe}},
		{wire.KeySaslAuthenticate, 0, 2, decoded(saslAuthenticate), rule{Open: true}},
		{wire.KeyCreatePartitions, 0, 3, decoded(s.admin.CreatePartitions), rule{Topics: acl.Alter, Changes: true}},
		{wire.KeyDeleteGroups, 0, 3, decoded(s.groups.DeleteGroups), rule{Groups: acl.Delete, Changes: true}},
		{wire.KeyElectLeaders, 0, 2, decoded(s.admin.ElectLeaders), rule{Cluster: acl.Alter, Changes: true}},
		{wire.KeyIncrementalAlterConfigs, 0, 1, decoded(s.admin.IncrementalAlterConfigs), rule{Topics: acl.AlterConfigs, Changes: true}},
		{wire.KeyAlterPartitionReassignments, 0, 1, decoded(s.admin.AlterPartitionReassignments), rule{Cluster: acl.Alter, Changes: true}},
		{wire.KeyListPartitionReassignments, 0, 0, decoded(s.admin.ListPartitionReassignments), rule{Cluster: acl.Describe}},
		{wire.KeyOffsetDelete, 0, 0, decoded(s.groups.OffsetDelete), rule{Group: acl.Delete, Topics: acl.Read, Changes: true}},
		{wire.KeyDescribeClientQuotas, 0, 1, decoded(s.admin.DescribeClientQuotas), rule{Cluster: acl.DescribeConfigs}},
		{wire.KeyAlterClientQuotas, 0, 1, decoded(s.admin.AlterClientQuotas), rule{Cluster: acl.AlterConfigs, Changes: true}},
		{wire.KeyDescribeUserScramCredentials, 0, 0, decoded(s.admin.DescribeUserScramCredentials), rule{Cluster: acl.Describe}},
		{wire.KeyAlterUserScramCredentials, 0, 0, owned(decoded(s.admin.AlterUserScramCredentials)), rule{Custom: true, Changes: true}},
		{wire.KeyDescribeQuorum, 0, 2, decoded(s.admin.DescribeQuorum), rule{Cluster: acl.Describe}},
		{wire.KeyUpdateFeatures, 0, 2, decoded(s.admin.UpdateFeatures), rule{Cluster: acl.Alter, Changes: true}},
		{wire.KeyDescribeCluster, 0, 2, decoded(s.admin.DescribeCluster), rule{Open: true}},
		{wire.KeyDescribeProducers, 0, 0, decoded(s.admin.DescribeProducers), rule{Topics: acl.Read}},
		{wire.KeyUnregisterBroker, 0, 0, decoded(s.admin.UnregisterBroker), rule{Cluster: acl.Alter, Changes: true}},
		{wire.KeyConsumerGroupHeartbeat, 0, 1, owned(decoded(s.groups.ConsumerGroupHeartbeat)), rule{Group: acl.Read, Topics: acl.Describe}},
		{wire.KeyConsumerGroupDescribe, 0, 1, decoded(s.groups.ConsumerGroupDescribe), rule{Groups: acl.Describe, Topics: acl.Describe}},
		{wire.KeyListConfigResources, 0, 1, decoded(s.admin.ListConfigResources), rule{Cluster: acl.DescribeConfigs}},
		{wire.KeyDescribeTopicPartitions, 0, 0, decoded(s.admin.DescribeTopicPartitions), rule{Topics: acl.Describe}},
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
