package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/internal/tools/verify/wiretap"
	"github.com/oncemq/oncemq/test/chaos/internal/clients"
	"github.com/oncemq/oncemq/test/internal/harness"
)

const (
	networkTopic = "network"
	// A round may take roundTimeout plus timeoutPerRecord for each record. A slower client is
	// stuck.
	roundTimeout, timeoutPerRecord = 2 * time.Minute, 5 * time.Millisecond
	// maxDelay limits the proxy's delays, and maxFragment its fragments, in bytes.
	maxDelay, maxFragment = 20 * time.Millisecond, 16
	// requestTimeout is how long a client waits for a response before it reconnects.
	requestTimeout = 500 * time.Millisecond
	// batchRecords and batchBytes keep batches small, so that there are many for the proxy to lose.
	batchRecords, batchBytes        = 20, 2048
	bufferedRecords, maxLinePayload = 10_000, 150
)

// rates are the fault probabilities per request or response at --fault-rate 1. A hung connection
// costs its client a timeout.
var rates = faultproxy.Rates{
	faultproxy.DropAndClose:     0.03,
	faultproxy.DropAndHang:      0.008,
	faultproxy.TruncateRequest:  0.02,
	faultproxy.TruncateResponse: 0.02,
	faultproxy.DelayRequest:     0.05,
	faultproxy.DelayResponse:    0.05,
	faultproxy.FragmentRequest:  0.05,
	faultproxy.FragmentResponse: 0.05,
}

// networkFault runs client libraries through a faulty proxy, in rounds.
type networkFault struct {
	*chaosTest
	libraries []clients.Client // those of --clients
	proxy     *faultproxy.Proxy
	tap       *wiretap.Tap
	rounds    int
	producers []*clients.Producer // of all rounds
}

func newNetworkFault(c *chaosTest) *networkFault {
	return &networkFault{chaosTest: c, tap: wiretap.New()}
}

func (n *networkFault) setUp(ctx context.Context) error {
	for _, name := range n.cfg.clients {
		client, err := clients.Prepare(ctx, name, n.Dir)
		if err != nil {
			return err
		}
		n.libraries = append(n.libraries, client)
	}
	if err := n.startProxy(); err != nil {
		return err
	}
	if err := n.startReady(ctx); err != nil {
		return err
	}

	if err := n.createTopic(ctx, networkTopic, partitions); err != nil {
		return err
	}
	n.tap.AddTopic(n.Partitions[0].Topic)

	n.consumer = harness.NewConsumer(n.Harness, harness.CodeNotLeader)
	return nil
}

func (n *networkFault) startProxy() (err error) {
	scaled := rates
	for f := range scaled {
		scaled[f] *= n.cfg.faultRate
	}
	n.proxy, err = faultproxy.Start(faultproxy.Options{
		Broker: n.node.Addr(0), Seed: n.Seed, Rates: scaled, MaxDelay: maxDelay, MaxFragmentBytes: maxFragment,
		OnRequest:  n.tap.Request,
		OnResponse: func(conn uint64, frame []byte) { n.tap.Response(conn, frame) },
	})
	if err != nil {
		return err
	}

	n.CloseAtEnd(n.proxy.Close)
	n.advertise = n.proxy.Addr()
	return nil
}

func (n *networkFault) start() error { return n.startBroker() }

// inject runs rounds for --duration, and at least one.
func (n *networkFault) inject(ctx context.Context) error {
	for start := time.Now(); n.rounds == 0 || time.Since(start) < n.cfg.duration; {
		n.rounds++
		if err := n.round(ctx); err != nil {
			return err
		}
		fmt.Fprintf(n.Out, "round %d: clients done after %.1f s\n", n.rounds, time.Since(start).Seconds())

		if err := n.proxy.Err(); err != nil {
			n.Violate("proxy: %v", err)
		}
		if _, problems := n.tap.Problems(); problems > 0 || n.Err() != nil {
			return harness.ErrViolated // confirm reports the tap's problems
		}
	}
	return nil
}

// round runs a new producer of each client until all have finished.
func (n *networkFault) round(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	for _, client := range n.libraries {
		p := &clients.Producer{Client: client, Harness: n.Harness, Name: int32(len(n.producers)), Partitions: n.Partitions}
		p.Options = clients.Options{BatchRecords: batchRecords, OneNode: true, ClientOptions: verify.ClientOptions{
			Brokers: []string{n.proxy.Addr()}, ID: fmt.Sprint(p.Title, "-", p.Name), BatchBytes: batchBytes, Buffered: bufferedRecords,
			RequestTimeout: requestTimeout, TimeoutOverhead: requestTimeout, Backoff: backoff,
		}}
		n.producers = append(n.producers, p)
		running.Go(func() { n.produce(ctx, p) })
	}
	return n.AwaitGroup(ctx, "the clients", &running, roundTimeout+timeoutPerRecord*time.Duration(n.cfg.records))
}

// produce sends a round's records as fast as the client takes them.
func (n *networkFault) produce(ctx context.Context, p *clients.Producer) {
	rng := n.Rand(1 + int(p.Name))
	p.Run(ctx, func(_ context.Context, send func(partition, size int)) {
		for range n.cfg.records {
			send(rng.IntN(partitions), rng.IntN(maxLinePayload))
		}
	})
	if got := p.Acknowledged.Load(); got != int64(n.cfg.records) && ctx.Err() == nil {
		n.Violate("%s reported %d of %d records as stored", p.Options.ID, got, n.cfg.records)
	}
}

// confirm checks the log against all requests and responses that the proxy has seen.
func (n *networkFault) confirm(ctx context.Context) error {
	conn, closeConn, err := n.dial()(ctx)
	if err != nil {
		return err
	}
	defer closeConn()

	var records int
	for _, p := range n.Partitions {
		log, _, err := conn.ReadLog(rawclient.FetchVersion, p.Topic, p.Index)
		if err != nil {
			return err
		}
		if err := n.dump(p, log); err != nil {
			return err
		}

		n.tap.CheckLog(p.Topic.Name, p.Index, log)
		for _, b := range log {
			records += len(b.Records)
		}
	}

	if want := len(n.producers) * n.cfg.records; records != want {
		n.Violate("read %d records, want %d", records, want)
	}
	if problems, count := n.tap.Problems(); count > 0 {
		n.Violate("%d problems on the wire, starting with:\n    %s", count, strings.Join(problems, "\n    "))
	}
	return nil
}

// dump writes the header of each batch to the working directory, to help diagnose a violation.
func (n *networkFault) dump(p *harness.Partition, log []rawclient.Batch) error {
	var text strings.Builder
	for _, b := range log {
		fmt.Fprintf(&text, "offset %d count %d producer ID %d epoch %d sequence %d term %d\n",
			b.BaseOffset, len(b.Records), b.ProducerID, b.Epoch, b.Sequence, b.Term)
	}

	path := n.Path(fmt.Sprintf("%s-%d.txt", p.Topic.Name, p.Index))
	return os.WriteFile(path, []byte(text.String()), 0o600)
}

// report requires that every kind of fault occurred, and that each client resent a batch that was
// already stored.
func (n *networkFault) report() {
	const advice = "raise --records or --fault-rate"
	counts := n.proxy.Counts()
	fmt.Fprintf(n.Out, "rounds %d, connections %d, faults: %v\n", n.rounds, n.proxy.Connections(), counts)
	for f := range proxyFaults {
		if counts[f] == 0 {
			n.inconclusive("%v 0 (%s)", f, advice)
		}
	}

	traffic := make(map[string]wiretap.Traffic)
	withoutOffset := make(map[string]int64)
	for _, p := range n.producers {
		traffic[p.Title] = addTraffic(traffic[p.Title], n.tap.Traffic(p.Options.ID))
		withoutOffset[p.Title] += p.WithoutOffset.Load()
	}

	for _, client := range slices.Sorted(maps.Keys(traffic)) {
		t := traffic[client]
		fmt.Fprintf(n.Out, "%s: %d batches, %d resends, of which deduplicated %d, sent ahead of a lost batch %d, "+
			"retriable errors %d, reports without an offset %d\n",
			client, t.Batches, t.Resent, t.Deduplicated, t.Early, t.Retriable, withoutOffset[client])
		if t.Deduplicated == 0 {
			n.inconclusive("%s resent no stored batch (%s)", client, advice)
		}
	}
}

// addTraffic adds up what the report has.
func addTraffic(t, u wiretap.Traffic) wiretap.Traffic {
	t.Batches += u.Batches
	t.Resent += u.Resent
	t.Deduplicated += u.Deduplicated
	t.Early += u.Early
	t.Retriable += u.Retriable
	return t
}

// proxyFaults is the number of kinds of fault.
const proxyFaults = faultproxy.Fault(len(faultproxy.Counts{}))
