//go:build integration

package compat_test

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/test/compat"
)

const deadLetterTopic = "__dedup_conflicts"

// readCommitted returns the sorted values of a topic's committed records. It waits until all
// transactions have ended.
func (c checker) readCommitted(topic string) (values []string) {
	var ends kadm.ListedOffsets
	c.must("list the offsets of "+topic, func() (err error) {
		if ends, err = c.client.Admin.ListEndOffsets(c.ctx, topic); err != nil || ends.Error() != nil {
			return cmp.Or(err, ends.Error())
		}
		return nil
	})
	unread := map[int32]int64{}
	ends.Each(func(o kadm.ListedOffset) {
		if o.Offset > 0 {
			unread[o.Partition] = o.Offset
		}
	})

	cl, err := c.client.NewKafkaClient(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords())
	if err != nil {
		c.Fatal(err)
	}
	defer cl.Close()
	for len(unread) > 0 {
		for r := range cl.PollFetches(c.ctx).RecordsAll() {
			if !r.Attrs.IsControl() {
				values = append(values, string(r.Value))
			}
			if r.Offset+1 >= unread[r.Partition] {
				delete(unread, r.Partition)
			}
		}
		if c.ctx.Err() != nil {
			c.Fatalf("%s: the partitions never reached these offsets: %v", topic, unread)
		}
	}
	return slices.Sorted(slices.Values(values))
}

// checkInvoices sends every invoice again, to both partitions, and one with each of the given
// values. Only those may become dead letters, and nothing may be stored.
func (c checker) checkInvoices(conflicts ...string) {
	data := c.want.Version3
	var resends []compat.Invoice
	var stored []string
	for _, invoice := range data.Invoices {
		resends = append(resends, invoice, compat.Invoice{Key: invoice.Key, Value: invoice.Value, Partition: 1 - invoice.Partition})
		stored = append(stored, invoice.Value)
	}
	for _, value := range conflicts {
		resends = append(resends, compat.Invoice{Key: data.Invoices[0].Key, Value: value})
	}

	for _, invoice := range resends {
		c.must("resend "+invoice.Key, func() error { return c.client.SendInvoice(c.ctx, invoice, c.want.StoppedAt) })
	}

	c.equal("invoices", c.readCommitted(compat.KeyedTopic), slices.Sorted(slices.Values(stored)))
	c.equal("dead letters", c.readCommitted(deadLetterTopic), slices.Sorted(slices.Values(slices.Concat(data.DeadLetters, conflicts))))
}

// checkTransactions commits the open transaction, unless a restore has aborted it.
func (c checker) checkTransactions(restored bool) {
	data := c.want.Version3
	wantValues, wantOffset := data.Committed, c.want.Groups[compat.TransactionalGroup][compat.TransactionalTopic+"/0"].Offset
	if !restored {
		c.commitOpenTransaction(data.Open)
		wantValues, wantOffset = slices.Concat(wantValues, data.Open.Values), data.Open.Offset
	}

	var offsets kadm.OffsetResponses
	c.must("fetch the stable offsets", func() (err error) {
		offsets, err = c.client.Admin.FetchOffsets(kadm.RequireStable(c.ctx), compat.TransactionalGroup)
		return cmp.Or(err, offsets.Error())
	})
	c.equal("offset after the open transaction", offsets[compat.TransactionalTopic][0].At, wantOffset)

	c.must("wait for the markers", func() error {
		stable, err := c.client.Admin.ListCommittedOffsets(c.ctx, compat.TransactionalTopic)
		for partition, last := range stable[compat.TransactionalTopic] {
			if _, end, _ := c.client.Offsets(c.ctx, compat.TransactionalTopic, partition); last.Offset != end {
				return kerr.UnstableOffsetCommit
			}
		}
		return err
	})
	c.equal("committed records", c.readCommitted(compat.TransactionalTopic), slices.Sorted(slices.Values(wantValues)))
}

func (c checker) commitOpenTransaction(open compat.OpenTransaction) {
	cl, err := c.client.NewKafkaClient()
	if err != nil {
		c.Fatal(err)
	}
	defer cl.Close()

	c.must("commit the open transaction", func() error {
		req := &kmsg.EndTxnRequest{TransactionalID: compat.TransactionalID, ProducerID: open.ProducerID, ProducerEpoch: open.Epoch, Commit: true}
		resp, err := req.RequestWith(c.ctx, cl)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(resp.ErrorCode)
	})
}
