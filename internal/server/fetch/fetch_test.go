package fetch_test

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server/fetch"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// A fetch response is written as PARTITION:ERROR<HIGH_WATERMARK for each partition, followed by the
// offsets of each batch. So "0:0<9[0-2][3-5] 1:6" means that partition 0 has the high watermark 9
// and returned two batches, and that partition 1 failed with error 6.

func TestFetchEveryVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.TwoPartitions()
		h, c := servertest.Connect(t, request.Config{}, node)
		for v := int16(4); v <= 17; v++ {
			req := kafkatest.Fetch(v, 3, 3, 0)
			unknown := kmsg.NewFetchRequestTopic()
			unknown.Topic, unknown.TopicID = "u", kafkatest.TopicID("u")
			unknown.Partitions = kafkatest.Fetch(v, 0).Topics[0].Partitions
			req.Topics = append(req.Topics, unknown)
			resp := kafkatest.Ask[*kmsg.FetchResponse](c, req)
			code := 3
			if v >= 13 {
				code = 100
			}
			kafkatest.WantFetched(t, resp, fmt.Sprintf("0:0<9[3-5][6-8] 1:0<3 2:3 0:%d", code))
			p := resp.Topics[0].Partitions[0]
			if !bytes.Equal(p.RecordBatches, node.At("t", 0).Data[161:]) {
				t.Errorf("v%d: fetched records differ from the log", v)
			}
			if v >= 5 && (p.LogStartOffset != 0 || resp.Topics[0].Partitions[2].LogStartOffset != -1) {
				t.Errorf("v%d: log start offset = %d, want 0, and -1 for the unknown partition", v, p.LogStartOffset)
			}
			if v < 13 && resp.Topics[0].Topic != "t" || v >= 13 && resp.Topics[0].TopicID != kafkatest.TopicID("t") {
				t.Errorf("v%d: wrong name or ID in %+v", v, resp.Topics[0])
			}
		}
		h.WantNoLog()
	})
}

func TestFetchLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c := servertest.Connect(t, request.Config{FetchBytesMax: 161 * 3}, fakenode.TwoPartitions())
		for _, x := range []struct {
			total, partition int32
			offset           int64
			want             string
		}{
			{1 << 20, 1 << 20, 0, "0:0<9[0-2][3-5][6-8] 1:0<3"}, // the broker's limit
			{1 << 20, 322, 0, "0:0<9[0-2][3-5] 1:0<3[0-2]"},
			{1 << 20, 321, 0, "0:0<9[0-2] 1:0<3[0-2]"},
			{1 << 20, 161, 1, "0:0<9[0-2] 1:0<3[0-2]"}, // from the middle of a batch
			{321, 1 << 20, 0, "0:0<9[0-2] 1:0<3"},
			{322, 161, 0, "0:0<9[0-2] 1:0<3[0-2]"},
			{1 << 20, 100, 0, "0:0<9[0-2] 1:0<3"}, // the first batch ignores the limits (KIP-74)
			{0, 0, 4, "0:0<9[3-5] 1:0<3"},
			{-1, -1, 4, "0:0<9[3-5] 1:0<3"},
			{1 << 20, 0, 9, "0:0<9 1:0<3[0-2]"}, // also in the first partition with data
		} {
			req := kafkatest.Fetch(11, x.offset, 0)
			req.MaxBytes = x.total
			for i := range req.Topics[0].Partitions {
				req.Topics[0].Partitions[i].PartitionMaxBytes = x.partition
			}
			resp := kafkatest.Ask[*kmsg.FetchResponse](c, req)
			if got := kafkatest.FormatFetch(t, resp); got != x.want {
				t.Errorf("%+v: response = %q", x, got)
			}
		}
	})
}

// A client that sends its last fetched epoch learns where the log diverges, at once and without
// records.
func TestFetchReportsDivergingEpoch(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	p := node.At("t", 0)
	for _, term := range []batch.Term{2, 2, 5} { // 0 to 5 in term 2, 6 to 8 in term 5
		p.SetStatus(func(s *partition.Status) { s.Term = term })
		p.Append(kafkatest.Plain(3, "x"))
	}
	p.SetStatus(func(s *partition.Status) { s.Term = 7 })
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for v := int16(12); v <= 17; v++ {
			for _, x := range []struct {
				from  int64
				epoch int32
				want  string
			}{
				{3, 2, "0:0<9[3-5][6-8]"}, {6, 2, "0:0<9[6-8]"}, {6, -1, "0:0<9[6-8]"}, {8, 5, "0:0<9[6-8]"},
				{7, 2, "0:0<9 2@6"}, {7, 4, "0:0<9 2@6"}, {3, 4, "0:0<9 2@6"}, {9, 6, "0:0<9 5@9"}, {4, 8, "0:1"}, {4, 0, "0:0<9 0@0"},
				{10, 2, "0:0<9 2@6"}, {10, 5, "0:0<9 5@9"}, {99, 7, "0:0<9 5@9"}, {10, 8, "0:1"}, {10, -1, "0:1"}, // past the end
			} {
				req := kafkatest.Fetch(v, x.from)
				req.MaxWaitMillis = 60_000
				req.Topics[0].Partitions[0].LastFetchedEpoch = x.epoch
				began := time.Now()
				resp := kafkatest.Ask[*kmsg.FetchResponse](c, req)
				got := kafkatest.FormatFetch(t, resp)
				if d := resp.Topics[0].Partitions[0].DivergingEpoch; d.Epoch >= 0 {
					got += fmt.Sprintf(" %d@%d", d.Epoch, d.EndOffset)
				}
				if got != x.want || time.Since(began) > 0 {
					t.Errorf("v%d %+v: response = %s after %v, want no wait", v, x, got, time.Since(began))
				}
			}
		}
	})
}

func TestFetchErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.TwoPartitions()
		p := node.At("t", 0)
		p.SetStatus(func(s *partition.Status) { s.LogStart, s.HighWatermark, s.Term = 3, 6, 3 })
		h, c := servertest.Connect(t, request.Config{}, node)
		ask := func(change func(*kmsg.FetchRequest)) string {
			req := kafkatest.Fetch(15, 3)
			req.MaxWaitMillis = 60_000
			change(req)
			return kafkatest.FormatFetch(t, kafkatest.Ask[*kmsg.FetchResponse](c, req))
		}
		offset := func(n int64) func(*kmsg.FetchRequest) {
			return func(r *kmsg.FetchRequest) { r.Topics[0].Partitions[0].FetchOffset = n }
		}
		epoch := func(n int32) func(*kmsg.FetchRequest) {
			return func(r *kmsg.FetchRequest) { r.Topics[0].Partitions[0].CurrentLeaderEpoch = n }
		}
		began := time.Now()
		for _, x := range []struct{ name, got, want string }{
			{"below the start", ask(offset(2)), "0:1"},
			{"negative", ask(offset(-1)), "0:1"},
			{"above the end", ask(offset(10)), "0:1"},
			{"epoch", ask(epoch(3)), "0:0<6[3-5]"},
			{"older epoch", ask(epoch(2)), "0:74"},
			{"newer epoch", ask(epoch(4)), "0:75"},
			{"unknown session", ask(func(r *kmsg.FetchRequest) { r.SessionID, r.SessionEpoch = 8, 1 }), "error 70 session 0"},
			{"session epoch without an ID", ask(func(r *kmsg.FetchRequest) { r.SessionEpoch = 5 }), "error 70 session 0"},
			{"session closed", ask(func(r *kmsg.FetchRequest) { r.SessionID = 8 }), "0:0<6[3-5]"},
			{"follower", ask(func(r *kmsg.FetchRequest) { r.ReplicaState.ID = 2 }), "0:42"},
			{"follower before v15", ask(func(r *kmsg.FetchRequest) { r.Version, r.ReplicaID = 12, 2 }), "0:42"},
			{"debugging consumer", ask(func(r *kmsg.FetchRequest) { r.Version, r.ReplicaID = 12, -2 }), "0:0<6[3-5]"},
			{"no partitions", ask(func(r *kmsg.FetchRequest) { r.Topics[0].Partitions = nil }), ""},
			{"no topics", ask(func(r *kmsg.FetchRequest) { r.Topics = nil }), ""},
		} {
			if x.got != x.want {
				t.Errorf("%s: response = %q, want %q", x.name, x.got, x.want)
			}
		}
		// An offset between the high watermark and the log end returns no records and no error.
		req := kafkatest.Fetch(15, 7)
		kafkatest.WantFetched(t, kafkatest.RoundTrip(c, req), "0:0<6")
		p.SetStatus(func(s *partition.Status) { s.Ready = false })
		if got := ask(offset(3)); got != "0:6" {
			t.Errorf("leader not ready: response = %q, want 0:6", got)
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("errors took %v, want no long poll", took)
		}
		h.WantNoLog()
		p.SetStatus(func(s *partition.Status) { s.Ready = true })
		for _, x := range []struct {
			err  error
			want string
		}{{fakenode.ErrDisk, "0:56"}, {fakenode.ErrDisk, "0:56"}, {raftgroup.ErrNotLeader, "0:6"}, {raftgroup.ErrOffline, "0:56"}, {partition.ErrCorrupt, "0:56"}, {partition.ErrOutOfRange, "0:6"}, {raftgroup.ErrStopped, "0:6"}} {
			p.Mu.Lock()
			p.ReadErr = x.err
			p.Mu.Unlock()
			if got := ask(offset(3)); got != x.want {
				t.Errorf("%v: %q", x.err, got)
			}
		}
		// Errors with a Kafka code are not logged, and the others are rate-limited.
		h.WantLog("topic=t", "partition=0", "offset=3", fakenode.ErrDisk.Error())
	})
}

func TestLongPoll(t *testing.T) {
	batch1 := kafkatest.Plain(3, strings.Repeat("n", 75)) // 161 bytes
	for name, x := range map[string]struct {
		min   int32
		wait  int32
		event func(*fakenode.Node)
		took  time.Duration
		want  string
	}{
		"data available":                     {1, 5000, nil, 0, ""},
		"no data":                            {1, 5000, func(*fakenode.Node) {}, 5 * time.Second, "0:0<9 1:0<3"},
		"no wait":                            {1, 0, func(*fakenode.Node) {}, 0, "0:0<9 1:0<3"},
		"no minimum":                         {0, 5000, func(*fakenode.Node) {}, 0, "0:0<9 1:0<3"},
		"a commit":                           {1, 5000, func(n *fakenode.Node) { n.At("t", 0).Append(batch1) }, time.Second, "0:0<12[9-11] 1:0<3"},
		"a commit in another partition":      {1, 5000, func(n *fakenode.Node) { n.At("t", 1).Append(batch1) }, time.Second, "0:0<9 1:0<6[3-5]"},
		"below the minimum":                  {162, 5000, func(n *fakenode.Node) { n.At("t", 0).Append(batch1) }, 5 * time.Second, "0:0<12[9-11] 1:0<3"},
		"minimum reached by both partitions": {322, 5000, func(n *fakenode.Node) { n.At("t", 0).Append(batch1); n.At("t", 1).Append(batch1) }, time.Second, "0:0<12[9-11] 1:0<6[3-5]"},
		"unreachable minimum":                {1 << 30, 5000, func(n *fakenode.Node) { n.At("t", 0).Append(batch1) }, 5 * time.Second, "0:0<12[9-11] 1:0<3"},
		"leader no longer ready": {1, 5000, func(n *fakenode.Node) { n.At("t", 1).SetStatus(func(s *partition.Status) { s.Ready = false }) },
			time.Second, "0:0<9 1:6"},
		"wait above the limit": {1, 1<<31 - 1, func(*fakenode.Node) {}, fetch.FetchWaitMax, "0:0<9 1:0<3"},
	} {
		synctest.Test(t, func(t *testing.T) {
			node := fakenode.TwoPartitions()
			_, c := servertest.Connect(t, request.Config{}, node)
			req := kafkatest.Fetch(12, 9, 3)
			if x.event == nil {
				req.Topics[0].Partitions[0].FetchOffset = 8
				x.want = "0:0<9[6-8] 1:0<3"
			}
			req.MinBytes, req.MaxWaitMillis = x.min, x.wait
			began := time.Now()
			c.Send(req)
			if x.event != nil {
				go func() {
					time.Sleep(time.Second)
					x.event(node)
				}()
			}
			resp := c.Receive()
			if took := time.Since(began); took != x.took {
				t.Errorf("%s: took %v, want %v", name, took, x.took)
			}
			kafkatest.WantFetched(t, resp, x.want)
			synctest.Wait()
			if n := node.At("t", 0).Watchers() + node.At("t", 1).Watchers(); n != 0 {
				t.Errorf("%s: %d watches left, want 0", name, n)
			}
			time.Sleep(2 * time.Second)
		})
	}
}

// MinBytes is capped at the response size limit.
func TestLongPollCapsMinBytes(t *testing.T) {
	servertest.Run(t, request.Config{}, fakenode.TwoPartitions(), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		req := kafkatest.Fetch(12, 0)
		req.MinBytes, req.MaxBytes, req.MaxWaitMillis = 5000, 161, 60_000
		began := time.Now()
		kafkatest.WantFetched(t, kafkatest.RoundTrip(c, req), "0:0<9[0-2]")
		if took := time.Since(began); took > 0 {
			t.Errorf("fetch took %v, want no wait", took)
		}
	})
}

// The minimum is compared with the bytes that are available up to each limit, not with the whole
// batches that fit. Partition 0 has three batches of 161 bytes, and partition 1 has one.
func TestMinBytesCountsAvailableBytes(t *testing.T) {
	for name, x := range map[string]struct {
		offsets               []int64
		min, partition, total int32
		active                batch.Offset
		waits                 bool
		want                  string
	}{
		"minimum at the partition's limit":    {[]int64{0}, 240, 240, 1000, 0, false, "0:0<9[0-2]"},
		"minimum above the partition's limit": {[]int64{0}, 241, 240, 1000, 0, true, "0:0<9[0-2]"},
		"minimum at the response's limit":     {[]int64{0}, 400, 1000, 400, 0, false, "0:0<9[0-2][3-5]"},
		"limit not reached":                   {[]int64{6}, 240, 240, 1000, 0, true, "0:0<9[6-8]"},
		"first batch above the limit":         {[]int64{0}, 161, 100, 1000, 0, false, "0:0<9[0-2]"},
		"sum of two partitions":               {[]int64{0, 0}, 401, 240, 1000, 0, false, "0:0<9[0-2] 1:0<3[0-2]"},
		"above the sum of two partitions":     {[]int64{0, 0}, 402, 240, 1000, 0, true, "0:0<9[0-2] 1:0<3[0-2]"},
		"second partition does not fit":       {[]int64{6, 0}, 300, 1000, 300, 0, false, "0:0<9[6-8] 1:0<3"},
		"lagging in a sealed segment":         {[]int64{0}, 900, 240, 1000, 6, false, "0:0<9[0-2]"},
		"caught up across a segment":          {[]int64{3}, 900, 500, 1000, 6, true, "0:0<9[3-5][6-8]"},
	} {
		for _, sessionEpoch := range []int32{-1, 0} {
			node := fakenode.TwoPartitions()
			node.At("t", 0).ActiveOffset = x.active
			servertest.Run(t, request.Config{}, node, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
				req := kafkatest.Fetch(12, x.offsets...)
				req.MinBytes, req.MaxBytes, req.MaxWaitMillis, req.SessionEpoch = x.min, x.total, 60_000, sessionEpoch
				for i := range req.Topics[0].Partitions {
					req.Topics[0].Partitions[i].PartitionMaxBytes = x.partition
				}
				began := time.Now()
				resp := kafkatest.Ask[*kmsg.FetchResponse](c, req)
				resp.SessionID = 0
				got := kafkatest.FormatFetch(t, resp)
				if waited := time.Since(began) > 0; waited != x.waits || got != x.want {
					t.Errorf("%s, session epoch %d: waited %t for %q, want %t and %q", name, sessionEpoch, waited, got, x.waits, x.want)
				}
			})
		}
	}
}

// A waiting fetch reserves only what it needs to wait, which is usually nothing.
func TestLongPollHoldsLittleMemory(t *testing.T) {
	for partitions, want := range map[int]int64{20: 0, 1000: 1001*fetch.FetchedBytes + 1 - request.UnmeteredBytes} {
		servertest.Run(t, request.Config{}, fakenode.TwoPartitions(), func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
			req := kafkatest.Fetch(12, slices.Repeat([]int64{9}, partitions)...)
			req.MaxWaitMillis = 5000
			for i := range req.Topics[0].Partitions {
				req.Topics[0].Partitions[i].Partition = 0
			}
			c.Send(req)
			synctest.Wait()
			if mem := h.Server.Budgets.Decoded.Reserved(); mem != want {
				t.Errorf("%d partitions: %d bytes reserved, want %d", partitions, mem, want)
			}
			c.Receive()
			synctest.Wait()
			if mem := h.Server.Budgets.Decoded.Reserved(); mem != 0 {
				t.Errorf("%d partitions: %d bytes reserved after the response, want 0", partitions, mem)
			}
		})
	}
}

// A commit wakes a long poll that lists the same partition twice.
func TestLongPollOfTheSamePartitionTwice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.TwoPartitions()
		_, c := servertest.Connect(t, request.Config{}, node)
		req := kafkatest.Fetch(12, 9, 9)
		req.Topics[0].Partitions[1].Partition = 0
		b := kafkatest.Plain(1, "")
		req.MaxWaitMillis, req.MinBytes = 10_000, int32(2*len(b)) // the two are woken one after the other
		c.Send(req)
		synctest.Wait()
		committed := time.Now()
		node.At("t", 0).Append(b)
		kafkatest.WantFetched(t, c.Receive(), "0:0<10[9-9] 0:0<10[9-9]")
		if waited := time.Since(committed); waited != 0 {
			t.Errorf("response %v after the commit, want at once", waited)
		}
	})
}

// Clients that fetch much and do not read their responses hold limited memory. Each gets some
// records, and reading frees the memory.
func TestUnreadResponsesHoldLimitedMemory(t *testing.T) {
	const batchBytes, logBytes, bytesMax, clients = 32 << 10, 2 << 20, 3 << 20, 30
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.New()
		node.AddTopic("t", 1)
		one := kafkatest.Plain(1, strings.Repeat("x", batchBytes-batch.HeaderSize))
		for range logBytes / batchBytes {
			node.At("t", 0).Append(one)
		}
		h := servertest.Start(t, request.Config{}, node)
		defer h.Stop()
		h.Server.Budgets.Responses.SetLimit(bytesMax)
		req := kafkatest.Fetch(12, 0)
		req.MaxBytes, req.Topics[0].Partitions[0].PartitionMaxBytes = logBytes, logBytes
		for range 2 {
			var slow []*kafkatest.Client
			for range clients {
				c := h.Client()
				defer c.Close()
				c.Send(req)
				synctest.Wait()
				slow = append(slow, c)
			}
			total := 0
			for i, c := range slow {
				n := len(c.Receive().(*kmsg.FetchResponse).Topics[0].Partitions[0].RecordBatches)
				if total += n; n < batchBytes || i == 0 && n < bytesMax/3 {
					t.Errorf("response %d has only %d bytes", i, n)
				}
			}
			if total > bytesMax+clients*request.UnmeteredBytes {
				t.Errorf("%d clients hold %d bytes of unread responses, above the limit", clients, total)
			}
			synctest.Wait()
		}
	})
}

// OFFSET_OUT_OF_RANGE makes a consumer skip or repeat records, so it is returned only if it still
// holds after leadership is confirmed.
func TestOffsetsOutOfRangeAreConfirmed(t *testing.T) {
	for name, x := range map[string]struct {
		confirm func(*fakenode.Partition) error
		took    time.Duration
		want    string
	}{
		"confirmed":              {nil, 0, "0:1 1:0<3[0-2]"},
		"deposed":                {func(*fakenode.Partition) error { return raftgroup.ErrNotLeader }, 0, "0:6 1:0<3[0-2]"},
		"confirmation times out": {func(*fakenode.Partition) error { return nil }, request.ConfirmTimeout, "0:6 1:0<3[0-2]"},
		"in range after confirmation": {func(p *fakenode.Partition) error {
			p.Append(kafkatest.Plain(3, ""))
			return nil
		}, 0, "0:6 1:0<3[0-2]"},
		"offline after confirmation": {func(p *fakenode.Partition) error {
			p.SetStatus(func(s *partition.Status) { s.Offline = fakenode.ErrDisk })
			return nil
		}, 0, "0:56 1:0<3[0-2]"},
	} {
		node := fakenode.TwoPartitions()
		p := node.At("t", 0)
		if x.confirm != nil {
			p.ConfirmFunc = func(ctx context.Context) error {
				if x.took > 0 {
					<-ctx.Done()
					return ctx.Err()
				}
				return x.confirm(p)
			}
		}
		servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
			began := time.Now()
			req := kafkatest.Fetch(12, 10, 0)
			req.MaxWaitMillis = 60_000
			if got := kafkatest.FormatFetch(t, kafkatest.Ask[*kmsg.FetchResponse](c, req)); got != x.want {
				t.Errorf("%s: %s, want %s", name, got, x.want)
			}
			if took := time.Since(began); took != x.took {
				t.Errorf("%s: unexpected duration %v", name, took)
			}
		})
	}
}

// A term change ends a long poll, even if this node is the leader again.
func TestNewTermEndsAWaitingFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.TwoPartitions()
		_, c := servertest.Connect(t, request.Config{}, node)
		req := kafkatest.Fetch(12, 9, 3)
		req.MaxWaitMillis = 60_000
		c.Send(req)
		synctest.Wait()
		node.At("t", 0).SetStatus(func(s *partition.Status) { s.Term = 5 })
		kafkatest.WantFetched(t, c.Receive(), "0:6 1:0<3")
		kafkatest.WantFetched(t, kafkatest.RoundTrip(c, kafkatest.Fetch(12, 9, 3)), "0:0<9 1:0<3")
	})
}
