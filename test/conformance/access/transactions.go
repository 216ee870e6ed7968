package main

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// This file builds the requests about transactions, which use partition 0.

const (
	// These have an open transaction with own-topic and other-topic.
	ownTransaction, otherTransaction = "own-transaction", "other-transaction"
	// transactionTimeoutMillis is Kafka's maximum, so that no transaction times out during a run.
	transactionTimeoutMillis = 900_000
)

var transactionalIDs = []string{ownTransaction, "own-unused", otherTransaction}

// producer is a transactional ID with its producer ID and epoch.
type producer struct {
	name  string
	id    int64
	epoch int16
}

func producerOf(name string, resp kmsg.Response) producer {
	init := resp.(*kmsg.InitProducerIDResponse)
	return producer{name, init.ProducerID, init.ProducerEpoch}
}

// plantTransactions creates the transactional IDs with open transactions.
func (f *fixture) plantTransactions() {
	f.do(findCoordinator(1, ownTransaction))
	for _, name := range []string{otherTransaction, ownTransaction} {
		f.planted = producerOf(name, f.do(initProducerID(&name)))
		f.do(f.planted.addPartitions(f.own, f.other))
	}
}

// spareProducer returns a producer with an open transaction, which has own-topic and the offsets of
// all consumer groups. If it may, the caller obtains the producer ID, which OnceMQ lets no other
// user write with.
func (f *fixture) spareProducer() producer {
	if !f.mayChange {
		return f.planted
	}
	name := f.spare(ownTransaction)
	p := producerOf(name, f.askAsCaller(initProducerID(&name)))
	if p.id < 0 {
		p = producerOf(name, f.do(initProducerID(&name)))
	}
	f.do(p.addPartitions(f.own))
	f.do(p.addOffsets(idleGroup))
	return p
}

func (p producer) addPartitions(topics ...topic) kmsg.Request {
	return &kmsg.AddPartitionsToTxnRequest{
		TransactionalID: p.name, ProducerID: p.id, ProducerEpoch: p.epoch,
		Topics: each(topics, func(t topic) kmsg.AddPartitionsToTxnRequestTopic {
			return kmsg.AddPartitionsToTxnRequestTopic{Topic: t.Name, Partitions: firstPartition}
		}),
	}
}

func (p producer) addOffsets(group string) kmsg.Request {
	return &kmsg.AddOffsetsToTxnRequest{TransactionalID: p.name, ProducerID: p.id, ProducerEpoch: p.epoch, Group: group}
}

func (p producer) commit() kmsg.Request {
	return &kmsg.EndTxnRequest{TransactionalID: p.name, ProducerID: p.id, ProducerEpoch: p.epoch, Commit: true}
}

func (p producer) commitOffsets(group string, topics ...topic) kmsg.Request {
	partitions := []kmsg.TxnOffsetCommitRequestTopicPartition{{LeaderEpoch: -1}}
	return &kmsg.TxnOffsetCommitRequest{
		TransactionalID: p.name, ProducerID: p.id, ProducerEpoch: p.epoch, Group: group, Generation: -1,
		Topics: each(topics, func(t topic) kmsg.TxnOffsetCommitRequestTopic {
			return kmsg.TxnOffsetCommitRequestTopic{Topic: t.Name, TopicID: t.ID, Partitions: partitions}
		}),
	}
}

func (p producer) produce(topics ...topic) kmsg.Request {
	b := rawclient.Idempotent(batch.ProducerID(p.id), batch.Epoch(p.epoch), 0, []byte("new"))
	b.Timestamp = time.Now().UnixMilli()
	records := b.Bytes()
	records[rawclient.FieldAttributes+1] |= rawclient.AttributeTransactional
	rawclient.Seal(records)
	req := produce(-1, "", topics...).(*kmsg.ProduceRequest)
	req.TransactionID = &p.name
	for i := range req.Topics {
		req.Topics[i].Partitions[0].Records = records
	}
	return req
}

func describeTransactions(*fixture) kmsg.Request {
	return &kmsg.DescribeTransactionsRequest{TransactionalIDs: transactionalIDs}
}

func listTransactions(*fixture) kmsg.Request { return kmsg.NewPtrListTransactionsRequest() }
