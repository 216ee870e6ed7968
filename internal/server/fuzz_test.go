package server

import (
	"bytes"
	"fmt"
	"log/slog"
	"net"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// For any input, nothing panics, the connection ends, and no frame is leaked or released twice.
func FuzzConnection(f *testing.F) {
	seeds := []kmsg.Request{kafkatest.Metadata(9, "t", "new"), kafkatest.Metadata(0), kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "seed")), kafkatest.ProduceOne(13, 0, kafkatest.Plain(1, "")), kafkatest.Fetch(12, 0, 0), kafkatest.SessionFetch(13, 0, 0, "t/0@0 t/1@0"), kafkatest.CreateTopics(7, nil)}
	for _, a := range apis {
		for v := a.min; v <= a.max; v++ {
			req := kmsg.RequestForKey(int16(a.key))
			req.SetVersion(v)
			seeds = append(seeds, req)
		}
	}
	var all []byte
	for _, req := range seeds {
		f.Add(kafkatest.Frame(req, 1))
		all = append(all, kafkatest.Frame(req, 2)...)
	}
	f.Add(all)
	f.Fuzz(func(t *testing.T, stream []byte) {
		synctest.Test(t, func(t *testing.T) {
			s, err := newServer(Config{}, fakenode.TwoPartitions(), slog.New(slog.DiscardHandler))
			if err != nil {
				t.Fatal(err)
			}
			nc := &streamConn{Reader: bytes.NewReader(stream)}
			c := newConnection(s, newConnections(), nc, plaintext, t.Context(), make(chan struct{}))
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			c.run()
			runtime.ReadMemStats(&after)
			// One byte can be an entry of a request, with a row in the response.
			if n, limit := after.TotalAlloc-before.TotalAlloc, uint64(max(64<<20, len(stream)<<10)); n > limit {
				t.Errorf("allocated %d bytes for a stream of %d, want at most %d", n, len(stream), limit)
			}
			if nc.Len() > 0 && c.closeReason.mode == closeQuiet {
				t.Errorf("connection closed quietly with %d bytes unread", nc.Len())
			}
		})
	})
}

// For any request, the response fits its reserved buffer and decodes, and all memory is released.
func FuzzResponses(f *testing.F) {
	for i, a := range apis {
		for v := a.min; v <= a.max; v++ {
			req := kmsg.RequestForKey(int16(a.key))
			req.SetVersion(v)
			f.Add(uint8(i), v, req.AppendTo(nil))
		}
	}
	add := func(req kmsg.Request) {
		f.Add(uint8(slices.IndexFunc(apis, func(a api) bool { return int16(a.key) == req.Key() })), req.GetVersion(), req.AppendTo(nil))
	}
	for v := range int16(7) {
		add(kafkatest.DeleteTopics(v, "t", "a", "", strings.Repeat("long", 70), "a"))
		add(kafkatest.CreateTopics(v, nil))
		add(kafkatest.Metadata(v+7, "t", "new", "b d"))
	}
	add(kafkatest.DeleteTopics(6, "#t", "t", "#u"))
	for v := range int16(3) {
		add(kafkatest.DeleteRecords(v, -1, 2, 5, -9))
	}
	add(kafkatest.Fetch(12, 0, 0))
	add(&kmsg.AddPartitionsToTxnRequest{TransactionalID: "x", Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "t", Partitions: []int32{0, 2}}}})
	add(&kmsg.ListTransactionsRequest{Version: 2, StateFilters: []string{"Empty", "x"}, TransactionalIDPattern: new("a{2}.*")})
	add(kafkatest.DescribeProducers(true, "t", 0, 1, 2))
	add(&kmsg.DescribeLogDirsRequest{Version: 4, Topics: []kmsg.DescribeLogDirsRequestTopic{{Topic: "t", Partitions: []int32{0, 1}}}})
	add(&kmsg.DescribeTopicPartitionsRequest{
		Topics: []kmsg.DescribeTopicPartitionsRequestTopic{{Topic: "t"}, {Topic: "long"}}, ResponsePartitionLimit: 1,
		Cursor: &kmsg.DescribeTopicPartitionsRequestCursor{Topic: "t", Partition: 1},
	})
	add(&kmsg.OffsetForLeaderEpochRequest{Version: 4, Topics: []kmsg.OffsetForLeaderEpochRequestTopic{
		{Topic: "t", Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{CurrentLeaderEpoch: 3, LeaderEpoch: 3}}},
	}})
	f.Fuzz(func(t *testing.T, i uint8, version int16, body []byte) {
		a := apis[int(i)%len(apis)]
		if a.handle == nil || version < a.min || version > a.max {
			return
		}
		synctest.Test(t, func(t *testing.T) {
			node := fakenode.TwoPartitions()
			if a.transactional {
				node.SetTransactions(true)
			}
			s, err := newServer(Config{}, node, slog.New(slog.DiscardHandler))
			if err != nil {
				t.Fatal(err)
			}
			a, _ := s.api(a.key)
			c := request.Call{
				Session: request.NewSession(plaintext, nil),
				Env:     s.Env, Ctx: t.Context(), Prefix: wire.Prefix{Key: a.key, Version: version, CorrelationID: 7},
				Body: body, Frame: s.Frames.Get(len(body)), RemoteAddr: &net.TCPAddr{},
			}
			if err := a.handle(&c); err == nil {
				limit := request.KeptBufferBytes
				if c.OutFrame != nil {
					limit = len(c.OutFrame.Buf)
				}
				if len(c.Out) > limit {
					t.Errorf("%s v%d: response has %d bytes, want at most %d", a.key, version, len(c.Out), limit)
				}
				resp := kmsg.ResponseForKey(int16(a.key))
				resp.SetVersion(version)
				if rest := c.Out[len(c.Prefix.BeginResponse(nil)):]; resp.ReadFrom(rest) != nil {
					t.Errorf("%s v%d: cannot decode response %x", a.key, version, rest)
				}
			}
			c.Release()
			for _, b := range namedBudgets(&s.Budgets) {
				if n := b.budget.Reserved(); n != 0 {
					t.Errorf("%s v%d: %d bytes of budget %s still reserved, want 0", a.key, version, n, b.name)
				}
			}
		})
	})
}

// Building a response allocates no more than was reserved for it.
func TestResponsesAllocateWithinReservation(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("wide", 10_000)
	coordinators := kmsg.NewPtrFindCoordinatorRequest()
	coordinators.Version, coordinators.CoordinatorKeys = 6, make([]string, 30_000)
	creation := kafkatest.CreateTopics(7, nil)
	creation.ValidateOnly = true
	creation.Topics = slices.Repeat(creation.Topics, 1000)
	for i := range creation.Topics {
		creation.Topics[i].Topic = fmt.Sprint("t", i)
	}
	offsets := kmsg.NewPtrListOffsetsRequest()
	offsets.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: "wide", Partitions: make([]kmsg.ListOffsetsRequestTopicPartition, 10_000)}}
	for _, req := range []kmsg.Request{kafkatest.Metadata(13, "wide"), kafkatest.Metadata(7, "wide"), coordinators, creation, offsets} {
		s, err := newServer(Config{}, node, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		a, _ := s.api(wire.Key(req.Key()))
		body := req.AppendTo(nil)
		decode := func() {
			_ = (wire.Prefix{Key: a.key, Version: req.GetVersion()}).Decode(kmsg.RequestForKey(req.Key()), body)
		}
		c := request.Call{Env: s.Env, Session: request.NewSession(plaintext, nil), Ctx: t.Context(), Prefix: wire.Prefix{Key: a.key, Version: req.GetVersion()}, Body: body, Frame: s.Frames.Get(0)}
		n := allocated(func() { err = a.handle(&c) }) - allocated(decode)
		t.Logf("%s: allocated %d bytes for a response of %d in a buffer of %d", a.key, n, len(c.Out), cap(c.Out))
		if err != nil || c.OutFrame == nil || n > request.ResponseAmplification*int64(len(c.OutFrame.Buf)) {
			t.Errorf("%s: allocated %d bytes for a response of %d (error %v), want at most the reservation", a.key, n, len(c.Out), err)
		}
	}
}

// allocated returns the number of bytes that f allocates.
func allocated(f func()) int64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int64(after.TotalAlloc - before.TotalAlloc)
}
