package server

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/request"
)

// api is one row of the dispatch table: an API, its supported versions and its ACL rule.
type api struct {
	key      wire.Key
	min, max int16 // from the API's row in package wire
	// handle executes a request and appends the whole response frame to Call.Out. An error closes
	// the connection. handle is nil for Produce, which is pipelined.
	handle func(*request.Call) error
	rule   rule
	// transactional means that the API is unknown until the cluster has transactions.
	transactional bool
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
//  1. Add its row to apis in kafka/wire/apis.go, with its key, versions and layouts.
//  2. Write a Handler method in package fetch (log reads), sharefetch (share sessions), groups
//     (consumer and share groups), txns (transactions) or admin (topics, configs, cluster).
//  3. Add its row here, with Kafka's ACL rule. Use readRoute if the handler changes nothing.
//  4. Add a request of variable size to sizedAPIs in limits_requests_test.go.
//  5. Add a case to cases.go in test/conformance/access, and its request to requests.go.
//  6. Regenerate the table in docs/reference/apis.md, and record Apache Kafka's responses to the
//     new case, which needs a JDK and Maven.
//
// The first two commands below do the last step, and the third fails until all steps are done:
//
//	make docs
//	go run ./test/conformance/access --write
//	go test -tags integration ./internal/kafka/wire ./internal/server ./test/conformance/access
func (s *Server) dispatchTable() []api {
	return []api{
		newAPI(wire.KeyProduce, nil, produceRule),
		readRoute(s.Fetch.Fetch, rule{Topics: acl.Read}),
		readRoute(s.Fetch.ListOffsets, rule{Topics: acl.Describe}),
		readRoute(s.admin.Metadata, rule{Topics: acl.Describe}),
		route(s.groups.OffsetCommit, rule{Group: acl.Read, Topics: acl.Read}),
		readRoute(s.groups.OffsetFetch, rule{Groups: acl.Describe, Topics: acl.Describe}),
		readRoute(s.groups.FindCoordinator, rule{Groups: acl.Describe}),
		route(s.groups.JoinGroup, rule{Group: acl.Read}).keepingBytes(),
		route(s.groups.Heartbeat, rule{Group: acl.Read}),
		route(s.groups.LeaveGroup, rule{Group: acl.Read}),
		route(s.groups.SyncGroup, rule{Group: acl.Read}).keepingBytes(),
		readRoute(s.groups.DescribeGroups, rule{Groups: acl.Describe}),
		readRoute(s.groups.ListGroups, rule{Groups: acl.Describe, OrCluster: acl.Describe}),
		readRoute(saslHandshake, rule{Open: true}),
		readRoute(s.apiVersions, rule{Open: true}),
		route(s.admin.CreateTopics, rule{Topics: acl.Create, OrCluster: acl.Create, Changes: true}),
		route(s.admin.DeleteTopics, rule{Topics: acl.Delete, OrCluster: acl.Delete, Changes: true}),
		route(s.admin.DeleteRecords, rule{Topics: acl.Delete, Changes: true}),
		route(s.initProducerID, rule{Custom: true}),
		readRoute(s.Fetch.OffsetForLeaderEpoch, rule{Topics: acl.Describe, OrCluster: acl.ClusterAction}),
		route(s.txns.AddPartitionsToTxn, rule{TransactionalID: acl.Write, Topics: acl.Write}).withTransactions(),
		route(s.txns.AddOffsetsToTxn, rule{TransactionalID: acl.Write, Groups: acl.Read}).withTransactions(),
		route(s.txns.EndTxn, rule{TransactionalID: acl.Write}).withTransactions(),
		route(s.groups.TxnOffsetCommit, rule{TransactionalID: acl.Write, Groups: acl.Read, Topics: acl.Read}).withTransactions(),
		readRoute(s.admin.DescribeACLs, rule{Cluster: acl.Describe}),
		route(s.admin.CreateACLs, rule{Cluster: acl.Alter, Changes: true}),
		route(s.admin.DeleteACLs, rule{Cluster: acl.Alter, Changes: true}),
		readRoute(s.admin.DescribeConfigs, rule{Topics: acl.DescribeConfigs}),
		route(s.admin.AlterConfigs, rule{Topics: acl.AlterConfigs, Changes: true}),
		route(s.admin.AlterReplicaLogDirs, rule{Cluster: acl.Alter, Changes: true}),
		readRoute(s.admin.DescribeLogDirs, rule{Cluster: acl.Describe}),
		readRoute(saslAuthenticate, rule{Open: true}),
		route(s.admin.CreatePartitions, rule{Topics: acl.Alter, Changes: true}),
		route(s.groups.DeleteGroups, rule{Groups: acl.Delete, Changes: true}),
		route(s.admin.ElectLeaders, rule{Cluster: acl.Alter, Changes: true}),
		route(s.admin.IncrementalAlterConfigs, rule{Topics: acl.AlterConfigs, Changes: true}),
		route(s.admin.AlterPartitionReassignments, rule{Cluster: acl.Alter, Changes: true}),
		readRoute(s.admin.ListPartitionReassignments, rule{Cluster: acl.Describe}),
		route(s.groups.OffsetDelete, rule{Group: acl.Delete, Topics: acl.Read, Changes: true}),
		readRoute(s.admin.DescribeClientQuotas, rule{Cluster: acl.DescribeConfigs}),
		route(s.admin.AlterClientQuotas, rule{Cluster: acl.AlterConfigs, Changes: true}),
		readRoute(s.admin.DescribeUserScramCredentials, rule{Cluster: acl.Describe}),
		route(s.admin.AlterUserScramCredentials, rule{Custom: true, Changes: true}).keepingBytes(),
		readRoute(s.admin.DescribeQuorum, rule{Cluster: acl.Describe}),
		route(s.admin.UpdateFeatures, rule{Cluster: acl.Alter, Changes: true}),
		readRoute(s.admin.DescribeCluster, rule{Open: true}),
		readRoute(s.admin.DescribeProducers, rule{Topics: acl.Read}),
		route(s.admin.UnregisterBroker, rule{Cluster: acl.Alter, Changes: true}),
		readRoute(s.txns.DescribeTransactions, rule{Custom: true, Topics: acl.Describe}).withTransactions(),
		readRoute(s.txns.ListTransactions, rule{Custom: true}).withTransactions(),
		route(s.groups.ConsumerGroupHeartbeat, rule{Group: acl.Read, Topics: acl.Describe}).keepingBytes(),
		readRoute(s.groups.ConsumerGroupDescribe, rule{Groups: acl.Describe, Topics: acl.Describe}),
		readRoute(s.admin.ListConfigResources, rule{Cluster: acl.DescribeConfigs}),
		readRoute(s.admin.DescribeTopicPartitions, rule{Topics: acl.Describe}),
		route(s.groups.ShareGroupHeartbeat, rule{Group: acl.Read, Topics: acl.Describe}).keepingBytes(),
		readRoute(s.groups.ShareGroupDescribe, rule{Groups: acl.Describe, Topics: acl.Describe}),
		// These two change only their own session, which a panic ends. The partitions do the rest.
		readRoute(s.shares.ShareFetch, rule{Group: acl.Read, Topics: acl.Read}),
		readRoute(s.shares.ShareAcknowledge, rule{Group: acl.Read, Topics: acl.Read}),
		readRoute(s.groups.DescribeShareGroupOffsets, rule{Groups: acl.Describe, Topics: acl.Describe}),
		route(s.groups.AlterShareGroupOffsets, rule{Group: acl.Read, Topics: acl.Read, Changes: true}),
		route(s.groups.DeleteShareGroupOffsets, rule{Group: acl.Delete, Topics: acl.Read, Changes: true}),
	}
}

// kmsgRequest is a pointer to a kmsg request type.
type kmsgRequest[R any] interface {
	*R
	kmsg.Request
}

func newAPI(key wire.Key, handle func(*request.Call) error, r rule) api {
	oldest, newest := key.Versions()
	return api{key: key, min: oldest, max: newest, handle: handle, rule: r}
}

// route returns the row for a handler, whose request type determines the API. The frame is released
// before the handler runs, since it may wait for minutes. A handler that needs ClientID or byte
// fields of the request therefore needs keepingBytes. A panic in the handler stops the broker.
func route[R any, P kmsgRequest[R]](handle func(*request.Call, P) error, r rule) api {
	change := func(c *request.Call, req P) error {
		defer invariant.NoPanic("executing a request that changes state")
		return handle(c, req)
	}
	return readRoute(change, r)
}

// readRoute is route for a handler whose panic ends only its connection. The handler must follow
// the rules of package panics.
func readRoute[R any, P kmsgRequest[R]](handle func(*request.Call, P) error, r rule) api {
	decodeAndHandle := func(c *request.Call) error {
		req := P(new(R))
		if ok, err := c.Decode(req); !ok {
			return err
		}
		return handle(c, req)
	}
	return newAPI(wire.Key(P(new(R)).Key()), decodeAndHandle, r)
}

// keepingBytes returns the row for a handler that keeps bytes of the request, which are then copied
// out of the frame.
func (a api) keepingBytes() api {
	handle := a.handle
	a.handle = func(c *request.Call) error {
		c.KeepsBytes = true
		return handle(c)
	}
	return a
}

// withTransactions returns the row for an API that only a cluster with transactions serves.
func (a api) withTransactions() api {
	a.transactional = true
	return a
}
