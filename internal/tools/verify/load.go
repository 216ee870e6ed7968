package verify

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

const (
	// Each of the producers sends burstRecords of recordBytes to one partition at a time.
	producers    = 4
	burstRecords = 5
	recordBytes  = 100
	// bufferedRecords limits a producer's records without an outcome.
	bufferedRecords = 2000
	// A failed producer is replaced after replaceInterval. That ends after maxReplacements, or after
	// maxFruitless in a row had nothing acknowledged, since each one uses up a producer ID.
	replaceInterval               = 100 * time.Millisecond
	maxReplacements, maxFruitless = 100, 3
)

// chaosRates are the fault probabilities per request or response. A hang is rare, because it stalls
// its producer until a timeout.
var chaosRates = faultproxy.Rates{
	faultproxy.DropAndClose: 0.02, faultproxy.DropAndHang: 0.001, faultproxy.TruncateRequest: 0.01, faultproxy.TruncateResponse: 0.01,
	faultproxy.DelayRequest: 0.05, faultproxy.DelayResponse: 0.05, faultproxy.FragmentRequest: 0.05, faultproxy.FragmentResponse: 0.05,
}

// idempotenceErrors are the failures after which most clients resend batches in a form that no
// broker can recognize. The producers of a run stop instead, so the log shows no duplicate.
var idempotenceErrors = []error{kerr.OutOfOrderSequenceNumber, kerr.UnknownProducerID, errRenumbered, errNotIdempotent}

// errUnacknowledged means that records were still outstanding at the timeout.
var errUnacknowledged = errors.New("records are outstanding")

// burstInterval returns the time between a producer's bursts, and the resulting records per second.
func burstInterval(rate int, duration time.Duration) (time.Duration, float64) {
	limited := min(float64(rate), MaxRecords/duration.Seconds())
	return time.Duration(producers * burstRecords / limited * float64(time.Second)), limited
}

// load runs the producers until the duration has passed or stop ends, and waits for the outcomes of
// their records. It returns how long they sent, and whether the cluster still responded at the end.
func (r *run) load(ctx, stop context.Context) (took time.Duration, writable bool, err error) {
	options := faultproxy.Options{Security: r.Security, Seed: r.Seed, OnRequest: r.tap.Request, MustDrop: r.watchResponse}
	interval, rate := burstInterval(r.Rate, r.Duration)
	if r.Chaos {
		options.Rates = chaosRates
		r.Logf("writing up to %.6g records/s for %v, with network faults from seed %d", rate, r.Duration, r.Seed)
	} else {
		r.Logf("writing up to %.6g records/s for %v", rate, r.Duration)
	}
	if r.proxy, err = faultproxy.New(options); err != nil {
		return 0, false, err
	}
	defer r.proxy.Close()

	start := time.Now()
	stop, cancel := context.WithTimeout(stop, r.Duration)
	defer cancel()
	ended := make(chan time.Duration, 1)
	context.AfterFunc(stop, func() {
		r.proxy.PauseFaults(true)
		ended <- time.Since(start)
	})
	var running sync.WaitGroup
	results := make([]error, producers)
	for i := range results {
		rng := rand.New(rand.NewPCG(r.Seed, uint64(i)))
		running.Go(func() { results[i] = r.keepProducing(ctx, stop, workload{rng, interval, r.newKeyCursor(i, rng)}) })
	}
	running.Wait()
	cancel()
	took = <-ended
	if ctx.Err() != nil {
		return 0, false, context.Cause(ctx)
	}
	for _, err := range results {
		if errors.Is(err, errUnacknowledged) {
			r.doubt("records were still unacknowledged %v after the last one was sent%s", r.Timeout, r.lastError())
			return took, false, nil
		}
	}
	for _, err := range results {
		if err != nil {
			r.doubt("producers kept failing: %v", err)
			break
		}
	}
	if r.Chaos {
		err = r.sendScripted(ctx)
	}
	return took, true, err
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
func (r *run) clientOptions() ClientOptions {
	return ClientOptions{
		Brokers: r.Brokers, ID: clientID, Security: r.Security, Dial: r.Security.Dialer(responseTimeout),
		BatchBytes: 16 << 10, Buffered: bufferedRecords,
		RequestTimeout: time.Second, TimeoutOverhead: time.Second, Backoff: 25 * time.Millisecond, MaxBackoff: 500 * time.Millisecond,
	}
}

// closeProducer closes a producer and keeps its ID for the evidence.
func (r *run) closeProducer(p *Producer) {
	p.Close()
	r.setID(p.name, p.ID())
}

// workload is what a producer and its successors send.
type workload struct {
	rng      *rand.Rand
	interval time.Duration // between bursts
	keys     *keyCursor    // nil in a run without keys
}

// keepProducing runs one producer at a time until stop ends, and replaces one that fails, as an
// application would. It returns errUnacknowledged, or the last failure if it gives up.
func (r *run) keepProducing(ctx, stop context.Context, w workload) error {
	options := r.clientOptions()
	options.Dial = r.proxy.Dial
	for replacements, fruitless, restarted := 0, 0, false; ; {
		p, err := NewProducer(r.names.Add(1), options, func(t Target, err error) {
			if err == nil {
				r.partitions[t.Partition].acknowledged.Add(1)
				r.progress.Acknowledged.Add(1)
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
			r.doubt("a producer lost its idempotence, so an application could write duplicates: %v", p.Err())
		}
		fruitless++
		if p.ID() >= 0 {
			fruitless = 0
		}
		if fruitless == maxFruitless || replacements == maxReplacements {
			return p.Err()
		}
		replacements++
		sleep(stop, replaceInterval)
		if stop.Err() != nil {
			return nil
		}
	}
}

// produce sends records until stop ends, p fails or it returns errRestart. It starts with one
// record for each partition, however short the run is.
func (r *run) produce(ctx, stop context.Context, p *Producer, w workload) error {
	sendOne := func(to *partition) bool { return p.Send(ctx, to.Target, recordBytes) }
	if w.keys != nil {
		w.keys.rewind()
		sendOne = func(to *partition) bool { return w.keys.send(ctx, p, to) }
	}
	send := func(to *partition) {
		// A full buffer skips the record, because Send would block beyond stop.
		if p.client.BufferedProduceRecords() < bufferedRecords && sendOne(to) {
			to.sent.Add(1)
			r.progress.Sent.Add(1)
		}
	}
	for _, to := range r.partitions {
		send(to)
	}
	ticker := time.NewTicker(w.interval)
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
			return r.flush(ctx, p)
		}
	}
	return nil
}

// flush waits for the outcomes of p's records, for as long as their number falls.
func (r *run) flush(ctx context.Context, p *Producer) error {
	for {
		before := p.client.BufferedProduceRecords()
		limited, cancel := context.WithTimeout(ctx, r.Timeout)
		err := p.Flush(limited)
		cancel()
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil || p.client.BufferedProduceRecords() == before:
			return errUnacknowledged
		}
	}
}

// KeyHeader is the default dedup.header, under which Producer.SendKey sends a key.
const KeyHeader = "idempotency-key"

// keyConfigs makes a topic use idempotency keys, and keep them for longer than any run. The markers
// at the end of a run have no key.
var keyConfigs = []kmsg.CreateTopicsRequestTopicConfig{
	{Name: "dedup.by", Value: new("header")},
	{Name: "dedup.header", Value: new(KeyHeader)},
	{Name: "dedup.missing", Value: new("store")},
	{Name: "dedup.window.ms", Value: new("2592000000")},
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
	if !r.Keys {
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
	return p.SendKey(ctx, to.Target, to.keys, key, recordBytes, func() { reached.Store(max(reached.Load(), number)) })
}
