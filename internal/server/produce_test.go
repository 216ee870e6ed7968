package server_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// A produce response is written as PARTITION:ERROR@BASE_OFFSET,LOG_START for each partition. So
// "0:0@9,0 1:7@-1,-1" means that partition 0 stored its batch at offset 9, and that partition 1
// failed with error 7.

func TestProduceEveryVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.New()
		node.AddTopic("t", 2)
		h, c := servertest.Connect(t, server.Config{}, node)
		offset := int64(0)
		for v := int16(0); v <= 13; v++ {
			resp := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.Produce(v, -1, map[string][][]byte{"t": {kafkatest.Plain(2, "a"), kafkatest.Plain(3, "b"), kafkatest.Plain(1, "c")}}))
			if v < 3 {
				kafkatest.WantProduced(t, resp, "0:35@-1,-1 1:35@-1,-1 2:35@-1,-1")
				continue
			}
			start := 0
			if v < 5 {
				start = -1 // kmsg's default for the missing field
			}
			kafkatest.WantProduced(t, resp, fmt.Sprintf("0:0@%d,%d 1:0@%d,%d 2:3@-1,-1", 2*offset, start, 3*offset, start))
			offset++
			for _, p := range resp.Topics[0].Partitions {
				if p.LogAppendTime != -1 || (p.ErrorMessage != nil) != (v >= 8 && p.ErrorCode != 0) {
					t.Errorf("v%d: %+v", v, p)
				}
			}
			if v < 13 && resp.Topics[0].Topic != "t" || v >= 13 && resp.Topics[0].TopicID != kafkatest.TopicID("t") {
				t.Errorf("v%d: wrong topic name %q or ID %x", v, resp.Topics[0].Topic, resp.Topics[0].TopicID)
			}
		}
		h.WantNoLog()
	})
}

// Any epoch without a producer ID is stored as -1, which earlier releases require of a stored batch.
// A client that counts epochs or sequences believes that it is idempotent, and gets a warning.
func TestProduceWithoutProducerID(t *testing.T) {
	for _, k := range []struct {
		epoch    batch.Epoch
		sequence batch.Sequence
		warns    bool
	}{{-1, -1, false}, {-1, 0, false}, {0, 0, false}, {-2, 0, false}, {-1, 2, true}, {0, 2, true}, {1, 0, true}} {
		synctest.Test(t, func(t *testing.T) {
			node := fakenode.New()
			node.AddTopic("t", 1)
			h, c := servertest.Connect(t, server.Config{}, node)

			req := kafkatest.ProduceOne(9, -1, kafkatest.Batch(-1, k.epoch, k.sequence, 2, "a"))
			kafkatest.WantProduced(t, kafkatest.Ask[*kmsg.ProduceResponse](c, req), "0:0@0,0")
			if stored, err := batch.CheckStored(node.At("t", 0).Data); err != nil || stored.ProducerEpoch != -1 {
				t.Errorf("%+v: stored batch = %+v, %v; want epoch -1", k, stored, err)
			}

			if k.warns {
				h.WantLog("producer sends sequences without a producer ID", "topic=t", "client_id=test")
			} else if lines := h.Log.Lines(); len(lines) > 0 {
				t.Errorf("%+v: log = %q, want none", k, lines)
			}
		})
	}
}

func TestProduceUnknownTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c := servertest.Connect(t, server.Config{}, fakenode.New())
		kafkatest.WantProduced(t, kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(12, -1, kafkatest.Plain(1, ""))), "0:3@-1,-1")
		resp := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(13, -1, kafkatest.Plain(1, "")))
		kafkatest.WantProduced(t, resp, "0:100@-1,-1")
		if resp.Topics[0].TopicID != kafkatest.TopicID("t") {
			t.Errorf("topic ID = %x, want the requested one", resp.Topics[0].TopicID)
		}
		// A request without topics also gets a response.
		kafkatest.WantProduced(t, kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.Produce(9, -1, nil)), "")
	})
}

// Responses keep request order even if the partitions finish in reverse.
func TestResponsesKeepRequestOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.New()
		node.AddTopic("t", 5)
		_, c := servertest.Connect(t, server.Config{}, node)
		for i := range int32(5) {
			node.At("t", i).Hold()
			req := kafkatest.ProduceOne(9, -1, kafkatest.Plain(i+1, strings.Repeat("x", 5000*int(i))))
			req.Topics[0].Partitions[0].Partition = i
			c.Send(req)
		}
		for i := int32(4); i >= 0; i-- {
			synctest.Wait()
			node.At("t", i).Finish(1)
		}
		for i := range 5 {
			kafkatest.WantProduced(t, c.Receive(), fmt.Sprintf("%d:0@0,0", i))
		}
	})
}

func TestFivePipelinedProducesLandInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.New()
		node.AddTopic("t", 1)
		p := node.At("t", 0)
		p.Hold()
		_, c := servertest.Connect(t, server.Config{}, node)
		for i := range 5 {
			c.Send(kafkatest.ProduceOne(9, -1, kafkatest.Batch(9, 0, batch.Sequence(10*i), 10, fmt.Sprint(i))))
		}
		synctest.Wait() // all five are submitted before any completes
		p.Finish(5)
		for i := range 5 {
			kafkatest.WantProduced(t, c.Receive(), fmt.Sprintf("0:0@%d,0", 10*i))
		}
		for i, b := range p.Batches {
			if b.Header.BaseSequence != batch.Sequence(10*i) {
				t.Errorf("batch %d has sequence %d: out of order", i, b.Header.BaseSequence)
			}
		}
	})
}

// A request other than Produce starts only after all earlier responses are written.
func TestOtherRequestsWaitForEarlierProduces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.New()
		node.AddTopic("t", 1)
		p := node.At("t", 0)
		p.Hold()
		_, c := servertest.Connect(t, server.Config{}, node)
		list := kmsg.NewPtrListOffsetsRequest()
		list.Version = 1
		topic, partition := kmsg.NewListOffsetsRequestTopic(), kmsg.NewListOffsetsRequestTopicPartition()
		topic.Topic, partition.Timestamp = "t", -1
		topic.Partitions = append(topic.Partitions, partition)
		list.Topics = append(list.Topics, topic)
		c.Send(kafkatest.ProduceOne(9, -1, kafkatest.Plain(4, "")), list, kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")))
		synctest.Wait()
		p.Finish(1)
		kafkatest.WantProduced(t, c.Receive(), "0:0@0,0")
		if got := c.Receive().(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].Offset; got != 4 {
			t.Errorf("latest offset = %d, want 4: the request did not wait", got)
		}
		synctest.Wait()
		p.Finish(1)
		kafkatest.WantProduced(t, c.Receive(), "0:0@4,0")
	})
}

func TestLateAckAfterProduceTimeoutIsHarmless(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.New()
		node.AddTopic("t", 2)
		slow := node.At("t", 1)
		slow.Hold()
		h, c := servertest.Connect(t, server.Config{}, node)
		began := time.Now()
		req := kafkatest.Produce(9, -1, map[string][][]byte{"t": {kafkatest.Plain(1, ""), kafkatest.Plain(1, "late")}})
		req.TimeoutMillis = 1500
		c.Send(req, kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")))
		resp := c.Receive()
		kafkatest.WantProduced(t, resp, "0:0@0,0 1:7@-1,-1")
		if took := time.Since(began); took != 1500*time.Millisecond {
			t.Errorf("response after %v, want 1.5s", took)
		}
		kafkatest.WantProduced(t, c.Receive(), "0:0@1,0")
		synctest.Wait()
		if held, want := server.ReservedBytes(h.Server), partition.ClaimBytes(len(kafkatest.Plain(1, "late"))); held != want {
			t.Errorf("%d bytes reserved after the timeout, want the %d of the pending batch", held, want)
		}
		slow.Finish(1)
		synctest.Wait()
		if held := server.ReservedBytes(h.Server); held != 0 {
			t.Errorf("%d bytes reserved after all partitions responded, want 0", held)
		}
		if slow.Status().HighWatermark != 1 {
			t.Error("timed-out batch was not stored")
		}
		kafkatest.WantProduced(t, kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, ""))), "0:0@2,0")
		h.WantNoLog()
	})
}

// A partition at its byte limit blocks Submit. The request still times out on schedule, and its
// batches are eventually stored once.
func TestBlockedSubmitStillTimesOut(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 2)
	p := node.At("t", 0)
	servertest.Run(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		full := make(chan struct{})
		p.SubmitGate = full
		began := time.Now()
		req := kafkatest.Produce(9, -1, map[string][][]byte{"t": {kafkatest.Plain(1, ""), kafkatest.Plain(2, "")}})
		req.TimeoutMillis = 1500
		c.Send(req, kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")))
		kafkatest.WantProduced(t, c.Receive(), "0:7@-1,-1 1:7@-1,-1")
		if took := time.Since(began); took != 1500*time.Millisecond {
			t.Errorf("response after %v, want 1.5s", took)
		}
		p.Mu.Lock()
		p.SubmitGate = nil
		p.Mu.Unlock()
		close(full)
		kafkatest.WantProduced(t, c.Receive(), "0:0@1,0")
		synctest.Wait()
		if end := node.At("t", 1).Status().NextOffset; end != 2 {
			t.Errorf("other partition's log end offset = %d, want 2", end)
		}
		synctest.Wait()
		if mem := h.Server.Budgets.Produce.Reserved(); mem != 0 {
			t.Errorf("%d bytes still reserved, want 0", mem)
		}
	})
}

func TestAcksZero(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.New()
		node.AddTopic("t", 2)
		h := servertest.Start(t, server.Config{}, node)
		defer h.Stop()
		c := h.Client()
		c.Send(kafkatest.ProduceOne(9, 0, kafkatest.Plain(1, "")), kafkatest.ProduceOne(9, 0, kafkatest.Plain(1, "")), kafkatest.ProduceOne(9, 1, kafkatest.Plain(1, "")))
		c.Sent, c.CorrelationID = c.Sent[2:], 3
		kafkatest.WantProduced(t, c.Receive(), "0:0@2,0") // the first two get no response
		// With acks=0, a timeout is not an error.
		node.At("t", 0).Hold()
		req := kafkatest.ProduceOne(9, 0, kafkatest.Plain(1, ""))
		req.TimeoutMillis = 10
		c.Send(req)
		time.Sleep(time.Second)
		node.At("t", 0).Finish(1)
		h.WantNoLog()
		// Any other error closes the connection.
		c.Send(kafkatest.Produce(9, 0, map[string][][]byte{"t": {kafkatest.Plain(1, ""), nil}}))
		c.WantClosed()
		synctest.Wait()
		h.WantLog("acks=0", `topic "t" partition 1`, "87")
		for _, v := range []int16{0, 2} {
			c := h.Client()
			c.Send(kafkatest.ProduceOne(v, 0, kafkatest.Plain(1, "")))
			c.WantClosed()
			synctest.Wait()
			h.WantLog("35")
		}
	})
}

func TestInvalidProduceRequestsAreRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.New()
		node.AddTopic("t", 2)
		node.At("t", 0).SetStatus(func(s *partition.Status) { s.LogStart, s.HighWatermark, s.NextOffset = 5, 5, 5 })
		h, c := servertest.Connect(t, server.Config{}, node)
		transactional := kafkatest.Plain(1, "")
		transactional[22] |= 1 << 4
		kafkatest.Seal(transactional)
		zstd := kafkatest.Codec("zstd").Compress(kafkatest.Plain(1, ""))
		timestamp := kafkatest.Plain(1, "")
		timestamp[22] |= 1 << 3
		kafkatest.Seal(timestamp)
		corrupt := kafkatest.Plain(1, "abc")
		corrupt[62] ^= 1
		corruptTransactional := append([]byte(nil), transactional...)
		corruptTransactional[60] ^= 1
		good := kafkatest.Plain(1, "")
		id := ""
		for name, x := range map[string]struct {
			change func(*kmsg.ProduceRequest)
			first  []byte
			want   string
			text   string
		}{
			"acks 2":                {func(r *kmsg.ProduceRequest) { r.Acks = 2 }, good, "0:21@-1,-1 1:21@-1,-1", "got 2"},
			"acks -2":               {func(r *kmsg.ProduceRequest) { r.Acks = -2 }, good, "0:21@-1,-1 1:21@-1,-1", "got -2"},
			"transactional ID":      {func(r *kmsg.ProduceRequest) { r.TransactionID = &id }, good, "0:53@-1,-1 1:53@-1,-1", "transactional.id"},
			"transactional bit":     {nil, transactional, "0:53@-1,-1 1:53@-1,-1", "remove transactional.id"},
			"null records":          {nil, nil, "0:87@-1,5 1:0", "empty"},
			"empty records":         {nil, []byte{}, "0:87@-1,5 1:0", "empty"},
			"corrupt":               {nil, corrupt, "0:2@-1,-1 1:0", "crc"},
			"corrupt transactional": {nil, corruptTransactional, "0:2@-1,-1 1:0", "crc"},
			"two batches":           {nil, append(kafkatest.Plain(1, ""), kafkatest.Plain(1, "")...), "0:87@-1,5 1:0", "length field is 70 bytes"},
			"truncated":             {nil, good[:60], "0:2@-1,-1 1:0", "60 bytes"},
			"timestamp type":        {nil, timestamp, "0:32@-1,-1 1:0", "bit"},
			"zstd in version 6":     {func(r *kmsg.ProduceRequest) { r.Version = 6 }, zstd, "0:76@-1,-1 1:0", ""},
			"zstd":                  {nil, zstd, "0:0@", ""},
			"partition -1":          {func(r *kmsg.ProduceRequest) { r.Topics[0].Partitions[0].Partition = -1 }, good, "-1:3@-1,-1 1:0", "2 partitions"},
			"partition 2":           {func(r *kmsg.ProduceRequest) { r.Topics[0].Partitions[0].Partition = 2 }, good, "2:3@-1,-1 1:0", "2 partitions"},
			"twice in a topic": {func(r *kmsg.ProduceRequest) {
				r.Topics[0].Partitions = append(r.Topics[0].Partitions, r.Topics[0].Partitions[0])
			}, good, "0:87@-1,5 1:0 0:87@-1,5", "duplicate partition"},
			"twice in two topics": {func(r *kmsg.ProduceRequest) { r.Topics = append(r.Topics, r.Topics[0]) },
				good, "0:87@-1,5 1:87@-1,0 0:87@-1,5 1:87@-1,0", "duplicate partition"},
		} {
			before := node.At("t", 1).Status().NextOffset
			req := kafkatest.Produce(9, -1, map[string][][]byte{"t": {x.first, good}})
			if x.change != nil {
				x.change(req)
			}
			resp := kafkatest.Ask[*kmsg.ProduceResponse](c, req)
			got := strings.ReplaceAll(kafkatest.FormatProduce(resp), fmt.Sprintf("1:0@%d,0", before), "1:0")
			if !strings.HasPrefix(got, x.want) {
				t.Errorf("%s: response = %q, want %q", name, got, x.want)
			}
			if !strings.Contains(kafkatest.ProduceMessage(resp), x.text) {
				t.Errorf("%s: message = %q, want it to contain %q", name, kafkatest.ProduceMessage(resp), x.text)
			}
			if stored := node.At("t", 1).Status().NextOffset > before; stored != strings.Contains(got, "1:0") {
				t.Errorf("%s: response = %q, but the other partition's batch stored = %v", name, got, stored)
			}
		}
		h.WantNoLog()
	})
}

func TestPartitionResultsMapToCodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.New()
		node.AddTopic("t", 1)
		p := node.At("t", 0)
		h, c := servertest.Connect(t, server.Config{}, node)
		for name, x := range map[string]struct {
			ack  partition.Ack
			want string
			text string
		}{
			"duplicate":    {partition.Ack{Base: 40, LogStart: 50, Decision: dedupe.Decision{Outcome: dedupe.Duplicate, Base: 40, Last: 42}}, "0:0@40,50", ""},
			"out of order": {partition.Ack{Base: -1, LogStart: 50, Err: partition.ErrRejected, Decision: dedupe.Decision{Outcome: dedupe.OutOfOrder, Reason: dedupe.SequenceGap, Expected: 4}}, "0:45@-1,50", "expected sequence 4, got 7: 3 records before it are missing"},
			"fenced":       {partition.Ack{Base: -1, LogStart: 50, Err: fmt.Errorf("x: %w", partition.ErrRejected), Decision: dedupe.Decision{Outcome: dedupe.Fenced, Reason: dedupe.OldEpoch, SeenEpoch: 6}}, "0:47@-1,50", "epoch 6"},
			"too large":    {partition.Ack{Base: -1, LogStart: 50, Err: partition.ErrTooLarge}, "0:10@-1,-1", "got 84: send smaller"},
			"not leader":   {partition.Ack{Base: -1, LogStart: 50, Err: raftgroup.ErrNotLeader}, "0:6@-1,-1", "leader"},
			"offline":      {partition.Ack{Base: -1, LogStart: 50, Err: fmt.Errorf("%w: %w", raftgroup.ErrOffline, fakenode.ErrDisk)}, "0:56@-1,-1", "partition is offline"},
			"disk full":    {partition.Ack{Base: -1, LogStart: 50, Err: partition.ErrDiskFull}, "0:56@-1,-1", "disk is full: writes are rejected until space is freed; delete"},
			"many":         {partition.Ack{Base: -1, LogStart: 50, Err: fmt.Errorf("%w: wait", partition.ErrTooManyProducers)}, "0:19@-1,-1", "too many producers: wait"},
		} {
			p.Mu.Lock()
			p.AckFunc = func(batch.Header) partition.Ack { return x.ack }
			p.Mu.Unlock()
			resp := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(11, -1, kafkatest.Batch(3, 5, 7, 3, "")))
			if got := kafkatest.FormatProduce(resp); got != x.want || !strings.Contains(kafkatest.ProduceMessage(resp), x.text) {
				t.Errorf("%s: response = %q %q, want %q %q", name, got, kafkatest.ProduceMessage(resp), x.want, x.text)
			}
		}
		h.WantNoLog()
	})
}

func TestUnknownOutcomeClosesConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.New()
		node.AddTopic("t", 1)
		p := node.At("t", 0)
		h := servertest.Start(t, server.Config{}, node)
		defer h.Stop()
		for _, err := range []error{raftgroup.ErrStopped, fakenode.ErrDisk} {
			c := h.Client()
			p.Mu.Lock()
			p.AckFunc = func(batch.Header) partition.Ack { return partition.Ack{Base: -1, Err: err} }
			p.Mu.Unlock()
			c.Send(kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")))
			c.WantClosed()
			synctest.Wait()
			h.WantLog("produce outcome unknown", err.Error())
		}
	})
}

// A partition that is stopped, by topic deletion or shutdown, rejects batches with error 6.
func TestStoppedPartitionAcceptsNothing(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 3)
	node.At("t", 1).Stopped = true
	servertest.Run(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for i := range 2 {
			resp := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.Produce(9, -1, map[string][][]byte{"t": {kafkatest.Plain(1, ""), kafkatest.Plain(1, ""), kafkatest.Plain(1, "")}}))
			kafkatest.WantProduced(t, resp, fmt.Sprintf("0:0@%d,0 1:6@-1,-1 2:0@%d,0", i, i))
		}
		synctest.Wait()
		if mem := h.Server.Budgets.Produce.Reserved(); mem != 0 {
			t.Errorf("%d bytes still reserved, want 0", mem)
		}
	})
}

// Responses before a request with an unknown outcome are still written.
func TestResponsesBeforeUnknownOutcomeAreWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.New()
		node.AddTopic("t", 1)
		p := node.At("t", 0)
		p.Hold()
		p.AckFunc = func(h batch.Header) partition.Ack {
			if h.Count == 2 {
				return partition.Ack{Base: -1, Err: raftgroup.ErrStopped}
			}
			return partition.Ack{Base: 44}
		}
		h := servertest.Start(t, server.Config{}, node)
		defer h.Stop()
		c := h.Client()
		c.Send(kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")), kafkatest.ProduceOne(9, -1, kafkatest.Plain(2, "")), kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")))
		synctest.Wait()
		p.Finish(3)
		kafkatest.WantProduced(t, c.Receive(), "0:0@44,0")
		c.WantClosed()
		synctest.Wait()
		h.WantLog("outcome")
	})
}

// At the in-flight limit the connection is not read until a request completes.
func TestInFlightProducesAreLimited(t *testing.T) {
	for name, x := range map[string]struct {
		config  server.Config
		payload int
		want    int
	}{
		"by number":            {server.Config{}, 10, server.OutstandingMax},
		"by bytes":             {server.Config{RequestBytesMax: 10_000}, 2_000, 4},
		"single large request": {server.Config{RequestBytesMax: 10_000}, 9_000, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			node := fakenode.New()
			node.AddTopic("t", 1)
			p := node.At("t", 0)
			p.Hold()
			_, c := servertest.Connect(t, x.config, node)
			const total = 100
			for range total {
				c.Send(kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, strings.Repeat("x", x.payload))))
			}
			got := make(chan string, total)
			go func() {
				for range total {
					body, err := c.ReceiveFrame()
					if err != nil {
						t.Error(err)
						return
					}
					got <- string(body)
				}
			}()
			for left := total; left > 0; {
				synctest.Wait()
				p.Mu.Lock()
				held := len(p.Pending)
				p.Mu.Unlock()
				if want := min(x.want, left); held != want {
					t.Fatalf("%s: %d produce requests in flight, want %d", name, held, want)
				}
				p.Finish(held)
				left -= held
				synctest.Wait()
			}
			synctest.Wait()
			if len(got) != total {
				t.Errorf("%s: %d responses, want one per request", name, len(got))
			}
		})
	}
}

// A frame is freed exactly when the last partition releases its batch, which a timeout makes it do.
func TestFrameIsFreedAfterLastBatchIsReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.New()
		node.AddTopic("t", 2)
		p, q := node.At("t", 0), node.At("t", 1)
		p.Hold()
		q.Hold()
		_, c := servertest.Connect(t, server.Config{}, node)
		req := kafkatest.Produce(9, -1, map[string][][]byte{"t": {kafkatest.Plain(1, ""), kafkatest.Plain(1, ""), kafkatest.Plain(1, "unknown partition")}})
		req.TimeoutMillis = 100
		c.Send(req)
		synctest.Wait()
		f := server.FrameOf(p.Pending[0])
		for _, step := range []struct {
			do   func()
			want int32
		}{
			{func() {}, 2},
			{func() { p.Finish(1) }, 1},
			{func() { kafkatest.WantProduced(t, c.Receive(), "0:0@0,0 1:7@-1,-1 2:3@-1,-1") }, 0},
			{func() { q.Finish(1) }, 0},
		} {
			step.do()
			if got := f.Refs(); got != step.want {
				t.Errorf("%d references, want %d", got, step.want)
			}
		}
	})
}

// Batches arrive intact while many connections reuse buffers. The fake partitions overwrite each
// batch that they release.
func TestBuffersAreNotMixedUp(t *testing.T) {
	const connections, requests, partitions = 8, 60, 3
	node := fakenode.New()
	node.AddTopic("t", connections*partitions)
	h := servertest.Start(t, server.Config{}, node)
	defer h.Stop()
	var group sync.WaitGroup
	for k := range connections {
		c := h.Client()
		defer c.Close()
		group.Go(func() {
			for i := range requests {
				req := kafkatest.ProduceOne(9, -1, nil)
				req.Topics[0].Partitions = nil
				for j := range partitions {
					p := kmsg.NewProduceRequestTopicPartition()
					p.Partition = int32(k*partitions + j)
					p.Records = kafkatest.Batch(batch.ProducerID(k), 0, batch.Sequence(i), 1, strings.Repeat(fmt.Sprintf("%d/%d/%d ", k, j, i), (i*37+j*1000)%3000))
					req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
				}
				c.Send(req)
			}
			for i := range requests {
				for _, p := range c.Receive().(*kmsg.ProduceResponse).Topics[0].Partitions {
					if p.ErrorCode != 0 || p.BaseOffset != int64(i) {
						t.Errorf("connection %d request %d: unexpected result %+v", k, i, p)
					}
				}
			}
		})
	}
	group.Wait()
	for i := range connections * partitions {
		p := node.At("t", int32(i))
		for sequence, b := range p.Batches {
			want := strings.Repeat(fmt.Sprintf("%d/%d/%d ", i/partitions, i%partitions, sequence), (sequence*37+i%partitions*1000)%3000)
			if got := p.Data[b.At : b.At+b.Header.Size]; !strings.HasSuffix(string(got), want) || b.Header.BaseSequence != batch.Sequence(sequence) {
				t.Fatalf("partition %d: batch %d differs from the one sent", i, sequence)
			}
		}
	}
}

// franz-go retries after a full disk, the producer limit and a leader change until the batch is
// stored.
func TestFranzRetriesRetriableErrors(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	rejections := []error{partition.ErrDiskFull, partition.ErrTooManyProducers, raftgroup.ErrNotLeader}
	node.At("t", 0).AckFunc = func(h batch.Header) partition.Ack {
		if len(rejections) == 0 {
			return partition.Ack{Base: 0}
		}
		err := rejections[0]
		rejections = rejections[1:]
		return partition.Ack{Base: -1, Err: err}
	}
	h := servertest.Start(t, server.Config{}, node)
	defer h.Stop()
	client := h.FranzClient(t, kgo.DefaultProduceTopic("t"), kgo.MetadataMinAge(10*time.Millisecond),
		kgo.RetryBackoffFn(func(int) (none time.Duration) { return none }))
	defer client.Close()
	result := client.ProduceSync(t.Context(), &kgo.Record{Value: []byte("v")})
	if err := result.FirstErr(); err != nil || result[0].Record.Offset != 0 || len(rejections) > 0 {
		t.Errorf("ProduceSync = %v at offset %d with %d rejections unused, want success at 0 after all rejections", err, result[0].Record.Offset, len(rejections))
	}
	h.WantNoLog()
}

// The acks value reaches the partition, and replication failures get retriable codes.
func TestAcksAndReplicationErrors(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	p := node.At("t", 0)
	servertest.Run(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		p.Hold()
		c.Send(kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")), kafkatest.ProduceOne(9, 0, kafkatest.Plain(1, "")), kafkatest.ProduceOne(9, 1, kafkatest.Plain(1, "")))
		synctest.Wait()
		for i, acks := range []int16{-1, 0, 1} {
			if got := p.Pending[i].Acks; got != acks {
				t.Errorf("acks %d reached the partition as %d", acks, got)
			}
		}
		p.Finish(3)
		c.Receive()
		c.Sent = c.Sent[1:]
		c.Receive()
		p.Mu.Lock()
		p.Held = false
		p.Mu.Unlock()
		for err, want := range map[error]string{
			fmt.Errorf("%w: 1 of 2", partition.ErrNotEnoughReplicas): "0:19@-1,-1", raftgroup.ErrLeadershipLost: "0:20@-1,-1",
		} {
			p.Mu.Lock()
			p.AckFunc = func(batch.Header) partition.Ack { return partition.Ack{Base: -1, Err: err} }
			p.Mu.Unlock()
			resp := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(11, -1, kafkatest.Plain(1, "")))
			if got := kafkatest.FormatProduce(resp); got != want || !strings.Contains(kafkatest.ProduceMessage(resp), err.Error()) {
				t.Errorf("%v: %s %q", err, got, kafkatest.ProduceMessage(resp))
			}
		}
	})
}
