package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/test/internal/kcat"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

const (
	franzBuffered = 64
	franzBatch    = 16 << 10
	// Each client writes clientBurst records every clientInterval.
	clientBurst    = 4
	clientInterval = 20 * time.Millisecond
	// clientTimeout is how long a client waits for a response before it reconnects.
	clientTimeout = 2 * time.Second
	kcatPayload   = 40
	// metadataInterval is short enough that kcat and the Java client learn of a new leader while
	// batches are still in flight to the old one.
	metadataInterval = 250 * time.Millisecond
)

// parseValue extracts a record's value. Line-based clients such as kcat send it in hexadecimal.
func parseValue(record []byte) (history.Value, error) {
	if plain, err := hex.DecodeString(string(record)); err == nil {
		record = plain
	}
	return history.ParsePayload(record)
}

// franz produces to all partitions with franz-go. A fault must only delay it.
type franz struct {
	c        *chaosTest
	name     int32 // in the history
	rng      *rand.Rand
	producer *verify.Producer
	stored   atomic.Int64 // records
}

func newFranz(c *chaosTest, name int32) (f *franz, err error) {
	f = &franz{c: c, name: name, rng: rand.New(rand.NewPCG(c.cfg.seed, uint64(name)))}
	f.producer, err = f.newProducer()
	return f, err
}

func (f *franz) newProducer() (*verify.Producer, error) {
	return verify.NewProducer(f.name, f.c.security.secure(verify.ClientOptions{
		Brokers: f.c.nodes.Addrs(), BatchBytes: franzBatch, Buffered: franzBuffered,
		RequestTimeout: clientTimeout, TimeoutOverhead: time.Second, Backoff: retryBackoff,
	}), func(t verify.Target, err error) {
		if err != nil {
			f.c.Violate("franz-go failed a record for %v: %v", t, err)
			return
		}
		f.stored.Add(1)
	})
}

// run produces until stop is closed. It returns when every record is acknowledged or ctx is done.
func (f *franz) run(ctx context.Context, stop <-chan struct{}) {
	defer func() { f.producer.Close() }()
	f.c.bursts(ctx, stop, func() bool {
		if f.c.cfg.kafka && f.producer.Err() != nil {
			return f.reset()
		}
		for range clientBurst {
			p := f.c.Partitions[f.rng.IntN(len(f.c.probes))]
			f.producer.Send(ctx, p.Target(), f.rng.IntN(maxPayload))
		}
		return true
	})
	if err := f.producer.Flush(ctx); err != nil && ctx.Err() == nil {
		f.c.Violate("franz-go: flush: %v", err)
	}
}

// bursts calls write every clientInterval until stop is closed, ctx is done or write returns false.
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

// librdkafka is one kcat process. Its delivery reports give partition and offset but not the
// record, and may be out of order after a leader change. Reports are therefore matched once every
// outstanding record of a partition has one, by ascending offset.
type librdkafka struct {
	c       *chaosTest
	name    int32 // in the history
	mu      sync.Mutex
	sent    [][]history.SendID // unmatched records per partition
	offsets [][]batch.Offset   // reported for sent, in any order
	number  []int64
	stderr  tail
}

// runKcat produces to the first topic with kcat until stop is closed and every record is reported.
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
		Properties: k.c.security.librdkafka(appUser),
	})...)
	in, err := cmd.StdinPipe()
	if err != nil {
		return fmt.Errorf("open pipe: %w", err)
	}
	out, err := cmd.StderrPipe()
	if err != nil {
		return fmt.Errorf("open pipe: %w", err)
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start: %w", err)
	}
	var writing sync.WaitGroup
	writing.Go(func() { k.write(ctx, stop, in) })
	problem := k.read(out)
	if problem != nil {
		_ = cmd.Process.Kill() // otherwise it would block on its unread output
	}
	writing.Wait()
	if err := cmd.Wait(); err != nil {
		return fmt.Errorf("exited: %w", err)
	}
	for i, left := range k.sent {
		if len(left) > 0 && problem == nil {
			problem = fmt.Errorf("%d records for partition %d were never acknowledged", len(left)-len(k.offsets[i]), i)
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

// read processes kcat's stderr until EOF.
func (k *librdkafka) read(out io.Reader) error {
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		line := lines.Text()
		switch {
		case strings.HasPrefix(line, "% Delivery failed"):
			k.c.Violate("kcat failed a record: %s", line)
			if k.c.cfg.kafka {
				return errKcatRecordFailed
			}
		case strings.Contains(line, "|ERRSEQ|"):
			// this can cause duplicates, even if it does not in this run
			k.c.Violate("kcat got a sequence error and reset its sequence numbers: %s, after\n%s", line, k.stderr)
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
		return fmt.Errorf("%q: no record is outstanding for that partition", line)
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
		} else {
			// some record was acknowledged implicitly by a later one, and kcat does not say which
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
