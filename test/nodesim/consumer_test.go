//go:build integration

package nodesim

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	// consumerID is the client ID of shareConsumer, to which a quota can apply.
	consumerID = "slow-worker"
	// fetchRecords and fetchWait are the defaults of Kafka's clients.
	fetchRecords = 500
	fetchWait    = 500 * time.Millisecond
	// lockSlack is how much of a lock a client does not count on. The lock begins with a commit, after
	// which the response may wait a second for other partitions, and the acknowledgment waits for a
	// fetch.
	lockSlack = 2 * time.Second
)

// library is how a client library fetches.
type library struct {
	name string
	// prefetches means that it asks a node again as soon as the application has taken its last
	// response, as franz-go does. Otherwise it asks all nodes while the application waits for records,
	// as Java and confluent-kafka do.
	prefetches bool
}

var libraries = []library{{name: "fetching on poll"}, {name: "prefetching", prefetches: true}}

// shareConsumer is a client library's share consumer, with a goroutine and a connection for each node.
// It reports a last attempt that is not its only lock, and a timely acknowledgment that fails.
type shareConsumer struct {
	*member
	library
	// obeysThrottle means that it waits for a response's throttle time. Otherwise its next request
	// waits in the socket.
	obeysThrottle bool
	running       sync.WaitGroup

	mu      sync.Mutex
	changed *sync.Cond
	feeds   []*feed
	polling bool
	closed  bool
}

// feed is a consumer's share session on one node. The consumer's mutex guards its fields.
type feed struct {
	node       nodeID
	conn       *rawclient.Client // nil: none
	epoch      int32
	partitions []int32 // of the session

	buffered []*lease // received, and not polled yet
	held     []*lease // received in this session, and not acknowledged for good
	pending  []*lease // whose acknowledgment is not sent yet
}

// lease is a delivery, and what its consumer knows about the lock.
type lease struct {
	*op
	feed *feed
	// deadline is until when the consumer may count on the lock.
	deadline time.Duration
	// ended means that the lock is gone, which the application does not know.
	ended bool
	ack   *op // nil unless an acknowledgment awaits its result
}

func startConsumer(t *drillTopic, l library, obeysThrottle bool) *shareConsumer {
	c := &shareConsumer{member: t.newMember(), library: l, obeysThrottle: obeysThrottle}
	c.changed = sync.NewCond(&c.mu)
	for _, id := range nodes {
		c.feeds = append(c.feeds, &feed{node: id})
	}

	c.heartbeat(0)
	c.running.Go(c.keepAlive)
	for _, f := range c.feeds {
		c.running.Go(func() { c.serve(f) })
	}
	return c
}

// close ends the consumer as a crash does. Its goroutines end soon after.
func (c *shareConsumer) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	c.changed.Broadcast()
	c.hangUp()
}

// breakConnections closes the consumer's connections, as a proxy may do.
func (c *shareConsumer) breakConnections() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hangUp()
}

func (c *shareConsumer) hangUp() {
	for _, f := range c.feeds {
		if f.conn != nil {
			f.conn.Close()
		}
	}
}

// keepAlive sends heartbeats, and wakes the feeds, whose nodes may have become leaders.
func (c *shareConsumer) keepAlive() {
	for closed := false; !closed; {
		pause(heartbeatEvery)
		c.heartbeat(c.memberEpoch)

		c.mu.Lock()
		closed = c.closed
		c.changed.Broadcast()
		c.mu.Unlock()
	}
}

// poll waits for records, and returns all that have arrived after a further delay. It returns none
// once the consumer is closed.
func (c *shareConsumer) poll(delay time.Duration) (taken []*lease) {
	c.mu.Lock()
	defer c.mu.Unlock()

	hasRecords := func(f *feed) bool { return len(f.buffered) > 0 }
	for !c.closed && !slices.ContainsFunc(c.feeds, hasRecords) {
		if !c.polling {
			c.polling = true
			c.changed.Broadcast()
		}
		c.changed.Wait()
	}
	c.polling = false

	c.mu.Unlock()
	pause(delay)
	c.mu.Lock()
	if c.closed {
		return nil
	}

	for _, f := range c.feeds {
		taken = append(taken, f.buffered...)
		f.buffered = nil
	}
	c.changed.Broadcast()
	return taken
}

// verdict is an application's acknowledgment of a record.
type verdict struct {
	*lease
	as    share.AckType
	tried bool
}

// commit sends acknowledgments and waits for their results, like commitSync.
func (c *shareConsumer) commit(verdicts ...verdict) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, v := range verdicts {
		ack := c.newAck(v.op, v.as)
		ack.tried, ack.late = v.tried, v.ended || c.now() > v.deadline
		if !slices.Contains(v.feed.held, v.lease) { // its session has ended
			c.recordAcks(ack)
			continue
		}
		v.ack = ack
		v.feed.pending = append(v.feed.pending, v.lease)
	}
	c.changed.Broadcast()

	for !c.closed && slices.ContainsFunc(verdicts, func(v verdict) bool { return v.ack != nil }) {
		c.changed.Wait()
	}
}

// serve makes the requests to one node.
func (c *shareConsumer) serve(f *feed) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for !c.closed {
		req, acks, sent := c.nextRequest(f)
		if req == nil {
			c.changed.Wait()
			continue
		}

		c.mu.Unlock()
		result := c.send(func(nodeID, kmsg.Request) (kmsg.Response, bool) { return c.exchange(f, req) }, f.node, req, acks)
		c.mu.Lock()

		f.epoch++
		c.endAcks(f, sent)
		c.take(f, result.deliveries)
		if !result.executed {
			c.endSession(f)
		}
		c.changed.Broadcast()

		c.mu.Unlock()
		if !result.executed || result.misrouted {
			c.refresh()
			pause(retryPause)
		}
		if c.obeysThrottle {
			pause(result.throttle)
		}
		c.mu.Lock()
	}
}

// nextRequest returns the request that is due, or nil, and the leases that it acknowledges.
func (c *shareConsumer) nextRequest(f *feed) (_ kmsg.Request, _ ackSet, sent []*lease) {
	var led []int32
	for partition := range c.partitions() {
		if c.leader(partition) == f.node {
			led = append(led, partition)
		}
	}
	fetches := len(led) > 0 && len(f.buffered) == 0 && (c.prefetches || c.polling)

	sent, f.pending = f.pending, nil
	slices.SortStableFunc(sent, func(a, b *lease) int { return cmp.Compare(a.offset, b.offset) })
	acks := ackSet{}
	for _, l := range sent {
		acks[l.partition] = append(acks[l.partition], l.ack)
		fetches = fetches && l.ack.ack != share.Renew && slices.Contains(led, l.partition)
	}

	switch {
	case !fetches && len(sent) == 0:
		return nil, nil, nil
	case !fetches:
		return c.newAcknowledge(f.epoch, acks), acks, sent
	}

	for _, partition := range led {
		acks[partition] = slices.Clip(acks[partition]) // adds the partition
	}
	req := c.newFetch(f.epoch, fetchRecords, fetchWait, acks)
	if gone := filter(f.partitions, func(partition int32) bool { return !slices.Contains(led, partition) }); len(gone) > 0 {
		req.ForgottenTopicsData = []kmsg.ShareFetchRequestForgottenTopicsData{{TopicID: c.topic.id, Partitions: gone}}
	}
	f.partitions = slices.Collect(maps.Keys(acks))
	return req, acks, sent
}

// exchange sends a request on the feed's connection. No quota makes it time out.
func (c *shareConsumer) exchange(f *feed, req kmsg.Request) (resp kmsg.Response, sent bool) {
	conn := f.conn // only this goroutine changes it
	if conn == nil {
		stream, err := (&host{net: c.net, id: outside}).dial(context.Background(), f.node.kafkaAddress())
		if err != nil {
			return nil, false
		}
		conn = rawclient.New(stream, rawclient.Options{ClientID: consumerID, Timeout: finishMax})

		c.mu.Lock()
		if f.conn = conn; c.closed {
			conn.Close()
		}
		c.mu.Unlock()
	}

	if conn.Send(req) != nil {
		return nil, false
	}
	resp, _ = conn.Receive() // an error leaves no response
	return resp, true
}

// endSession drops the acknowledgments of a session's records, as Kafka's clients do. The
// application still gets the records that are buffered.
func (c *shareConsumer) endSession(f *feed) {
	if f.conn != nil {
		f.conn.Close()
	}
	for _, l := range f.pending {
		c.recordAcks(l.ack)
		l.ack = nil
	}
	*f = feed{node: f.node, buffered: f.buffered}
}

// endAcks handles the results of a request's acknowledgments.
func (c *shareConsumer) endAcks(f *feed, sent []*lease) {
	// A partition's acknowledgments apply together or not at all.
	late := map[int32]bool{}
	for _, l := range sent {
		late[l.partition] = late[l.partition] || l.ack.late
	}

	for _, l := range sent {
		ack := l.ack
		l.ack = nil
		if ack.code == kerr.InvalidRecordState.Code && !late[l.partition] && !c.disturbedSince(l.start) {
			c.violate(ackRejected, "%v\n    after %v", ack, l.op)
		}
		if ack.ack == share.Renew && ack.ok() {
			l.deadline = ack.start + c.queue.lockDuration - lockSlack
			continue
		}

		// A late acknowledgment ends the new lock if the record has come to this session again.
		f.held = slices.DeleteFunc(f.held, func(other *lease) bool { return other == l })
		for _, other := range f.held {
			other.ended = other.ended || ack.ok() && other.partition == l.partition && other.offset == l.offset
		}
	}
}

// take buffers the records of a response.
func (c *shareConsumer) take(f *feed, deliveries []*op) {
	for _, got := range deliveries {
		l := &lease{op: got, feed: f, deadline: got.end + c.queue.lockDuration - lockSlack}
		c.checkAlone(l)
		f.buffered = append(f.buffered, l)
		f.held = append(f.held, l)
	}
}

// lastAttemptFrom returns the node from which the consumer has a last attempt, or 0.
func (c *shareConsumer) lastAttemptFrom() nodeID {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, f := range c.feeds {
		if slices.ContainsFunc(f.held, func(l *lease) bool { return l.count >= c.queue.attempts }) {
			return f.node
		}
	}
	return 0
}

// checkAlone requires that a last attempt is the consumer's only lock on all nodes.
func (c *shareConsumer) checkAlone(l *lease) {
	for _, f := range c.feeds {
		for _, other := range f.held {
			locked := !other.ended && c.now() < other.deadline && (other.ack == nil || other.ack.ack == share.Renew)
			if locked && max(l.count, other.count) >= c.queue.attempts && !c.disturbedSince(other.start) {
				c.violate(lastAttemptShared, "%v\n    while it holds %v", l.op, other.op)
				return
			}
		}
	}
}
