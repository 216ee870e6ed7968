package producer_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/oncemqtest"
	"github.com/oncemq/oncemq/producer"
)

var (
	faultSeeds = flag.Uint64("seeds", testsize.Pick[uint64](1, 4),
		"number of runs of TestResultsAreTruthfulUnderFaults")
	faultFirstSeed = flag.Uint64("first-seed", 0, "seed of the first run")
	faultsPerRun   = flag.Int("faults", 3, "number of random faults in each run")
)

const (
	faultSenders    = 4
	faultPartitions = 3
	// faultSendsMax limits the records of one sender, and so the memory of a run.
	faultSendsMax = 50_000
)

// Senders use one producer while nodes fail, and then each result is compared with the log. The seed
// selects the properties, the records and the faults, but not their timing. For a long run:
//
//	go test ./producer -run Truthful -v -seeds 200 -faults 10
func TestResultsAreTruthfulUnderFaults(t *testing.T) {
	t.Parallel()
	for i := range *faultSeeds {
		seed := *faultFirstSeed + i
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			r := newFaultRun(t, seed)
			r.run()
			r.check()
		})
	}
}

// A stalled broker holds a few batches when the producer gives up, and stores them afterward. The
// records that waited behind those batches are not in doubt.
func TestResultsAreTruthfulBehindStalledBatches(t *testing.T) {
	t.Parallel()
	const records, batchBytes, recordBytes, inFlight = 2000, 1000, 100, 5
	for _, property := range []string{"enable.idempotence=true", "enable.idempotence=false", "compression.type=lz4"} {
		t.Run(property, func(t *testing.T) {
			t.Parallel()
			r := &faultRun{t: t, nodes: 1, cluster: oncemqtest.Start(t)}
			r.topic = nameTopic(t, r.cluster.BootstrapServers()).create(1)
			proxy := startLossyProxy(t, faultproxy.Options{Broker: r.topic.bootstrap})
			r.producer = newProducer(t, proxy.Addr(), property, fmt.Sprint("batch.size=", batchBytes))
			r.sendUntil(0, nil)
			r.slowAll(time.Hour)
			for number := range int64(records) {
				record, done := r.newAttempt(history.Value{Number: number}, 0, recordBytes)
				r.producer.SendAsync(t.Context(), record, done)
			}
			retryUntilNil(t, "wait for a stalled batch", func(context.Context) error {
				if proxy.requests.Load() < 2 {
					return errors.New("none was written")
				}
				return nil
			})
			ended, cancel := context.WithCancel(t.Context())
			cancel()
			_ = r.producer.Shutdown(ended) // reports only that the context has ended
			r.awaitCallbacks()
			r.slowAll(0)
			r.producer = newProducer(t, r.topic.bootstrap)
			r.sendUntil(1, nil)
			if inDoubt, most := r.check(), inFlight*batchBytes/recordBytes; inDoubt == 0 || inDoubt > most {
				t.Errorf("%d of %d records are in doubt, want 1 to %d", inDoubt, records, most)
			}
		})
	}
}

// faultRun is one cluster, one producer and what happened to its records.
type faultRun struct {
	t      *testing.T
	seed   uint64
	random *rand.Rand // for the test's goroutine
	nodes  int
	// deduplicated is false without idempotence, and if the producer's state expires before its
	// retries end. Records may then be repeated and reordered, but results must still be truthful.
	deduplicated bool
	cluster      *oncemqtest.Cluster
	topic        *testTopic
	producer     *producer.Producer

	// sending is read-locked during each random send, so that the test can suspend the senders.
	sending sync.RWMutex

	mu       sync.Mutex
	attempts []*faultAttempt
}

// faultAttempt is one call of Send or SendAsync. faultRun.mu guards the fields from results on.
type faultAttempt struct {
	value     history.Value
	partition int32
	results   int
	metadata  producer.Metadata
	err       error
}

func oneOf[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func upTo(random *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(random.Int64N(int64(limit)))
}

func newFaultRun(t *testing.T, seed uint64) *faultRun {
	random := rand.New(rand.NewPCG(seed, 0))
	// The first four seeds cover both cluster sizes, with and without idempotence.
	idempotent, expiration := seed%4 < 2 || seed%16 >= 8, "86400000"
	r := &faultRun{t: t, seed: seed, random: random, nodes: 1 + 2*int(seed%2), deduplicated: idempotent}
	if seed%5 == 4 {
		expiration, r.deduplicated = "200", false
	}
	r.cluster = oncemqtest.Start(t, oncemqtest.Nodes(r.nodes),
		oncemqtest.Setting("producer.id.expiration.ms", expiration),
		oncemqtest.Setting("producer.id.expiration.check.interval.ms", "50"))
	minISR := fmt.Sprint("min.insync.replicas=", oneOf(random, 1, r.nodes))
	r.topic = nameTopic(t, r.cluster.BootstrapServers()).create(faultPartitions, "max.message.bytes=4000", minISR)
	properties := []string{
		fmt.Sprint("enable.idempotence=", idempotent),
		"batch.size=" + oneOf(random, "0", "1000", "16384"),
		"buffer.memory=" + oneOf(random, "10000", "100000"),
		"compression.type=" + oneOf(random, "none", "none", "lz4"),
		"delivery.timeout.ms=" + oneOf(random, "250", "500", "2000"),
		"linger.ms=" + oneOf(random, "0", "5", "20"),
		"max.block.ms=" + oneOf(random, "0", "50", "500"),
		"max.in.flight.requests.per.connection=" + oneOf(random, "1", "5", "5"),
		"max.request.size=8000",
		"request.timeout.ms=" + oneOf(random, "100", "200"),
		"retries=" + oneOf(random, "1", "3", "2147483647", "2147483647"),
		"retry.backoff.max.ms=50",
	}
	t.Logf("nodes=%d producer.id.expiration.ms=%s %s %s", r.nodes, expiration, minISR, strings.Join(properties, " "))
	bootstrap := r.cluster.BootstrapServers()
	if r.nodes == 1 && random.IntN(2) == 0 {
		rates := faultproxy.Rates{
			faultproxy.DropAndHang: 0.005, faultproxy.TruncateRequest: 0.01, faultproxy.TruncateResponse: 0.01,
			faultproxy.DelayRequest: 0.02, faultproxy.DelayResponse: 0.02, faultproxy.FragmentResponse: 0.1,
		}
		bootstrap = startLossyProxy(t, faultproxy.Options{Broker: bootstrap, Seed: seed, Rates: rates, MaxDelay: 400 * time.Millisecond}).Addr()
	}
	r.producer = newProducer(t, bootstrap, properties...)
	return r
}

func (r *faultRun) run() {
	ctx, stop := context.WithCancel(context.Background())
	var senders sync.WaitGroup
	defer senders.Wait()
	defer stop()

	r.sendUntil(0, nil)
	for id := range int32(faultSenders) {
		senders.Go(func() { r.sendRandomly(ctx, id) })
	}
	for range *faultsPerRun {
		pause(ctx, upTo(r.random, 100*time.Millisecond))
		heal := r.injectFault()
		pause(ctx, upTo(r.random, oneOf(r.random, 50*time.Millisecond, 400*time.Millisecond, 800*time.Millisecond)))
		heal()
	}
	// Every run stalls all disks once while the senders are active.
	r.slowAll(time.Hour)
	pause(ctx, 500*time.Millisecond)
	r.slowAll(0)
	r.putOneInDoubt()

	heal := r.injectFault()
	pause(ctx, upTo(r.random, 50*time.Millisecond))
	limit := oneOf(r.random, 0, upTo(r.random, 100*time.Millisecond), hangTimeout)
	r.mustReturn("closing the producer", func() {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		shutdown := r.producer.Close
		if limit < hangTimeout {
			shutdown = func() error { return r.producer.Shutdown(ctx) }
		}
		if err := shutdown(); err != nil && !errors.Is(err, context.DeadlineExceeded) {
			r.t.Errorf("closing the producer: error = %v, want nil or that of a deadline", err)
		}
	})
	stop()
	r.mustReturn("a sender", senders.Wait)
	heal()
	r.awaitCallbacks()
}

// putOneInDoubt leaves a record in doubt, which random faults may not, and then stores another.
//
// The record must reach a leader that accepts it. So the senders' backlog must be gone, and a
// restarted node must be back in the ISR before its disk stalls.
func (r *faultRun) putOneInDoubt() {
	r.mustReturn("a sender", r.sending.Lock)
	defer r.sending.Unlock()
	r.awaitCallbacks()
	r.sendUntil(1, nil)
	r.slowAll(time.Hour)
	r.sendUntil(2, producer.ErrInDoubt)
	r.slowAll(0)
	r.sendUntil(3, nil)
}

// awaitCallbacks waits for all results, which Shutdown does not once its context has ended.
func (r *faultRun) awaitCallbacks() {
	retryUntilNil(r.t, "wait for callbacks", func(context.Context) error {
		r.mu.Lock()
		defer r.mu.Unlock()
		if i := slices.IndexFunc(r.attempts, func(a *faultAttempt) bool { return a.results == 0 }); i >= 0 {
			return fmt.Errorf("%v has no result", r.attempts[i].value)
		}
		return nil
	})
}

// injectFault starts a random fault and returns the function that ends it.
func (r *faultRun) injectFault() (heal func()) {
	node := r.cluster.Leader(r.topic.name, r.random.Int32N(faultPartitions))
	if r.random.IntN(4) == 0 {
		node = 1 + r.random.IntN(r.nodes)
	}
	restart := func() { r.cluster.Restart(node) }
	switch r.random.IntN(6) {
	case 0:
		for range 1 + r.random.IntN(6) {
			r.cluster.DropNextProduceResponse()
		}
		return func() {}
	case 1:
		r.cluster.Slow(node, upTo(r.random, 400*time.Millisecond))
		return func() { r.cluster.Slow(node, 0) }
	case 2:
		r.slowAll(time.Hour)
		return func() { r.slowAll(0) }
	case 3:
		r.cluster.Stop(node)
	case 4: // the node dies with requests in flight
		r.cluster.Slow(node, time.Hour)
		pause(r.t.Context(), upTo(r.random, 50*time.Millisecond))
		r.cluster.Kill(node)
	default:
		r.cluster.Kill(node)
	}
	return restart
}

func (r *faultRun) slowAll(delay time.Duration) {
	for node := 1; node <= r.nodes; node++ {
		r.cluster.Slow(node, delay)
	}
}

// mustReturn calls f, and fails the test with all stacks if it hangs.
func (r *faultRun) mustReturn(what string, f func()) {
	returned := make(chan struct{})
	go func() {
		defer close(returned)
		f()
	}()
	select {
	case <-returned:
	case <-time.After(hangTimeout / 2):
		_ = pprof.Lookup("goroutine").WriteTo(r.t.Output(), 1)
		r.t.Fatalf("%s hangs", what)
	}
}

// newAttempt returns a record with a value of size bytes, and the callback for its result.
func (r *faultRun) newAttempt(value history.Value, partition int32, size int) (producer.Record, func(producer.Metadata, error)) {
	a := &faultAttempt{value: value, partition: partition}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.attempts = append(r.attempts, a)
	record := producer.Record{Topic: r.topic.name, Partition: &partition, Value: history.AppendPayload(nil, value, size)}
	return record, func(metadata producer.Metadata, err error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		a.results++
		a.metadata, a.err = metadata, err
	}
}

// sendUntil sends records until the error of one matches want. Each call needs its own step.
func (r *faultRun) sendUntil(step int32, want error) {
	value := history.Value{Producer: faultSenders + step}
	retryUntilNil(r.t, fmt.Sprintf("send until the error is %v", want), func(ctx context.Context) error {
		value.Number++
		record, done := r.newAttempt(value, 0, history.MinPayloadSize)
		if want != nil {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, 500*time.Millisecond)
			defer cancel()
		}
		metadata, err := r.producer.Send(ctx, record)
		if done(metadata, err); errors.Is(err, want) {
			return nil
		}
		return fmt.Errorf("last result: %+v, %w", metadata, err)
	})
}

// sendRandomly sends bursts of records until ctx ends, also after the producer is closed.
func (r *faultRun) sendRandomly(ctx context.Context, id int32) {
	random := rand.New(rand.NewPCG(r.seed, 1+uint64(id)))
	// Records above batch.size make the producer wait for the others, so some runs have none.
	sizes, start := []int{300}, time.Now()
	if r.seed%3 > 0 {
		sizes = []int{2000, 3900, 5000, 9000} // the last two exceed the topic's and the producer's limit
	}
	for number := int64(0); ctx.Err() == nil && number < faultSendsMax; number++ {
		size := history.MinPayloadSize + random.IntN(100)
		if random.IntN(40) == 0 {
			size = oneOf(random, sizes...)
		}
		r.sending.RLock()
		record, done := r.newAttempt(history.Value{Producer: id, Number: number}, random.Int32N(faultPartitions), size)
		if r.seed%4 == 1 { // only their content tells the batches apart
			record.Timestamp = start
		}
		if r.seed%7 < 3 && random.IntN(100) == 0 { // the broker rejects the whole batch, while others are in flight
			record.Timestamp = time.Now().AddDate(1, 0, 0)
		}
		sendCtx, cancel := context.WithTimeout(context.Background(),
			oneOf(random, hangTimeout, hangTimeout, hangTimeout, upTo(random, 10*time.Millisecond)))
		if id == 0 || id == 1 && random.IntN(10) == 0 {
			done(r.producer.Send(sendCtx, record))
		} else {
			r.producer.SendAsync(sendCtx, record, done)
		}
		r.sending.RUnlock()
		if random.IntN(200) == 0 {
			_ = r.producer.Flush(sendCtx) // every record has a callback, so only the wait can fail
		}
		if cancel(); random.IntN(5) == 0 {
			pause(ctx, upTo(random, 10*time.Millisecond))
		}
	}
}

// check compares all results with the log, and returns the number of records in doubt.
func (r *faultRun) check() (inDoubt int) {
	logs, inLog := map[int32][]history.Record{}, map[history.Value]bool{}
	for _, stored := range r.cluster.Records(r.topic.name) {
		value, err := history.ParsePayload(stored.Value)
		if err != nil {
			r.t.Fatalf("partition %d, offset %d: %v", stored.Partition, stored.Offset, err)
		}
		inLog[value] = true
		logs[stored.Partition] = append(logs[stored.Partition], history.Record{Offset: batch.Offset(stored.Offset), Value: value})
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	counts, storedInDoubt := map[string]int{}, 0
	for _, a := range r.attempts {
		counts[summarize(a.err)]++
		if errors.Is(a.err, producer.ErrInDoubt) {
			inDoubt++
			if inLog[a.value] {
				storedInDoubt++
			}
		}
		if a.results != 1 {
			r.t.Errorf("%v has %d results, want 1", a.value, a.results)
		}
		if a.err != nil && errors.Is(a.err, producer.ErrInDoubt) == errors.Is(a.err, producer.ErrNotStored) {
			r.t.Errorf("%v: error %v must match exactly one outcome", a.value, a.err)
		}
		if a.err == nil && a.metadata.Partition != a.partition {
			r.t.Errorf("%v: acknowledged for partition %d, want %d", a.value, a.metadata.Partition, a.partition)
		}
	}
	for _, summary := range slices.Sorted(maps.Keys(counts)) {
		r.t.Logf("%6d %s", counts[summary], summary)
	}
	for partition := range int32(faultPartitions) {
		r.checkPartition(partition, logs[partition])
	}
	r.t.Logf("%d failed, %d in doubt, %d of those stored", len(r.attempts)-counts[summarize(nil)], inDoubt, storedInDoubt)
	return inDoubt
}

// checkPartition compares the results for one partition with its log. r.mu must be held.
func (r *faultRun) checkPartition(partition int32, log []history.Record) {
	h, errs := history.New(), map[history.Value]error{}
	for _, a := range r.attempts {
		if a.partition != partition {
			continue
		}
		errs[a.value] = a.err
		id := h.Invoke(a.value.Producer, a.value.Number, 1)
		if !r.deduplicated {
			h.MayRepeat(id)
		}
		if a.err == nil {
			h.Stored(id, batch.Offset(a.metadata.Offset))
		} else if errors.Is(a.err, producer.ErrNotStored) {
			h.Rejected(id)
		}
	}
	h.Read(history.Read{End: batch.Offset(len(log)), Records: log})
	result := h.Check()
	// A record in doubt may arrive after later ones, so only the acknowledged ones have an order.
	result.Reordered = 0
	last := map[int32]int64{}
	for _, stored := range log {
		if v := stored.Value; r.deduplicated && errs[v] == nil {
			if v.Number < last[v.Producer] {
				r.t.Errorf("partition %d: %v is at offset %d, after number %d", partition, v, stored.Offset, last[v.Producer])
			}
			last[v.Producer] = v.Number
		}
	}
	if result.OK() {
		return
	}
	r.t.Errorf("partition %d: %v", partition, result)
	for _, example := range result.Examples {
		if example.Value != nil {
			r.t.Logf("error of %v: %v", *example.Value, errs[*example.Value])
		}
	}
}

// summarize returns the outcome and the kind of cause of a result.
func summarize(err error) string {
	failure, ok := errors.AsType[*producer.SendError](err)
	if !ok {
		return "acknowledged"
	}
	outcome := map[bool]string{false: "not stored: ", true: "in doubt: "}[failure.InDoubt]
	for _, cause := range []error{producer.ErrClosed, producer.ErrTimeout, context.DeadlineExceeded} {
		if errors.Is(err, cause) {
			return outcome + cause.Error()
		}
	}
	if failure.Code != 0 {
		return outcome + kerr.TypedErrorForCode(failure.Code).Message
	}
	cause, _, _ := strings.Cut(failure.Err.Error(), ";")
	return outcome + cause
}
