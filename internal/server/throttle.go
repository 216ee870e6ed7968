package server

import (
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/scrape"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

const (
	// peekBytes is how much of a request is inspected before it is read. A longer client ID is cut
	// off, but is still too long to match a quota's.
	peekBytes = 2 * quota.NameBytesMax
	// lingeringMax limits the muted connections whose clients have sent requests with acks=0 and hung
	// up, since they count for max.connections. The requests of further ones are dropped: serving
	// them at once would let a client escape its quota by hanging up.
	lingeringMax = 256
)

var (
	errHungUpMuted = errors.New("client hung up while over its quota")
	errLingering   = errors.New("dropped requests with acks=0: too many clients have hung up while over their quotas")
)

// throttling is the server's state of client quotas. It is safe for concurrent use.
type throttling struct {
	limiter          *quota.Limiter
	muted, lingering atomic.Int64 // connections
	mutedFor         atomic.Int64 // the total time.Duration of all connections
}

var quotaExceeded = scrape.Counters("oncemq_quota_exceeded_total", "Times that a client exceeded a quota, by key.", "quota")

func (t *throttling) collect(s scrape.Sink) {
	buckets, throttled := t.limiter.Stats()
	for kind, n := range throttled {
		s.Put(quotaExceeded, float64(n), quota.Kind(kind).String())
	}

	s.Gauge("oncemq_quota_muted_connections", float64(t.muted.Load()), "Connections with a request that waits for a quota.")
	s.Counter("oncemq_quota_muted_seconds_total", time.Duration(t.mutedFor.Load()).Seconds(), "Time that requests have waited for quotas.")
	s.Gauge("oncemq_quota_buckets", float64(buckets), "Token buckets of the users, client IDs and IP addresses with a quota.")
}

// awaitQuota mutes the connection until its earlier requests are within their quotas (KIP-219), and
// sets c.meter for the request whose head was just read. The request stays in the socket meanwhile,
// so it holds no memory, and the reaper sees neither an idle nor a stalled connection.
func (c *connection) awaitQuota(size int) error {
	if c.meter == nil && c.server.Node.Topics().Quotas() == nil {
		return nil
	}

	// A quota can depend on the client ID, which is in the part of the request that is not read
	// yet.
	c.startRead(nil)
	start, err := c.in.Peek(min(size, peekBytes))
	c.endRead()
	if err != nil {
		return c.readFailure(err, true)
	}
	clientID, awaited := c.prefix.Peek(start)

	if c.meter == nil {
		user := strings.TrimPrefix(string(c.session.Principal), security.UserPrefix)
		c.meter = c.server.throttling.limiter.NewMeter(quota.Client{User: user})
	}
	c.meter = c.meter.WithID(clientID[:min(len(clientID), quota.NameBytesMax+1)])
	if err := c.mute(awaited); err != nil {
		return err
	}

	// A connection that is new to a quota also waits for that quota's debt. Otherwise a client
	// could escape it by reconnecting.
	c.meter.Join(quota.RequestTime)
	switch {
	case c.prefix.Key == wire.KeyProduce:
		c.meter.Join(quota.ProducedBytes)
		c.meter.Join(quota.ProducerIDs)
	case c.prefix.Key == wire.KeyFetch: // ShareFetch withholds its records instead
		c.meter.Join(quota.FetchedBytes)
	case request.DelaysMutations(c.prefix):
		c.meter.Join(quota.Mutations)
	}
	return c.mute(awaited)
}

// mute waits for the meter's delay, and follows a change of the quotas within a tick. If the client
// hangs up, a request whose response it awaited is not executed: its retry would be charged again.
func (c *connection) mute(awaited bool) error {
	delay := c.meter.Delay()
	if delay == 0 {
		return nil
	}

	t := &c.server.throttling
	start := c.server.Now()
	c.mutes++
	t.muted.Add(1)
	defer func() {
		t.muted.Add(-1)
		t.mutedFor.Add(int64(max(c.server.Now().Sub(start), 0)))
	}()

	timer := time.NewTimer(delay)
	defer timer.Stop()

	lingers := false // the client has hung up, and its request is to be executed anyway
	for ; delay > 0; delay = c.meter.Delay() {
		if !lingers && hungUp(c.nc) {
			if awaited {
				return drain(errHungUpMuted)
			}
			lingers = true
			defer t.lingering.Add(-1)
			if t.lingering.Add(1) > lingeringMax {
				return logged(errLingering)
			}
		}

		c.session.Muting.Extend(monotonic.Now(), delay)
		timer.Reset(min(delay, request.Tick))
		select {
		case <-timer.C:
		case <-c.stopping:
			return drain(errServerStopping)
		case <-c.aborted:
			return request.ErrAborted
		}
	}
	return nil
}

// throttleMillis returns throttle_time_ms for a response, and keeps a client that pauses for that
// long from being closed as idle. Any goroutine may call it.
func (c *connection) throttleMillis(meter *quota.Meter) int32 {
	if meter == nil {
		return 0
	}

	delay := meter.Delay()
	c.activity.throttledUntil.Store(c.ticks.Load() + request.Ticks(delay))
	return int32(delay.Milliseconds())
}

// throttleResponse charges a request other than Produce, and puts the throttle time into its
// response.
func (c *connection) throttleResponse(call *request.Call) {
	if call.Meter == nil || len(call.Out) == 0 {
		return
	}

	call.Meter.ChargeRequest()
	if call.Prefix.Key == wire.KeyFetch {
		call.Meter.Charge(quota.FetchedBytes, wire.FrameSize(call.Out))
	}

	// A share consumer cannot acknowledge while it pauses, and franz-go drops its session after a few
	// seconds of that. So it is told of at most a short part of its debt.
	millis := c.throttleMillis(call.Meter)
	if call.Prefix.Key == wire.KeyShareFetch {
		debt := min(call.Meter.Unmuted().Delay(), quota.ShortDelayMax)
		millis = max(millis, int32(debt.Milliseconds()))
	}

	// Most clients pause by themselves, so mute never sees their next request.
	c.session.Muting.Extend(monotonic.Now(), time.Duration(millis)*time.Millisecond)
	call.Prefix.SetThrottleTime(call.Out, millis)
}

// chargeProducers charges the batches of a finished call that have added a producer to a partition.
// Without a decision, as after a timeout, a batch counts if it starts at sequence 0.
func (c *produceCall) chargeProducers() {
	if c.meter == nil {
		return
	}

	n := 0
	for i := range c.partitions {
		p := &c.partitions[i]
		decided := p.rejection.code != errcode.None || p.acked.Load() && !errors.Is(p.ack.Err, partition.ErrCanceled)
		if decided && p.ack.Decision.AddsProducer() || !decided && p.id.ID >= 0 && p.id.First == 0 {
			n++
		}
	}
	if n > 0 {
		c.meter.Charge(quota.ProducerIDs, n)
	}
}

// mutedSequenceGaps keeps a quota from turning a temporary sequence gap into a fatal error. It
// belongs to the writer goroutine.
//
// Suppose that a producer has batches 1 and 2 in flight, and that batch 1 gets a retriable error.
// For some seconds the partition would give batch 2 a retriable error too. But if a quota mutes the
// connection for longer, batch 2 is read too late and gets OUT_OF_ORDER_SEQUENCE_NUMBER. Only the
// connection knows that it caused the delay, so it replaces that error with a retriable one.
type mutedSequenceGaps map[producerKey]mutedSequenceGap

// mutedSequenceGap is a producer's latest retriable error.
type mutedSequenceGap struct {
	mutes  int // the connection's count when the rejected batch was read
	behind int // how many further batches may have been in flight
}

// excuse records a retriable result, and makes the sequence error of a batch retriable if it was
// muted behind one. The replacement is not recorded, so a lost batch is reported in the end.
func (g *mutedSequenceGaps) excuse(p *producedPartition, result *wire.ProduceResult) {
	code := errcode.Code(result.Code)
	if p.call.meter == nil || code == errcode.None || p.rejection.code != errcode.None {
		return
	}

	key := producerKey{partition: p.key, producer: p.id.ID}
	switch gap := (*g)[key]; code {
	case errcode.NotLeaderOrFollower, errcode.RequestTimedOut, errcode.NotEnoughReplicas,
		errcode.NotEnoughAfterAppend, errcode.StorageError:
		if *g == nil || len(*g) >= skippedMax {
			*g = make(mutedSequenceGaps)
		}
		(*g)[key] = mutedSequenceGap{mutes: p.call.mutes, behind: producerWindow}
	case errcode.OutOfOrderSequenceNumber:
		if gap.behind > 0 && gap.mutes != p.call.mutes && p.ack.Decision.Reason != dedupe.Stale {
			(*g)[key] = mutedSequenceGap{mutes: gap.mutes, behind: gap.behind - 1}
			result.Code = int16(errcode.NotLeaderOrFollower)
			result.LogStartOffset = -1
			result.Message = "sequence gap after a retriable error and a quota delay: " + batch.GapAdvice
		}
	}
}
