package server_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// A produce response is written as PARTITION:ERROR@BASE_OFFSET,LOG_START for each partition. So
// "0:0@9,0 1:7@-1,-1" means that partition 0 stored its batch at offset 9, and that partition 1
// failed with error 7.

const (
	stalledPartitions = 50
	// stalledLimit is that of the Produce budget and of the allowances in runStalled.
	stalledLimit = 512 << 10
	forever      = 1<<31 - 1 // as timeout_ms
)

// runStalled runs f on a server whose topic "stalled" commits nothing, and whose topic "t" is healthy.
func runStalled(t *testing.T, f func(*testing.T, *servertest.Harness)) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.New()
		node.AddTopic("t", 2)
		node.AddTopic("stalled", stalledPartitions)
		for i := range int32(stalledPartitions) {
			node.At("stalled", i).Stall()
		}
		h := servertest.Start(t, server.Config{QueuedRequestBytesMax: 2 * stalledLimit}, node)
		defer h.Stop()
		f(t, h)
	})
}

// toStalled returns a request with a batch of 40 KB for one partition of the stalled topic.
func toStalled(index int32, id batch.ProducerID, sequence batch.Sequence, timeoutMillis int32) *kmsg.ProduceRequest {
	req := kafkatest.Produce(9, -1, map[string][][]byte{"stalled": {kafkatest.Batch(id, 0, sequence, 1, strings.Repeat("x", 40_000))}})
	req.TimeoutMillis, req.Topics[0].Partitions[0].Partition = timeoutMillis, index
	return req
}

// fillAllowance fills the allowance of the first stalled partition with five batches that have
// timed out.
func fillAllowance(t *testing.T, h *servertest.Harness) {
	c := h.Client()
	defer c.Close()
	for id := range batch.ProducerID(5) {
		kafkatest.WantProduced(t, kafkatest.RoundTrip(c, toStalled(0, id, 0, 1)), failedWith(kerr.RequestTimedOut))
	}
}

// wantHealthy checks that a large request for the healthy topic succeeds within limit.
func wantHealthy(t *testing.T, h *servertest.Harness, limit time.Duration) {
	t.Helper()
	c := h.Client()
	defer c.Close()
	b, began := kafkatest.Plain(1, strings.Repeat("x", 40_000)), time.Now()
	c.Conn.SetReadDeadline(began.Add(time.Minute))
	next := h.Node.At("t", 0).Status().NextOffset
	resp := kafkatest.RoundTrip(c, kafkatest.Produce(9, -1, map[string][][]byte{"t": {b, b}}))
	kafkatest.WantProduced(t, resp, fmt.Sprintf("0:0@%d,0 1:0@%[1]d,0", next))
	if took := time.Since(began); took > limit {
		t.Errorf("healthy topic responded after %v, want at most %v", took, limit)
	}
}

// wantOnlyBatchesHeld checks that nothing is reserved but the stalled batches, and returns their
// bytes.
func wantOnlyBatchesHeld(t *testing.T, h *servertest.Harness) (bytes int64) {
	t.Helper()
	synctest.Wait()
	for i := range int32(stalledPartitions) {
		for _, s := range h.Node.At("stalled", i).Pending {
			bytes += partition.ClaimBytes(s.Header.Size)
		}
	}
	if got := server.ReservedBytes(h.Server); got != bytes {
		t.Errorf("%d bytes reserved, want the %d of the accepted batches", got, bytes)
	}
	return bytes
}

// However many clients send to a stalled partition or topic, and whether they retry or wait for
// ever, it takes only its allowance, and a healthy topic is served.
func TestStalledTopicTakesOnlyItsAllowance(t *testing.T) {
	for _, x := range []struct {
		partitions, timeoutMillis int32
		allowance                 int64
	}{
		{1, 1000, stalledLimit / 3}, {1, forever, stalledLimit / 3},
		{stalledPartitions, 1000, stalledLimit / 2}, {stalledPartitions, forever, stalledLimit / 2},
	} {
		runStalled(t, func(t *testing.T, h *servertest.Harness) {
			var all []*kafkatest.Client
			slow := time.Now().Add(server.SlowAllowance)
			for round := range 3 {
				for i := range int32(stalledPartitions) {
					c := h.Client()
					defer c.Close()
					c.Send(toStalled(i%x.partitions, batch.ProducerID(i), 0, x.timeoutMillis))
					all = append(all, c)
				}
				synctest.Wait()
				wantHealthy(t, h, server.SlowAllowance*time.Duration(1-min(round, 1)))
				<-time.After(max(time.Second, time.Until(slow)))
			}
			for _, c := range all {
				c.Close()
			}
			<-time.After(server.HangUpAfter + request.Tick)
			if held := wantOnlyBatchesHeld(t, h); held < x.allowance || held > x.allowance+41_000 {
				t.Errorf("%+v: %d bytes held, want the allowance and less than one batch more", x, held)
			}
			if counts := batchCounts(t, h); counts["postponed/share_full"]+counts["uncertain/timed_out"] != float64(len(all)) {
				t.Errorf("%+v: counts = %v, want all %d batches as share_full or timed_out", x, counts, len(all))
			}
			h.WantLog("allowance of produce memory", "topic=stalled")
		})
	}
}

// A batch for a healthy partition is stored at once, even if it follows one that waits for its
// allowance. The skipped batch gets a code that does not deny an earlier copy.
func TestRequestSpansStalledAndHealthyPartition(t *testing.T) {
	runStalled(t, func(t *testing.T, h *servertest.Harness) {
		fillAllowance(t, h)
		c := h.Client()
		defer c.Close()
		req := toStalled(0, 0, 0, forever)
		req.Topics = append(req.Topics, kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")).Topics...)
		began := time.Now()
		c.Send(req)
		if synctest.Wait(); h.Node.At("t", 0).Status().HighWatermark != 1 {
			t.Error("the healthy partition's batch waits for the stalled one")
		}
		resp := c.Receive()
		kafkatest.WantProduced(t, resp, "0:7@-1,-1 0:0@0,0")
		if took, text := time.Since(began), kafkatest.ProduceMessage(resp); took != server.AllowanceWaitMax || !strings.Contains(text, "too much uncommitted data") {
			t.Errorf("response after %v with %q, want the reason after %v", took, text, server.AllowanceWaitMax)
		}
		wantOnlyBatchesHeld(t, h)
	})
}

// The partition learns of a skipped batch, and again before each batch that may be behind it,
// however long that one has waited.
func TestSkippedBatchIsReportedBeforeLaterOnes(t *testing.T) {
	runStalled(t, func(t *testing.T, h *servertest.Harness) {
		fillAllowance(t, h)
		c, p := h.Client(), h.Node.At("stalled", 0)
		defer c.Close()
		c.Send(toStalled(0, 9, 0, 1000), toStalled(0, 9, 1, forever))
		kafkatest.WantProduced(t, c.Receive(), failedWith(kerr.RequestTimedOut))
		<-time.After(server.AllowanceWaitMax - time.Second)
		skipped := batch.Identity{ID: 9}
		wantReports := func(n int) {
			t.Helper()
			if synctest.Wait(); !slices.Equal(p.Expected, slices.Repeat([]batch.Identity{skipped}, n)) {
				t.Fatalf("reported %v, want %v %d times", p.Expected, skipped, n)
			}
		}
		wantReports(1)
		p.Finish(5)
		wantReports(2)
		c.Send(toStalled(0, 9, 0, forever), toStalled(0, 9, 1, forever))
		wantReports(3) // none after the retry
		p.Finish(3)
		for range 3 {
			c.Receive()
		}
	})
}

// With acks=0 a batch waits for its allowance beyond timeout_ms and the client's hang-up. If it is
// skipped after all, the connection is closed.
func TestAcksZeroAtFullAllowance(t *testing.T) {
	runStalled(t, func(t *testing.T, h *servertest.Harness) {
		fillAllowance(t, h)
		req, p := toStalled(0, 9, 0, 1), h.Node.At("stalled", 0)
		req.Acks = 0
		c := h.Client()
		c.Send(req)
		synctest.Wait()
		c.Close()
		<-time.After(server.AllowanceWaitMax - time.Second)
		p.Finish(1)
		if synctest.Wait(); len(p.Pending) != 5 {
			t.Fatalf("%d batches pending, want 5 with the one that waited", len(p.Pending))
		}
		c = h.Client()
		defer c.Close()
		c.Send(req)
		c.WantClosed()
		wantOnlyBatchesHeld(t, h)
		if log := strings.Join(h.Log.Lines(), "\n"); !strings.Contains(log, "produce with acks=0 failed: too much uncommitted data") {
			t.Errorf("log = %q, want the reason for closing", log)
		}
	})
}

// A request that waits for ever keeps any other budget only until others need it.
func TestStalledRequestGivesWay(t *testing.T) {
	wide := kafkatest.Produce(9, -1, map[string][][]byte{"stalled": slices.Repeat([][]byte{kafkatest.Plain(1, "")}, stalledPartitions)})
	wide.TimeoutMillis = forever
	large := toStalled(0, 0, 0, forever)
	large.Topics[0].Partitions[0].Records = kafkatest.Plain(1, strings.Repeat("x", stalledLimit-1000))
	for name, reqs := range map[string][]kmsg.Request{
		"its state":                   {wide},
		"the state of a later one":    {toStalled(0, 0, 0, forever), wide},
		"a frame at a hung Raft loop": {large},
	} {
		t.Run(name, func(t *testing.T) {
			runStalled(t, func(t *testing.T, h *servertest.Harness) {
				if h.Server.Budgets.ProducePartitions.SetLimit(stalledPartitions * server.ProducedBytes); reqs[0] == large {
					h.Node.AddTopic("hung", 1)
					h.Node.At("hung", 0).Hold()
					h.Server.Budgets.Partitions.SetLimits(4*stalledLimit, 4*stalledLimit, 0)
					large.Topics[0].Topic = "hung"
				}
				c := h.Client()
				defer c.Close()
				c.Send(reqs...)
				<-time.After(time.Minute)
				h.WantNoLog()
				go func() {
					for range reqs {
						if got := kafkatest.FormatProduce(c.Receive().(*kmsg.ProduceResponse)); !strings.HasPrefix(got, "0:7@") {
							t.Errorf("stalled request: %s, want REQUEST_TIMED_OUT", got)
						}
					}
				}()
				wantHealthy(t, h, request.Tick)
				synctest.Wait()
				h.WantLog("ending a stalled request")
			})
		})
	}
}

// So do offset commits and admin requests that wait for a stalled Raft group.
func TestStalledCallGivesWay(t *testing.T) {
	const entries = 2000
	commit := &kmsg.OffsetCommitRequest{Version: 8, Group: "g", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
		{Topic: "t", Partitions: make([]kmsg.OffsetCommitRequestTopicPartition, entries)},
	}}
	deletion := kafkatest.DeleteRecords(2, 0)
	deletion.TimeoutMillis, deletion.Topics[0].Partitions = forever, slices.Repeat(deletion.Topics[0].Partitions, entries)
	for _, req := range []kmsg.Request{commit, deletion} {
		node := fakenode.New()
		node.AddTopic("t", 1)
		servertest.RunWithCoordinator(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
			offsets, _ := node.Topics().ByName("__consumer_offsets")
			for i := range offsets.Partitions {
				node.At(offsets.Name, int32(i)).Hold()
			}
			node.At("t", 0).DeleteGate = make(chan struct{})
			h.Server.Budgets.Decoded.SetLimit(1)
			c.Send(req)
			<-time.After(time.Minute)
			h.WantNoLog()
			other, began := h.Client(), time.Now()
			defer other.Close()
			other.Conn.SetReadDeadline(began.Add(time.Minute))
			kafkatest.RoundTrip(other, kafkatest.Metadata(9, slices.Repeat([]string{"t"}, entries)...))
			c.Receive()
			synctest.Wait() // the reaper counts and logs after it has ended the request
			took, limit := time.Since(began), request.Tick+h.Server.Config.AutoCreateTimeout
			registry := prometheus.NewRegistry()
			registry.MustRegister(h.Server.Metrics.Preempted)
			families, _ := registry.Gather()
			if n := families[0].Metric[0].Counter.GetValue(); took > limit || n != 1 {
				t.Errorf("%T: other request served after %v, %v requests preempted; want at most %v and 1", req, took, n, limit)
			}
			h.WantLog("ending a stalled request")
		})
	}
}
