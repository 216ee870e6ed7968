package txnload

import (
	"context"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/internal/tools/verify/txnhistory"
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
	*client
	transactionalID string
	old             bool // it keeps its epoch, and adds its participants itself

	id        batch.ProducerID // -1 before the first init
	epoch     batch.Epoch
	sequences map[int32]batch.Sequence // the next one, by partition
	added     map[int32]bool           // the partitions that an old instance has added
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
	return in.call(ctx, kmsg.InitProducerID, transactionCoordinator(in.transactionalID), func(b *kgo.Broker) error {
		resp, err := req.RequestWith(ctx, b)
		if err != nil {
			return err
		}
		if resp.ErrorCode == 0 {
			in.setPair(resp.ProducerID, resp.ProducerEpoch)
		}
		return kerr.ErrorForCode(resp.ErrorCode)
	})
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
	return in.call(ctx, kmsg.AddPartitionsToTxn, transactionCoordinator(in.transactionalID), func(b *kgo.Broker) error {
		resp, err := req.RequestWith(ctx, b)
		switch {
		case err != nil:
			return err
		case len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1:
			return errNoResult
		}
		return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	})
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
	err = in.call(ctx, kmsg.Produce, leaderOf(partition), func(b *kgo.Broker) error {
		req := rawclient.ProduceRequest(0, in.topic, partition, raw)
		req.TransactionID, req.TimeoutMillis = &in.transactionalID, int32(produceTimeout.Milliseconds())
		resp, err := req.RequestWith(ctx, b)
		switch {
		case err != nil:
			return err
		case len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1:
			return errNoResult
		}
		base = batch.Offset(resp.Topics[0].Partitions[0].BaseOffset)
		return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	})
	return base, err
}

// addOffsets makes a group's coordinator a participant, unless the broker does that.
func (in *instance) addOffsets(ctx context.Context, group string) error {
	if !in.old {
		return nil
	}
	req := kmsg.NewPtrAddOffsetsToTxnRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Group = in.transactionalID, int64(in.id), int16(in.epoch), group
	return in.call(ctx, kmsg.AddOffsetsToTxn, transactionCoordinator(in.transactionalID), func(b *kgo.Broker) error {
		resp, err := req.RequestWith(ctx, b)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(resp.ErrorCode)
	})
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
	err = in.call(ctx, kmsg.TxnOffsetCommit, groupCoordinator(group), func(b *kgo.Broker) error {
		resp, err := req.RequestWith(ctx, b)
		switch {
		case err != nil:
			unanswered = true
			return err
		case len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1:
			return errNoResult
		}
		return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	})
	return unanswered, err
}

// end commits or aborts the transaction.
func (in *instance) end(ctx context.Context, commit bool) error {
	req := kmsg.NewPtrEndTxnRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Commit = in.transactionalID, int64(in.id), int16(in.epoch), commit
	clear(in.added)
	return in.call(ctx, kmsg.EndTxn, transactionCoordinator(in.transactionalID), func(b *kgo.Broker) error {
		resp, err := req.RequestWith(ctx, b)
		if err != nil {
			return err
		}
		if resp.ErrorCode == 0 && !in.old {
			in.setPair(resp.ProducerID, resp.ProducerEpoch)
		}
		return kerr.ErrorForCode(resp.ErrorCode)
	})
}
