//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	// txnBackoff is the client's pause before any retry, such as after CONCURRENT_TRANSACTIONS. The
	// default of 20 ms would be most of Kafka's latency with the old protocol.
	txnBackoff = time.Millisecond
	// txnSamplesMin is the least number of latencies in a median, however short the run.
	txnSamplesMin = 7
)

// txnLoad is what one producer repeats without a pause.
type txnLoad struct {
	name                        string
	transactional, old, offsets bool
}

var (
	plainProduce   = txnLoad{name: "produce"}
	newProtocol    = txnLoad{name: "new", transactional: true}
	newWithOffsets = txnLoad{name: "new, offsets", transactional: true, offsets: true}
	oldProtocol    = txnLoad{name: "old", transactional: true, old: true}
	oldWithOffsets = txnLoad{name: "old, offsets", transactional: true, old: true, offsets: true}

	txnLoads = []txnLoad{plainProduce, newProtocol, newWithOffsets, oldProtocol, oldWithOffsets}
)

// on returns the subject of the load on a broker.
func (l txnLoad) on(broker string) string { return broker + ": " + l.name }

// latencies runs each of txnLoads for the given time. The coordinators are on the partition's
// leader, or with remote both on the next node, if there is one.
func (p benchPartition) latencies(ctx context.Context, remote bool, each time.Duration) (map[txnLoad]sample, error) {
	got := map[txnLoad]sample{}
	for _, l := range txnLoads {
		err := p.withProducer(ctx, l, remote, func(ctx context.Context, w *txnProducer) error {
			var whole, ends []float64
			// The first connects, and the second is the first to follow another.
			const unmeasured = 2
			for until := time.Now().Add(each); len(whole) < unmeasured+txnSamplesMin || time.Now().Before(until); {
				started := time.Now()
				end, err := w.write(ctx, 1)
				if err != nil {
					return err
				}
				whole, ends = append(whole, millis(time.Since(started))), append(ends, millis(end))
			}
			if got[l] = (sample{p50: median(whole[unmeasured:])}); l.transactional {
				got[l][endP50] = median(ends[unmeasured:])
			}
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("%s: %w", l.name, err)
		}
	}
	return got, nil
}

// txnProducer is a franz-go client that sends a txnLoad to a partition.
type txnProducer struct {
	txnLoad
	benchPartition
	client    *kgo.Client
	id, group string
	offset    int64
}

// withProducer calls f with a new producer. It fails if the client used the wrong protocol.
func (p benchPartition) withProducer(ctx context.Context, l txnLoad, remote bool, f func(context.Context, *txnProducer) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, awaitTimeout)
	defer cancel()
	w := &txnProducer{txnLoad: l, benchPartition: p}
	options := []kgo.Opt{
		kgo.DefaultProduceTopic(p.topic.Name), kgo.ProducerLinger(0),
		kgo.ConcurrentTransactionsBackoff(txnBackoff), kgo.RetryBackoffFn(func(int) time.Duration { return txnBackoff }),
		kgo.RequestRetries(math.MaxInt32), kgo.MetadataMinAge(10 * time.Millisecond),
	}
	if l.transactional {
		const groupKey, transactionKey = 0, 1
		if w.id, err = p.keyFor(ctx, transactionKey, remote); err != nil {
			return err
		}
		if w.group, err = p.keyFor(ctx, groupKey, remote); err != nil {
			return err
		}
		options = append(options, kgo.TransactionalID(w.id))
	}
	if l.old {
		versions := kversion.V3_9_0()
		versions.SetMaxKeyVersion(int16(kmsg.AddPartitionsToTxn), 3) // later ones are for brokers
		options = append(options, kgo.MaxVersions(versions))
	}
	if w.client, err = p.cluster.newClient(options...); err != nil {
		return err
	}
	defer w.client.Close()
	id, epoch, err := w.client.ProducerID(ctx)
	if err == nil {
		err = f(ctx, w)
	}
	if err != nil {
		return err
	}
	lastID, lastEpoch, err := w.client.ProducerID(ctx)
	if raised, want := lastID != id || lastEpoch != epoch, l.transactional && !l.old; err == nil && raised != want {
		return fmt.Errorf("wrong protocol: the producer's epoch went from %d to %d", epoch, lastEpoch)
	}
	return err
}

// keyFor returns a transactional ID or group ID that the partition's leader coordinates, or with
// remote one that the next node coordinates.
func (p benchPartition) keyFor(ctx context.Context, keyType int8, remote bool) (key string, err error) {
	c, err := p.leader.dial()
	if err != nil {
		return "", err
	}
	defer func() { _ = c.Close() }()
	node := p.leaderID
	if remote {
		node = node%int32(len(p.cluster.addrs)) + 1
	}
	req := &kmsg.FindCoordinatorRequest{Version: 4, CoordinatorType: keyType}
	for i := range 30 {
		req.CoordinatorKeys = append(req.CoordinatorKeys, fmt.Sprint("bench-", i))
	}
	err = await(ctx, fmt.Sprint("a coordinator on node ", node), scrapeInterval, func() (bool, error) {
		resp, err := rawclient.Roundtrip[*kmsg.FindCoordinatorResponse](c, req)
		if err != nil {
			return false, err
		}
		for _, found := range resp.Coordinators {
			if found.ErrorCode == 0 && found.NodeID == node {
				key = found.Key
			}
		}
		return key != "", nil
	})
	return key, err
}

// write produces records, in one transaction if the load has them, and returns the latency of
// EndTxn.
func (w *txnProducer) write(ctx context.Context, count int) (end time.Duration, err error) {
	records := make([]*kgo.Record, count)
	for i := range records {
		records[i] = &kgo.Record{Value: make([]byte, recordBytes)}
	}
	if !w.transactional {
		return 0, w.client.ProduceSync(ctx, records...).FirstErr()
	}
	if err = w.client.BeginTransaction(); err == nil {
		err = w.client.ProduceSync(ctx, records...).FirstErr()
	}
	if err == nil && w.offsets {
		err = w.commitOffset(ctx)
	}
	if err != nil {
		return 0, err
	}
	started := time.Now()
	err = w.client.EndTransaction(ctx, kgo.TryCommit)
	return time.Since(started), err
}

// commitOffset adds an offset to the transaction. franz-go does that only for a member of a
// consumer group, whose fetches would be part of the measurement.
func (w *txnProducer) commitOffset(ctx context.Context) error {
	id, epoch, err := w.client.ProducerID(ctx)
	if err != nil {
		return err
	}
	if w.old {
		add := &kmsg.AddOffsetsToTxnRequest{TransactionalID: w.id, ProducerID: id, ProducerEpoch: epoch, Group: w.group}
		resp, err := add.RequestWith(ctx, w.client)
		if err == nil {
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
		if err != nil {
			return fmt.Errorf("add offsets to the transaction: %w", err)
		}
	}
	w.offset++
	partition := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	partition.Offset = w.offset
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Group = w.id, id, epoch, w.group
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: w.topic.Name, TopicID: w.topic.ID, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{partition}}}
	return await(ctx, "the offset commit", txnBackoff, func() (bool, error) {
		resp, err := req.RequestWith(ctx, w.client)
		if err != nil {
			return false, err
		}
		err = kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
		if kerr.IsRetriable(err) || errors.Is(err, kerr.ConcurrentTransactions) {
			return false, nil
		}
		return true, err
	})
}
