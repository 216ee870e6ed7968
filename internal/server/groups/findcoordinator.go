package groups

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/coordination"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// Coordinator types in a FindCoordinator request.
const (
	coordinatorGroup       = 0
	coordinatorTransaction = 1
)

// FindCoordinator handles FindCoordinator v0-6.
func (h *Handler) FindCoordinator(c *request.Call, req *kmsg.FindCoordinatorRequest) error {
	ctx, cancel := h.ChangeContext(c, 0)
	defer cancel()
	guard := c.Guard(ctx)
	switch {
	case req.CoordinatorType == coordinatorGroup:
		return h.findCoordinators(c, req, &guard, coordinatorKind{
			authorize: guard.AuthorizeGroup,
			denied:    coordinatorResult{code: errcode.GroupAuthorizationFailed, text: request.DenialMessage(acl.Describe, acl.GroupType)},
			topic:     metadata.OffsetsTopic,
			creating:  "creating the offsets topic",
			failure:   "failed to create the offsets topic; consumer groups are unavailable",
		})
	case req.CoordinatorType != coordinatorTransaction:
		text := fmt.Sprintf("coordinator type %d is not supported", req.CoordinatorType)
		return h.replyCoordinators(c, req, sameForAll(coordinatorResult{code: errcode.InvalidRequest, text: text}))
	case guard.HasTransactions():
		return h.findCoordinators(c, req, &guard, coordinatorKind{
			authorize: func(id string) bool { return guard.Authorize(acl.Describe, acl.TransactionalID(id)) },
			denied:    coordinatorResult{code: errcode.TransactionalIDNotAllowed, text: request.DenialMessage(acl.Describe, acl.TransactionalIDType)},
			found:     func(id string, term batch.Term) { noteLookup(c, id, term) },
			topic:     metadata.TransactionsTopic,
			creating:  "creating the transaction state topic",
			failure:   "failed to create the transaction state topic; transactions are unavailable",
		})
	case guard.Unconfirmed:
		const text = "the node cannot confirm at the moment whether transactions.enable is set"
		return h.replyCoordinators(c, req, sameForAll(coordinatorResult{code: errcode.CoordinatorNotAvailable, text: text}))
	default:
		return h.rejectTransactions(c, req, &guard)
	}
}

// trustedLookupVersionMax is the version of FindCoordinator that kafkajs sends.
const trustedLookupVersionMax = 2

// noteLookup remembers that the client was told the coordinator of a transactional ID. If this node
// becomes the next one, it can then accept the connection, which kafkajs needs because it never
// retries EndTxn. That relies on the other nodes' knowledge of leaders, so newer clients, which
// retry, are left to reconnect.
func noteLookup(c *request.Call, id string, term batch.Term) {
	if c.Version() <= trustedLookupVersionMax {
		c.Session.Lookup = txn.Lookup{TransactionalID: id, Term: term}
	}
}

// rejectTransactions responds for a cluster without transactions. The error must be fatal: on a
// retriable one, clients would retry for a minute before reporting it.
func (h *Handler) rejectTransactions(c *request.Call, req *kmsg.FindCoordinatorRequest, guard *request.Guard) error {
	if !allowsTransactionalIDs(guard, req) {
		return h.replyCoordinators(c, req, sameForAll(coordinatorResult{code: errcode.TransactionalIDNotAllowed, text: errcode.MsgNoTransactions}))
	}
	brokers := c.Brokers()
	here := slices.IndexFunc(brokers, func(b metadata.Broker) bool { return b.ID == h.Node.NodeID() })
	if c.Version() == 3 && here >= 0 {
		return replySelfAsCoordinator(c, brokers[here])
	}
	return h.replyCoordinators(c, req, sameForAll(coordinatorResult{code: noTransactionsCode(c.Version()), text: errcode.MsgNoTransactions}))
}

// allowsTransactionalIDs reports whether the client may describe all IDs of a request. That only
// selects the error that Kafka would return: the request fails either way.
func allowsTransactionalIDs(guard *request.Guard, req *kmsg.FindCoordinatorRequest) bool {
	denied := func(id string) bool {
		return !guard.Allows(acl.Describe, acl.TransactionalID(id))
	}
	if req.Version < 4 {
		return !denied(req.CoordinatorKey)
	}
	return !slices.ContainsFunc(req.CoordinatorKeys, denied)
}

// coordinatorResult is a coordinator's broker, or an error.
type coordinatorResult struct {
	broker metadata.Broker
	term   batch.Term // in which broker leads
	code   errcode.Code
	text   string
}

func sameForAll(f coordinatorResult) func(string) *coordinatorResult {
	return func(string) *coordinatorResult { return &f }
}

// coordinatorKind is what differs between the keys of a request: consumer groups or transactional
// IDs.
type coordinatorKind struct {
	authorize func(key string) bool
	denied    coordinatorResult
	// found, if not nil, is called for each key whose coordinator is named.
	found func(key string, term batch.Term)
	topic string // has the coordinators' state
	// creating and failure report a panic and an error while the topic is created.
	creating, failure string
}

// findCoordinators returns for each key the leader of its partition of the coordinators' topic. The
// first authorized request creates that topic.
func (h *Handler) findCoordinators(c *request.Call, req *kmsg.FindCoordinatorRequest, guard *request.Guard, kind coordinatorKind) error {
	unconfirmed := coordinatorResult{code: errcode.CoordinatorNotAvailable, text: request.ErrUnconfirmed.Error()}
	var locate func(key string) *coordinatorResult
	return h.replyCoordinators(c, req, func(key string) *coordinatorResult {
		switch authorized := kind.authorize(key); {
		case !authorized && guard.Unconfirmed:
			return &unconfirmed
		case !authorized:
			return &kind.denied
		case locate == nil:
			locate = h.coordinatorLocator(guard.Ctx, c, kind)
		}

		result := locate(key)
		if kind.found != nil && result.code == errcode.None {
			kind.found(key, result.term)
		}
		return result
	})
}

// coordinatorLocator returns a function that finds the coordinator of a key.
func (h *Handler) coordinatorLocator(ctx context.Context, c *request.Call, kind coordinatorKind) func(key string) *coordinatorResult {
	topic, err := h.coordinatorTopic(ctx, kind)
	if err != nil {
		text, _ := errcode.Message(errcode.CoordinatorNotAvailable, err) // coordinatorTopic logs the cause
		return sameForAll(coordinatorResult{code: errcode.CoordinatorNotAvailable, text: text})
	}
	brokers := c.Brokers()
	byPartition := make(map[int32]*coordinatorResult)
	return func(key string) *coordinatorResult {
		partition := coordination.PartitionOf(key, len(topic.Partitions))
		if byPartition[partition] == nil {
			byPartition[partition] = h.coordinatorOf(topic, partition, brokers)
		}
		return byPartition[partition]
	}
}

// coordinatorOf returns the leader of a partition of the coordinators' topic.
func (h *Handler) coordinatorOf(topic *metadata.Topic, partition int32, brokers []metadata.Broker) *coordinatorResult {
	leader := h.Node.Leadership(topic, partition)
	at := slices.IndexFunc(brokers, func(b metadata.Broker) bool { return b.ID == leader.Leader })
	if leader.Ready && at < 0 {
		return &coordinatorResult{code: errcode.CoordinatorNotAvailable, text: fmt.Sprintf("the coordinator, node %d, does not have this listener", leader.Leader)}
	}
	if !leader.Ready {
		return &coordinatorResult{code: errcode.CoordinatorNotAvailable, text: fmt.Sprintf("partition %d of %s has no leader", partition, topic.Name)}
	}
	return &coordinatorResult{broker: brokers[at], term: batch.Term(leader.Epoch)}
}

// coordinatorTopic returns the topic with the coordinators' state, creating it if necessary.
func (h *Handler) coordinatorTopic(ctx context.Context, kind coordinatorKind) (*metadata.Topic, error) {
	defer invariant.NoPanic(kind.creating)

	topic, err := h.Node.InternalTopic(ctx, kind.topic)
	if err != nil {
		if suppressed, ok := h.StorageErrorLog.Allow(h.Now()); ok {
			h.Log.Error(kind.failure, "topic", kind.topic, "error", err, "suppressed", suppressed)
		}
	}
	return topic, err
}

// replyCoordinators responds with one row per key. Before v4 there is a single key and no rows.
func (h *Handler) replyCoordinators(c *request.Call, req *kmsg.FindCoordinatorRequest, find func(key string) *coordinatorResult) error {
	keys := req.CoordinatorKeys
	if c.Version() < 4 {
		keys = []string{req.CoordinatorKey}
	}
	const response, row = 32, 32 // upper bounds on the fixed parts
	size, all := response, make([]*coordinatorResult, len(keys))
	for i, key := range keys {
		all[i] = find(key)
		size += row + len(key) + len(all[i].text) + len(all[i].broker.Host)
	}
	rowAt := func(i int) kmsg.FindCoordinatorResponseCoordinator {
		row := kmsg.NewFindCoordinatorResponseCoordinator()
		row.Key, row.NodeID, row.Host, row.Port = keys[i], all[i].broker.ID, all[i].broker.Host, all[i].broker.Port
		if all[i].code != errcode.None {
			row.ErrorCode, row.ErrorMessage, row.NodeID, row.Port = int16(all[i].code), &all[i].text, -1, -1
		}
		return row
	}
	resp := kmsg.NewPtrFindCoordinatorResponse()
	if c.Version() >= 4 {
		return request.ReplyRows(c, size, resp, &resp.Coordinators, len(keys), rowAt)
	}
	one := rowAt(0)
	resp.ErrorCode, resp.ErrorMessage, resp.NodeID, resp.Host, resp.Port = one.ErrorCode, one.ErrorMessage, one.NodeID, one.Host, one.Port
	return c.Reply(size, func() kmsg.Response { return resp })
}

// noTransactionsCode returns the code that makes a client fail at once and show the message.
// librdkafka (v2) retries for a minute on any code but 53. Java (v4 and later) shows the message
// for other codes, but reports 53 as an authorization failure.
func noTransactionsCode(version int16) errcode.Code {
	if version < 4 {
		return errcode.TransactionalIDNotAllowed
	}
	return errcode.UnsupportedVersion
}

// replySelfAsCoordinator names this node in a v3 response, so that InitProducerId then fails.
// sarama uses v3 and retries any error here for five seconds. Java 2.4 to 2.8 also use v3, and show
// the broker's message in neither case.
func replySelfAsCoordinator(c *request.Call, here metadata.Broker) error {
	const response = 32 // upper bound on the fixed part
	return c.Reply(response+len(here.Host), func() kmsg.Response {
		resp := kmsg.NewPtrFindCoordinatorResponse()
		resp.NodeID, resp.Host, resp.Port = here.ID, here.Host, here.Port
		return resp
	})
}
