package main

import (
	"cmp"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/test/compat"
)

// invoices is enough records to fill a segment of each partition, so that some keys are in key runs.
const invoices = 24

// fillVersion3 writes what came with cluster version 3.
func (w *workload) fillVersion3() {
	w.manifest.Version3 = &compat.Version3Data{}
	w.fillInvoices()
	w.fillLedger()
}

// createUnlistedTopic creates a topic that is not among the manifest's Topics.
func (w *workload) createUnlistedTopic(name string, partitions int32, configs map[string]string) {
	w.createTopic(name, partitions, -1, configs)
	delete(w.manifest.Topics, name)
}

// fillInvoices leaves idempotency keys with topic scope, and a dead letter.
func (w *workload) fillInvoices() {
	data := w.manifest.Version3
	w.createUnlistedTopic(compat.KeyedTopic, 2, map[string]string{
		"dedup.by": "header", "dedup.scope": "topic", "dedup.conflict": "dead-letter", "dedup.header.match": "ignore-case",
	})

	for i := range int32(invoices) {
		invoice := compat.Invoice{Key: fmt.Sprint("invoice-", i), Value: fmt.Sprint(i, ".00"), Partition: i % 2}
		w.do("send an invoice", func() error { return w.client.SendInvoice(w.ctx, invoice, time.Now()) })
		data.Invoices = append(data.Invoices, invoice)
	}

	conflict := compat.Invoice{Key: "invoice-0", Value: "999.00", Partition: 1}
	w.do("send a conflict", func() error { return w.client.SendInvoice(w.ctx, conflict, time.Now()) })
	data.DeadLetters = []string{conflict.Value}
}

// fillLedger leaves committed and aborted transactions, and then an open one. Each has a record in
// both partitions, and an offset.
func (w *workload) fillLedger() {
	data := w.manifest.Version3
	w.setBrokerConfig("", "transactions.enable", "true")
	w.createUnlistedTopic(compat.TransactionalTopic, 2, nil)

	w.do("run transactions", func() error {
		cl, err := w.client.NewKafkaClient(kgo.TransactionalID(compat.TransactionalID), kgo.TransactionTimeout(10*time.Minute))
		if err != nil {
			return err
		}
		defer cl.Close()

		const ended = 8
		for offset := range int64(ended) {
			values, err := w.writeTransaction(cl, offset)
			commit := offset%2 == 0
			if err = cmp.Or(err, cl.EndTransaction(w.ctx, kgo.TransactionEndTry(commit))); err != nil {
				return err
			}
			if commit {
				data.Committed = append(data.Committed, values...)
				w.noteCommit(compat.TransactionalGroup, compat.TransactionalTopic, 0, compat.Commit{Offset: offset, LeaderEpoch: -1})
			}
		}

		data.Open.Offset = ended
		if data.Open.Values, err = w.writeTransaction(cl, ended); err != nil {
			return err
		}
		data.Open.ProducerID, data.Open.Epoch, err = cl.ProducerID(w.ctx)
		return err
	})
}

// writeTransaction begins a transaction, and returns the values that it has written to it.
func (w *workload) writeTransaction(cl *kgo.Client, offset int64) (values []string, _ error) {
	if err := cl.BeginTransaction(); err != nil {
		return nil, err
	}
	for partition := range int32(2) {
		value := fmt.Sprintf("transaction %d in partition %d", offset, partition)
		record := &kgo.Record{Topic: compat.TransactionalTopic, Partition: partition, Value: []byte(value)}
		if err := cl.ProduceSync(w.ctx, record).FirstErr(); err != nil {
			return nil, err
		}
		values = append(values, value)
	}

	id, epoch, err := cl.ProducerID(w.ctx)
	if err != nil {
		return nil, err
	}
	return values, compat.Retry(w.ctx, func() error { return w.commitInTransaction(cl, id, epoch, offset) })
}

func (w *workload) commitInTransaction(cl *kgo.Client, id int64, epoch int16, offset int64) error {
	add := &kmsg.AddOffsetsToTxnRequest{TransactionalID: compat.TransactionalID, ProducerID: id, ProducerEpoch: epoch, Group: compat.TransactionalGroup}
	added, err := add.RequestWith(w.ctx, cl)
	if err != nil || added.ErrorCode != 0 {
		return cmp.Or(err, kerr.ErrorForCode(added.ErrorCode))
	}

	commit := &kmsg.TxnOffsetCommitRequest{
		TransactionalID: compat.TransactionalID, ProducerID: id, ProducerEpoch: epoch, Group: compat.TransactionalGroup, Generation: -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{{
			Topic:      compat.TransactionalTopic,
			Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}},
		}},
	}
	committed, err := commit.RequestWith(w.ctx, cl)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(committed.Topics[0].Partitions[0].ErrorCode)
}
