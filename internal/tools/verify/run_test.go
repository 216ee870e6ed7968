package verify

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/goleak"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokershim"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
	"github.com/oncemq/oncemq/oncemqtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// shortRun returns the options of a run that sends one record per producer and partition.
func shortRun(t *testing.T, brokers ...string) Options {
	return Options{Options: workload.Options{
		Brokers: brokers, Topic: workload.Topic{Name: "verify", Partitions: 1},
		Duration: time.Nanosecond, Rate: 1000, Timeout: time.Minute, Seed: 1, Logf: t.Logf,
	}}
}

func mustRun(t *testing.T, o Options) *Report {
	t.Helper()
	return mustRunUntil(t, o, func(*workload.Progress) bool { return false })
}

// mustRunUntil ends the load as soon as done returns true.
func mustRunUntil(t *testing.T, o Options, done func(*workload.Progress) bool) *Report {
	t.Helper()
	var progress workload.Progress
	var watching sync.WaitGroup
	defer watching.Wait()
	stop, cancel := context.WithCancel(t.Context())
	defer cancel()
	watching.Go(func() {
		for !done(&progress) && delay.Sleep(stop, 5*time.Millisecond) {
		}
		cancel()
	})

	report, err := Run(t.Context(), stop, o, &progress)
	if err != nil {
		t.Fatal(err)
	}
	if report.TopicDeleted == o.KeepTopic {
		t.Errorf("TopicDeleted = KeepTopic = %v", o.KeepTopic)
	}
	return report
}

// mustFail requires a run without a report, whose error has the text.
func mustFail(t *testing.T, o Options, text string) {
	t.Helper()
	if report, err := Run(t.Context(), t.Context(), o, new(workload.Progress)); report != nil || err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("Run = %+v, %v, want an error with %q", report, err, text)
	}
}

func mustPass(t *testing.T, r *Report) {
	t.Helper()
	if len(r.Violations)+len(r.Evidence)+len(r.Inconclusive) > 0 || r.Acknowledged == 0 || r.Read < r.Acknowledged {
		t.Errorf("report = %+v, want a pass", r)
	}
}

func shimmed(t *testing.T, handle brokershim.Handler) string {
	return brokershim.Start(t, oncemqtest.Start(t).Addrs()[0], handle)
}

type (
	storeFunc = func(rawclient.Batch) brokershim.Result
	counts    = map[history.Kind]int
)

func TestCorrectClusterPasses(t *testing.T) {
	t.Parallel()
	for _, want := range []workload.Topic{{Replication: 1, MinInSync: 1}, {Replication: 3, MinInSync: 2}} {
		want.Name, want.Partitions = "verify", 3
		cluster := oncemqtest.Start(t, oncemqtest.Nodes(int(want.Replication)))
		for _, chaos := range []bool{false, true} {
			o := shortRun(t, cluster.Addrs()[0])
			o.Topic.Partitions, o.Chaos = 3, chaos
			report := mustRun(t, o)
			mustPass(t, report)
			if report.Topic != want {
				t.Errorf("topic = %+v, want %+v", report.Topic, want)
			}
			if chaos && report.Traffic.Deduplicated < 3*(1+windowBatches) {
				t.Errorf("traffic = %+v, want a dropped acknowledgment and a window retried on each partition", report.Traffic)
			}
		}
	}
}

// A new leader serves an old high watermark until the next write is replicated.
func TestStaleHighWatermarkIsNoLoss(t *testing.T) {
	t.Parallel()
	fetched, stale := false, true
	o := shortRun(t, shimmed(t, brokershim.Chain(
		brokershim.OnBatch(func(b rawclient.Batch, store storeFunc) brokershim.Result {
			stale = !fetched
			return store(b)
		}),
		brokershim.OnFetched(func(p *kmsg.FetchResponseTopicPartition) {
			if fetched = true; stale {
				p.HighWatermark, p.RecordBatches = 0, nil
			}
		}))))
	o.markerWait = time.Nanosecond
	report := mustRun(t, o)
	mustPass(t, report)
	if report.Sent != producers+markerRounds {
		t.Errorf("sent %d records, want %d and %d markers", report.Sent, producers, markerRounds)
	}
}

func TestInvisibleTailIsLost(t *testing.T) {
	t.Parallel()
	o := shortRun(t, shimmed(t, brokershim.OnFetched(func(p *kmsg.FetchResponseTopicPartition) {
		batches, _ := rawclient.ReadBatches(p.RecordBatches)
		p.HighWatermark, p.RecordBatches = 1, nil
		if len(batches) > 0 && batches[0].BaseOffset == 0 {
			p.RecordBatches = batches[0].Raw
		}
	})))
	o.markerWait = time.Nanosecond
	report := mustRun(t, o)
	if want := (counts{history.Lost: producers - 1 + markerRounds}); !maps.Equal(report.Violations, want) || len(report.Inconclusive) > 0 {
		t.Errorf("report = %+v, want %v", report, want)
	}
}

// Each fault hits the batch at offset 1, which has one record.
func TestFaultyReadsAreViolations(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		serve    func(b rawclient.Batch) []byte
		want     counts
		evidence string
	}{
		"hole": {func(rawclient.Batch) []byte { return nil },
			counts{history.Gap: 1, history.Lost: 1}, "offset 1 is missing, and the log continues at 2"},
		"wrong checksum": {func(b rawclient.Batch) []byte { b.Raw[len(b.Raw)-5]++; return b.Raw },
			counts{Corrupt: 1, history.Lost: 1}, "wrong checksum"},
		"shortened payload": {func(b rawclient.Batch) []byte { b.Records[0] = b.Records[0][:50]; return b.Bytes() },
			counts{Corrupt: 1, history.Lost: 1}, "offset 1 is unreadable: payload has 50 bytes"},
		"served twice": {func(b rawclient.Batch) []byte { return slices.Concat(b.Raw, b.Raw) },
			counts{history.Gap: 1}, "sequence 0 was read at offset 1 when 2 was next"},
		"second record at the offset": {func(b rawclient.Batch) []byte {
			b.Records[0] = workload.Payload(history.Value{Producer: 99, Number: 7})
			return slices.Concat(b.Raw, b.Bytes())
		}, counts{history.Gap: 1, history.Divergent: 1, history.Phantom: 1}, "partition 0: sequence 7 is at offset 1 but was never sent"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			report := mustRun(t, shortRun(t, shimmed(t, brokershim.OnFetched(func(p *kmsg.FetchResponseTopicPartition) {
				batches, _ := rawclient.ReadBatches(p.RecordBatches)
				p.RecordBatches = nil
				for _, b := range batches {
					if b.BaseOffset == 1 {
						b.Raw = test.serve(b)
					}
					p.RecordBatches = append(p.RecordBatches, b.Raw...)
				}
			}))))
			if !maps.Equal(report.Violations, test.want) || !slices.ContainsFunc(report.Evidence, func(e history.Evidence) bool { return strings.Contains(e.String(), test.evidence) }) {
				t.Errorf("report = %+v, want %v and %q", report, test.want, test.evidence)
			}
		})
	}
}

func TestDeletedRecordsAreLost(t *testing.T) {
	t.Parallel()
	report := mustRun(t, shortRun(t, shimmed(t, brokershim.On(func(req *kmsg.FetchRequest, forward brokershim.Forward) kmsg.Response {
		trim := kmsg.NewPtrDeleteRecordsRequest()
		trim.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: "verify", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 2}}}}
		forward(trim)
		return forward(req)
	}))))
	if want := (counts{history.Lost: 2, history.Gap: 2}); !maps.Equal(report.Violations, want) {
		t.Errorf("report = %+v, want %v", report, want)
	}
}

// A fatal error for a batch that was stored must neither make it a phantom, nor let the client
// store it again under a new epoch. A sequence error makes the run inconclusive.
func TestFatalErrorForAStoredBatchIsNoViolation(t *testing.T) {
	t.Parallel()
	for code, reasons := range map[*kerr.Error]int{kerr.OutOfOrderSequenceNumber: 1, kerr.UnknownProducerID: 1, kerr.UnknownServerError: 0} {
		var batches atomic.Int32
		victim := ""
		o := shortRun(t, shimmed(t, brokershim.OnBatch(func(b rawclient.Batch, store storeFunc) brokershim.Result {
			result := store(b)
			if batches.Add(1) == 10 {
				victim = string(b.Raw)
			}
			if string(b.Raw) == victim {
				return brokershim.Respond(code.Code, -1)
			}
			return result
		})))
		o.Duration = 5 * time.Minute
		report := mustRunUntil(t, o, func(*workload.Progress) bool { return batches.Load() >= 40 })
		if len(report.Violations) > 0 || len(report.Inconclusive) != reasons {
			t.Errorf("%s: report = %+v, want no violation and %d reasons", code.Message, report, reasons)
		}
	}
}

// DUPLICATE_SEQUENCE_NUMBER is a success without an offset, so its batch must be in the log.
func TestDuplicateSequenceIsAnAcknowledgment(t *testing.T) {
	t.Parallel()
	for _, stores := range []bool{true, false} {
		seen := make(map[string]bool)
		o := shortRun(t, shimmed(t, brokershim.OnBatch(func(b rawclient.Batch, store storeFunc) brokershim.Result {
			lastOfWindow := b.ProducerID >= 0 && b.Sequence == windowBatches-1 && len(b.Records) == 1
			if seen[string(b.Raw)] || lastOfWindow && !stores {
				return brokershim.Respond(kerr.DuplicateSequenceNumber.Code, -1)
			}
			result := store(b)
			seen[string(b.Raw)] = result.ErrorCode == 0
			return result
		})))
		o.Chaos = true
		report := mustRun(t, o)
		if stores && len(report.Violations)+len(report.Inconclusive) > 0 || !stores && report.Violations[history.Lost] == 0 {
			t.Errorf("stores = %v: report = %+v", stores, report)
		}
	}
}

// forgetting returns a broker that remembers one batch too few of each producer, and passes a retry
// of the forgotten batch to handle.
func forgetting(handle func(rawclient.Batch, storeFunc) brokershim.Result) brokershim.Handler {
	last := make(map[batch.ProducerID]batch.Sequence)
	return brokershim.OnBatch(func(b rawclient.Batch, store storeFunc) brokershim.Result {
		if last[b.ProducerID] = max(last[b.ProducerID], b.Sequence); last[b.ProducerID]-b.Sequence >= windowBatches-1 {
			return handle(b, store)
		}
		return store(b)
	})
}

// Each broker deduplicates a retry of a producer's last batch, and loses nothing.
func TestSubtleFaultsDoNotPass(t *testing.T) {
	t.Parallel()
	var first sync.Once
	for name, test := range map[string]struct {
		broker    brokershim.Handler
		duplicate bool
		reason    string
	}{
		"short window, stores again": {broker: forgetting(func(b rawclient.Batch, store storeFunc) brokershim.Result {
			return store(rawclient.Plain(b.Records...))
		}), duplicate: true},
		"short window, rejects": {broker: forgetting(func(rawclient.Batch, storeFunc) brokershim.Result {
			return brokershim.Respond(kerr.OutOfOrderSequenceNumber.Code, -1)
		}), reason: "partition 0: a retry of one of the producer's last 5 batches was not acknowledged"},
		"duplicate behind a fatal error": {broker: brokershim.OnBatch(func(b rawclient.Batch, store storeFunc) brokershim.Result {
			result := store(b)
			first.Do(func() {
				store(rawclient.Plain(b.Records...))
				result = brokershim.Respond(kerr.UnknownServerError.Code, -1)
			})
			return result
		}), duplicate: true},
		"no offsets": {broker: brokershim.OnBatch(func(b rawclient.Batch, store storeFunc) brokershim.Result {
			return brokershim.Respond(store(b).ErrorCode, -1)
		}), reason: "acknowledgments without an offset"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := shortRun(t, shimmed(t, test.broker))
			o.Chaos = true
			report := mustRun(t, o)
			if report.Violations[history.Duplicate] > 0 != test.duplicate || !strings.Contains(strings.Join(report.Inconclusive, "\n"), test.reason) {
				t.Errorf("report = %+v, want duplicates %v and reason %q", report, test.duplicate, test.reason)
			}
		})
	}
}

func TestExistingTopicIsNotTouched(t *testing.T) {
	t.Parallel()
	cluster := oncemqtest.Start(t)
	o := shortRun(t, cluster.Addrs()...)
	o.KeepTopic = true
	first := mustRun(t, o)
	o.KeepTopic = false
	mustFail(t, o, "TOPIC_ALREADY_EXISTS")
	conn, err := rawclient.Dial(o.Brokers[0], rawclient.Options{Timeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, end, err := conn.Offsets(rawclient.Topic{Name: o.Topic.Name}, 0); err != nil || int64(end) != first.Read {
		t.Errorf("end offset = %d, %v, want %d", end, err, first.Read)
	}
}

func TestCreationWithUnknownOutcomeOwnsTheTopic(t *testing.T) {
	t.Parallel()
	mustPass(t, mustRun(t, shortRun(t, shimmed(t, brokershim.Edit(func(_ *kmsg.CreateTopicsRequest, resp *kmsg.CreateTopicsResponse) {
		if resp.Topics[0].ErrorCode == 0 {
			resp.Topics[0].ErrorCode = kerr.RequestTimedOut.Code
		}
	})))))
}

func TestStopDuringCreationDeletesTheTopic(t *testing.T) {
	t.Parallel()
	stop, cancel := context.WithCancel(t.Context())
	defer cancel()
	addr := oncemqtest.Start(t).Addrs()[0]
	o := shortRun(t, brokershim.Start(t, addr, brokershim.On(func(req *kmsg.CreateTopicsRequest, forward brokershim.Forward) kmsg.Response {
		cancel()
		return forward(req)
	})))
	if report, err := Run(t.Context(), stop, o, new(workload.Progress)); report != nil || !errors.Is(err, context.Canceled) {
		t.Errorf("Run = %+v, %v, want no report and context.Canceled", report, err)
	}
	mustPass(t, mustRun(t, shortRun(t, addr))) // the name is free again
}

// The deletion finds nothing, but the broker may still execute the creation.
func TestUnansweredCreationMayLeaveTheTopic(t *testing.T) {
	t.Parallel()
	ctx, abort := context.WithCancel(t.Context())
	defer abort()
	o := shortRun(t, shimmed(t, brokershim.On(func(*kmsg.CreateTopicsRequest, brokershim.Forward) kmsg.Response {
		abort()
		return nil
	})))
	_, err := Run(ctx, t.Context(), o, new(workload.Progress))
	if leftover, _ := errors.AsType[*workload.LeftoverError](err); leftover == nil || leftover.Topics[0] != o.Topic.Name {
		t.Errorf("Run = %v, want a LeftoverError", err)
	}
}

func TestAbortedRunReturnsItsCause(t *testing.T) {
	t.Parallel()
	ctx, abort := context.WithCancel(t.Context())
	defer abort()
	o := shortRun(t, shimmed(t, brokershim.On(func(*kmsg.ProduceRequest, brokershim.Forward) kmsg.Response {
		abort()
		return nil
	})))
	o.Duration, o.KeepTopic = time.Hour, true
	if report, err := Run(ctx, t.Context(), o, new(workload.Progress)); report != nil || !errors.Is(err, context.Canceled) {
		t.Errorf("Run = %+v, %v, want no report and context.Canceled", report, err)
	}
}

func TestLongRunsStayWithinMaxRecords(t *testing.T) {
	for _, duration := range []time.Duration{time.Second, time.Hour, 1<<63 - 1} {
		interval := burstInterval(workload.Options{Rate: 1000, Duration: duration})
		want := min(1000*duration.Seconds(), workload.MaxRecords)
		if got := float64(duration/interval) * producers * burstRecords; got > want || got < 0.99*want {
			t.Errorf("%v: %v records, want %v", duration, got, want)
		}
	}
}
