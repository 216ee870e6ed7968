package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// This file is about partitions whose records are slow to read, as in Kafka's tiered storage.
//
// Kafka reads at most one remote partition for a fetch, and delays the whole response for it. Before
// version 3.8 it gives that read only the fetch's MaxWaitMs, and then returns nothing and no error.
// So such a partition is fetched alone, on another connection and with a growing wait.

// slowConnections limits the connections to one broker that a flow, or a group of checks, has for
// slow reads. Kafka has ten threads for the remote reads of all clients.
const slowConnections = 4

var errWithheld = errors.New("the broker returns no records, although the log continues: " +
	"if the topic is tiered, check its remote storage, and from Kafka 3.8 on raise remote.fetch.max.wait.ms")

// patience is the wait of slow reads. The zero value is ready to use.
type patience struct{ wanted time.Duration }

func (p *patience) wait(limit time.Duration) time.Duration {
	return min(max(p.wanted, 2*longPoll), limit)
}

// observe takes a read and its duration. It reports whether even the longest wait was in vain.
func (p *patience) observe(r *read, took, limit time.Duration) (exhausted bool) {
	if !r.Withheld() {
		p.wanted = 2 * took
		return false
	}

	waited := p.wait(limit)
	p.wanted = 2 * waited
	return waited == limit
}

// connectTo returns a client whose only seed is one broker. A broker answers the requests of a
// connection in order, so a fetch that waits needs a client of its own.
func (c *cluster) connectTo(address string) (*kgo.Client, error) {
	client, err := kgo.NewClient(append(slices.Clip(c.options), kgo.SeedBrokers(address))...)
	if err != nil {
		return nil, fmt.Errorf("create a client for the %s's broker at %q: %w", c.role, address, err)
	}
	return client, nil
}

// scanSlowly completes scans whose records the broker at an address has withheld.
func (c *cluster) scanSlowly(ctx context.Context, address string, scans []*scan) {
	queue := make(chan *scan, len(scans))
	for _, s := range scans {
		queue <- s
	}
	close(queue)

	var shared sync.Mutex // the scans share a decompressor and their queues
	var workers sync.WaitGroup
	for range min(len(scans), slowConnections) {
		workers.Go(func() {
			client, err := c.connectTo(address)
			if err == nil {
				defer client.Close()
			}

			var p patience
			for s := range queue {
				s.read.Err = err
				for s.read.Err == nil && !s.reader.Done() {
					c.readSlowly(ctx, client.SeedBrokers()[0], s, &p, &shared)
				}

				shared.Lock()
				s.done(s.read.Err)
				shared.Unlock()
			}
		})
	}
	workers.Wait()
}

// readSlowly sends one fetch for a scan.
func (c *cluster) readSlowly(ctx context.Context, node *kgo.Broker, s *scan, p *patience, shared *sync.Mutex) {
	reads := []read{s.next()}
	began := c.now()
	c.fetch(ctx, node, &c.scans, reads, p.wait(c.Timeouts.Request))
	exhausted := p.observe(&reads[0], c.now().Sub(began), c.Timeouts.Request)

	shared.Lock()
	defer shared.Unlock()

	switch progressed := s.add(&reads[0]); {
	case progressed || s.read.Err != nil || s.reader.Done():
	case exhausted:
		s.read.Err = c.failed("fetch from", errWithheld)
	case !reads[0].Withheld():
		s.read.Err = c.failed("fetch from", errNoBatch)
	}
}
