//go:build integration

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

// groupPartitions is the partition count of the topics in these tests.
const groupPartitions = 6

// metadataAge is the minimum interval between the clients' metadata refreshes.
const metadataAge = 100 * time.Millisecond

// quickGroups makes consumer groups form quickly and allows short session timeouts.
var quickGroups = []string{"group.initial.rebalance.delay.ms=100", "group.min.session.timeout.ms=500", "offsets.topic.num.partitions=3"}

// consumers is a consumer group on one topic, with the records that its members have received.
type consumers struct {
	t            *testing.T
	brokers      *brokerproc.Cluster
	topic, group string
	session      time.Duration
	admin        *kadm.Client
	producer     *kgo.Client
	sent         int

	mu        sync.Mutex
	got       map[string]int  // delivery count by record value
	committed map[int32]int64 // acknowledged commits by partition
}

// consumer is a member of the group.
type consumer struct {
	client *kgo.Client
	done   chan struct{}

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
	opts := []kgo.Opt{kgo.SeedBrokers(brokers.Addrs()...), kgo.AlwaysRetryEOF(), kgo.MetadataMinAge(metadataAge), kgo.RecordPartitioner(kgo.RoundRobinPartitioner())}
	if g.producer, err = kgo.NewClient(opts...); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(g.producer.Close)
	g.admin = kadm.NewClient(g.producer)
	if _, err := g.admin.CreateTopic(t.Context(), groupPartitions, -1, nil, g.topic); err != nil {
		t.Fatal(err)
	}
	return g
}

// join adds a member. With an instance ID the member is static and sends no LeaveGroup on close, as
// if it had been killed.
func (g *consumers) join(instance string) *consumer {
	g.t.Helper()
	m := &consumer{done: make(chan struct{}), assigned: make(map[int32]bool)}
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
		kgo.AlwaysRetryEOF(),
		kgo.SeedBrokers(g.brokers.Addrs()...), kgo.MetadataMinAge(metadataAge), kgo.ConsumerGroup(g.group), kgo.ConsumeTopics(g.topic), kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.SessionTimeout(g.session), kgo.HeartbeatInterval(100 * time.Millisecond),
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
	defer close(m.done)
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

// commit returns the records that it committed. While the coordinator is unreachable, it retries
// those from partitions that the member still owns, since they would not be redelivered. The other
// records are redelivered when their partitions are reassigned.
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
	<-m.done
}

// partitionCount returns the number of partitions assigned to the member.
func (m *consumer) partitionCount() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.assigned)
}

// awaitAssignment waits until the members own the given numbers of partitions.
func (g *consumers) awaitAssignment(members []*consumer, want ...int) {
	g.t.Helper()
	eventually(g.t, func() (bool, string) {
		var got []int
		same := true
		for i, m := range members {
			n := m.partitionCount()
			got = append(got, n)
			same = same && n == want[i]
		}
		return same, fmt.Sprintf("partitions per member = %v, want %v", got, want)
	})
}

// send produces n more records.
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

// awaitCommitted waits until the members have received and committed every record.
func (g *consumers) awaitCommitted() {
	g.t.Helper()
	eventually(g.t, func() (bool, string) {
		g.mu.Lock()
		defer g.mu.Unlock()
		committed := int64(0)
		for _, offset := range g.committed {
			committed += offset
		}
		return len(g.got) == g.sent && committed == int64(g.sent), fmt.Sprintf("received %d of %d records, committed %d", len(g.got), g.sent, committed)
	})
}

// redelivered returns the number of records received more than once.
func (g *consumers) redelivered() (n int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, times := range g.got {
		n += min(times-1, 1)
	}
	return n
}

// watch polls the committed offsets until stop is called, and checks that an acknowledged commit
// never disappears or moves backward.
func (g *consumers) watch() (stop func()) {
	ctx, cancel := context.WithCancel(g.t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		known, asked := make(map[int32]int64), 0
		for ctx.Err() == nil {
			g.mu.Lock()
			for p, offset := range g.committed {
				known[p] = max(known[p], offset)
			}
			g.mu.Unlock()
			resp, err := g.admin.FetchOffsets(ctx, g.group)
			if err != nil {
				continue
			}
			asked++
			for p, offset := range known {
				is, ok := resp.Lookup(g.topic, p)
				if !ok || is.At < offset {
					g.t.Errorf("partition %d: committed offset = %d (found: %v), want at least %d", p, is.At, ok, offset)
					return
				}
				known[p] = is.At
			}
		}
		if asked == 0 {
			g.t.Error("no OffsetFetch request succeeded")
		}
	}()
	return func() {
		cancel()
		<-done
	}
}

// A consumer group rebalances as members join, leave and die. Every record is delivered, exactly
// once as long as members leave cleanly, and a new run resumes at the committed offsets.
func TestConsumerGroupRebalances(t *testing.T) {
	t.Parallel()
	g := newConsumers(t, startClusterWith(t, brokerproc.ClusterConfig{Nodes: 1, Set: quickGroups}), time.Minute)
	stop := g.watch()
	defer stop()
	a, b, c := g.join(""), g.join(""), g.join("instance-c")
	g.awaitAssignment([]*consumer{a, b, c}, 2, 2, 2)
	g.send(600)
	g.awaitCommitted()
	b.leave()
	g.awaitAssignment([]*consumer{a, c}, 3, 3)
	g.send(600)
	g.awaitCommitted()
	if n := g.redelivered(); n > 0 {
		t.Errorf("%d records were redelivered, want 0", n)
	}

	// Only the member that dies gets a short session, because a busy machine can expire it early.
	c.leave()
	g.session = time.Second
	c = g.join("instance-c")
	g.session = time.Minute
	g.awaitAssignment([]*consumer{a, c}, 3, 3)

	c.leave() // without LeaveGroup
	g.awaitAssignment([]*consumer{a}, 6)
	g.send(600)
	g.awaitCommitted()
	d := g.join("")
	g.awaitAssignment([]*consumer{a, d}, 3, 3)
	a.leave()
	d.leave()
	g.send(600)
	before := g.redelivered()
	e := g.join("")
	g.awaitAssignment([]*consumer{e}, 6)
	g.awaitCommitted()
	if n := g.redelivered() - before; n > 0 {
		t.Errorf("%d records were redelivered to a new run of the group, want 0", n)
	}
	described, err := g.admin.DescribeGroups(t.Context(), g.group)
	if err != nil || described[g.group].State != "Stable" || len(described[g.group].Members) != 1 {
		t.Errorf("DescribeGroups = %+v, %v, want Stable with one member", described, err)
	}
}

// A consumer group keeps consuming and committing while the broker is killed repeatedly.
func TestConsumerGroupSurvivesBrokerKills(t *testing.T) {
	t.Parallel()
	brokers := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 1, Set: quickGroups})
	g := newConsumers(t, brokers, 10*time.Second)
	members := []*consumer{g.join(""), g.join("")}
	g.awaitAssignment(members, 3, 3)
	stop := g.watch()
	for range 5 {
		g.send(300)
		if err := errors.Join(brokers.Node(0).Kill(), brokers.Start(0)); err != nil {
			t.Fatal(err)
		}
	}
	g.send(300)
	g.awaitCommitted()
	stop()
}

// When the coordinator is killed, another node takes over with the same members and generation, and
// no committed offset moves backward.
func TestConsumerGroupSurvivesCoordinatorFailover(t *testing.T) {
	t.Parallel()
	set := append([]string{noLeaderRebalance}, quickGroups...) // joinBare needs a coordinator that stays
	brokers := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: set})
	g := newConsumers(t, brokers, 10*time.Second)
	members := []*consumer{g.join(""), g.join(""), g.join("")}
	g.awaitAssignment(members, 2, 2, 2)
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
		g.awaitCommitted()
		m.heartbeat()
		if now := g.coordinator(m.group); now == killed {
			t.Errorf("killed node %d is still the coordinator", now)
		}
		if out := mustRun(t, brokers.Node((killed+1)%3), "", "topic", "describe", "--under-replicated"); !strings.Contains(out, "__consumer_offsets") {
			t.Errorf("__consumer_offsets is not reported as under-replicated:\n%s", out)
		}
		if err := brokers.Start(killed); err != nil {
			t.Fatal(err)
		}
		awaitNodes(t, brokers)
	}
	stop()
}

// coordinator returns the node that coordinates a consumer group.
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

// bareMember is the only member of a separate consumer group with the same coordinator. It sends
// only the requests that the test asks for, whereas franz-go rejoins if the coordinator is
// unreachable.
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

// heartbeat waits for a coordinator and checks that it knows the member and its generation.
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
