// Package txnload is the workload of `oncemq verify --transactions`. Its producers write unique
// values to several partitions in transactions, consume the same topic and commit their offsets in
// those transactions, abort, crash and are fenced. Package txnhistory checks what they record.
//
// Half of the producers use the old protocol, in which the epoch stays and the client adds the
// participants. The others raise the epoch with each transaction (KIP-890) if the cluster offers
// that. With Options.Chaos the proxy holds a request back, the producer repeats it on a new
// connection, and the original arrives in the middle of a later transaction (KAFKA-17754).
//
//  1. A producer commits only a transaction whose parts were all acknowledged.
//  2. A producer takes a new epoch after any request that has failed, so no anomaly is the client's
//     fault.
//  3. A partition's end is a record that is committed after the load, because the high watermark of
//     a new leader can be stale.
//  4. The transactional IDs and consumer groups start with the topic's name.
package txnload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/internal/tools/verify/txnhistory"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

const (
	producers = 6
	// enableAdvice says how to turn transactions on.
	enableAdvice = "OnceMQ needs the cluster setting transactions.enable=true"
)

// load is one run of the workload.
type load struct {
	*workload.Runner
	topic     rawclient.Topic // set once it exists
	history   *txnhistory.History
	producers []*producer
	// lastOffsets has the offset of a recently acknowledged record of each partition.
	lastOffsets []atomic.Int64

	mu     sync.Mutex
	counts Counts
}

// Run is the workload. It runs transactions until stop ends, and a few however soon that is. The
// transactional IDs remain until they expire.
func Run(ctx, stop context.Context, r *workload.Runner) (_ Counts, err error) {
	l := &load{Runner: r, history: txnhistory.New(r.Topic.Partitions), lastOffsets: make([]atomic.Int64, r.Topic.Partitions)}
	if err := r.StartProxy(faultproxy.Options{}); err != nil {
		return Counts{}, err
	}
	if err := l.startProducers(stop); err != nil {
		return Counts{}, fmt.Errorf("start a transactional producer: %w", err)
	}
	if l.topic, err = r.CreateTopic(ctx, stop, r.Topic, nil); err != nil {
		return Counts{}, err
	}

	// A new cluster would otherwise spend the load on the group coordinators.
	if err := l.each(stop, (*producer).readOffset); err != nil {
		return Counts{}, fmt.Errorf("read the offset of a consumer group: %w", err)
	}
	if !r.KeepTopic {
		r.DeferRemoval(ctx, "the consumer groups "+r.Topic.Name+"-*", func(ctx context.Context) error {
			return workload.Each(producers, func(i int) error { return r.DeleteGroup(ctx, l.producers[i].group) })
		})
	}

	r.RunLoad(stop, "running transactions of", func(stop context.Context) {
		var running sync.WaitGroup
		for _, p := range l.producers {
			running.Go(func() { p.run(ctx, stop) })
		}
		running.Wait()
	})

	r.Logf("reading the topic back")
	l.check(ctx)
	return l.counts, nil
}

// startProducers checks that the cluster accepts transactions, and initializes the producers. It
// does not need the topic.
func (l *load) startProducers(ctx context.Context) error {
	if l.MaxVersion(kmsg.EndTxn) < 0 {
		return errors.New("the cluster does not offer transactions: " + enableAdvice)
	}
	if l.MaxVersion(kmsg.OffsetFetch) < 8 {
		return errors.New("the cluster lacks OffsetFetch v8, which Kafka has since 3.0")
	}
	l.counts.NewProtocol = l.HasFeature("transaction.version", 2)

	for i := range int32(producers) {
		p := &producer{load: l, number: i, old: i%2 == 0 || !l.counts.NewProtocol, rng: rand.New(rand.NewPCG(l.Seed, uint64(i))),
			holder: l.Proxy.NewHolder(), group: fmt.Sprintf("%s-%d", l.Topic.Name, i), input: i % l.Topic.Partitions}
		p.name = fmt.Sprintf("producer %d, new protocol", i)
		if p.old {
			p.name = fmt.Sprintf("producer %d, old protocol", i)
		}
		l.producers = append(l.producers, p)
		l.Defer(func() { p.replace(nil) })
	}

	err := l.each(ctx, (*producer).prepare)
	if errors.Is(err, kerr.TransactionalIDAuthorizationFailed) {
		return fmt.Errorf("%s: either transactions are off (%s), or the principal may not write transactional IDs that start with %s",
			kerr.TransactionalIDAuthorizationFailed.Message, enableAdvice, l.Topic.Name)
	}
	return err
}

// each calls a method of all producers at once, and returns the first error.
func (l *load) each(ctx context.Context, method func(*producer, context.Context) error) error {
	return workload.Each(producers, func(i int) error { return method(l.producers[i], ctx) })
}

func (l *load) count(change func(*Counts)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change(&l.counts)
}
