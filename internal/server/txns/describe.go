package txns

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

const (
	// stateBytesMax limits the coordinator's state in one response, which also repeats up to 32 MiB
	// of the request. librdkafka and franz-go reject responses above about 100 MB.
	stateBytesMax = 48 << 20
	// smallStateBytes is how much state a request may gather without Handler.largeRead.
	smallStateBytes = 64 << 10
)

// awaitLargeRead waits for Handler.largeRead, unless the connection or the server ends first. The
// caller must release it once its response is encoded.
func (h *Handler) awaitLargeRead(c *request.Call) (memlimit.Reservation, bool) {
	held, ok := h.largeRead.Reserve(1, c.Aborted, c.Stopping)
	c.Holdings.Add(held)
	return held, ok
}

type describedID = kmsg.DescribeTransactionsResponseTransactionState

// DescribeTransactions handles DescribeTransactions v0 (KIP-664). Once the response is full, the
// remaining IDs get a retriable error.
func (h *Handler) DescribeTransactions(c *request.Call, req *kmsg.DescribeTransactionsRequest) error {
	ctx, cancel := h.ChangeContext(c, waitMillisMax)
	defer cancel()
	guard := c.Guard(ctx)

	const row, topicRow = 48, 8 // upper bounds on the fixed parts
	size := shortResponseBytes
	state := 0 // the bytes that the coordinator has added
	large := false

	rows := make([]describedID, len(req.TransactionalIDs))
	for i, id := range req.TransactionalIDs {
		// A short ID can have thousands of participants, so only one request at a time may go on
		// from here.
		if state > smallStateBytes && !large {
			held, ok := h.awaitLargeRead(c)
			defer held.Release()
			large = true
			if !ok {
				cancel() // the remaining IDs get a retriable error
			}
		}

		code := errcode.CoordinatorLoadInProgress
		if state < stateBytesMax && ctx.Err() == nil {
			rows[i], code = h.describe(ctx, c, &guard, id)
		}
		rows[i].TransactionalID = id
		rows[i].ErrorCode = int16(code)

		size += row + len(id)
		for _, t := range rows[i].Topics {
			state += topicRow + len(t.Topic) + 4*len(t.Partitions)
		}
	}

	resp := kmsg.NewPtrDescribeTransactionsResponse()
	rowAt := func(i int) describedID { return rows[i] }
	return request.ReplyRows(c, size+state, resp, &resp.TransactionStates, len(rows), rowAt)
}

func (h *Handler) describe(
	ctx context.Context, c *request.Call, guard *request.Guard, id string,
) (describedID, errcode.Code) {
	if code := guard.TransactionalIDCode(acl.Describe, id); code != errcode.None {
		return describedID{}, code
	}
	if id == "" {
		return describedID{}, errcode.InvalidRequest
	}

	d, err := h.coordinator.Describe(ctx, id)
	if err != nil {
		return describedID{}, codeOf(c, guard, err)
	}
	return describedID{
		State:          string(d.State),
		TimeoutMillis:  int32(d.Timeout.Milliseconds()),
		StartTimestamp: d.Started,
		ProducerID:     int64(d.Pair.ID),
		ProducerEpoch:  int16(d.Pair.Epoch),
		Topics:         topicsOf(guard, d.Participants),
	}, errcode.None
}

type describedTopic = kmsg.DescribeTransactionsResponseTransactionStateTopic

// topicsOf returns the participants in the order of topic names and partitions. It leaves out
// deleted topics, and those that the client may not describe.
func topicsOf(guard *request.Guard, participants []txn.Participant) []describedTopic {
	partitions := make(map[[16]byte][]int32)
	for _, p := range participants {
		partitions[p.Topic] = append(partitions[p.Topic], p.Partition)
	}

	var topics []describedTopic
	for id, indexes := range partitions {
		topic, ok := guard.View.ByID(id)
		if !ok {
			guard.Confirm() // the topic may just have been created
			topic, ok = guard.View.ByID(id)
		}
		if ok && guard.ListsTopic(topic.Name) {
			slices.Sort(indexes)
			topics = append(topics, describedTopic{Topic: topic.Name, Partitions: indexes})
		}
	}

	slices.SortFunc(topics, func(a, b describedTopic) int { return cmp.Compare(a.Topic, b.Topic) })
	return topics
}
