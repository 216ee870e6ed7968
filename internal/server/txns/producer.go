package txns

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/coordination"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// ErrOutdatedVersions closes a connection whose ApiVersions response lacked the transaction APIs.
// Clients ask only once per connection, so the producer would fail in its first transaction.
var ErrOutdatedVersions = errors.New("transactions were enabled after the client asked for the API versions")

// InitProducerID handles InitProducerId v0-5 (KIP-98, KIP-360) with a transactional ID, also while
// the cluster has no transactions. It may fail with ErrOutdatedVersions or
// txn.ErrAbandonedConnection.
func (h *Handler) InitProducerID(c *request.Call, req *kmsg.InitProducerIDRequest) error {
	ctx, cancel := h.ChangeContext(c, waitMillisMax)
	defer cancel()
	guard := c.Guard(ctx)

	init := txn.Init{
		TransactionalID: *req.TransactionalID,
		Pair:            pairOf(req.ProducerID, req.ProducerEpoch),
		Timeout:         time.Duration(req.TransactionTimeoutMillis) * time.Millisecond,
		Connection:      c.Connection,
		Located:         c.Session.Lookup.TermFor(*req.TransactionalID),
	}
	if code := checkInit(&guard, init); code != errcode.None {
		return replyInit(c, code, txn.NoPair)
	}

	// A returned error closes the connection. The client then retries on a new one.
	if c.Session.MissedTransactions {
		return ErrOutdatedVersions
	}
	pair, err := h.coordinator.InitProducerID(ctx, init, c.Session.Principal)
	if errors.Is(err, txn.ErrAbandonedConnection) {
		return err
	}

	if code := codeOf(c, &guard, err); code != errcode.None {
		return replyInit(c, code, txn.NoPair)
	}
	return replyInit(c, errcode.None, pair)
}

func replyInit(c *request.Call, code errcode.Code, pair txn.Pair) error {
	resp := kmsg.NewPtrInitProducerIDResponse()
	resp.ErrorCode = int16(code)
	resp.ProducerID = int64(pair.ID)
	resp.ProducerEpoch = int16(pair.Epoch)
	return c.Reply(shortResponseBytes, func() kmsg.Response { return resp })
}

// checkInit returns the code for an InitProducerId request that must not reach the coordinator.
func checkInit(guard *request.Guard, init txn.Init) errcode.Code {
	if init.TransactionalID == "" {
		return errcode.InvalidRequest
	}
	if !guard.HasTransactions() {
		return guard.DenialCode(errcode.TransactionalIDNotAllowed, errcode.CoordinatorNotAvailable)
	}
	if code := guard.TransactionalIDCode(acl.Write, init.TransactionalID); code != errcode.None {
		return code
	}

	// A request has a whole pair or none. Before v3 it has none, which is -1 for both.
	if (init.Pair.ID == -1) != (init.Pair.Epoch == -1) {
		return errcode.InvalidRequest
	}
	return errcode.None
}

// AddPartitionsToTxn handles AddPartitionsToTxn v0-3 (KIP-98). If a partition is unknown or denied,
// the others get OPERATION_NOT_ATTEMPTED. It may fail with txn.ErrAbandonedConnection.
func (h *Handler) AddPartitionsToTxn(c *request.Call, req *kmsg.AddPartitionsToTxnRequest) error {
	ctx, cancel := h.ChangeContext(c, waitMillisMax)
	defer cancel()

	// Adding the ID of a deleted topic would get the records for its successor a fatal error.
	resolver := c.LeasedResolver(ctx)

	add := txn.Add{TransactionalID: req.TransactionalID, Pair: pairOf(req.ProducerID, req.ProducerEpoch)}
	topics := make([]addedTopic, len(req.Topics))
	failed := false
	for i, t := range req.Topics {
		topics[i] = lookUp(&resolver, t)
		for _, p := range t.Partitions {
			failed = failed || topics[i].codeOf(p) != errcode.None
			add.Participants = append(add.Participants, txn.Participant{Topic: topics[i].id, Partition: p})
		}
	}

	// The request adds all of its partitions or none.
	switch {
	case failed && resolver.Unconfirmed:
		// Stale metadata may be the cause, so no partition gets an error that could be fatal.
		return replyAdded(c, req, func(int, int32) errcode.Code { return errcode.CoordinatorLoadInProgress })
	case failed || len(add.Participants) == 0:
		return replyAdded(c, req, func(topic int, partition int32) errcode.Code {
			return cmp.Or(topics[topic].codeOf(partition), errcode.OperationNotAttempted)
		})
	}

	code, err := h.add(ctx, c, &resolver.Guard, add)
	if err != nil {
		return err
	}
	return replyAdded(c, req, func(int, int32) errcode.Code { return code })
}

// replyAdded responds with a code for each partition. codeFor gets the topic's position in the
// request, and the partition.
func replyAdded(c *request.Call, req *kmsg.AddPartitionsToTxnRequest, codeFor func(int, int32) errcode.Code) error {
	const row, partitionRow = 16, 8 // upper bounds on the fixed parts
	size := shortResponseBytes
	for _, t := range req.Topics {
		size += row + len(t.Topic) + partitionRow*len(t.Partitions)
	}

	topicRow := func(i int) kmsg.AddPartitionsToTxnResponseTopic {
		t := &req.Topics[i]
		rows := make([]kmsg.AddPartitionsToTxnResponseTopicPartition, len(t.Partitions))
		for j, p := range t.Partitions {
			rows[j].Partition = p
			rows[j].ErrorCode = int16(codeFor(i, p))
		}
		return kmsg.AddPartitionsToTxnResponseTopic{Topic: t.Topic, Partitions: rows}
	}

	resp := kmsg.NewPtrAddPartitionsToTxnResponse()
	return request.ReplyRows(c, size, resp, &resp.Topics, len(req.Topics), topicRow)
}

// addedTopic is a topic of an AddPartitionsToTxn request. It has no partitions if it is unknown.
type addedTopic struct {
	id         [16]byte
	partitions int
	denied     bool
}

func lookUp(resolver *request.TopicResolver, t kmsg.AddPartitionsToTxnRequestTopic) addedTopic {
	topic := resolver.ByName(t.Topic)
	unknown := func(p int32) bool { return int(p) >= len(topic.Partitions) }
	if topic != nil && slices.ContainsFunc(t.Partitions, unknown) {
		resolver.Confirm() // the partition may just have been created
		topic = resolver.ByName(t.Topic)
	}
	if topic == nil {
		return addedTopic{denied: resolver.Denied}
	}

	// As in Kafka, an internal topic is denied to everyone.
	return addedTopic{id: topic.ID, partitions: len(topic.Partitions), denied: topic.Internal()}
}

// codeOf returns the code for a partition that cannot be added, or else errcode.None.
func (t *addedTopic) codeOf(partition int32) errcode.Code {
	switch {
	case t.denied:
		return errcode.TopicAuthorizationFailed
	case partition < 0 || int(partition) >= t.partitions:
		return errcode.UnknownTopicOrPartition
	}
	return errcode.None
}

// AddOffsetsToTxn handles AddOffsetsToTxn v0-4 (KIP-98). The participant is the consumer group's
// partition of __consumer_offsets, which is created if necessary. It may fail with
// txn.ErrAbandonedConnection.
func (h *Handler) AddOffsetsToTxn(c *request.Call, req *kmsg.AddOffsetsToTxnRequest) error {
	ctx, cancel := h.ChangeContext(c, waitMillisMax)
	defer cancel()

	code, err := h.addOffsets(ctx, c, req)
	if err != nil {
		return err
	}
	return c.Reply(shortResponseBytes, func() kmsg.Response {
		return &kmsg.AddOffsetsToTxnResponse{ErrorCode: int16(code)}
	})
}

func (h *Handler) addOffsets(
	ctx context.Context, c *request.Call, req *kmsg.AddOffsetsToTxnRequest,
) (errcode.Code, error) {
	resolver := c.LeasedResolver(ctx)
	if resolver.Unconfirmed || !resolver.AuthorizeGroup(req.Group) {
		return resolver.DenialCode(errcode.GroupAuthorizationFailed, errcode.CoordinatorLoadInProgress), nil
	}

	topic, err := h.Node.InternalTopic(ctx, metadata.OffsetsTopic)
	if err != nil {
		return errcode.CoordinatorNotAvailable, nil // FindCoordinator logs why the topic cannot be created
	}

	partition := coordination.PartitionOf(req.Group, len(topic.Partitions))
	return h.add(ctx, c, &resolver.Guard, txn.Add{
		TransactionalID: req.TransactionalID,
		Pair:            pairOf(req.ProducerID, req.ProducerEpoch),
		Participants:    []txn.Participant{{Topic: topic.ID, Partition: partition}},
	})
}

// add passes participants to the coordinator, on behalf of the call's connection. Its only error is
// txn.ErrAbandonedConnection.
func (h *Handler) add(ctx context.Context, c *request.Call, guard *request.Guard, add txn.Add) (errcode.Code, error) {
	if add.TransactionalID == "" {
		return errcode.InvalidRequest, nil
	}

	add.Connection = c.Connection
	add.Located = c.Session.Lookup.TermFor(add.TransactionalID)
	err := h.coordinator.AddParticipants(ctx, add)
	if errors.Is(err, txn.ErrAbandonedConnection) {
		return errcode.None, err
	}
	return codeOf(c, guard, err), nil
}

// raiseEpochVersionMin is the first version of EndTxn that raises the epoch (KIP-890).
const raiseEpochVersionMin = 5

// EndTxn handles EndTxn v0-5 (KIP-98, KIP-890). It may fail with txn.ErrAbandonedConnection.
func (h *Handler) EndTxn(c *request.Call, req *kmsg.EndTxnRequest) error {
	resp := kmsg.NewPtrEndTxnResponse()
	if req.TransactionalID == "" {
		resp.ErrorCode = int16(errcode.InvalidRequest)
		return c.Reply(shortResponseBytes, func() kmsg.Response { return resp })
	}

	ctx, cancel := h.ChangeContext(c, waitMillisMax)
	defer cancel()

	// The coordinator responds once its decision is committed, and writes the markers afterward.
	pair, err := h.coordinator.End(ctx, txn.End{
		TransactionalID: req.TransactionalID,
		Pair:            pairOf(req.ProducerID, req.ProducerEpoch),
		Commit:          req.Commit,
		RaiseEpoch:      c.Version() >= raiseEpochVersionMin,
		Connection:      c.Connection,
		Located:         c.Session.Lookup.TermFor(req.TransactionalID),
	})
	if errors.Is(err, txn.ErrAbandonedConnection) {
		return err // closes the connection, and a live client retries on a new one
	}

	guard := c.Guard(ctx)
	resp.ErrorCode = int16(codeOf(c, &guard, err))
	if err == nil {
		resp.ProducerID = int64(pair.ID)
		resp.ProducerEpoch = int16(pair.Epoch)
	}
	return c.Reply(shortResponseBytes, func() kmsg.Response { return resp })
}
