package verify

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

const (
	// Each of the producers sends burstRecords to one partition at a time.
	producers    = 4
	burstRecords = 5
	// bufferedRecords limits a producer's records without an outcome.
	bufferedRecords = 2000
	// A failed producer is replaced after replaceInterval. That ends after maxReplacements, or after
	// maxFruitless in a row had nothing acknowledged, since each one uses up a producer ID.
	replaceInterval               = 100 * time.Millisecond
	maxReplacements, maxFruitless = 100, 3
)

// idempotenceErrors are the failures after which most clients resend batches in a form that no
// broker can recognize. The producers of a run stop instead, so the log shows no duplicate.
var idempotenceErrors = []error{kerr.OutOfOrderSequenceNumber, kerr.UnknownProducerID, errRenumbered, workload.ErrNotIdempotent}

// errUnacknowledged means that records were still outstanding at the timeout.
var errUnacknowledged = errors.New("records are outstanding")

// burstInterval returns the time between a producer's bursts.
func burstInterval(o workload.Options) time.Duration {
	return time.Duration(producers * burstRecords / o.LimitedRate() * float64(time.Second))
}

// load runs the producers, and waits for the outcomes of their records. It reports whether the
// cluster still responded at the end.
func (r *run) load(ctx, stop context.Context) (writable bool, err error) {
	if err := r.StartProxy(faultproxy.Options{OnRequest: r.tap.Request, MustDrop: r.watchResponse}); err != nil {
		return false, err
	}
	defer r.Proxy.Close() // so that no delayed request follows a marker

	var unacknowledged atomic.Bool
	r.RunLoad(stop, "writing", func(stop context.Context) {
		err = workload.Each(producers, func(i int) error {
			rng := rand.New(rand.NewPCG(r.Seed, uint64(i)))
			err := r.keepProducing(ctx, stop, stream{rng, r.newKeyCursor(i, rng)})
			if errors.Is(err, errUnacknowledged) {
				unacknowledged.Store(true)
			}
			return err
		})
	})

	switch {
	case ctx.Err() != nil:
		return false, context.Cause(ctx)
	case unacknowledged.Load():
		r.Doubt("records were still unacknowledged %v after the last one was sent%s", r.Timeout, r.lastError())
		return false, nil
	case err != nil:
		r.Doubt("producers kept failing: %v", err)
	}

	if r.Chaos {
		return true, r.sendScripted(ctx)
	}
	return true, nil
}

// watchResponse passes a response to the wiretap and reports whether to drop it. With chaos, the
// first acknowledgment of each partition is dropped, so that even the shortest run retries a stored
// batch on every partition.
func (r *run) watchResponse(conn uint64, frame []byte) (drop bool) {
	for _, i := range r.tap.Response(conn, frame) {
		if r.Chaos && !r.partitions[i].forcedRetry.Swap(true) {
			drop = true
		}
	}
	return drop
}

// clientOptions returns the options of a producer that connects directly.
func clientOptions(r *workload.Runner) ClientOptions {
	return ClientOptions{
		Brokers: r.Brokers, ID: adminapi.VerifyClientID, Security: r.Security, Dial: r.Security.Dialer(workload.ResponseTimeout),
		BatchBytes: 16 << 10, Buffered: bufferedRecords,
		RequestTimeout: time.Second, TimeoutOverhead: time.Second, Backoff: 25 * time.Millisecond, MaxBackoff: 500 * time.Millisecond,
	}
}

// closeProducer closes a producer and keeps its ID for the evidence.
func (r *run) closeProducer(p *Producer) {
	p.Close()
	r.setID(p.name, p.ID())
}

// stream is what a producer and its successors send.
type stream struct {
	rng  *rand.Rand
	keys *keyCursor // nil in a run without keys
}

// keepProducing runs one producer at a time until stop ends, and replaces one that fails, as an
// application would. It returns errUnacknowledged, or the last failure if it gives up.
func (r *run) keepProducing(ctx, stop context.Context, w stream) error {
	options := clientOptions(r.Runner)
	options.Dial = r.Proxy.Dial
	for replacements, fruitless, restarted := 0, 0, false; ; {
		p, err := NewProducer(r.names.Add(1), options, func(t Target, err error) {
			if err == nil {
				r.partitions[t.Partition].acknowledged.Add(1)
				r.Acknowledged.Add(1)
			}
		})
		if err != nil {
			return err
		}
		err = r.produce(ctx, stop, p, w)
		r.closeProducer(p)
		if p.Err() == nil {
			// However short a run with keys is, each producer has a successor.
			if errors.Is(err, errRestart) || err == nil && w.keys != nil && !restarted {
				restarted = true
				continue
			}
			return err
		}
		r.failed.Store(true)
		r.Logf("warning: a producer failed, and its outstanding records may or may not be stored: %v", p.Err())
		if slices.ContainsFunc(idempotenceErrors, func(target error) bool { return errors.Is(p.Err(), target) }) {
			r.Doubt("a producer lost its idempotence, so an application could write duplicates: %v", p.Err())
		}
		fruitless++
		if p.ID() >= 0 {
			fruitless = 0
		}
		if fruitless == maxFruitless || replacements == maxReplacements {
			return p.Err()
		}
		replacements++
		if !delay.Sleep(stop, replaceInterval) {
			return nil
		}
	}
}

// produce sends records until stop ends, p fails or it returns errRestart. It starts with one
// record for each partition, however short the run is.
func (r *run) produce(ctx, stop context.Context, p *Producer, w stream) error {
	sendOne := func(to *partition) bool { return p.Send(ctx, to.Target, workload.RecordBytes) }
	if w.keys != nil {
		w.keys.rewind()
		sendOne = func(to *partition) bool { return w.keys.send(ctx, p, to) }
	}
	send := func(to *partition) {
		// A full buffer skips the record, because Send would block beyond stop.
		if p.client.BufferedProduceRecords() < bufferedRecords && sendOne(to) {
			to.sent.Add(1)
			r.Sent.Add(1)
		}
	}
	for _, to := range r.partitions {
		send(to)
	}
	ticker := time.NewTicker(burstInterval(r.Options))
	defer ticker.Stop()
	for p.Err() == nil {
		select {
		case <-ticker.C:
			to := r.partitions[w.rng.IntN(len(r.partitions))]
			for range burstRecords {
				send(to)
			}
			// A producer that has no acknowledgment yet stays, so that a run on a stalled cluster ends.
			if w.keys != nil && p.ID() >= 0 && w.rng.IntN(restartOdds) == 0 {
				return errRestart
			}
		case <-stop.Done():
			if !r.Flush(ctx, p.client) {
				return errUnacknowledged
			}
			return nil
		}
	}
	return nil
}

// KeyHeader is the default dedup.header, under which Producer.SendKey sends a key.
const KeyHeader = "idempotency-key"

// keyConfigs makes a topic use idempotency keys, and keep them for longer than any run. The markers
// at the end of a run have no key.
var keyConfigs = map[string]string{
	"dedup.by": "header", "dedup.header": KeyHeader, "dedup.missing": "store", "dedup.window.ms": "2592000000",
}

const (
	// keySequences is the number of sequences of keys. Several producers race through each.
	keySequences = producers / 2
	// One record in repeatOdds repeats an earlier key of its producer.
	repeatOdds = 4
	// A producer is restarted after one burst in restartOdds.
	restartOdds = 100
)

// errRestart ends a producer with its records in flight.
var errRestart = errors.New("restart")

// keyCursor chooses the keys of a producer and of its successors. It sends the keys of one sequence
// in order, with repeats in between, and a successor starts again at the last acknowledged one.
type keyCursor struct {
	sequence int32
	rng      *rand.Rand
	next     []int64 // by partition
	// reached has the highest key number that was acknowledged, by partition. A producer's
	// acknowledgments come in order, so the lower ones are stored too.
	reached []atomic.Int64
}

// newKeyCursor returns the cursor of the i-th producer, or nil if the run has no keys.
func (r *run) newKeyCursor(i int, rng *rand.Rand) *keyCursor {
	if !r.keyed {
		return nil
	}
	// The first names belong to producers of the load, so no marker has them.
	return &keyCursor{1 + int32(i%keySequences), rng, make([]int64, len(r.partitions)), make([]atomic.Int64, len(r.partitions))}
}

// rewind prepares the cursor for a new producer.
func (c *keyCursor) rewind() {
	for i := range c.next {
		c.next[i] = c.reached[i].Load()
	}
}

// send sends the next key or an earlier one, and reports false if p has stopped.
func (c *keyCursor) send(ctx context.Context, p *Producer, to *partition) bool {
	next, reached := &c.next[to.Partition], &c.reached[to.Partition]
	number := *next
	if number > 0 && c.rng.IntN(repeatOdds) == 0 {
		// Half of the repeats are recent, and so often in the batch of their original.
		number -= 1 + c.rng.Int64N([]int64{min(number, burstRecords), number}[c.rng.IntN(2)])
	} else {
		*next++
	}
	key := history.Value{Producer: c.sequence, Number: number}
	return p.SendKey(ctx, to.Target, to.keys, key, workload.RecordBytes, func() { reached.Store(max(reached.Load(), number)) })
}
