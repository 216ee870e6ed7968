package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The topics of a gapWriter. Each has one partition.
const (
	plainTopic         = "plain"
	keyedTopic         = "keyed" // has idempotency keys
	transactionalTopic = "transactional"
	compactedTopic     = "compacted"
	committedMirror    = "mirror-committed" // its source ended with a committed transaction
	abortedMirror      = "mirror-aborted"   // its source ended with an aborted transaction
)

var gapTopics = []string{plainTopic, keyedTopic, transactionalTopic, compactedTopic, committedMirror, abortedMirror}

// hiddenValue is the value of the records that are aborted or overwritten.
const hiddenValue = "hidden"

// A gapWriter writes topics with each kind of gap.
type gapWriter struct {
	f             *fixture
	plain         *kgo.Client
	transactional *kgo.Client
	visible       map[string][]string // the values that a consumer must get from each topic
}

func newGapWriter(f *fixture) *gapWriter {
	return &gapWriter{f: f, visible: make(map[string][]string)}
}

func (w *gapWriter) createTopics(ctx context.Context) (err error) {
	c := w.f.oncemq
	if w.plain, err = w.newProducer(c); err != nil {
		return err
	}
	if w.transactional, err = w.newProducer(c, kgo.TransactionalID("gaps")); err != nil {
		return err
	}

	return errors.Join(
		c.createTopic(ctx, plainTopic, 1),
		c.createTopic(ctx, keyedTopic, 1, "dedup.by=content"),
		c.createTopic(ctx, transactionalTopic, 1),
		c.createTopic(ctx, compactedTopic, 1, append(eagerCompaction(""), "cleanup.policy=compact")...))
}

// newProducer returns a client for flush, whose retries outlast a failover.
func (w *gapWriter) newProducer(c *cluster, opts ...kgo.Opt) (*kgo.Client, error) {
	retries := int(stepTimeout / pollInterval)
	producer, err := c.newClient(append(opts, kgo.ManualFlushing(), kgo.RequestRetries(retries), kgo.RetryTimeout(stepTimeout))...)
	if err != nil {
		return nil, err
	}
	w.f.cleanups = append(w.f.cleanups, func() error { producer.Close(); return nil })
	return producer, nil
}

// next returns a new record that a consumer must get. Its key and value are "TOPIC NUMBER".
func (w *gapWriter) next(topic string) *kgo.Record {
	value := fmt.Sprint(topic, " ", len(w.visible[topic]))
	w.visible[topic] = append(w.visible[topic], value)
	return &kgo.Record{Topic: topic, Key: []byte(value), Value: []byte(value)}
}

// hidden returns a record that no consumer may get.
func hidden(topic string) *kgo.Record {
	return &kgo.Record{Topic: topic, Key: []byte(hiddenValue), Value: []byte(hiddenValue)}
}

// duplicate returns a copy of a record that has not been sent yet.
func duplicate(r *kgo.Record) *kgo.Record { return new(*r) }

func (w *gapWriter) writePlain(ctx context.Context) error {
	return flush(ctx, w.plain, []*kgo.Record{w.next(plainTopic)})
}

// endWithDuplicate writes a batch with a duplicate in its middle and another at its end.
func (w *gapWriter) endWithDuplicate(ctx context.Context) error {
	a := w.next(keyedTopic)
	b := w.next(keyedTopic)
	if err := flush(ctx, w.plain, []*kgo.Record{a, duplicate(a), b, duplicate(a)}); err != nil {
		return err
	}
	return w.awaitFinalGap(ctx, keyedTopic)
}

func (w *gapWriter) endWithCommit(ctx context.Context) error {
	if err := transact(ctx, w.transactional, w.next(transactionalTopic), kgo.TryCommit); err != nil {
		return err
	}
	return w.awaitFinalGap(ctx, transactionalTopic)
}

func (w *gapWriter) endWithAbort(ctx context.Context) error {
	if err := transact(ctx, w.transactional, hidden(transactionalTopic), kgo.TryAbort); err != nil {
		return err
	}
	return w.awaitFinalGap(ctx, transactionalTopic)
}

// transact writes a transaction with one record.
func transact(ctx context.Context, producer *kgo.Client, r *kgo.Record, end kgo.TransactionEndTry) error {
	if err := producer.BeginTransaction(); err != nil {
		return err
	}
	if err := flush(ctx, producer, []*kgo.Record{r}); err != nil {
		return err
	}
	return producer.EndTransaction(ctx, end)
}

// writeCompacted leaves gaps at the start and in the middle of compactedTopic, whose last record
// compaction always keeps. An application that already ran would get the overwritten records.
func (w *gapWriter) writeCompacted(ctx context.Context) error {
	for range 3 {
		newer := w.next(compactedTopic)
		older := hidden(compactedTopic)
		older.Key = newer.Key
		if err := flush(ctx, w.plain, []*kgo.Record{older, newer}); err != nil {
			return err
		}
	}

	return await(ctx, func() error {
		_, err := w.checkVisible(ctx, compactedTopic)
		return err
	})
}

// writeMirrors migrates two topics with transactions from another cluster. It promotes the mirrors,
// because no consumer group can commit offsets before that.
func (w *gapWriter) writeMirrors(ctx context.Context) error {
	source, err := w.f.startSource(ctx)
	if err != nil {
		return err
	}
	producer, err := w.newProducer(source, kgo.TransactionalID("gaps"))
	if err != nil {
		return err
	}

	for _, topic := range []string{committedMirror, abortedMirror} {
		err := errors.Join(
			source.createTopic(ctx, topic, 1),
			transact(ctx, producer, w.next(topic), kgo.TryCommit),
			transact(ctx, producer, hidden(topic), kgo.TryAbort),
			transact(ctx, producer, w.next(topic), kgo.TryCommit))
		if err != nil {
			return err
		}
	}

	mirror := func(args ...string) []string { return w.f.mirror(append(args, "--from", source.bootstrap())...) }
	copier, err := w.f.start("copier", mirror("run", "--interval", checkpointInterval.String())...)
	if err != nil {
		return err
	}

	// A gap that follows a batch which is already copied becomes a filler.
	if err := w.awaitFinalGap(ctx, abortedMirror); err != nil {
		return err
	}
	if err := transact(ctx, producer, hidden(abortedMirror), kgo.TryAbort); err != nil {
		return err
	}

	if _, err := output(ctx, mirror("promote")...); err != nil {
		return err
	}
	return errors.Join(copier.kill(), w.awaitFinalGap(ctx, committedMirror))
}

// awaitFinalGap waits until a topic has exactly its visible records, and offsets behind the last.
func (w *gapWriter) awaitFinalGap(ctx context.Context, topic string) error {
	return await(ctx, func() error {
		last, err := w.checkVisible(ctx, topic)
		if err != nil {
			return err
		}

		ends, err := w.f.oncemq.endOffsets(ctx, topic)
		if err == nil && ends[0].Offset <= last+1 {
			err = fmt.Errorf("topic %s does not end with a gap", topic)
		}
		return err
	})
}

// checkVisible fails unless a topic has exactly its visible records. It returns the last offset.
func (w *gapWriter) checkVisible(ctx context.Context, topic string) (last int64, err error) {
	partitions, err := w.f.oncemq.read(ctx, topic)
	if err != nil {
		return 0, err
	}

	var values []string
	for _, r := range partitions[0] {
		values = append(values, string(r.Value))
		last = r.Offset
	}
	if !slices.Equal(values, w.visible[topic]) {
		return 0, fmt.Errorf("topic %s has %q, want %q", topic, values, w.visible[topic])
	}
	return last, nil
}
