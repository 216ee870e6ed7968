package e2e

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

// flood is how many producers come once each. A million takes some minutes.
var flood = flag.Int("flood", 24_000, "producers that send one batch each, in TestFloodOfProducers")

// Applications that make a producer for each message left a trace in the broker for each, until its memory was full
// (fluent/fluent-plugin-kafka issue 406, redpanda-data/redpanda issues 5321 and 10238). Right is: a cap for each partition
// and one for the node, kept by forgetting those that were idle longest; who is in use is never forgotten and sees no
// error; who was forgotten may go on; and a restart is quick.
func TestFloodOfProducers(t *testing.T) {
	for _, f := range []*flooded{
		{name: "of partitions", limit: "producer.id.max.per.partition=1000", minAge: 10, producers: *flood, forgotten: floodedPartitions},
		// The node looks once a second, and frees a tenth of its cap. Which partition has the least recently used ones it
		// can tell only as well as their clocks agree, which count the time that a clock entry takes not at all.
		{name: "of the node", limit: "producer.id.max.per.node=1000", minAge: 1000, producers: min(*flood, 1200), forgotten: 1},
	} {
		t.Run(f.name, func(t *testing.T) {
			t.Parallel()
			f.run(t)
		})
	}
}

// flooded is a broker with a limit that is reached.
type flooded struct {
	name, limit string
	minAge      int // ms
	producers   int
	forgotten   int             // of the first producers, at least
	quiet       rawclient.Topic // nobody writes to it

	left    atomic.Int64 // producers that did not come yet
	refused atomic.Int64 // batches for which there was no room at first
}

const floodedPartitions, floodConnections = 4, 16

func (f *flooded) run(t *testing.T) {
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: []string{
		f.limit, fmt.Sprintf("producer.id.eviction.min.age.ms=%d", f.minAge), "producer.id.expiration.check.interval.ms=10",
		"log.segment.entries=4096"}})
	c := dial(t, b)
	topic := newTopic(t, c, floodedPartitions)
	f.quiet = newTopic(t, c, 1)
	var firsts []batch.ProducerID // the first one of each partition
	for partition := range int32(floodedPartitions) {
		firsts = append(firsts, newProducerID(t, c))
		raw := rawclient.Idempotent(firsts[partition], 0, 0, []byte("first")).Bytes()
		if a, err := c.Produce(rawclient.ProduceVersion, topic, partition, raw); err != nil || a.Code != 0 {
			t.Fatalf("the first batch: %+v, %v", a, err)
		}
	}
	stop, stopped := make(chan struct{}), make(chan struct{})
	steady := &steadyProducer{t: t, c: dial(t, b), topic: topic}
	go func() { defer close(stopped); steady.run(stop) }()
	half := f.come(t, b, topic, f.producers/2)
	now := f.come(t, b, topic, f.producers-f.producers/2)
	close(stop)
	<-stopped
	t.Logf("%d producers, %d found no room at first, the steady one sent %d batches: resident %d MiB at half, %d MiB at the end",
		f.producers, f.refused.Load(), steady.sent, half>>20, now>>20)
	if most := half + half/10; f.producers >= 500_000 && now > most { // of fewer, garbage weighs more than they do
		t.Errorf("resident %d bytes at the end, want at most %d", now, most)
	}
	// Who is in use is known; who came first is forgotten, and may go on.
	steady.recognised(c)
	forgotten := 0
	for partition, first := range firsts {
		if f.goesOn(t, c, topic, int32(partition), first) {
			forgotten++
		}
	}
	if forgotten < f.forgotten {
		t.Errorf("of those who came first to the %d partitions %d are forgotten, want at least %d", floodedPartitions, forgotten, f.forgotten)
	}
	begun := time.Now()
	b = restarted(t, b, syscall.SIGKILL)
	t.Logf("restart: %v", time.Since(begun))
	c = dial(t, b)
	steady.recognised(c)
	if f.producers >= floodedPartitions*6000 { // then there is one of a full partition
		boundedBases(t, b.Config().Data, 1000)
	}
}

// goesOn sends a batch that only a partition takes that has forgotten the producer, and reports whether it does.
func (f *flooded) goesOn(t *testing.T, c *rawclient.Client, topic rawclient.Topic, partition int32, id batch.ProducerID) (forgotten bool) {
	t.Helper()
	raw := rawclient.Idempotent(id, 0, 77, []byte("goes on")).Bytes()
	send := func() rawclient.ProduceResult {
		a, err := c.Produce(rawclient.ProduceVersion, topic, partition, raw)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	var first rawclient.ProduceResult
	waiting := &producer{t: t, c: c, ledger: &ledger{topic: f.quiet}}
	waiting.until("there is room for one more producer", func() bool {
		first = send()
		return first.Code != codeNotEnoughReplicas
	})
	if first.Code != 0 && first.Code != codeOutOfOrder {
		t.Errorf("a producer goes on: code %d (%s)", first.Code, first.Text)
	}
	if again := send(); again.Code != first.Code || again.Base != first.Base {
		t.Errorf("a producer goes on: code %d offset %d, and then code %d offset %d", first.Code, first.Base, again.Code, again.Base)
	}
	return first.Code == 0
}

// come lets so many producers come and go, and returns the broker's resident bytes.
func (f *flooded) come(t *testing.T, b *brokerproc.Broker, topic rawclient.Topic, producers int) int64 {
	t.Helper()
	const together = 50
	f.left.Store(int64(producers))
	var done sync.WaitGroup
	for i := range floodConnections {
		c := dial(t, b)
		done.Go(func() {
			for f.left.Add(-together) >= 0 {
				if err := f.oneShots(c, topic, int32(i%floodedPartitions), together); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	done.Wait()
	now, _, err := b.Memory()
	if err != nil {
		t.Fatal(err)
	}
	return now
}

// oneShots makes so many producers, which send one batch each, again as long as there is no room for them.
func (f *flooded) oneShots(c *rawclient.Client, topic rawclient.Topic, partition int32, n int) error {
	var reqs []kmsg.Request
	for range n {
		id, _, err := c.InitProducerID()
		if err != nil {
			return err
		}
		raw := rawclient.Idempotent(id, 0, 0, []byte("only one")).Bytes()
		reqs = append(reqs, rawclient.ProduceRequest(rawclient.ProduceVersion, topic, partition, raw))
	}
	for begun := time.Now(); len(reqs) > 0; {
		if err := c.SendAll(reqs...); err != nil {
			return err
		}
		var again []kmsg.Request
		for _, req := range reqs {
			answer, err := c.Receive()
			if err != nil {
				return err
			}
			a, err := rawclient.ProduceResultOf(answer)
			if err != nil || a.Code != 0 && a.Code != codeNotEnoughReplicas || a.Code != 0 && time.Since(begun) > patience {
				return fmt.Errorf("a producer's only batch: code %d (%s), %w", a.Code, a.Text, err)
			}
			if a.Code != 0 {
				again = append(again, req)
			}
		}
		f.refused.Add(int64(len(again)))
		if reqs = again; len(again) > 0 {
			if _, err := c.Fetch(rawclient.FetchVersion, f.quiet, 0, 0, pace); err != nil {
				return err
			}
		}
	}
	return nil
}

// steadyProducer sends one batch after the other to partition 0.
type steadyProducer struct {
	t     *testing.T
	c     *rawclient.Client
	topic rawclient.Topic
	id    batch.ProducerID
	sent  batch.Sequence
	bases []batch.Offset
}

func (s *steadyProducer) raw(sequence batch.Sequence) []byte {
	return rawclient.Idempotent(s.id, 0, sequence, fmt.Append(nil, "steady ", sequence)).Bytes()
}

func (s *steadyProducer) run(stop <-chan struct{}) {
	var err error
	if s.id, _, err = s.c.InitProducerID(); err != nil {
		s.t.Error(err)
		return
	}
	for ; ; s.sent++ {
		select {
		case <-stop:
			return
		default:
		}
		a, err := s.c.Produce(rawclient.ProduceVersion, s.topic, 0, s.raw(s.sent))
		if err != nil || a.Code != 0 {
			s.t.Errorf("batch %d of the steady producer: %+v, %v", s.sent, a, err)
			return
		}
		s.bases = append(s.bases, a.Base)
	}
}

// recognised demands the original offsets of the last batches.
func (s *steadyProducer) recognised(c *rawclient.Client) {
	s.t.Helper()
	for back := batch.Sequence(1); back <= min(inFlightMax, s.sent); back++ {
		mustStore(s.t, c, s.topic, s.raw(s.sent-back), s.bases[s.sent-back])
	}
}

// boundedBases demands that no base snapshot has more than so many producers: one that has sent a single batch takes 39
// bytes in it.
func boundedBases(t *testing.T, data string, producers int) {
	t.Helper()
	largest, count := int64(0), 0
	bases, err := filepath.Glob(filepath.Join(data, "groups", "*", "*.base"))
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range bases {
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		largest = max(largest, info.Size())
		count++
	}
	if bound := int64(40*producers + 4096); largest > bound || largest < 4096 {
		t.Errorf("the largest of %d base snapshots has %d bytes, want 4096 to %d", count, largest, bound)
	}
}
