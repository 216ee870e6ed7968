package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// producersMax limits the producers in one response, unless a single partition has more.
const producersMax = 250_000

var msgTooManyProducers = fmt.Sprintf("a response holds at most %d producers: request fewer partitions at a time", producersMax)

// confirmTimePerPartition extends request.ConfirmTimeout, since only request.ParallelMax partitions
// are confirmed at a time. With 100,000 partitions the total stays below the clients' 30 s.
const confirmTimePerPartition = 200 * time.Microsecond

// DescribeProducers handles DescribeProducers v0 (KIP-664). It returns the producer state of this
// node's replicas, with the first offsets of open transactions. OnceMQ's clients can also request
// each producer's recent batches (wire.ProducerWindow), and only some producers
// (wire.ProducerRange). They want the current state, so a follower rejects a request for batches
// with NOT_LEADER_OR_FOLLOWER. So it does with a wire.KeyCoverageRequest.
func (h *Handler) DescribeProducers(c *request.Call, req *kmsg.DescribeProducersRequest) error {
	partitions := 0
	for i := range req.Topics {
		partitions += len(req.Topics[i].Partitions)
	}
	ctx, cancel := context.WithTimeout(c.Ctx, request.ConfirmTimeout+time.Duration(partitions)*confirmTimePerPartition)
	defer cancel()
	find := c.Resolver(ctx)
	// upper bounds on the fixed parts; a partition's includes the message of an error in row
	const response, topic, partition, producer = 16, 16, 128 + wire.ProducerCountBytes, 40
	size, bytes, only := response, producer, wire.RequestedProducerRange(req)
	windows := wire.RequestsProducerWindows(req)
	if windows {
		bytes += wire.ProducerWindowBytes
	}
	requested := make([]producerQuery, 0, partitions)
	for i := range req.Topics {
		found := find.ByName(req.Topics[i].Topic)
		size += topic + len(req.Topics[i].Topic)
		q := producerQuery{topic: found, code: find.Failure(found, errcode.NotLeaderOrFollower), only: only}

		keys, wantsKeys := wire.RequestedKeyCoverage(&req.Topics[i])
		var coverage coverageQuery
		if keys.Learn && found != nil {
			q.code, q.text = find.CheckWriter(found, true, errcode.NotLeaderOrFollower)
			coverage.fence = h.Fence(found.ID)
		}

		for j, index := range req.Topics[i].Partitions {
			q.index = index
			if wantsKeys {
				coverage.from = keys.From[j]
				q.keys = new(coverage)
				size += wire.KeyCoverageBytes
			}
			requested = append(requested, q)
		}
	}
	request.ParallelReads(len(requested), func(i int) {
		requested[i].find(ctx, h, windows || requested[i].keys != nil)
		requested[i].findCoverage(ctx, h)
	})
	producers := 0
	for i := range requested {
		if producers > 0 && producers+requested[i].producers > producersMax {
			requested[i].reject(errcode.InvalidRequest, msgTooManyProducers)
		}
		producers += requested[i].producers
		size += partition + len(requested[i].text) + requested[i].producers*bytes
	}
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrDescribeProducersResponse()
		resp.Topics = make([]kmsg.DescribeProducersResponseTopic, len(req.Topics))
		for i := range req.Topics {
			topic := &resp.Topics[i]
			topic.Topic = req.Topics[i].Topic
			topic.Partitions = make([]kmsg.DescribeProducersResponseTopicPartition, len(req.Topics[i].Partitions))
			for j := range topic.Partitions {
				topic.Partitions[j] = requested[j].row(ctx, h, windows)
				requested[j].keys.addTo(&topic.Partitions[j])
			}
			requested = requested[len(topic.Partitions):]
		}
		return resp
	})
}

// producerQuery is the request to describe one partition's producers.
type producerQuery struct {
	topic     *metadata.Topic // nil if not found
	index     int32
	only      *wire.ProducerRange // nil for all producers
	keys      *coverageQuery      // nil unless requested
	replica   request.Partition
	known     int // approximate count of all producers
	producers int // approximate count of those in the response
	code      errcode.Code
	text      string
}

func (a *producerQuery) reject(c errcode.Code, text string) { a.code, a.text, a.producers = c, text, 0 }

// countsOnly reports whether an estimate of the number of producers suffices. That wakes no Raft
// group, so a client can ask for all partitions of a wide topic.
func (a *producerQuery) countsOnly() bool { return a.only != nil && a.only.Limit == 0 }

// find resolves the partition. A leader confirms its leadership, since clients would take a deposed
// leader's stale producer state for the current one.
func (a *producerQuery) find(ctx context.Context, h *Handler, leaderOnly bool) {
	if a.text != "" { // the client may not change the topic
		return
	}
	if a.code != errcode.None { // the topic was not found but may exist
		a.text = errcode.MsgTopicUnconfirmed
		if a.code == errcode.TopicAuthorizationFailed {
			a.text = request.DenialMessage(acl.Read, acl.TopicType)
		}
		return
	}
	replica, status, code := h.LeaderPartition(a.topic, a.index, -1)
	switch {
	case status.Following && !leaderOnly:
		code = errcode.None
	case code == errcode.None && (!a.countsOnly() || a.keys != nil):
		status, code = h.ConfirmLeader(ctx, replica, a.topic, a.index, -1)
	}
	a.replica, a.known, a.producers = replica, status.Producers, status.Producers+status.OpenTransactions
	if a.only != nil {
		from, to := a.only.Bounds(a.known)
		a.producers = to - from
	}
	switch code {
	case errcode.None:
	case errcode.NotLeaderOrFollower:
		a.reject(code, "broker is not the leader of the partition")
	case errcode.UnknownTopicOrPartition:
		a.reject(code, "partition does not exist")
	default:
		a.reject(code, "partition is offline")
	}
}

func (a *producerQuery) row(ctx context.Context, h *Handler, windows bool) kmsg.DescribeProducersResponseTopicPartition {
	row := kmsg.NewDescribeProducersResponseTopicPartition()
	row.Partition = a.index
	var state partition.Producers
	var open []txn.Open
	if a.code == errcode.None && a.countsOnly() {
		wire.SetProducerCount(&row, a.known)
		return row
	}
	if a.code == errcode.None {
		var err error
		if state, err = a.replica.Producers(ctx); err == nil && a.replica.Status().OpenTransactions > 0 {
			open, err = a.replica.OpenTransactions(ctx)
		}
		if err != nil {
			code := errcode.OfRead(err)
			a.reject(code, h.ErrorMessage(code, err))
		}
	}
	if a.code != errcode.None {
		row.ErrorCode, row.ErrorMessage = int16(a.code), &a.text
		return row
	}
	if a.only != nil {
		wire.SetProducerCount(&row, len(state.List))
		from, to := a.only.Bounds(len(state.List))
		state.List = state.List[from:to]
	}
	row.ActiveProducers = make([]activeProducer, len(state.List))
	var details []byte
	now := h.Now() // log time falls behind it with every restart and failover
	for i := range state.List {
		r := &state.List[i]
		p := kmsg.NewDescribeProducersResponseTopicPartitionActiveProducer()
		p.ProducerID, p.ProducerEpoch, p.CoordinatorEpoch = int64(r.ID), int32(r.Epoch()), -1
		idle := time.Duration(r.Idle(state.LogTime)) * time.Millisecond
		p.LastSequence, p.LastTimestamp = int32(r.LastSequence()), now.Add(-idle).UnixMilli()
		row.ActiveProducers[i] = p
		if windows {
			details = appendWindow(details, r, idle)
		}
	}
	if windows {
		wire.SetProducerWindows(&row, details)
	}
	row.ActiveProducers = addTransactions(row.ActiveProducers, open, !windows && a.only == nil)
	return row
}

type activeProducer = kmsg.DescribeProducersResponseTopicPartitionActiveProducer

// addTransactions adds open transactions to their producers, which ascend by ID. The producer state
// lacks the epoch of a transaction that has no batch yet, or even its producer. With extend, the
// result describes those too. OnceMQ's extensions describe exactly the producer state.
func addTransactions(producers []activeProducer, open []txn.Open, extend bool) []activeProducer {
	known := len(producers)
	byID := func(a, b activeProducer) int { return cmp.Compare(a.ProducerID, b.ProducerID) }
	for _, o := range open {
		empty := activeProducer{
			ProducerID: int64(o.ID), ProducerEpoch: int32(o.Epoch), LastSequence: -1, LastTimestamp: -1, CoordinatorEpoch: -1,
			CurrentTxnStartOffset: int64(o.FirstOffset),
		}
		switch i, found := slices.BinarySearchFunc(producers[:known], empty, byID); {
		case found && extend && producers[i].ProducerEpoch < empty.ProducerEpoch:
			empty.LastTimestamp = producers[i].LastTimestamp
			producers[i] = empty
		case found:
			producers[i].CurrentTxnStartOffset = empty.CurrentTxnStartOffset
		case extend:
			producers = append(producers, empty)
		}
	}
	if len(producers) > known {
		slices.SortFunc(producers, byID)
	}
	return producers
}

// appendWindow appends a producer's recent batches and its idle time.
func appendWindow(dst []byte, r *dedupe.ProducerState, idle time.Duration) []byte {
	var batches [wire.WindowMax]wire.WindowBatch
	for i := range r.Batches() {
		batches[i].First, batches[i].Last, batches[i].Base = r.Batch(i)
	}
	w := wire.ProducerWindow{Idle: idle, Batches: batches[:r.Batches()]}
	return w.AppendTo(dst)
}
