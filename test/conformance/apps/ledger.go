package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
)

const (
	paymentsTopic = "payments"
	balancesTopic = "balances" // compacted
	stampedTopic  = "stamped"  // with LogAppendTime
	highTopic     = "high"     // starts at highOffset
	drainedGroup  = "billing"  // has read everything at the cut-over

	// highOffset does not fit in 32 bits, and takes more than two fillers.
	highOffset = 5_000_000_000
	// trimmedOffset is the log start offset of partition 0 of paymentsTopic, within its first batch.
	trimmedOffset = 1
	// ledgerID is the prefix of the ledger's transactional IDs.
	ledgerID = "ledger-"
	// roundInterval is the pause after each round.
	roundInterval = 200 * time.Millisecond
	// abortedValue is the value of every aborted record.
	abortedValue = "aborted"
)

// ledgerTopics returns the ledger's topics, with whether they are compacted.
func ledgerTopics() map[string]bool {
	return map[string]bool{paymentsTopic: false, balancesTopic: true, stampedTopic: false, highTopic: false}
}

// ledgerCodecs are in the order of their numbers.
var ledgerCodecs = []kgo.CompressionCodec{
	kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(),
}

// A ledger writes every kind of record to Apache Kafka until it is stopped. It goes on after an
// error, because the copy is compared with what Kafka has, whatever that is.
type ledger struct {
	kafka     *cluster
	producers []*kgo.Client // one for each codec, created on first use
	cancel    context.CancelFunc
	running   sync.WaitGroup

	mu      sync.Mutex
	rounds  int // that have succeeded
	failure error
}

func startLedger(ctx context.Context, nodes *apachekafka.Cluster, kafka *cluster) (*ledger, error) {
	err := errors.Join(
		nodes.SetFirstOffset(highTopic, 0, highOffset),
		kafka.createTopic(ctx, highTopic, 1),
		kafka.createTopic(ctx, paymentsTopic, 3),
		kafka.createTopic(ctx, balancesTopic, 1, balancesSettings...),
		kafka.createTopic(ctx, stampedTopic, 1, "message.timestamp.type=LogAppendTime"))
	if err != nil {
		return nil, err
	}

	l := &ledger{kafka: kafka, producers: make([]*kgo.Client, len(ledgerCodecs))}
	ctx, l.cancel = context.WithCancel(context.WithoutCancel(ctx))
	l.running.Go(func() { l.run(ctx) })
	return l, nil
}

func (l *ledger) run(ctx context.Context) {
	defer l.closeProducers()

	for round := 0; ctx.Err() == nil; round++ {
		err := l.write(ctx, round)
		if err != nil {
			l.closeProducers() // their successors abort what they have left open
		}

		l.mu.Lock()
		if l.failure = err; err == nil {
			l.rounds++
		}
		l.mu.Unlock()

		select {
		case <-ctx.Done():
		case <-time.After(roundInterval):
		}
	}
}

// stop can leave transactions open until they time out.
func (l *ledger) stop() error {
	l.cancel()
	l.running.Wait()
	return nil
}

func (l *ledger) closeProducers() {
	for i, p := range l.producers {
		if p != nil {
			p.Close()
			l.producers[i] = nil
		}
	}
}

// begin begins a transaction of the nth producer.
func (l *ledger) begin(n int) (_ *kgo.Client, err error) {
	i := n % len(l.producers)
	if l.producers[i] == nil {
		l.producers[i], err = l.kafka.newClient(kgo.TransactionalID(fmt.Sprint(ledgerID, i)), kgo.TransactionTimeout(10*time.Second),
			kgo.ProducerBatchCompression(ledgerCodecs[i]), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ManualFlushing())
		if err != nil {
			return nil, err
		}
	}
	return l.producers[i], l.producers[i].BeginTransaction()
}

// write commits a transaction, within which another is aborted. It then writes without a
// transaction, and commits an offset.
func (l *ledger) write(ctx context.Context, round int) error {
	committing, err := l.begin(round)
	if err != nil {
		return err
	}
	aborting, err := l.begin(round + 1)
	if err != nil {
		return err
	}

	value := strings.Repeat(fmt.Sprint("round ", round), 20) // long enough to be compressed
	for _, action := range []func() error{
		func() error { return flush(ctx, committing, ledgerRecords(round, value)) },
		func() error { return flush(ctx, aborting, ledgerRecords(round+1, abortedValue)) },
		func() error { return committing.EndTransaction(ctx, kgo.TryCommit) },
		func() error { return aborting.EndTransaction(ctx, kgo.TryAbort) },
	} {
		if err := action(); err != nil {
			return err
		}
	}

	high := &kgo.Record{Topic: highTopic, Value: []byte(value)}
	if err := l.kafka.produce(ctx, high, &kgo.Record{Topic: stampedTopic, Value: []byte(value)}); err != nil {
		return err
	}

	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: highTopic, At: high.Offset + 1, LeaderEpoch: -1, Metadata: fmt.Sprint("round ", round)})
	return l.kafka.admin.CommitAllOffsets(ctx, drainedGroup, offsets)
}

// ledgerRecords returns payments with headers and timestamps that are out of order, and balances
// of which one stays, some are overwritten, and one of the previous round is deleted.
func ledgerRecords(round int, value string) []*kgo.Record {
	balance := func(key string, value []byte) *kgo.Record {
		return &kgo.Record{Topic: balancesTopic, Key: []byte(key), Value: value}
	}
	records := []*kgo.Record{
		balance(fmt.Sprint("account-", round%3), []byte(value)),
		balance(fmt.Sprint("kept-", round), []byte(value)),
		balance(fmt.Sprint("deleted-", round-1), nil),
		balance(fmt.Sprint("deleted-", round), []byte(value)),
	}

	for i := range 9 {
		id := fmt.Appendf(nil, "%d-%d", round, i)
		records = append(records, &kgo.Record{
			Topic: paymentsTopic, Partition: int32(i % 3), Key: id, Value: []byte(value),
			Headers:   []kgo.RecordHeader{{Key: "id", Value: id}},
			Timestamp: time.Now().Add(-time.Duration(i) * time.Minute),
		})
	}
	return records
}

// flush sends the records of each partition as one batch.
func flush(ctx context.Context, producer *kgo.Client, records []*kgo.Record) error {
	done := kgo.AbortingFirstErrPromise(producer)
	for _, r := range records {
		producer.Produce(ctx, r, done.Promise())
	}
	if err := producer.Flush(ctx); err != nil {
		return err
	}
	return done.Err()
}

// awaitRounds waits until n more rounds have succeeded.
func (l *ledger) awaitRounds(ctx context.Context, n int) error {
	l.mu.Lock()
	want := l.rounds + n
	l.mu.Unlock()

	return await(ctx, func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.rounds < want {
			return errors.Join(fmt.Errorf("the ledger has written %d of %d rounds", l.rounds, want), l.failure)
		}
		return nil
	})
}

// awaitHistory waits until Kafka has everything that a migration is to be tested with, and then moves
// a log start offset into a batch.
func (l *ledger) awaitHistory(ctx context.Context) error {
	if err := l.awaitRounds(ctx, roundsPerPhase); err != nil {
		return err
	}

	isAborted := func(r *kgo.Record) bool { return string(r.Value) == abortedValue }
	kinds := []recordKind{
		{"an aborted record", paymentsTopic, isAborted},
		{"a log append time", stampedTopic, func(r *kgo.Record) bool { return r.Attrs.TimestampType() == 1 }},
		{"a high offset", highTopic, func(r *kgo.Record) bool { return r.Offset == highOffset }},
		{"a tombstone", balancesTopic, func(r *kgo.Record) bool { return r.Value == nil }},
	}
	for codec := range ledgerCodecs {
		kinds = append(kinds, recordKind{fmt.Sprint("codec ", codec), paymentsTopic, func(r *kgo.Record) bool {
			return int(r.Attrs.CompressionType()) == codec && !isAborted(r)
		}})
	}
	for _, kind := range kinds {
		if err := await(ctx, func() error { return kind.find(ctx, l.kafka) }); err != nil {
			return err
		}
	}

	return errors.Join(await(ctx, func() error { return l.checkCompacted(ctx) }), await(ctx, func() error { return l.trim(ctx) }))
}

// A recordKind is something that a topic of the source must have.
type recordKind struct {
	name, topic string
	matches     func(*kgo.Record) bool
}

func (k recordKind) find(ctx context.Context, c *cluster) error {
	partitions, err := c.readIsolated(ctx, k.topic, kgo.ReadUncommitted())
	if err == nil && !slices.ContainsFunc(slices.Concat(partitions...), k.matches) {
		err = fmt.Errorf("%s lacks %s", k.topic, k.name)
	}
	return err
}

// checkCompacted fails until Kafka has removed the first balance, which a later round overwrites.
func (l *ledger) checkCompacted(ctx context.Context) error {
	partitions, err := l.kafka.readIsolated(ctx, balancesTopic, kgo.ReadUncommitted())
	if err == nil && partitions[0][0].Offset == 0 {
		err = fmt.Errorf("topic %s has not been compacted", balancesTopic)
	}
	return err
}

func (l *ledger) trim(ctx context.Context) error {
	var before kadm.Offsets
	before.AddOffset(paymentsTopic, 0, trimmedOffset, -1)
	deleted, err := l.kafka.admin.DeleteRecords(ctx, before)
	return errors.Join(err, deleted.Error())
}
