package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// groupParts is how many partitions the topics of these tests have.
const groupParts = 6

// metadataAge is how soon clients ask again who leads.
const metadataAge = 100 * time.Millisecond

// quickGroups are settings with which a group needs no seconds to form, and to miss a member.
var quickGroups = []string{"group.initial.rebalance.delay.ms=100", "group.min.session.timeout.ms=500"}

// consumers are the members of a consumer group that reads one topic, and what they have got together.
type consumers struct {
	t            *testing.T
	brokers      *brokerproc.Cluster
	topic, group string
	session      time.Duration
	admin        *kadm.Client
	producer     *kgo.Client
	sent         int

	mu        sync.Mutex
	got       map[string]int  // how often each record came
	committed map[int32]int64 // what a member was told is committed
}

// consumer is a member.
type consumer struct {
	client *kgo.Client
	ended  chan struct{}

	mu       sync.Mutex
	assigned map[int32]bool
}

func newConsumers(t *testing.T, brokers *brokerproc.Cluster, session time.Duration) *consumers {
	t.Helper()
	g := &consumers{
		t: t, brokers: brokers, topic: freshName(), group: freshName(), session: session,
		got: make(map[string]int), committed: make(map[int32]int64),
	}
	var err error
	opts := []kgo.Opt{kgo.SeedBrokers(brokers.Addrs()...), kgo.MetadataMinAge(metadataAge), kgo.RecordPartitioner(kgo.RoundRobinPartitioner())}
	if g.producer, err = kgo.NewClient(opts...); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(g.producer.Close)
	g.admin = kadm.NewClient(g.producer)
	if _, err := g.admin.CreateTopic(t.Context(), groupParts, -1, nil, g.topic); err != nil {
		t.Fatal(err)
	}
	return g
}

// join adds a member. With an instance it goes without a word when it is closed, as if it was killed.
func (g *consumers) join(instance string) *consumer {
	g.t.Helper()
	m := &consumer{ended: make(chan struct{}), assigned: make(map[int32]bool)}
	change := func(assigned bool) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
			m.mu.Lock()
			defer m.mu.Unlock()
			for _, p := range partitions[g.topic] {
				if m.assigned[p] = assigned; !assigned {
					delete(m.assigned, p)
				}
			}
		}
	}
	opts := []kgo.Opt{
		kgo.SeedBrokers(g.brokers.Addrs()...), kgo.MetadataMinAge(metadataAge), kgo.ConsumerGroup(g.group), kgo.ConsumeTopics(g.topic), kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.SessionTimeout(g.session), kgo.HeartbeatInterval(g.session / 10),
		kgo.OnPartitionsAssigned(change(true)), kgo.OnPartitionsRevoked(change(false)), kgo.OnPartitionsLost(change(false)),
	}
	if instance != "" {
		opts = append(opts, kgo.InstanceID(instance))
	}
	var err error
	if m.client, err = kgo.NewClient(opts...); err != nil {
		g.t.Fatal(err)
	}
	go g.consume(m)
	g.t.Cleanup(m.leave)
	return m
}

// consume reads and commits until the member is closed.
func (g *consumers) consume(m *consumer) {
	defer close(m.ended)
	for {
		fetches := m.client.PollFetches(context.Background())
		if fetches.IsClientClosed() {
			return
		}
		records := fetches.Records()
		g.mu.Lock()
		for _, r := range records {
			g.got[string(r.Value)]++
		}
		g.mu.Unlock()
		records = m.commit(records)
		g.mu.Lock()
		for _, r := range records {
			g.committed[r.Partition] = max(g.committed[r.Partition], r.Offset+1)
		}
		g.mu.Unlock()
	}
}

// commit returns the records that it has committed. While the coordinator is unreachable it retries
// those of the partitions that the member still has, since they would not be delivered again. The
// others come again when their partitions change hands.
func (m *consumer) commit(records []*kgo.Record) []*kgo.Record {
	backoff := time.NewTicker(10 * time.Millisecond)
	defer backoff.Stop()
	for len(records) > 0 {
		err := m.client.CommitRecords(context.Background(), records...)
		if err == nil {
			return records
		}
		if errors.Is(err, kgo.ErrClientClosed) {
			break
		}
		if rejection, ok := errors.AsType[*kerr.Error](err); ok && !rejection.Retriable {
			break
		}
		<-backoff.C
		m.mu.Lock()
		records = slices.DeleteFunc(records, func(r *kgo.Record) bool { return !m.assigned[r.Partition] })
		m.mu.Unlock()
	}
	return nil
}

func (m *consumer) leave() {
	m.client.Close()
	<-m.ended
}

// has is how many partitions a member has.
func (m *consumer) has() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.assigned)
}

// divided waits until the members have so many partitions.
func (g *consumers) divided(members []*consumer, want ...int) {
	g.t.Helper()
	eventually(g.t, func() (bool, string) {
		var got []int
		same := true
		for i, m := range members {
			n := m.has()
			got = append(got, n)
			same = same && n == want[i]
		}
		return same, fmt.Sprintf("members have %v partitions, wanted are %v", got, want)
	})
}

// send has more records stored.
func (g *consumers) send(n int) {
	g.t.Helper()
	records := make([]*kgo.Record, n)
	for i := range records {
		records[i] = &kgo.Record{Topic: g.topic, Value: fmt.Append(nil, "record ", g.sent+i)}
	}
	if err := g.producer.ProduceSync(g.t.Context(), records...).FirstErr(); err != nil {
		g.t.Fatal(err)
	}
	g.sent += n
}

// complete waits until the members have got all that was sent and committed it.
func (g *consumers) complete() {
	g.t.Helper()
	eventually(g.t, func() (bool, string) {
		g.mu.Lock()
		defer g.mu.Unlock()
		committed := int64(0)
		for _, offset := range g.committed {
			committed += offset
		}
		return len(g.got) == g.sent && committed == int64(g.sent), fmt.Sprintf("%d of %d records came, %d are committed", len(g.got), g.sent, committed)
	})
}

// again is how many records came more than once.
func (g *consumers) again() (n int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, times := range g.got {
		n += min(times-1, 1)
	}
	return n
}

// watch asks for the committed offsets until stop is called: what a member was told is committed is never gone, nor goes back.
func (g *consumers) watch() (stop func()) {
	ctx, cancel := context.WithCancel(g.t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		known, asked := make(map[int32]int64), 0
		for ctx.Err() == nil {
			g.mu.Lock()
			for p, offset := range g.committed {
				known[p] = max(known[p], offset)
			}
			g.mu.Unlock()
			answer, err := g.admin.FetchOffsets(ctx, g.group)
			if err != nil {
				continue
			}
			asked++
			for p, offset := range known {
				is, ok := answer.Lookup(g.topic, p)
				if !ok || is.At < offset {
					g.t.Errorf("committed for partition %d is %d (%v), after %d", p, is.At, ok, offset)
					return
				}
				known[p] = is.At
			}
		}
		if asked == 0 {
			g.t.Error("nobody has answered what is committed")
		}
	}()
	return func() {
		cancel()
		<-ended
	}
}

// A group of three divides the partitions among its members, those who come, go and are killed included. Each record comes, and
// none twice while everybody leaves in order; a new run of the group goes on where the last one has ended.
func TestConsumerGroup(t *testing.T) {
	g := newConsumers(t, startClusterAs(t, brokerproc.ClusterConfig{Nodes: 1, Set: quickGroups}), time.Second)
	stop := g.watch()
	defer stop()
	a, b, c := g.join(""), g.join(""), g.join("instance-c")
	g.divided([]*consumer{a, b, c}, 2, 2, 2)
	g.send(600)
	g.complete()
	b.leave()
	g.divided([]*consumer{a, c}, 3, 3)
	g.send(600)
	g.complete()
	if n := g.again(); n > 0 {
		t.Errorf("%d records came twice", n)
	}
	c.leave() // without a word
	g.divided([]*consumer{a}, 6)
	g.send(600)
	g.complete()
	d := g.join("")
	g.divided([]*consumer{a, d}, 3, 3)
	a.leave()
	d.leave()
	g.send(600)
	before := g.again()
	e := g.join("")
	g.divided([]*consumer{e}, 6)
	g.complete()
	if n := g.again() - before; n > 0 {
		t.Errorf("%d records came again to a new run of the group", n)
	}
	described, err := g.admin.DescribeGroups(t.Context(), g.group)
	if err != nil || described[g.group].State != "Stable" || len(described[g.group].Members) != 1 {
		t.Errorf("the group is described as %+v, %v", described, err)
	}
}

// kcat, which is librdkafka, reads in a group and goes on where it was.
func TestKcatGroup(t *testing.T) {
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir(), Set: quickGroups})
	topic := freshName()
	for _, records := range []string{"one\ntwo\n", "three\n"} {
		runKcat(t, []byte(records), "-P", "-b", b.Addr(), "-t", topic)
		got := runKcat(t, nil, "-b", b.Addr(), "-X", "auto.offset.reset=earliest", "-e", "-q", "-G", "readers", topic)
		if string(got) != records {
			t.Errorf("got %q, want %q", got, records)
		}
	}
}

// The broker is killed again and again while a group reads and commits.
func TestConsumerGroupThroughKills(t *testing.T) {
	brokers := startClusterAs(t, brokerproc.ClusterConfig{Nodes: 1, Set: quickGroups})
	g := newConsumers(t, brokers, 10*time.Second)
	members := []*consumer{g.join(""), g.join("")}
	g.divided(members, 3, 3)
	stop := g.watch()
	for range 5 {
		g.send(300)
		if err := errors.Join(brokers.Node(0).Kill(), brokers.Start(0)); err != nil {
			t.Fatal(err)
		}
	}
	g.send(300)
	g.complete()
	stop()
}

// The coordinator of a group is killed. Another node goes on with the same members in the same generation, and no committed offset
// goes back.
func TestConsumerGroupThroughFailover(t *testing.T) {
	brokers := startClusterAs(t, brokerproc.ClusterConfig{Nodes: 3, Set: quickGroups})
	g := newConsumers(t, brokers, 10*time.Second)
	members := []*consumer{g.join(""), g.join(""), g.join("")}
	g.divided(members, 2, 2, 2)
	stop := g.watch()
	for range 3 {
		m := g.joinBare()
		g.send(300)
		killed := g.coordinator(m.group)
		if err := brokers.Node(killed).Kill(); err != nil {
			t.Fatal(err)
		}
		m.heartbeat()
		g.send(300)
		g.complete()
		m.heartbeat()
		if now := g.coordinator(m.group); now == killed {
			t.Errorf("node %d still coordinates", now)
		}
		if out := mustRun(t, brokers.Node((killed+1)%3), "", "topic", "describe", "--under-replicated"); !strings.Contains(out, "__consumer_offsets") {
			t.Errorf("the replicas of groups are not missed:\n%s", out)
		}
		if err := brokers.Start(killed); err != nil {
			t.Fatal(err)
		}
		awaitNodes(t, brokers)
	}
	stop()
}

// coordinator is the node that coordinates a group.
func (g *consumers) coordinator(group string) (node int) {
	g.t.Helper()
	eventually(g.t, func() (bool, string) {
		found := g.admin.FindGroupCoordinators(g.t.Context(), group)
		for i, addr := range g.brokers.Addrs() {
			if r := found[group]; r.Err == nil && strings.HasSuffix(addr, fmt.Sprint(":", r.Port)) {
				node = i
				return true, ""
			}
		}
		return false, fmt.Sprint(found)
	})
	return node
}

// bareMember is the only member of a group of its own, which has the same coordinator as the other one. It does what the test says and nothing else: franz-go joins anew when it
// cannot reach a coordinator at once.
type bareMember struct {
	g          *consumers
	group, id  string
	generation int32
}

func (g *consumers) joinBare() *bareMember {
	g.t.Helper()
	m := &bareMember{g: g}
	for m.group == "" || g.coordinator(m.group) != g.coordinator(g.group) {
		m.group = freshName()
	}
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group, join.ProtocolType, join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = m.group, "consumer", 30_000, 30_000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: []byte{0, 0}}}
	for _, want := range []int16{79, 0} {
		a, err := join.RequestWith(g.t.Context(), g.producer)
		if err != nil || a.ErrorCode != want {
			g.t.Fatalf("join: %+v, %v", a, err)
		}
		join.MemberID, m.id, m.generation = a.MemberID, a.MemberID, a.Generation
	}
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Group, sync.MemberID, sync.Generation = m.group, m.id, m.generation
	sync.GroupAssignment = []kmsg.SyncGroupRequestGroupAssignment{{MemberID: m.id, MemberAssignment: []byte("all")}}
	if a, err := sync.RequestWith(g.t.Context(), g.producer); err != nil || a.ErrorCode != 0 || string(a.MemberAssignment) != "all" {
		g.t.Fatalf("sync: %+v, %v", a, err)
	}
	return m
}

// heartbeat wants the group to know the member in its generation, as soon as there is a coordinator.
func (m *bareMember) heartbeat() {
	m.g.t.Helper()
	req := kmsg.NewPtrHeartbeatRequest()
	req.Group, req.MemberID, req.Generation = m.group, m.id, m.generation
	eventually(m.g.t, func() (bool, string) {
		a, err := req.RequestWith(m.g.t.Context(), m.g.producer)
		if err == nil && a.ErrorCode != 0 && a.ErrorCode != 14 && a.ErrorCode != 15 && a.ErrorCode != 16 {
			m.g.t.Fatalf("heartbeat: code %d", a.ErrorCode)
		}
		return err == nil && a.ErrorCode == 0, fmt.Sprint(a, err)
	})
}
