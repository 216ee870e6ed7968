//go:build integration

package nodesim

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

const (
	// retryPause is the time between the attempts of a client.
	retryPause = 250 * time.Millisecond
	// patienceMax is when a client gives up. It is above every limit of the liveness checker.
	patienceMax = time.Minute
	// packetBytes is what a link that loses large packets still carries.
	packetBytes = 1400
)

// await repeats an attempt until it succeeds, and records the wait for the liveness checker.
func (c *cluster) await(r rule, subject string, attempt func() (last *op, done bool)) (last *op, done bool) {
	from := c.now()
	for last, done = attempt(); !done && c.now()-from < patienceMax; last, done = attempt() {
		pause(retryPause)
	}
	c.record(func(h *history) { h.waits = append(h.waits, wait{r, subject, from, c.now(), last}) })
	return last, done
}

// route is a client's knowledge of a topic's leaders. Like a Kafka client, it asks any node for
// Metadata after a failure, and ignores what has a lower leader epoch than it knows.
type route struct {
	*cluster
	topic topicRef

	mu      sync.Mutex
	leaders []leadership
	asked   nodeID        // the node that got the last request
	askedAt time.Duration // when
}

func (r *route) leader(partition int32) nodeID {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.leaders[partition].leader
}

// refresh asks the next node, unless one has just been asked.
func (r *route) refresh() {
	r.mu.Lock()
	due := r.now()-r.askedAt >= retryPause
	if due {
		r.asked, r.askedAt = r.asked.next(), r.now()
	}
	to := r.asked
	r.mu.Unlock()
	if due {
		r.learn(r.describeTopic(to, r.topic.name))
	}
}

func (r *route) learn(o *op) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, l := range o.leaders {
		if l.leader > 0 && l.epoch >= r.leaders[i].epoch {
			r.leaders[i] = l
		}
	}
}

// toLeader sends a request to the leader of a partition, and refreshes the route if it fails.
func (r *route) toLeader(partition int32, request func(to nodeID) *op) *op {
	o := request(r.leader(partition))
	if !o.ok() {
		r.refresh()
	}
	return o
}

func (r *route) subject(partition int32) string { return fmt.Sprintf("%s/%d", r.topic.name, partition) }

// commit sends a record until it is acknowledged.
func (r *route) commit(partition int32, rec record) (ack *op, ok bool) {
	return r.await(commitStalled, r.subject(partition), func() (*op, bool) {
		o := r.toLeader(partition, func(to nodeID) *op { return r.produce(to, r.topic, partition, rec) })
		return o, o.ok()
	})
}

// readBack fetches an acknowledged record until it is returned or has expired.
func (r *route) readBack(ack *op) {
	r.await(readStalled, r.subject(ack.partition), func() (*op, bool) {
		o := r.toLeader(ack.partition, func(to nodeID) *op { return r.readFrom(to, r.topic, ack.partition, ack.offset, false) })
		return o, o.ok() && len(o.values) > 0 || o.code == kerr.OffsetOutOfRange.Code
	})
}

// probes are clients that run until they are stopped. Each then completes its last wait.
type probes struct {
	stopped atomic.Bool
	clients sync.WaitGroup
}

// repeat starts a client that pauses for about mean between its steps, until one returns false.
func (p *probes) repeat(d rng, mean time.Duration, step func(rng) bool) {
	own := d.fork()
	p.clients.Go(func() {
		for ok := true; ok && !p.stopped.Load(); pause(own.between(mean/2, mean*3/2)) {
			ok = step(own)
		}
	})
}

func (p *probes) stop() {
	p.stopped.Store(true)
	p.clients.Wait()
}

// watch writes small and large records to each partition of a topic, and reads each one back.
func (p *probes) watch(d rng, r *route, producer batch.ProducerID) {
	for partition := range int32(len(r.leaders)) {
		sequence := batch.Sequence(0)
		p.repeat(d, 500*time.Millisecond, func(d rng) bool {
			rec := r.newRecord(producer, sequence, 0)
			rec.padding = pick(d, 0, 2*packetBytes)
			sequence++
			ack, ok := r.commit(partition, rec)
			if ok {
				r.readBack(ack)
			}
			return ok
		})
	}
}

// reread reads a partition from its start again and again. Unlike watch it is certain to reach the
// disk, because only the newest segment has a write buffer.
func (p *probes) reread(d rng, r *route, partition int32) {
	p.repeat(d, time.Second, func(rng) bool {
		_, ok := r.await(readStalled, r.subject(partition), func() (*op, bool) {
			o := r.toLeader(partition, func(to nodeID) *op { return r.readLog(to, r.topic, partition) })
			return o, o.ok()
		})
		return ok
	})
}

// watchGroup commits offsets of a consumer group, and asks for its coordinator after a failure. Like
// a Kafka client, it sends no commit until a node has named one.
func (p *probes) watchGroup(d rng, c *cluster, group string, topic topicRef) {
	coordinator := d.node()
	p.repeat(d, time.Second, func(d rng) bool {
		asked := d.node()
		_, ok := c.await(groupStalled, group, func() (*op, bool) {
			o := &op{kind: commitOffset, node: asked, topic: topic.name, group: group, code: kerr.CoordinatorNotAvailable.Code}
			if coordinator != 0 {
				o = c.commitOffset(coordinator, group, topic)
			}
			if !o.ok() {
				asked = asked.next()
				coordinator = c.findCoordinator(asked, group)
			}
			return o, o.ok()
		})
		return ok
	})
}
