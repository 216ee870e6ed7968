package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/verify/history"
	"github.com/oncemq/oncemq/test/internal/kcat"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

const (
	franzBuffered = 64
	franzBatch    = 16 << 10
	// clientBurst records are written at once every clientEvery, by each client.
	clientBurst    = 4
	clientInterval = 20 * time.Millisecond
	// clientWithin is how long the clients wait for an answer before they give a connection up.
	clientTimeout = 2 * time.Second
	kcatPayload   = 40
	// metadataEvery is so short that kcat and the Java client hear of a new leader while batches still lie with the old one.
	metadataInterval = 250 * time.Millisecond
)

// parseValue finds the value in a record: kcat's stand in hexadecimal digits, because it sends lines.
func parseValue(record []byte) (history.Value, error) {
	if plain, err := hex.DecodeString(string(record)); err == nil {
		record = plain
	}
	return history.ParsePayload(record)
}

// franz produces with franz-go to all partitions. A fault must be nothing to it but a pause.
type franz struct {
	c       *chaosTest
	name    int32 // in the history
	rng     *rand.Rand
	client  *kgo.Client
	numbers []int64      // of the next value of each partition
	stored  atomic.Int64 // records
	gaveUp  atomic.Bool  // of a record; nothing comes behind it
}

// newFranzClient makes one. StopProducerOnDataLossDetected makes a wrong refusal by a broker an error; by default
// franz-go would number its batches anew and send them again. AlwaysRetryEOF: by default it takes a connection that ends
// before its first answer for one that needs TLS, and gives up.
func newFranzClient(c *chaosTest) (*kgo.Client, error) {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(c.nodes.Addrs()...),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ProducerBatchMaxBytes(franzBatch),
		kgo.ProducerLinger(0),
		kgo.MaxBufferedRecords(franzBuffered),
		kgo.StopProducerOnDataLossDetected(),
		kgo.AlwaysRetryEOF(),
		kgo.ProduceRequestTimeout(clientTimeout),
		kgo.RequestTimeoutOverhead(time.Second),
		kgo.RetryTimeout(time.Hour),
		kgo.RequestRetries(1_000_000),
		kgo.UnknownTopicRetries(-1),
		kgo.RetryBackoffFn(func(int) time.Duration { return retryBackoff }),
		kgo.MetadataMinAge(retryBackoff),
	)
	if err != nil {
		return nil, fmt.Errorf("make a franz-go client: %w", err)
	}
	return client, nil
}

func newFranz(c *chaosTest, name int32) (*franz, error) {
	client, err := newFranzClient(c)
	if err != nil {
		return nil, err
	}
	return &franz{
		c: c, name: name, rng: rand.New(rand.NewPCG(c.cfg.seed, uint64(name))), client: client, numbers: make([]int64, len(c.Partitions)),
	}, nil
}

// run produces until stop is closed, and returns when everything is answered or ctx ends.
func (f *franz) run(ctx context.Context, stop <-chan struct{}) {
	defer func() { f.client.Close() }()
	f.c.bursts(ctx, stop, func() bool {
		if f.c.cfg.kafka && f.gaveUp.Load() {
			return f.reset()
		}
		for range clientBurst {
			f.produceOne(ctx)
		}
		return true
	})
	if err := f.client.Flush(ctx); err != nil && ctx.Err() == nil {
		f.c.Violate("franz-go: flush: %v", err)
	}
}

// produceOne sends a record; it waits while franzBuffered have no answer.
func (f *franz) produceOne(ctx context.Context) {
	i := f.rng.IntN(len(f.c.Partitions))
	p := f.c.Partitions[i]
	value := history.AppendPayload(nil, history.Value{Producer: f.name, Number: f.numbers[i]}, f.rng.IntN(maxPayload))
	id := p.History.Invoke(f.name, f.numbers[i], 1)
	f.numbers[i]++
	f.client.Produce(ctx, &kgo.Record{Topic: p.Topic.Name, Partition: p.Index, Value: value}, func(r *kgo.Record, err error) {
		switch {
		case err == nil:
			p.History.Stored(id, batch.Offset(r.Offset))
			f.stored.Add(1)
		case ctx.Err() == nil && !errors.Is(err, kgo.ErrClientClosed):
			f.c.Violate("franz-go gave up a record for %v: %v", p, err)
			f.gaveUp.Store(true)
		}
	})
}

// bursts calls write every clientEvery until stop is closed, ctx ends or write says no.
func (c *chaosTest) bursts(ctx context.Context, stop <-chan struct{}, write func() bool) {
	ticker := time.NewTicker(clientInterval)
	defer ticker.Stop()
	for write() {
		select {
		case <-ticker.C:
		case <-stop:
			return
		case <-ctx.Done():
			return
		}
	}
}

// librdkafka is one run of kcat. It says to which partition and offset a record went, but not which record, and at a change
// of leaders not always in order. So answers are matched whenever all records of a partition have one: ascending, in their order.
type librdkafka struct {
	c       *chaosTest
	name    int32 // in the history
	mu      sync.Mutex
	sent    [][]history.SendID // of each partition, those without an answer
	offsets [][]batch.Offset   // of sent, in any order
	number  []int64
	stderr  tail
}

// runKcat produces with kcat to the first topic until stop is closed, and returns when everything is answered.
func (c *chaosTest) runKcat(ctx context.Context, stop <-chan struct{}) {
	k := &librdkafka{c: c, name: kcatName, number: make([]int64, c.cfg.partitions)}
	for {
		k.sent, k.offsets, k.stderr = make([][]history.SendID, c.cfg.partitions), make([][]batch.Offset, c.cfg.partitions), nil
		err := k.run(ctx, stop)
		if err == nil || ctx.Err() != nil {
			return
		}
		c.Violate("kcat: %v: %s", err, k.stderr)
		if !c.cfg.kafka {
			return
		}
		k.name += rawproducer.NameStep
		select {
		case <-stop:
			return
		default:
		}
	}
}

func (k *librdkafka) run(ctx context.Context, stop <-chan struct{}) error {
	cmd := exec.CommandContext(ctx, k.c.kcat, kcat.Args(kcat.Options{
		Brokers: strings.Join(k.c.nodes.Addrs(), ","), Topic: k.c.Partitions[0].Topic.Name, ClientID: "kcat",
		RequestTimeout: clientTimeout, Backoff: retryBackoff, MetadataInterval: metadataInterval, BatchRecords: 20, BatchBytes: 4096, Debug: "eos",
	})...)
	in, err := cmd.StdinPipe()
	if err != nil {
		return fmt.Errorf("open a pipe: %w", err)
	}
	out, err := cmd.StderrPipe()
	if err != nil {
		return fmt.Errorf("open a pipe: %w", err)
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start: %w", err)
	}
	var writing sync.WaitGroup
	writing.Go(func() { k.write(ctx, stop, in) })
	problem := k.read(out)
	if problem != nil {
		_ = cmd.Process.Kill() // nobody reads what it says, and it would wait for that
	}
	writing.Wait()
	if err := cmd.Wait(); err != nil {
		return fmt.Errorf("ended: %w", err)
	}
	for i, left := range k.sent {
		if len(left) > 0 && problem == nil {
			problem = fmt.Errorf("%d records for partition %d were never answered", len(left)-len(k.offsets[i]), i)
		}
	}
	return problem
}

func (k *librdkafka) write(ctx context.Context, stop <-chan struct{}, in io.WriteCloser) {
	rng := rand.New(rand.NewPCG(k.c.cfg.seed, kcatName))
	keys := kcat.Keys(uint32(k.c.cfg.partitions))
	k.c.bursts(ctx, stop, func() bool {
		var lines bytes.Buffer
		for range clientBurst {
			i := rng.IntN(len(keys))
			fmt.Fprintf(&lines, "%s\t%x\n", keys[i], k.invoke(i))
		}
		_, err := in.Write(lines.Bytes())
		return err == nil
	})
	_ = in.Close()
}

func (k *librdkafka) invoke(partition int) []byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	v := history.Value{Producer: k.name, Number: k.number[partition]}
	k.number[partition]++
	k.sent[partition] = append(k.sent[partition], k.c.Partitions[partition].History.Invoke(v.Producer, v.Number, 1))
	return history.AppendPayload(nil, v, kcatPayload)
}

// read takes up what kcat says until it ends.
func (k *librdkafka) read(out io.Reader) error {
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		line := lines.Text()
		switch {
		case strings.HasPrefix(line, "% Delivery failed"):
			k.c.Violate("kcat gave up a record: %s", line)
			if k.c.cfg.kafka {
				return errKcatGaveUp
			}
		case strings.Contains(line, "|ERRSEQ|"): // whether records are then stored twice is a matter of luck
			k.c.Violate("kcat was told of a gap, and numbers its batches anew: %s, after\n%s", line, k.stderr)
		case strings.HasPrefix(line, "% Message delivered"):
			if err := k.delivered(line); err != nil {
				return err
			}
		default:
			k.stderr.add(line)
		}
	}
	return lines.Err()
}

func (k *librdkafka) delivered(line string) error {
	partition, offset, err := kcat.ParseDelivery(line)
	if err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if partition < 0 || int(partition) >= len(k.sent) || len(k.sent[partition]) == 0 {
		return fmt.Errorf("%q: no record was sent there", line)
	}
	offsets := append(k.offsets[partition], batch.Offset(offset))
	if len(offsets) < len(k.sent[partition]) {
		k.offsets[partition] = offsets
		return nil
	}
	slices.Sort(offsets)
	h := k.c.Partitions[partition].History
	for i, id := range k.sent[partition] {
		if offsets[0] >= 0 {
			h.Stored(id, offsets[i])
		} else { // one was taken as stored because a later one is, and which one is not said
			h.Acknowledged(id)
		}
	}
	k.sent[partition], k.offsets[partition] = nil, nil
	return nil
}

// tail keeps the last lines.
type tail []string

func (t *tail) add(line string) {
	const most = 60
	if *t = append(*t, line); len(*t) > most {
		*t = (*t)[1:]
	}
}

func (t tail) String() string { return strings.Join(t, "\n") }
