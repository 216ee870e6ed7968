package main

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/harness"
)

const (
	// probeInterval is the time between probe records.
	probeInterval = 20 * time.Millisecond
	// probeTimeout limits the wait for a response, and so the cost of each attempt at a frozen
	// node.
	probeTimeout = 200 * time.Millisecond
)

// probe measures a partition's outages by storing one record at a time and recording the time of
// each success. It retries a record at all nodes at once, as the same idempotent batch, until it is
// stored.
type probe struct {
	c        *chaosTest
	at       *harness.Partition
	name     int32
	id       batch.ProducerID
	next     int64
	lastNode int                 // the node that stored the last record, or noNode
	conns    []*rawclient.Client // by node; nil if not connected
	// fatal is set when Apache Kafka returns a fatal error. The probe then takes a new producer ID.
	fatal atomic.Bool

	mu        sync.Mutex
	successes []time.Time // ascending
}

func newProbe(c *chaosTest, partition int) *probe {
	return &probe{
		c: c, at: c.Partitions[partition], name: int32(probeName + partition), id: -1,
		lastNode: noNode, conns: make([]*rawclient.Client, c.nodes.Nodes()),
	}
}

// run probes until stop is closed and the last record is stored, or until ctx is done.
func (p *probe) run(ctx context.Context, stop <-chan struct{}) {
	defer p.closeConn()
	p.initProducerID(ctx)
	chaos.Every(ctx, stop, probeInterval, func() { p.storeOne(ctx) })
}

// initProducerID retries until the probe has a producer ID.
func (p *probe) initProducerID(ctx context.Context) {
	for p.id == -1 && ctx.Err() == nil {
		for node := range p.conns {
			if p.id == -1 {
				p.id, _, _ = p.c.requestID(ctx, node)
			}
		}
		p.c.Backoff(ctx)
	}
}

// storeOne sends one record until it is stored.
func (p *probe) storeOne(ctx context.Context) {
	value := history.AppendPayload(nil, history.Value{Producer: p.name, Number: p.next}, history.MinPayloadSize)
	raw := rawclient.Idempotent(p.id, 0, batch.Sequence(p.next), value).Bytes()
	id := p.at.History.Invoke(p.name, p.next, 1)
	p.next++
	p.fatal.Store(false) // one node may have failed the previous record while another stored it
	for ctx.Err() == nil {
		if p.lastNode != noNode && p.attempt(p.lastNode, raw, id) {
			return
		}
		if p.lastNode = p.broadcast(raw, id); p.lastNode != noNode {
			return
		}
		if p.fatal.Swap(false) {
			p.reset(ctx)
			return
		}
		select {
		case <-p.c.Violated():
			return
		default:
			p.c.Backoff(ctx)
		}
	}
}

// broadcast sends a batch to all nodes at once and returns a node that stored it, or noNode.
func (p *probe) broadcast(raw []byte, id history.SendID) int {
	stored := make([]bool, len(p.conns))
	var attempts sync.WaitGroup
	for node := range p.conns {
		attempts.Go(func() { stored[node] = p.attempt(node, raw, id) })
	}
	attempts.Wait()
	return slices.Index(stored, true)
}

// attempt sends a batch to one node and reports whether it is stored.
func (p *probe) attempt(node int, raw []byte, id history.SendID) bool {
	conn := p.conns[node]
	if conn == nil {
		var err error
		if conn, err = p.c.connect(context.Background(), node, appUser, probeTimeout); err != nil {
			return false
		}
		p.conns[node] = conn
	}
	a, err := conn.Produce(rawclient.ProduceVersion, p.at.Topic, p.at.Index, raw)
	if err != nil {
		_ = conn.Close()
		p.conns[node] = nil
		return false
	}
	switch {
	case a.Code == 0:
		p.at.History.Stored(id, a.Base)
		p.success(time.Now())
		return true
	case p.c.retriable(a.Code):
	default:
		if p.c.cfg.kafka {
			p.rejectedByKafka(a.Code)
			return false
		}
		p.c.Violate("probe, node %d, %v: error code %d %s for a valid batch", node+1, p.at, a.Code, a.Text)
	}
	return false
}

func (p *probe) closeConn() {
	for _, conn := range p.conns {
		if conn != nil {
			_ = conn.Close()
		}
	}
}

func (p *probe) success(at time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.successes = append(p.successes, at)
}

// storedSince reports whether a record was stored after a time.
func (p *probe) storedSince(since time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.successes) > 0 && p.successes[len(p.successes)-1].After(since)
}

// outage returns the longest gap between two successes that overlaps (from, to), and its start.
// Time before floor, when the partition could not have been available, does not count. It discards
// the successes that later calls do not need.
func (p *probe) outage(floor, from, to time.Time) (longest time.Duration, start time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	first, _ := slices.BinarySearchFunc(p.successes, from, time.Time.Compare)
	for i := max(first, 1); i < len(p.successes) && p.successes[i-1].Before(to); i++ {
		last := p.successes[i-1]
		if last.Before(floor) {
			last = floor
		}
		if d := p.successes[i].Sub(last); d > longest {
			longest, start = d, last
		}
	}
	p.successes = slices.Delete(p.successes, 0, max(first-1, 0))
	return longest, start
}
