package txnload

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/internal/tools/verify/txnhistory"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

const (
	// transactionTimeout lets a transaction survive a few requests that time out.
	transactionTimeout = 10 * time.Second
	// produceTimeout is how long a leader may wait for its replicas.
	produceTimeout = time.Second
)

// instance is one run of a transactional producer, with its own connections. It has one request in
// flight at a time.
type instance struct {
	client          *workload.Client
	topic           *rawclient.Topic
	transactionalID string
	old             bool // it keeps its epoch, and adds its participants itself

	id        batch.ProducerID // -1 before the first init
	epoch     batch.Epoch
	sequences map[int32]batch.Sequence // the next one, by partition
	added     map[int32]bool           // the partitions that an old instance has added
	attempts  workload.Attempts        // of the last request
}

// call sends a request until it succeeds, fails for good or times out.
func (in *instance) call(ctx context.Context, to workload.Route, req kmsg.Request) (resp kmsg.Response, err error) {
	if resp, in.attempts, err = workload.Call[kmsg.Response](ctx, in.client, to, req); err != nil {
		return nil, fmt.Errorf("%s: %w", kmsg.NameForKey(req.Key()), err)
	}
	return resp, nil
}

func (in *instance) coordinator() workload.Route {
	return workload.TransactionCoordinator(in.transactionalID)
}

// setPair starts an epoch.
func (in *instance) setPair(id int64, epoch int16) {
	in.id, in.epoch = batch.ProducerID(id), batch.Epoch(epoch)
	in.sequences, in.added = make(map[int32]batch.Sequence), make(map[int32]bool)
}

// init aborts any ongoing transaction of the transactional ID, and gets a new epoch. The first call
// fences all other instances. A later call fails if this one was fenced (KIP-360).
func (in *instance) init(ctx context.Context) error {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID, req.TransactionTimeoutMillis = &in.transactionalID, int32(transactionTimeout.Milliseconds())
	req.ProducerID, req.ProducerEpoch = int64(in.id), int16(in.epoch)
	resp, err := in.call(ctx, in.coordinator(), req)
	if r, ok := resp.(*kmsg.InitProducerIDResponse); ok {
		in.setPair(r.ProducerID, r.ProducerEpoch)
	}
	return err
}

// addPartition makes a partition a participant, unless the broker does that or it already is one.
func (in *instance) addPartition(ctx context.Context, partition int32) error {
	if !in.old || in.added[partition] {
		return nil
	}
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch = in.transactionalID, int64(in.id), int16(in.epoch)
	req.Topics = []kmsg.AddPartitionsToTxnRequestTopic{{Topic: in.topic.Name, Partitions: []int32{partition}}}
	in.added[partition] = true
	_, err := in.call(ctx, in.coordinator(), req)
	return err
}

// produce sends one batch, and returns its offset. After an error the instance needs a new epoch.
func (in *instance) produce(ctx context.Context, partition int32, payloads [][]byte) (base batch.Offset, err error) {
	if err := in.addPartition(ctx, partition); err != nil {
		return 0, err
	}
	b := rawclient.Idempotent(in.id, in.epoch, in.sequences[partition], payloads...)
	b.Timestamp = time.Now().UnixMilli()
	in.sequences[partition] = batch.AddSequence(b.Sequence, int32(len(payloads)))
	raw := b.Bytes()
	raw[rawclient.FieldAttributes+1] |= rawclient.AttributeTransactional
	rawclient.Seal(raw)

	req := rawclient.ProduceRequest(0, *in.topic, partition, raw)
	req.TransactionID, req.TimeoutMillis = &in.transactionalID, int32(produceTimeout.Milliseconds())
	resp, err := in.call(ctx, workload.Leader(in.topic.Name, partition), req)
	if err != nil {
		return 0, err
	}
	return batch.Offset(resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0].BaseOffset), nil
}

// addOffsets makes a group's coordinator a participant, unless the broker does that.
func (in *instance) addOffsets(ctx context.Context, group string) error {
	if !in.old {
		return nil
	}
	req := kmsg.NewPtrAddOffsetsToTxnRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Group = in.transactionalID, int64(in.id), int16(in.epoch), group
	_, err := in.call(ctx, in.coordinator(), req)
	return err
}

// sendOffset adds an offset to the transaction, with the transaction's number as its metadata.
// unanswered reports whether an attempt got no response, and so may still arrive.
func (in *instance) sendOffset(ctx context.Context, group string, partition int32, o txnhistory.GroupOffset) (unanswered bool, err error) {
	if err := in.addOffsets(ctx, group); err != nil {
		return false, err
	}
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch = in.transactionalID, int64(in.id), int16(in.epoch)
	req.Group, req.Generation = group, -1
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: in.topic.Name, TopicID: in.topic.ID,
		Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{
			{Partition: partition, Offset: int64(o.Offset), LeaderEpoch: -1, Metadata: new(strconv.Itoa(int(o.By)))},
		}}}
	_, err = in.call(ctx, workload.GroupCoordinator(group), req)
	return in.attempts.Unanswered > 0, err
}

// end commits or aborts the transaction.
func (in *instance) end(ctx context.Context, commit bool) error {
	req := kmsg.NewPtrEndTxnRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Commit = in.transactionalID, int64(in.id), int16(in.epoch), commit
	clear(in.added)
	resp, err := in.call(ctx, in.coordinator(), req)
	if r, ok := resp.(*kmsg.EndTxnResponse); ok && !in.old {
		in.setPair(r.ProducerID, r.ProducerEpoch)
	}
	return err
}
