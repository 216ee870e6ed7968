package server_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// kilobyte makes a batch, and a request or response with it, a little over 1,000 bytes.
var kilobyte = strings.Repeat("x", 1000)

// elapse advances the virtual time of the caller's synctest bubble.
func elapse(d time.Duration) { time.Sleep(d) }

// quotaServer is a server with the topic t, whose anonymous clients share one quota.
type quotaServer struct {
	*servertest.Harness
	t         *testing.T
	partition *fakenode.Partition
}

func runWithQuota(t *testing.T, config server.Config, kind quota.Kind, rate float64, f func(*testing.T, quotaServer, *kafkatest.Client)) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.New()
		node.AddTopic("t", 1)
		if err := node.Finalize(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
		s := quotaServer{servertest.Start(t, config, node), t, node.At("t", 0)}
		defer s.Stop()
		s.setQuota(quota.Entity{User: quota.Part{Name: "ANONYMOUS"}}, kind, rate)
		c := s.Client()
		defer c.Close()
		f(t, s, c)
	})
}

func (s quotaServer) setQuota(e quota.Entity, kind quota.Kind, rate float64) {
	change := quota.Change{Entity: e, Rates: map[string]float64{kind.String(): rate}}
	if err := s.Node.Execute(s.t.Context(), &metadata.AlterQuotas{Changes: []quota.Change{change}}); err != nil {
		s.t.Fatal(err)
	}
}

func (s quotaServer) stored() int {
	synctest.Wait()
	s.partition.Mu.Lock()
	defer s.partition.Mu.Unlock()
	return len(s.partition.Batches)
}

func (s quotaServer) decide(f func(batch.Header) partition.Ack) {
	s.partition.Mu.Lock()
	defer s.partition.Mu.Unlock()
	s.partition.AckFunc = f
}

// wantMetrics checks the sums of the quota metrics.
func (s quotaServer) wantMetrics(want string) {
	s.t.Helper()
	if got := metricSums(s.t, s.Server, "oncemq_quota_"); got != want {
		s.t.Errorf("metrics = %s, want %s", got, want)
	}
}

// metricSums returns the sum of each metric with a prefix, after the rest of its name.
func metricSums(t *testing.T, c prometheus.Collector, prefix string) string {
	t.Helper()
	registry := prometheus.NewRegistry()
	registry.MustRegister(c)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var sums []string
	for _, family := range families {
		if name, ok := strings.CutPrefix(family.GetName(), prefix); ok {
			sum := 0.0
			for _, m := range family.Metric {
				sum += m.Counter.GetValue() + m.Gauge.GetValue()
			}
			sums = append(sums, fmt.Sprint(name, " ", sum))
		}
	}
	return strings.Join(sums, ", ")
}

// wantRate checks that what count returns grows by rate per second, within 10 %, once the burst is
// used up.
func wantRate(t *testing.T, rate float64, count func() int) {
	t.Helper()
	const period = 30 * time.Second
	elapse(15 * time.Second)
	before := count()
	elapse(period)
	if got := float64(count()-before) / period.Seconds(); got < 0.9*rate || got > 1.1*rate {
		t.Errorf("rate = %.1f, want %.1f within 10 %%", got, rate)
	}
}

// repeat runs a step on each of several connections until the returned function is called. With
// reconnect, each step gets a new connection.
func (s quotaServer) repeat(connections int, reconnect bool, step func(*kafkatest.Client)) (stop func()) {
	var clients sync.WaitGroup
	var steps atomic.Int64
	const stepsMax = 2000 // without a limit, a client that is never delayed would stop virtual time
	for range connections {
		clients.Go(func() {
			for steps.Add(1) < stepsMax {
				c := s.Client()
				for step(c); !reconnect && steps.Add(1) < stepsMax; {
					step(c)
				}
				c.Close()
			}
		})
	}
	return func() {
		steps.Store(stepsMax)
		clients.Wait()
	}
}

// writeOnly sends a request with acks=0, and returns once the server has read it.
func writeOnly(c *kafkatest.Client, req kmsg.Request) { c.Conn.Write(kafkatest.Frame(req, 1)) }

func TestProducerByteRateHoldsForEveryKindOfClient(t *testing.T) {
	records := kafkatest.Plain(1, kilobyte)
	current, old, oneWay := kafkatest.ProduceOne(12, -1, records), kafkatest.ProduceOne(3, 1, records), kafkatest.ProduceOne(12, 0, records)
	ignore := func(c *kafkatest.Client) { kafkatest.RoundTrip(c, current) }
	for name, client := range map[string]struct {
		connections int
		reconnect   bool
		step        func(*kafkatest.Client)
	}{
		"pauses": {1, false, func(c *kafkatest.Client) {
			elapse(time.Duration(kafkatest.Ask[*kmsg.ProduceResponse](c, current).ThrottleMillis) * time.Millisecond)
		}},
		"ignores the throttle time": {1, false, ignore},
		"shares the quota":          {7, false, ignore},
		"reconnects":                {3, true, ignore},
		"old version":               {1, false, func(c *kafkatest.Client) { kafkatest.RoundTrip(c, old) }},
		"acks=0":                    {2, false, func(c *kafkatest.Client) { writeOnly(c, oneWay) }},
		"pipelines": {1, false, func(c *kafkatest.Client) {
			c.Send(current, current, current, current, current)
			for range 5 {
				c.Receive()
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			runWithQuota(t, server.Config{}, quota.ProducedBytes, 5000, func(t *testing.T, s quotaServer, _ *kafkatest.Client) {
				defer s.repeat(client.connections, client.reconnect, client.step)()
				wantRate(t, 5000, func() int { return s.stored() * len(kafkatest.Frame(current, 1)) })
			})
		})
	}
}

func TestFranzProducerKeepsToItsQuota(t *testing.T) {
	runWithQuota(t, server.Config{}, quota.ProducedBytes, 20_000, func(t *testing.T, s quotaServer, _ *kafkatest.Client) {
		client := s.FranzClient(t, kgo.DefaultProduceTopic("t"), kgo.ProducerBatchMaxBytes(8<<10), kgo.ProducerBatchCompression(kgo.NoCompression()))
		defer client.Close()
		var acked atomic.Int64
		for range 1000 {
			client.Produce(context.Background(), kgo.StringRecord(kilobyte), func(_ *kgo.Record, err error) {
				if err == nil {
					acked.Add(1)
				}
			})
		}
		wantRate(t, 20_000, func() int { return int(acked.Load()) * len(kilobyte) })
		if err := client.Flush(t.Context()); err != nil || acked.Load() != 1000 {
			t.Errorf("%d of 1000 records acknowledged: %v", acked.Load(), err)
		}
	})
}

func TestConsumerByteRate(t *testing.T) {
	for _, version := range []int16{4, 12} {
		for _, reconnect := range []bool{false, true} {
			runWithQuota(t, server.Config{}, quota.FetchedBytes, 5000, func(t *testing.T, s quotaServer, _ *kafkatest.Client) {
				for range 100 {
					s.partition.Append(kafkatest.Plain(1, kilobyte))
				}
				var bytes, throttled atomic.Int64
				defer s.repeat(2, reconnect, func(c *kafkatest.Client) {
					resp := kafkatest.Ask[*kmsg.FetchResponse](c, kafkatest.Fetch(version, 0))
					n := len(resp.Topics[0].Partitions[0].RecordBatches)
					if n == 0 || n > 5000 {
						t.Errorf("v%d: response has %d bytes of records, want up to one second's", version, n)
					}
					bytes.Add(int64(n))
					throttled.Add(int64(resp.ThrottleMillis))
				})()
				if wantRate(t, 5000, func() int { return int(bytes.Load()) }); throttled.Load() == 0 {
					t.Errorf("v%d: no response had a throttle time", version)
				}
			})
		}
	}
}

// Only batches that add a producer count, whatever their sequence, and short-lived clients do not
// escape.
func TestProducerIDsRate(t *testing.T) {
	for _, reconnect := range []bool{false, true} {
		runWithQuota(t, server.Config{}, quota.ProducerIDs, 2, func(t *testing.T, s quotaServer, c *kafkatest.Client) {
			s.decide(func(h batch.Header) partition.Ack {
				reason := map[batch.Sequence]dedupe.Reason{1: dedupe.NextInSequence, 9: dedupe.UnknownProducerMaybeExpired}[h.Identity().First]
				return partition.Ack{Decision: dedupe.Decision{Outcome: dedupe.Append, Reason: reason}}
			})
			first, next := kafkatest.ProduceOne(12, -1, kafkatest.Batch(5, 0, 9, 1, "")), kafkatest.ProduceOne(12, -1, kafkatest.Batch(5, 0, 1, 1, ""))
			kafkatest.RoundTrip(c, next)
			defer s.repeat(3, reconnect, func(c *kafkatest.Client) { kafkatest.RoundTrip(c, first) })()
			wantRate(t, 2, s.stored)
			if start := time.Now(); kafkatest.Ask[*kmsg.ProduceResponse](c, next).ThrottleMillis != 0 || time.Since(start) > 0 {
				t.Error("a producer that is already known was delayed")
			}
		})
	}
}

// overQuota sends a batch of 100 s at 10 bytes per second, and returns its throttle time.
func overQuota(t *testing.T, c *kafkatest.Client) time.Duration {
	t.Helper()
	req := kafkatest.ProduceOne(12, -1, kafkatest.Plain(1, kilobyte))
	resp := kafkatest.Ask[*kmsg.ProduceResponse](c, req)
	if want := 100*len(kafkatest.Frame(req, 1)) - 1000; resp.Topics[0].Partitions[0].ErrorCode != 0 || int(resp.ThrottleMillis) != want {
		t.Fatalf("response = %+v, want success and a throttle time of %d ms", resp, want)
	}
	return time.Duration(resp.ThrottleMillis) * time.Millisecond
}

func TestMutedConnectionHoldsNothingAndStaysOpen(t *testing.T) {
	runWithQuota(t, server.Config{ConnectionIdleMax: 5 * time.Second}, quota.ProducedBytes, 10, func(t *testing.T, s quotaServer, c *kafkatest.Client) {
		elapse(overQuota(t, c)) // a client that pauses is not idle
		c.WantOpen()
		elapse(time.Second)
		start, delay := time.Now(), overQuota(t, c)
		c.Send(kafkatest.ProduceOne(12, -1, kafkatest.Plain(1, strings.Repeat("x", 200_000))))
		elapse(time.Minute)
		if held := s.Server.Budgets.Produce.Reserved(); held != 0 || s.stored() != 2 {
			t.Errorf("%d bytes reserved and %d batches stored while muted, want 0 and 2", held, s.stored())
		}
		s.wantMetrics("buckets 1, exceeded_total 2, muted_connections 1, muted_seconds_total 0")
		other, asked := s.Client(), time.Now()
		defer other.Close()
		if kafkatest.RoundTrip(other, kafkatest.Fetch(12, 0)); time.Since(asked) > 0 {
			t.Errorf("a consumer of the same user waited for %v", time.Since(asked))
		}
		if c.Receive(); time.Since(start) != delay {
			t.Errorf("muted for %v, want %v", time.Since(start), delay)
		}
		s.wantMetrics(fmt.Sprint("buckets 1, exceeded_total 3, muted_connections 0, muted_seconds_total ", delay.Seconds()))
		s.WantNoLog()
	})
}

func TestMuteEnds(t *testing.T) {
	small := func(acks int16) kmsg.Request { return kafkatest.ProduceOne(12, acks, kafkatest.Plain(1, "")) }
	anonymous := quota.Entity{User: quota.Part{Name: "ANONYMOUS"}}
	for name, x := range map[string]struct {
		event  func(quotaServer)
		stored int // 2 s later
	}{
		"never":         {func(quotaServer) {}, 1},
		"quota deleted": {func(s quotaServer) { s.setQuota(anonymous, quota.ProducedBytes, 0) }, 2},
		"quota raised":  {func(s quotaServer) { s.setQuota(anonymous, quota.ProducedBytes, 1e6) }, 2},
		"client ID gets its own quota": {func(s quotaServer) {
			s.setQuota(quota.Entity{User: anonymous.User, ClientID: quota.Part{Name: "test"}}, quota.ProducedBytes, 10)
		}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			runWithQuota(t, server.Config{}, quota.ProducedBytes, 10, func(t *testing.T, s quotaServer, c *kafkatest.Client) {
				overQuota(t, c)
				c.Send(small(-1))
				synctest.Wait()
				x.event(s)
				if elapse(2 * time.Second); s.stored() != x.stored {
					t.Errorf("%d batches stored, want %d", s.stored(), x.stored)
				}
			})
		})
	}
	t.Run("shutdown", func(t *testing.T) {
		runWithQuota(t, server.Config{}, quota.ProducedBytes, 10, func(t *testing.T, s quotaServer, c *kafkatest.Client) {
			overQuota(t, c)
			c.Send(small(-1))
			synctest.Wait()
			start := time.Now()
			s.Cancel()
			if c.WantClosed(); time.Since(start) > 0 {
				t.Errorf("closed after %v, want at once", time.Since(start))
			}
		})
	})
	// A client that has given up will retry, but one with acks=0 counts on the batch.
	for acks, want := range map[int16]int{-1: 1, 0: 2} {
		t.Run(fmt.Sprint("hang-up with acks=", acks), func(t *testing.T) {
			runWithQuota(t, server.Config{}, quota.ProducedBytes, 10, func(t *testing.T, s quotaServer, c *kafkatest.Client) {
				delay := overQuota(t, c)
				writeOnly(c, small(acks))
				c.Close()
				elapse(delay - time.Millisecond)
				early := s.stored()
				if elapse(time.Millisecond); early != 1 || s.stored() != want {
					t.Errorf("%d batches stored before the throttle time and %d after it, want 1 and %d", early, s.stored(), want)
				}
			})
		})
	}
}

// Clients that send with acks=0 and hang up can neither fill the connection limit nor escape the quota.
func TestFewHungUpConnectionsLinger(t *testing.T) {
	runWithQuota(t, server.Config{}, quota.ProducedBytes, 10, func(t *testing.T, s quotaServer, c *kafkatest.Client) {
		overQuota(t, c)
		for range 257 {
			c := s.Client()
			writeOnly(c, kafkatest.ProduceOne(12, 0, kafkatest.Plain(1, "")))
			c.Close()
		}
		if elapse(2 * time.Second); s.stored() != 1 {
			t.Errorf("%d batches stored during the throttle time, want the first", s.stored())
		}
		s.WantLog("connection closed", "dropped requests with acks=0")
		if elapse(2 * time.Minute); s.stored() != 1+256 {
			t.Errorf("%d batches stored, want the first and those of 256 connections", s.stored())
		}
	})
}

// The batches that were muted behind a retriable error get one too, although the partition no longer
// excuses their sequence gap. A gap that stays is reported.
func TestMuteKeepsAGapRetriable(t *testing.T) {
	runWithQuota(t, server.Config{}, quota.ProducedBytes, 10, func(t *testing.T, s quotaServer, c *kafkatest.Client) {
		s.decide(func(h batch.Header) partition.Ack {
			if h.Identity().First == 0 {
				return partition.Ack{Base: -1, Err: partition.ErrNotEnoughReplicas}
			}
			return partition.Ack{Base: -1, Err: partition.ErrRejected, Decision: dedupe.Decision{Outcome: dedupe.OutOfOrder, Reason: dedupe.SequenceGap}}
		})
		var codes []int16
		for sequence := range batch.Sequence(7) {
			resp := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(12, -1, kafkatest.Batch(5, 0, sequence, 1, kilobyte)))
			codes = append(codes, resp.Topics[0].Partitions[0].ErrorCode)
		}
		if want := []int16{19, 6, 6, 6, 6, 6, 45}; !slices.Equal(codes, want) {
			t.Errorf("codes = %v, want %v", codes, want)
		}
	})
}

// A burst of 11 partitions and one topic beyond it pass. New versions then get an error, and old ones
// a delay (KIP-599).
func TestControllerMutationRate(t *testing.T) {
	type result struct {
		code     int16
		throttle int32
	}
	apis := map[string]struct {
		strictFrom int16
		mutate     func(c *kafkatest.Client, version int16, topic string) result // 13 partitions
	}{
		"create": {6, func(c *kafkatest.Client, version int16, topic string) result {
			r := kafkatest.Ask[*kmsg.CreateTopicsResponse](c, kafkatest.CreateTopics(version, func(t *kmsg.CreateTopicsRequestTopic) {
				t.Topic, t.NumPartitions = "new-"+topic, 13
			}))
			return result{r.Topics[0].ErrorCode, r.ThrottleMillis}
		}},
		"delete": {5, func(c *kafkatest.Client, version int16, topic string) result {
			r := kafkatest.Ask[*kmsg.DeleteTopicsResponse](c, kafkatest.DeleteTopics(version, topic))
			return result{r.Topics[0].ErrorCode, r.ThrottleMillis}
		}},
		"grow": {3, func(c *kafkatest.Client, version int16, topic string) result {
			r := kafkatest.Ask[*kmsg.CreatePartitionsResponse](c, &kmsg.CreatePartitionsRequest{
				Version: version, Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: topic, Count: 26}},
			})
			return result{r.Topics[0].ErrorCode, r.ThrottleMillis}
		}},
	}
	for name, api := range apis {
		for version, want := range map[int16]string{
			api.strictFrom:     "{0 0} at 0s, {89 2000} at 0s, {0 0} at 2s",
			api.strictFrom - 1: "{0 2000} at 0s, {0 13000} at 2s, {0 13000} at 15s",
		} {
			runWithQuota(t, server.Config{}, quota.Mutations, 1, func(t *testing.T, s quotaServer, c *kafkatest.Client) {
				var got []string
				start := time.Now()
				for _, topic := range []string{"a", "b", "c"} {
					s.Node.AddTopic(topic, 13)
					got = append(got, fmt.Sprint(api.mutate(c, version, topic), " at ", time.Since(start)))
				}
				if got := strings.Join(got, ", "); got != want {
					t.Errorf("%s v%d: %s, want %s", name, version, got, want)
				}
			})
		}
	}
}

func TestMutationRateCoversAutoCreationButNotValidation(t *testing.T) {
	runWithQuota(t, server.Config{}, quota.Mutations, 0.1, func(t *testing.T, s quotaServer, c *kafkatest.Client) {
		validate, create := kafkatest.CreateTopics(7, nil), kafkatest.Metadata(12, "a", "b", "c")
		validate.ValidateOnly, create.AllowAutoTopicCreation = true, true
		kafkatest.RoundTrip(c, validate)
		if kafkatest.RoundTrip(c, create); len(s.Node.Topics().All()) != 3 {
			t.Errorf("%d topics, want t and two within the burst", len(s.Node.Topics().All()))
		}
		elapse(10 * time.Second)
		if kafkatest.RoundTrip(c, create); len(s.Node.Topics().All()) != 4 {
			t.Errorf("%d topics after the debt is paid, want 4", len(s.Node.Topics().All()))
		}
	})
}

func TestUsersHaveSeparateQuotas(t *testing.T) {
	runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
		quotaServer{Harness: s.Harness, t: t}.setQuota(quota.Entity{User: quota.Part{Default: true}}, quota.ProducedBytes, 10)
		start := time.Now()
		overQuota(t, s.logIn(as("alice")))
		if overQuota(t, s.logIn(as("bob"))); time.Since(start) > 0 {
			t.Errorf("bob waited for %v", time.Since(start))
		}
	})
}

// In virtual time each request takes only quota.RequestOverhead.
func TestRequestPercentage(t *testing.T) {
	const perSecond = 5
	for _, req := range []kmsg.Request{kafkatest.Metadata(9), kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "x"))} {
		for _, reconnect := range []bool{false, true} {
			runWithQuota(t, server.Config{}, quota.RequestTime, 100*perSecond*quota.RequestOverhead.Seconds(), func(t *testing.T, s quotaServer, _ *kafkatest.Client) {
				var served atomic.Int64
				defer s.repeat(2, reconnect, func(c *kafkatest.Client) {
					kafkatest.RoundTrip(c, req)
					served.Add(1)
				})()
				wantRate(t, perSecond, func() int { return int(served.Load()) })
			})
		}
	}
}

// At 10 %, the burst covers 100 ms of a search, and the other 50 ms cost a delay of 500 ms.
func TestRequestPercentageChargesMeasuredTime(t *testing.T) {
	runWithQuota(t, server.Config{}, quota.RequestTime, 10, func(t *testing.T, s quotaServer, c *kafkatest.Client) {
		kafkatest.RoundTrip(c, kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "x")))
		s.partition.OnSearch = func() { elapse(150*time.Millisecond - quota.RequestOverhead) }
		resp := kafkatest.Ask[*kmsg.ListOffsetsResponse](c, &kmsg.ListOffsetsRequest{Version: 3, ReplicaID: -1,
			Topics: []kmsg.ListOffsetsRequestTopic{{Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: 0}}}}})
		if resp.ThrottleMillis != 500 {
			t.Errorf("throttle time = %d ms, want 500", resp.ThrottleMillis)
		}
	})
}

func TestRequestPercentageIgnoresLongPolls(t *testing.T) {
	runWithQuota(t, server.Config{}, quota.RequestTime, 1, func(t *testing.T, _ quotaServer, c *kafkatest.Client) {
		req, start := kafkatest.Fetch(11, 0), time.Now()
		req.MinBytes, req.MaxWaitMillis = 1, 5000
		if resp := kafkatest.Ask[*kmsg.FetchResponse](c, req); resp.ThrottleMillis != 0 || time.Since(start) != 5*time.Second {
			t.Errorf("throttle time = %d ms after %v, want none after 5s", resp.ThrottleMillis, time.Since(start))
		}
	})
}

func TestRequestPercentageSetsThrottleTime(t *testing.T) {
	runWithQuota(t, server.Config{}, quota.RequestTime, 1e-6, func(t *testing.T, _ quotaServer, c *kafkatest.Client) {
		for req, want := range map[kmsg.Request]int32{
			kafkatest.Metadata(2): 0, kafkatest.Metadata(3): 1000, kafkatest.Metadata(12): 1000,
			&kmsg.ListOffsetsRequest{Version: 6}: 1000, &kmsg.ApiVersionsRequest{Version: 2}: 0,
		} {
			if got, _ := kafkatest.RoundTrip(c, req).(kmsg.ThrottleResponse).Throttle(); got != want {
				t.Errorf("%T v%d: throttle time = %d ms, want %d", req, req.GetVersion(), got, want)
			}
		}
	})
}
