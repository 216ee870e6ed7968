package bench

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/goleak"

	"github.com/oncemq/oncemq/internal/testutil/brokershim"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
	"github.com/oncemq/oncemq/oncemqtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func testConfig(brokers ...string) Config {
	cfg := Defaults()
	cfg.Brokers, cfg.Partitions, cfg.RecordBytes, cfg.Timeout, cfg.Load = brokers, 1, 100, time.Minute, Load{Records: 10}
	return cfg
}

func mustOpen(t *testing.T, cfg Config) *Session {
	t.Helper()
	s, err := Open(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close(t.Context()) }) // the context has ended; the broker is temporary
	return s
}

func mustMeasure(t *testing.T, s *Session, load Load) *Result {
	t.Helper()
	r, err := s.Measure(t.Context(), load)
	if err != nil || r.Failures != (Failures{}) {
		t.Fatalf("Measure = %+v, %v", r, err)
	}
	return r
}

// openFaulty opens a session on a broker whose requests pass through fault once the session is open.
func openFaulty(t *testing.T, mode Mode, fault brokershim.Handler) *Session {
	t.Helper()
	var armed atomic.Bool
	cfg := testConfig(brokershim.Start(t, oncemqtest.Start(t).Addrs()[0], func(req kmsg.Request, forward brokershim.Forward) kmsg.Response {
		if armed.Load() {
			return fault(req, forward)
		}
		return forward(req)
	}))
	cfg.Mode = mode
	defer armed.Store(true)
	return mustOpen(t, cfg)
}

func topicNames(t *testing.T, brokers []string) []string {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	topics, err := kadm.NewClient(client).ListTopics(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return topics.Names()
}

// With one record in flight, a generator that timed each record from its actual send would report
// one slow record, and one that skipped what it could not send would report one record in all.
func TestStallShowsInEveryRecordThatWasDue(t *testing.T) {
	t.Parallel()
	const stall = 300 * time.Millisecond
	stalled := false
	s := openFaulty(t, Produce, brokershim.On(func(req *kmsg.ProduceRequest, forward brokershim.Forward) kmsg.Response {
		if !stalled {
			stalled = true
			<-time.After(stall)
		}
		return forward(req)
	}))
	r := mustMeasure(t, s, Load{Rate: 1000, Duration: 50 * time.Millisecond, InFlight: 1})
	// Record i is due at i ms, and none is acknowledged before the stall ends.
	if l := r.Produce.Latency; l.Count != 50 || l.Curve[0].Ms < 250 || l.P50Ms < 274 || l.MaxMs < 300 {
		t.Errorf("latency = %+v, want 50 records of at least 250 to 300 ms", l)
	}
	if r.SendDelay.P50Ms < 250 || r.Produce.Records != 0 || r.Produce.LongestGapMs != 50 {
		t.Errorf("send delay = %+v, produce = %+v; want late sends and no throughput in the window", r.SendDelay, r.Produce)
	}
}

func TestFixedRateSendsOnScheduleAndExcludesWarmup(t *testing.T) {
	t.Parallel()
	cluster := oncemqtest.Start(t)
	cfg := testConfig(cluster.Addrs()...)
	cfg.Partitions, cfg.Producers = 3, 2
	s := mustOpen(t, cfg)
	start := time.Now()
	r := mustMeasure(t, s, Load{Rate: 1000, Warmup: 30 * time.Millisecond, Records: 60})
	if took := time.Since(start); took < 89*time.Millisecond {
		t.Errorf("the run took %v, but its last record was due after 89 ms", took)
	}
	perPartition := make([]int, cfg.Partitions)
	for _, record := range cluster.Records(s.Topic()) {
		perPartition[record.Partition]++
	}
	const primed = 2 * 3
	if r.Produce.Latency.Count != 60 || r.SendDelay.Count != 60 || s.Acknowledged() != primed+90 || !slices.Equal(perPartition, []int{32, 32, 32}) {
		t.Errorf("%d latencies, %d acknowledged, stored %v; want 60, 96 and 32 in each partition", r.Produce.Latency.Count, s.Acknowledged(), perPartition)
	}
}

func TestFlatOutStaysWithinInFlightLimit(t *testing.T) {
	t.Parallel()
	var session atomic.Pointer[Session]
	s := openFaulty(t, Produce, brokershim.On(func(req *kmsg.ProduceRequest, forward brokershim.Forward) kmsg.Response {
		if p, _ := session.Load().Progress(); p.InFlight > 7+1 { // a slot is free just before it is counted
			t.Errorf("%d records in flight, want at most 7", p.InFlight)
		}
		return forward(req)
	}))
	session.Store(s)
	if r := mustMeasure(t, s, Load{Records: 100, InFlight: 7}); r.Produce.Records != 100 || r.Produce.Bytes != 100*100 || r.SendDelay != nil {
		t.Errorf("produce = %+v, send delay = %v; want 100 records of 100 bytes and no send delay", r.Produce, r.SendDelay)
	}
}

func TestBatchesOnTheWire(t *testing.T) {
	t.Parallel()
	broker := oncemqtest.Start(t).Addrs()[0]
	for _, c := range []struct {
		idempotence bool
		compression string
		codec       int16
	}{{Defaults().Idempotence, Defaults().Compression, 0}, {false, "lz4", 3}} {
		var requests atomic.Int64
		cfg := testConfig(brokershim.Start(t, broker, brokershim.On(func(req *kmsg.ProduceRequest, forward brokershim.Forward) kmsg.Response {
			raw := req.Topics[0].Partitions[0].Records
			var b kmsg.RecordBatch
			if err := b.ReadFrom(raw); err != nil || req.Acks != -1 || b.ProducerID >= 0 != (c.codec == 0) || b.Attributes&7 != c.codec || len(raw) > 4096 {
				t.Errorf("%+v: acks %d, producer ID %d, attributes %d, %d bytes, %v", c, req.Acks, b.ProducerID, b.Attributes, len(raw), err)
			}
			requests.Add(1)
			return forward(req)
		})))
		cfg.Idempotence, cfg.Compression, cfg.RecordBytes, cfg.BatchBytes, cfg.Records = c.idempotence, c.compression, 1000, 4096, 20
		if _, err := measureOnce(t.Context(), cfg); err != nil || requests.Load() < 5 {
			t.Errorf("%+v: %d requests, %v", c, requests.Load(), err)
		}
	}
}

func TestEndToEndReadsOnlyItsOwnRecords(t *testing.T) {
	t.Parallel()
	cfg := testConfig(oncemqtest.Start(t, oncemqtest.Nodes(3)).Addrs()...)
	cfg.Mode, cfg.Partitions, cfg.Producers, cfg.Consumers = EndToEnd, 3, 2, 2
	s := mustOpen(t, cfg)
	for _, load := range []Load{{Records: 30, Burst: 1}, {Rate: 2000, Warmup: 5 * time.Millisecond, Records: 30}} {
		r := mustMeasure(t, s, load)
		if r.Consume.Latency.Count != 30 || r.Produce.Latency.Count != 30 || r.Consume.Latency.P50Ms <= 0 || r.ReplicationFactor != 3 {
			t.Errorf("%+v: consume = %+v, replication factor %d; want 30 latencies and 3", load, r.Consume, r.ReplicationFactor)
		}
	}
}

func TestConsumeRereadsTheTopic(t *testing.T) {
	t.Parallel()
	cluster := oncemqtest.Start(t)
	cfg := testConfig(cluster.Addrs()...)
	cfg.Mode, cfg.Partitions, cfg.Consumers, cfg.FillBytes, cfg.BatchBytes = Consume, 3, 2, 20*100, 512
	s := mustOpen(t, cfg)
	stop := make(chan struct{})
	go func() {
		defer close(stop)
		for p := (Progress{}); p.Records < 100 && t.Context().Err() == nil; p, _ = s.Progress() {
			<-time.After(time.Millisecond)
		}
	}()
	r := mustMeasure(t, s, Load{Stop: stop})
	if c := r.Consume; c.Records < 100 || c.Bytes != 100*c.Records || c.Latency.Count == 0 || r.Produce != nil || !r.Interrupted {
		t.Errorf("result = %+v, consume = %+v; want five passes", r, c)
	}
	if stored := len(cluster.Records(s.Topic())); stored != 20 {
		t.Errorf("the topic has %d records, want 20", stored)
	}
}

func TestRejectedRecordsAreCounted(t *testing.T) {
	t.Parallel()
	s := openFaulty(t, Produce, brokershim.OnBatch(func(rawclient.Batch, func(rawclient.Batch) brokershim.Result) brokershim.Result {
		return brokershim.Respond(kerr.InvalidRecord.Code, -1)
	}))
	r, err := s.Measure(t.Context(), Load{Records: 5})
	if !errors.Is(err, kerr.InvalidRecord) || r.Failures != (Failures{Failed: 5}) || r.Produce.Latency.Count != 0 {
		t.Errorf("Measure = %+v, %v; want 5 failed records without a latency", r, err)
	}
}

func TestSilentBrokerEndsTheRunWithEveryRecordCounted(t *testing.T) {
	t.Parallel()
	for _, load := range []Load{{Rate: 1000, Duration: 20 * time.Millisecond, InFlight: 3}, {Rate: 1000, Records: 20, InFlight: 3}} {
		s := openFaulty(t, Produce, brokershim.On(func(*kmsg.ProduceRequest, brokershim.Forward) kmsg.Response { return nil }))
		s.cfg.Timeout = 100 * time.Millisecond
		r, err := s.Measure(t.Context(), load)
		if f := r.Failures; err == nil || f.Unacknowledged+f.Unsent != 20 || f.Unacknowledged > 3 {
			t.Errorf("%+v: failures = %+v, %v; want 20 records, at most 3 of them sent", load, f, err)
		}
	}
}

func TestAcknowledgedRecordsThatAreNeverReadFail(t *testing.T) {
	t.Parallel()
	var end int64 = 1
	s := openFaulty(t, EndToEnd, brokershim.OnBatch(func(b rawclient.Batch, _ func(rawclient.Batch) brokershim.Result) brokershim.Result {
		defer func() { end += int64(len(b.Records)) }()
		return brokershim.Respond(0, end)
	}))
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		defer cancel()
		for p := (Progress{}); p.Records < 5 && ctx.Err() == nil; p, _ = s.Progress() {
			<-time.After(time.Millisecond)
		}
	}()
	if r, err := s.Measure(ctx, Load{Records: 5}); r == nil || r.Failures.Unread != 5 || !strings.Contains(err.Error(), "not read: 5") {
		t.Errorf("Measure = %+v, %v; want 5 unread records", r, err)
	}
}

func TestOnlyItsOwnTopicIsDeleted(t *testing.T) {
	t.Parallel()
	cluster := oncemqtest.Start(t)
	cluster.CreateTopic("payments", 2)
	for _, c := range []struct {
		change func(*Config)
		err    string
		topics int
	}{
		{func(*Config) {}, "", 1},
		{func(c *Config) { c.Topic, c.Mode = "payments", Consume }, "has no records", 1},
		{func(c *Config) { c.Topic = "payments" }, "", 1},
		{func(c *Config) { c.Topic, c.Consumers = "payments", 3 }, "at most the number of partitions, 2", 1},
		{func(c *Config) { c.Topic = "missing" }, "does not exist", 1},
		{func(c *Config) { c.ReplicationFactor = 2 }, "create topic: ", 1},
		{func(c *Config) { c.TopicConfigs = map[string]string{"max.message.bytes": "100"} }, "lower --record-size", 1},
		{func(c *Config) { c.KeepTopic = true }, "", 2},
	} {
		cfg := testConfig(cluster.Addrs()...)
		c.change(&cfg)
		if _, err := measureOnce(t.Context(), cfg); (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) {
			t.Errorf("%+v: measureOnce = %v, want %q", cfg, err, c.err)
		}
		if names := topicNames(t, cfg.Brokers); len(names) != c.topics || !slices.Contains(names, "payments") {
			t.Fatalf("%+v: topics = %v, want %d including payments", cfg, names, c.topics)
		}
	}
}

func TestCancellationDeletesTheTopic(t *testing.T) {
	t.Parallel()
	cluster := oncemqtest.Start(t)
	for _, during := range []kmsg.Key{kmsg.CreateTopics, kmsg.Produce} {
		ctx, cancel := context.WithCancel(t.Context())
		cfg := testConfig(brokershim.Start(t, cluster.Addrs()[0], func(req kmsg.Request, forward brokershim.Forward) kmsg.Response {
			if req.Key() == during.Int16() {
				cancel()
			}
			return forward(req)
		}))
		if _, err := measureOnce(ctx, cfg); !errors.Is(err, context.Canceled) {
			t.Errorf("canceled during %s: measureOnce = %v", during.Name(), err)
		}
		if names := topicNames(t, cluster.Addrs()); len(names) > 0 {
			t.Errorf("canceled during %s: topics = %v", during.Name(), names)
		}
	}
}

func TestFailedDeletionNamesTheTopic(t *testing.T) {
	t.Parallel()
	cfg := testConfig(brokershim.Start(t, oncemqtest.Start(t).Addrs()[0], brokershim.Answer(func(req *kmsg.DeleteTopicsRequest, resp *kmsg.DeleteTopicsResponse) {
		resp.Topics = []kmsg.DeleteTopicsResponseTopic{{Topic: req.Topics[0].Topic, ErrorCode: kerr.TopicDeletionDisabled.Code}}
	})))
	r, err := measureOnce(t.Context(), cfg)
	if leftover, ok := errors.AsType[*workload.LeftoverError](err); !ok || r == nil || leftover.Topics[0] != r.Topic {
		t.Errorf("measureOnce = %+v, %v; want a result and a LeftoverError", r, err)
	}
}

// measureOnce measures cfg.Load in a session of its own. There may be both a result and an error.
func measureOnce(ctx context.Context, cfg Config) (*Result, error) {
	s, err := Open(ctx, cfg)
	if err != nil {
		return nil, err
	}
	result, err := s.Measure(ctx, cfg.Load)
	return result, errors.Join(err, s.Close(context.WithoutCancel(ctx)))
}
