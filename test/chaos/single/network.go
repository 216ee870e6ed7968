package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/internal/tools/verify/wiretap"
	"github.com/oncemq/oncemq/test/internal/extproducer"
	"github.com/oncemq/oncemq/test/internal/harness"
)

const (
	networkTopic = "network"
	// A round may take roundTimeout plus timeoutPerRecord for each record. A slower client is
	// stuck.
	roundTimeout, timeoutPerRecord = 2 * time.Minute, 5 * time.Millisecond
	// maxDelay limits the proxy's delays, and maxFragment its fragments, in bytes.
	maxDelay, maxFragment = 20 * time.Millisecond, 16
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
	kcat      string                         // path, if kcat is selected
	programs  map[string]extproducer.Command // the selected external clients
	proxy     *faultproxy.Proxy
	tap       *wiretap.Tap
	rounds    int
	producers []*clientProducer // of all rounds
}

func newNetworkFault(c *chaosTest) *networkFault {
	return &networkFault{chaosTest: c, programs: make(map[string]extproducer.Command), tap: wiretap.New()}
}

func (n *networkFault) setUp(ctx context.Context) error {
	if err := n.findClients(ctx); err != nil {
		return err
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
	for _, p := range n.Partitions {
		p.Parse = parseLine
	}

	n.consumer = harness.NewConsumer(n.Harness, harness.CodeNotLeader)
	return nil
}

// findClients finds or builds the selected clients.
func (n *networkFault) findClients(ctx context.Context) (err error) {
	if slices.Contains(n.cfg.clients, "kcat") {
		if n.kcat, err = exec.LookPath("kcat"); err != nil {
			return errors.New("kcat is not installed: run `apt-get install kcat` (Debian, Ubuntu) or `brew install kcat` (macOS)")
		}
	}

	for name, build := range programs {
		if slices.Contains(n.cfg.clients, name) {
			if n.programs[name], err = build(ctx, n.work); err != nil {
				return err
			}
		}
	}
	return nil
}

func (n *networkFault) startProxy() error {
	kafka, err := brokerproc.FreeAddr()
	if err != nil {
		return err
	}

	scaled := rates
	for f := range scaled {
		scaled[f] *= n.cfg.faultRate
	}
	n.proxy, err = faultproxy.Start(faultproxy.Options{
		Broker: kafka, Seed: n.cfg.seed, Rates: scaled, MaxDelay: maxDelay, MaxFragmentBytes: maxFragment,
		OnRequest:  n.tap.Request,
		OnResponse: func(conn uint64, frame []byte) { n.tap.Response(conn, frame) },
	})
	if err != nil {
		return err
	}

	n.closers = append(n.closers, n.proxy)
	n.BehindProxy(kafka, n.proxy.Addr())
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

	for _, client := range n.cfg.clients {
		p := &clientProducer{n: n, client: client, name: int32(len(n.producers)), count: n.cfg.records}
		n.producers = append(n.producers, p)
		running.Go(func() { p.produce(ctx) })
	}

	timeout := roundTimeout + timeoutPerRecord*time.Duration(n.cfg.records)
	err := n.awaitGroup(ctx, &running, timeout)
	if errors.Is(err, errTimeout) {
		n.Violate("clients did not finish within %v", timeout) // checking the log may show why
		return harness.ErrViolated
	}
	return err
}

// confirm checks the log against all requests and responses that the proxy has seen.
func (n *networkFault) confirm(ctx context.Context) error {
	conn, closeConn, err := n.Dial(ctx)
	if err != nil {
		return err
	}
	defer closeConn()

	var records int64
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
			records += int64(len(b.Records))
		}
	}

	if want := int64(len(n.producers)) * n.cfg.records; records != want {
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

	path := filepath.Join(n.work, fmt.Sprintf("%s-%d.txt", p.Topic.Name, p.Index))
	return os.WriteFile(path, []byte(text.String()), 0o600)
}

// report requires that every kind of fault occurred, and that each client resent a batch that was
// already stored.
func (n *networkFault) report() (missing []string) {
	const advice = "raise --records or --fault-rate"
	counts := n.proxy.Counts()
	fmt.Fprintf(n.Out, "rounds %d, connections %d, faults: %v\n", n.rounds, n.proxy.Connections(), counts)
	for f := range proxyFaults {
		if counts[f] == 0 {
			missing = append(missing, fmt.Sprintf("%v 0 (%s)", f, advice))
		}
	}

	traffic := make(map[string]wiretap.Traffic)
	withoutOffset := make(map[string]int64)
	for _, p := range n.producers {
		traffic[p.client] = addTraffic(traffic[p.client], n.tap.Traffic(p.String()))
		withoutOffset[p.client] += p.withoutOffset
	}

	for _, client := range slices.Sorted(maps.Keys(traffic)) {
		t := traffic[client]
		fmt.Fprintf(n.Out, "%s: %d batches, %d resends, of which deduplicated %d, sent ahead of a lost batch %d, "+
			"retriable errors %d, records without an offset %d\n",
			client, t.Batches, t.Resent, t.Deduplicated, t.Early, t.Retriable, withoutOffset[client])
		if t.Deduplicated == 0 {
			missing = append(missing, fmt.Sprintf("%s resent no stored batch (%s)", client, advice))
		}
	}
	return missing
}

func addTraffic(t, u wiretap.Traffic) wiretap.Traffic {
	t.Batches += u.Batches
	t.Resent += u.Resent
	t.ResentStored += u.ResentStored
	t.Deduplicated += u.Deduplicated
	t.Early += u.Early
	t.Retriable += u.Retriable
	t.Contradicted += u.Contradicted
	t.WithoutOffset += u.WithoutOffset
	return t
}

// proxyFaults is the number of kinds of fault.
const proxyFaults = faultproxy.Fault(len(faultproxy.Counts{}))
