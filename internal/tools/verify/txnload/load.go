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
//  5. Every wait for the cluster has a time limit, which only progress renews.
//
// Call New, Probe, Start once the topic exists, Run, Check and Close.
package txnload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
	"github.com/oncemq/oncemq/internal/tools/verify/txnhistory"
)

const (
	producers = 6
	// maxWarnings limits the distinct warnings about failed transactions.
	maxWarnings = 20
	// enableAdvice says how to turn transactions on.
	enableAdvice = "OnceMQ needs the cluster setting transactions.enable=true"
)

// Options configures a Load. All numbers but Seed must be positive.
type Options struct {
	// Client has the brokers, the login and the request timeout. It must turn off retries.
	Client     []kgo.Opt
	Proxy      *faultproxy.Proxy // carries all connections; the caller controls its other faults
	Topic      string
	Partitions int32
	Rate       float64       // records per second, at most
	Timeout    time.Duration // of the retries of one request, and of a read without progress
	Chaos      bool          // hold requests back
	Seed       uint64
	// Logf gets warnings, from any goroutine.
	Logf func(format string, args ...any)
	// Sent, Acknowledged and Read count records as the run goes on.
	Sent, Acknowledged, Read *atomic.Int64
}

// Load is one run of the workload. Its methods must be called one at a time.
type Load struct {
	Options
	history   *txnhistory.History
	producers []*producer
	// lastOffsets has the offset of a recently acknowledged record of each partition.
	lastOffsets []atomic.Int64

	mu       sync.Mutex
	counts   Counts
	warnings []string
	doubts   []string
}

// New returns a Load that has not connected yet.
func New(o Options) *Load {
	return &Load{Options: o, history: txnhistory.New(o.Partitions), lastOffsets: make([]atomic.Int64, o.Partitions)}
}

// Probe checks that the cluster accepts transactions, and initializes the producers. It does not
// need the topic.
func (l *Load) Probe(ctx context.Context) error {
	if err := l.checkVersions(ctx); err != nil {
		return fmt.Errorf("start a transactional producer: %w", err)
	}
	for i := range producers {
		p := &producer{Load: l, old: i%2 == 0 || !l.counts.NewProtocol, rng: rand.New(rand.NewPCG(l.Seed, uint64(i))),
			holder: l.Proxy.NewHolder(), group: fmt.Sprintf("%s-%d", l.Topic, i), input: int32(i) % l.Partitions}
		p.name = fmt.Sprintf("producer %d, new protocol", i)
		if p.old {
			p.name = fmt.Sprintf("producer %d, old protocol", i)
		}
		l.producers = append(l.producers, p)
	}
	switch err := l.each(func(_ int, p *producer) error { return p.prepare(ctx) }); {
	case errors.Is(err, kerr.TransactionalIDAuthorizationFailed):
		return fmt.Errorf("start a transactional producer: %s: either transactions are off (%s), or the principal may not write transactional IDs that start with %s",
			kerr.TransactionalIDAuthorizationFailed.Message, enableAdvice, l.Topic)
	case err != nil:
		return fmt.Errorf("start a transactional producer: %w", err)
	}
	return nil
}

// checkVersions finds out which protocols the cluster offers.
func (l *Load) checkVersions(ctx context.Context) error {
	c, err := newClient(l.Options, l.Proxy.Dial, false)
	if err != nil {
		return err
	}
	defer c.conns.Close()
	var resp *kmsg.ApiVersionsResponse
	err = c.retry(ctx, func() (err error) {
		resp, err = kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, c.conns)
		return err
	})
	if err != nil {
		return err
	}
	versions := kversion.FromApiVersionsResponse(resp)
	if !versions.HasKey(int16(kmsg.EndTxn)) {
		return errors.New("the cluster does not offer transactions: " + enableAdvice)
	}
	if version, _ := versions.LookupMaxKeyVersion(int16(kmsg.OffsetFetch)); version < 8 {
		return errors.New("the cluster lacks OffsetFetch v8, which Kafka has since 3.0")
	}
	l.counts.NewProtocol = slices.ContainsFunc(resp.FinalizedFeatures, func(f kmsg.ApiVersionsResponseFinalizedFeature) bool {
		return f.Name == "transaction.version" && f.MaxVersionLevel >= 2
	})
	return nil
}

// Start waits for the group coordinators, so that a new cluster does not spend the load on them.
func (l *Load) Start(ctx context.Context) error {
	err := l.each(func(_ int, p *producer) error {
		_, err := p.position(ctx)
		return err
	})
	if err != nil {
		return fmt.Errorf("read the offset of a consumer group: %w", err)
	}
	return nil
}

// Run runs transactions until stop ends, and a few however soon that is. The end of ctx interrupts
// them.
func (l *Load) Run(ctx, stop context.Context) {
	_ = l.each(func(_ int, p *producer) error {
		p.run(ctx, stop)
		return nil
	})
}

// Close closes all connections. The transactional IDs remain until they expire.
func (l *Load) Close() {
	for _, p := range l.producers {
		p.replace(nil)
	}
}

// Groups returns the names of the consumer groups.
func (l *Load) Groups() (names []string) {
	for _, p := range l.producers {
		names = append(names, p.group)
	}
	return names
}

// each calls do for all producers at once, and returns the first error.
func (l *Load) each(do func(int, *producer) error) error {
	errs := make([]error, len(l.producers))
	var running sync.WaitGroup
	for i, p := range l.producers {
		running.Go(func() { errs[i] = do(i, p) })
	}
	running.Wait()
	return cmp.Or(errs...)
}

func (l *Load) count(change func(*Counts)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change(&l.counts)
}

// warn logs each distinct failure once, unless the run was aborted.
func (l *Load) warn(ctx context.Context, producer string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if ctx.Err() == nil && len(l.warnings) < maxWarnings && !slices.Contains(l.warnings, err.Error()) {
		l.warnings = append(l.warnings, err.Error())
		l.Logf("warning: a transaction failed (%s): %v", producer, err)
	}
}

// doubt records a reason why the run proves nothing.
func (l *Load) doubt(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.doubts = append(l.doubts, fmt.Sprintf(format, args...))
}
