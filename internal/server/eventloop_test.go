package server_test

import (
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/sys/eventloop"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
	"github.com/oncemq/oncemq/internal/testutil/waittest"
)

// loopServer is a server with a producer whose connection has moved to the event loop.
type loopServer struct {
	*servertest.Harness
	t        *testing.T
	producer *kafkatest.Client
}

func smallProduce() *kmsg.ProduceRequest { return kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "x")) }

func startLoopServer(t *testing.T) loopServer {
	node, l := fakenode.New(), ostest.Listen(t)
	node.AddTopic("t", 1)
	h := servertest.StartOn(t, server.Config{}, node, l)
	t.Cleanup(func() { h.Server.Abort(); h.Stop() })

	nc, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	s := loopServer{Harness: h, t: t, producer: kafkatest.NewClient(t, nc)}
	t.Cleanup(s.producer.Close)
	kafkatest.RoundTrip(s.producer, smallProduce())
	return s
}

// hangRefresh makes confirmations of the metadata wait until the test ends.
func (s loopServer) hangRefresh() (waits func() bool) {
	var called atomic.Bool
	s.Node.Mu.Lock()
	defer s.Node.Mu.Unlock()
	s.Node.RefreshFunc = func() error {
		called.Store(true)
		<-s.t.Context().Done()
		return nil
	}
	return called.Load
}

// useUp reserves all of a budget until the test ends.
func (s loopServer) useUp(b *memlimit.Budget) (waits func() bool) {
	all, _ := b.Reserve(b.Limit(), nil, nil)
	s.t.Cleanup(all.Release)
	return func() bool { return b.Waiters() > 0 }
}

// readerWaits are the waits of a producer's reader. Each function causes one, and tells when it has begun.
var readerWaits = map[string]func(s loopServer) (waits func() bool){
	"request memory": func(s loopServer) func() bool {
		defer s.producer.Send(smallProduce())
		return s.useUp(&s.Server.Budgets.Produce)
	},
	"memory for partitions": func(s loopServer) func() bool {
		b := kafkatest.Plain(1, "x")
		defer s.producer.Send(kafkatest.Produce(9, -1, map[string][][]byte{"t": {b, b, b}}))
		return s.useUp(&s.Server.Budgets.ProducePartitions)
	},
	"unknown topic": func(s loopServer) func() bool {
		defer s.producer.Send(kafkatest.Produce(9, -1, map[string][][]byte{"new": {kafkatest.Plain(1, "x")}}))
		return s.hangRefresh()
	},
	"record without a key": func(s loopServer) func() bool {
		s.Node.At("t", 0).SetStatus(func(status *partition.Status) { status.NeedsKeys = true })
		defer s.producer.Send(smallProduce())
		return s.hangRefresh()
	},
	"other request": func(s loopServer) func() bool {
		fetch := kafkatest.Fetch(12, 1)
		fetch.MaxWaitMillis = 60_000
		s.producer.Send(fetch)
		return func() bool { return s.Node.At("t", 0).Watchers() > 0 }
	},
	"decompressor": func(s loopServer) func() bool {
		b := kafkatest.Zeros(kafkatest.Codec("zstd"), 9<<20)
		header, _ := batch.ParseHeader(b)
		_, release, err := s.Server.Decompressors.DecompressLarge(b, header)
		if err != nil {
			s.t.Fatal(err)
		}
		s.t.Cleanup(release)
		s.producer.Send(kafkatest.ProduceOne(9, -1, b))
		return s.Server.Decompressors.LargeWanted
	},
	"too many requests": func(s loopServer) func() bool {
		p := s.Node.At("t", 0)
		p.Stall()
		s.producer.Send(slices.Repeat([]kmsg.Request{smallProduce()}, 100)...)
		return func() bool {
			p.Mu.Lock()
			defer p.Mu.Unlock()
			return len(p.Pending) == 64
		}
	},
	"quota": func(s loopServer) func() bool {
		change := quota.Change{Entity: quota.Entity{User: quota.Part{Name: "ANONYMOUS"}}, Rates: map[string]float64{quota.ProducedBytes.String(): 1}}
		if err := s.Node.Execute(s.t.Context(), &metadata.AlterQuotas{Changes: []quota.Change{change}}); err != nil {
			s.t.Fatal(err)
		}
		s.producer.Send(slices.Repeat([]kmsg.Request{smallProduce()}, 10)...)
		return func() bool { return s.Server.MutedConnections() > 0 }
	},
}

// A wait that has not left the loop lets another task run only after the watchdog has counted it.
func TestReaderLeavesTheEventLoopBeforeEachWait(t *testing.T) {
	for name, cause := range readerWaits {
		t.Run(name, func(t *testing.T) {
			s := startLoopServer(t)
			waittest.Poller{Interval: 100 * time.Microsecond, Timeout: time.Minute}.Until(t, "the wait", cause(s))

			loop, ran := s.Server.Config.Loop, make(chan struct{})
			before := loop.Stalls()["client_reader"]
			loop.NewTask(eventloop.Turn, "other", func() { close(ran) }).Wake()
			if <-ran; loop.Stalls()["client_reader"] != before {
				t.Error("the reader waits on the loop")
			}
		})
	}
}
