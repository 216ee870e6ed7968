//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// These are the multi-node counterparts of the tests in regression_*_test.go: the same guarantees
// hold across leader changes.

// newProducerOnCluster returns a producer connected to the leader of a new single-partition topic.
func newProducerOnCluster(t *testing.T, c *brokerproc.Cluster) *producer {
	t.Helper()
	topic := replicatedTopic(t, c, nil)
	p := &producer{t: t, id: newProducerID(t, dialNode(t, c, 0)), expectedLog: &expectedLog{topic: topic}}
	p.connectToLeader(c)
	return p
}

// connectToLeader connects to the partition's leader and waits until it serves requests.
func (p *producer) connectToLeader(c *brokerproc.Cluster, down ...int) (leader int) {
	p.t.Helper()
	eventually(p.t, func() (bool, string) {
		leader = leaderOf(p.t, c, p.topic, down...)
		conn, err := rawclient.Dial(c.Addr(leader), rawclient.Options{Timeout: waitTimeout})
		if err != nil {
			return false, err.Error()
		}
		if _, _, err := conn.Offsets(p.topic, p.partition); err != nil {
			_ = conn.Close()
			return false, err.Error()
		}
		p.t.Cleanup(func() { _ = conn.Close() })
		p.c = conn
		return true, ""
	})
	return leader
}

// gapAtNewLeader sends a batch with a sequence gap to a new leader. The missing batches may have
// gone to the previous leader (confluentinc/librdkafka issue 4953), so the error is retriable at
// first and becomes OUT_OF_ORDER_SEQUENCE_NUMBER only after repeated retries.
func (p *producer) gapAtNewLeader(epoch batch.Epoch, sequence batch.Sequence) {
	p.t.Helper()
	p.rejected(epoch, sequence, 1, codeNotLeader)
	p.until("failover grace period ends", func() bool { return p.send(epoch, sequence, 1).Code != codeNotLeader })
	p.rejected(epoch, sequence, 1, codeOutOfOrder)
}

// leaderChanges are ways to change the leader. Each leaves the producer connected to the new one.
var leaderChanges = []func(*producer, *brokerproc.Cluster){killLeader, electPreferred, killAllNodes}

func killLeader(p *producer, c *brokerproc.Cluster) {
	leader := p.connectToLeader(c)
	if err := c.Node(leader).Kill(); err != nil {
		p.t.Fatal(err)
	}
	p.connectToLeader(c, leader)
	if err := c.Start(leader); err != nil {
		p.t.Fatal(err)
	}
}

// electPreferred waits for a full ISR and transfers leadership to the preferred leader.
func electPreferred(p *producer, c *brokerproc.Cluster) {
	const notNeeded = 84
	awaitFullISR(p.t, c, p.topic)
	if err := dialNode(p.t, c, 0).ElectPreferredLeader(p.topic, p.partition); err != nil && codeOf(err) != notNeeded {
		p.t.Fatal(err)
	}
	p.connectToLeader(c)
}

func killAllNodes(p *producer, c *brokerproc.Cluster) {
	for node := range c.Nodes() {
		if err := c.Node(node).Kill(); err != nil {
			p.t.Fatal(err)
		}
	}
	for node := range c.Nodes() {
		if err := c.Start(node); err != nil {
			p.t.Fatal(err)
		}
	}
	awaitNodes(p.t, c)
	p.connectToLeader(c)
}

// A producer can bump its own epoch on a new leader (redpanda-data/redpanda pulls 22687 and 22757):
// the new epoch must start at sequence 0, and the old one stays fenced. Producer state also
// outlives the producer's records across leader changes (Apache Kafka KAFKA-7190): after all
// records are deleted, retries are still deduplicated and new batches get the next offset.
func TestProducerStateSurvivesLeaderChanges(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	p := newProducerOnCluster(t, c)
	epoch := batch.Epoch(0)
	p.store(0, 0, 5)
	for _, change := range leaderChanges {
		change(p, c)
		base := p.next()
		p.retry(epoch, 0, 5, base-5)
		p.gapAtNewLeader(epoch, 9)
		p.rejected(epoch+1, 5, 1, codeOutOfOrder)
		epoch++
		p.store(epoch, 0, 5)
		change(p, c)
		p.retry(epoch, 0, 5, base)
		p.rejected(epoch-1, 5, 1, codeFenced)
		p.rejected(epoch-1, 0, 5, codeFenced)
	}
	p.mustHold(t, p.c, 0)

	start, err := p.c.DeleteRecords(p.topic, p.partition, -1)
	if err != nil || start != p.next() {
		t.Fatalf("log start offset = %d, %v, want %d", start, err, p.next())
	}
	sequence := batch.Sequence(5)
	for _, change := range leaderChanges {
		change(p, c)
		p.gapAtNewLeader(epoch, sequence+4)
		p.retry(epoch, sequence-5, 5, start-5)
		base := p.next()
		p.store(epoch, sequence, 5)
		p.retry(epoch, sequence, 5, base)
		sequence += 5
		if start, err = p.c.DeleteRecords(p.topic, p.partition, -1); err != nil {
			t.Fatal(err)
		}
	}
	awaitFullISR(t, c, p.topic)
	p.mustHold(t, p.c, start)
}

// The Java client keeps writing to the new leader while five batches await responses from the old
// one. Late retries of those batches get their original offsets, even after a second failover.
func TestLateRetriesFromPriorTermAreDeduplicated(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	p := newProducerOnCluster(t, c)
	for sequence := range batch.Sequence(30) {
		if sequence == 6 || sequence == 20 {
			killLeader(p, c)
			awaitFullISR(t, c, p.topic)
			p.connectToLeader(c)
		}
		p.store(0, sequence, 1)
	}
	for sequence := batch.Sequence(1); sequence < 6; sequence++ {
		p.retry(0, sequence, 1, batch.Offset(sequence))
	}
	p.rejected(0, 24, 1, codeOutOfOrder) // sixth-oldest, with no leader change since
	p.mustHold(t, p.c, 0)
}

// A timeout does not mean "not stored" (twmb/franz-go issue 1217). Without a quorum, a batch and
// its retries get retriable errors and the batch is not readable. Once the quorum is back, the
// retry gets the original offset.
func TestProduceWithoutQuorumIsRetriable(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	// To tolerate a busy machine, only the fastest timeout must be on time.
	const within, onTime, soon = time.Second, 2 * time.Second, 5 * time.Second
	p := newProducerOnCluster(t, c)
	p.store(0, 0, 1)
	leader := p.connectToLeader(c)
	var frozen []int
	for node := range c.Nodes() {
		if node != leader {
			frozen = append(frozen, node)
			if err := c.Node(node).Pause(); err != nil {
				t.Fatal(err)
			}
		}
	}
	var timedOut []time.Duration
	for try := range 3 {
		req := p.request(p.bytes(0, 1, 1))
		req.TimeoutMillis = int32(within / time.Millisecond)
		began := time.Now()
		resp, err := rawclient.Roundtrip[*kmsg.ProduceResponse](p.c, req)
		if err != nil {
			t.Fatal(err)
		}
		code, took := resp.Topics[0].Partitions[0].ErrorCode, time.Since(began)
		if code == codeTimedOut {
			timedOut = append(timedOut, took)
		}
		if !slices.Contains(retriableCodes, code) {
			t.Errorf("attempt %d without quorum: code = %d after %v, want a retriable error", try, code, took)
		}
		if took > soon {
			tooSlow(t, "attempt %d without quorum took %v, want at most %v", try, took, soon)
		}
		if f, err := p.c.Fetch(rawclient.FetchVersion, p.topic, 0, 1, 0); err != nil || f.Code == 0 && (len(f.Batches) > 0 || f.HighWatermark > 1) {
			t.Errorf("fetch returned uncommitted data: %+v, %v", f, err)
		}
	}
	if len(timedOut) > 0 && slices.Min(timedOut) > onTime {
		tooSlow(t, "requests with a timeout of %v timed out after %v", within, timedOut)
	}
	for _, node := range frozen {
		if err := c.Node(node).Resume(); err != nil {
			t.Fatal(err)
		}
	}
	stored := false
	eventually(t, func() (bool, string) {
		p.connectToLeader(c)
		a := p.send(0, 1, 1)
		stored = a.Code == 0
		if stored && a.Base != 1 || !stored && !slices.Contains(retriableCodes, a.Code) {
			t.Fatalf("retry = code %d offset %d (%s), want offset 1 or a retriable error", a.Code, a.Base, a.Text)
		}
		return stored, fmt.Sprintf("retry: code = %d", a.Code)
	})
	p.markStored(0, 1, 1)
	p.retry(0, 1, 1, 1)
	p.store(0, 2, 1)
	awaitFullISR(t, c, p.topic)
	p.mustHold(t, p.c, 0)
}

// Regression test for five pipelined batches that reach a deposed leader (confluentinc/librdkafka
// issue 4953). All five get NOT_LEADER_OR_FOLLOWER or NOT_ENOUGH_REPLICAS_AFTER_APPEND, so no
// client bumps its epoch, and the new leader stores them. Once the node knows that it was deposed,
// it returns only NOT_LEADER_OR_FOLLOWER.
func TestPipelineToDeposedLeaderIsRetriable(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	p := newClusterProducer(t, c, replicatedTopic(t, c, nil))
	for range 3 {
		old := leaderOf(t, c, p.Topic)
		conn := dialNode(t, c, old)
		p.store(t, conn)
		if err := c.Node(old).Pause(); err != nil {
			t.Fatal(err)
		}
		p.retry(t, len(p.next(1)), old) // forces a failover
		p.next(5)
		// The old leader reads these on resuming, possibly before it learns of the new leader.
		if err := conn.SendAll(p.Last(5)...); err != nil {
			t.Fatal(err)
		}
		if err := c.Node(old).Resume(); err != nil {
			t.Fatal(err)
		}
		for i := range 5 {
			a, err := rawtest.ReceiveProduce(conn)
			if err != nil || a.Code != codeNotLeader && a.Code != codeNotEnoughReplicasAfterAppend {
				t.Errorf("batch %d on the deposed leader: code = %d (%s), %v", i, a.Code, a.Text, err)
			}
		}
		p.retry(t, 5)
		awaitFullISR(t, c, p.Topic)
		pipelineToAFollower(t, p, old)
		p.mustHold(t)
	}
}

// pipelineToAFollower sends five new batches to a node that knows it is no longer the leader.
func pipelineToAFollower(t *testing.T, p *clusterProducer, old int) {
	t.Helper()
	_, term := leaderAndTerm(t, p.c, p.Topic, old)
	at := &producer{t: t, c: dialNode(t, p.c, old)}
	p.next(5)
	if err := at.c.SendAll(p.Last(5)...); err != nil {
		t.Fatal(err)
	}
	got := codes(at.responses(5))
	p.retry(t, 5)
	awaitFullISR(t, p.c, p.Topic)
	if leader, now := leaderAndTerm(t, p.c, p.Topic, old); leader == old || now != term {
		t.Logf("leader changed again: codes %d", got)
	} else if !slices.Equal(got, slices.Repeat([]int16{codeNotLeader}, 5)) {
		t.Errorf("codes from a follower = %d, want NOT_LEADER_OR_FOLLOWER for all", got)
	}
}

// A frozen leader that resumes long after a failover returns nothing stale for queued requests. It
// reports the true end offset or an error, does not treat offsets past its own log as out of range,
// and does not reject a producer that moved on as out of order or fenced.
func TestResumedLeaderServesNoStaleResponses(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	const notAvailable = 78
	p := newClusterProducer(t, c, replicatedTopic(t, c, nil))
	old := leaderOf(t, c, p.Topic)
	conn, ends := dialNode(t, c, old), dialNode(t, c, old)
	p.store(t, conn)
	if err := c.Node(old).Pause(); err != nil {
		t.Fatal(err)
	}
	for range 8 { // more than the deduplication window
		p.retry(t, len(p.next(1)), old)
	}
	end := batch.Offset(len(p.log))
	var asked sync.WaitGroup
	asked.Go(func() {
		if _, got, err := ends.Offsets(p.Topic, 0); err == nil && got < end || err != nil && !slices.Contains([]int16{codeNotLeader, notAvailable}, codeOf(err)) {
			t.Errorf("end offset is %d, but the deposed leader reports %d, %v", end, got, err)
		}
	})
	newest := p.Last(1)[0]
	err := conn.SendAll(newest, rawclient.FetchRequest(rawclient.FetchVersion, p.Topic, 0, end, 0))
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Node(old).Resume(); err != nil {
		t.Fatal(err)
	}
	if a, err := rawtest.ReceiveProduce(conn); err != nil || a.Code != 0 && !slices.Contains(retriableCodes, a.Code) || a.Code == 0 && a.Base != end-1 {
		t.Errorf("retry of a batch stored by the new leader = %+v, %v", a, err)
	}
	resp, err := conn.Receive()
	if err != nil {
		t.Fatal(err)
	}
	if f, err := rawclient.FetchResultOf(resp); err != nil || f.Code != 0 && f.Code != codeNotLeader {
		t.Errorf("fetch at the end offset = %+v, %v", f, err)
	}
	asked.Wait()
	awaitFullISR(t, c, p.Topic)
	p.mustHold(t)
}

// Entries that a partitioned leader wrote alone are never readable and get truncated. The new
// leader's records take their offsets, and the producer's retries are stored once after those.
func TestUncommittedTailIsTruncated(t *testing.T) {
	t.Parallel()
	c := startLinkedCluster(t)
	p := newProducerOnCluster(t, c)
	other := p.sibling()
	p.store(0, 0, 3)
	old := p.connectToLeader(c)
	c.Links.Isolate(old)
	defer c.Links.Heal(old)
	alone := dialNode(t, c, old)
	if err := alone.SendAll(p.request(p.bytes(0, 3, 2)), p.request(p.bytes(0, 5, 1))); err != nil {
		t.Fatal(err)
	}
	if f, err := dialNode(t, c, old).Fetch(rawclient.FetchVersion, p.topic, 0, 3, 100*time.Millisecond); err != nil || len(f.Batches) > 0 {
		t.Errorf("fetch returned uncommitted data: %+v, %v", f, err)
	}
	other.connectToLeader(c, old)
	for i := range batch.Sequence(4) {
		other.store(0, i, 1)
	}
	c.Links.Heal(old)
	for i := range 2 {
		if a, err := rawtest.ReceiveProduce(alone); err != nil || a.Code != codeNotEnoughReplicasAfterAppend && a.Code != codeNotLeader {
			t.Errorf("truncated batch %d: code = %d (%s), %v", i, a.Code, a.Text, err)
		}
	}
	awaitFullISR(t, c, p.topic)
	p.connectToLeader(c)
	p.gapAtNewLeader(0, 5) // the preceding batch was truncated
	p.store(0, 3, 2)
	p.store(0, 5, 1)
	p.mustHold(t, p.c, 0)
	if err := c.Node(p.connectToLeader(c)).Kill(); err != nil {
		// the previously partitioned node may now lead
		t.Fatal(err)
	}
	killed := slices.IndexFunc([]int{0, 1, 2}, func(node int) bool { return c.Node(node).Exited() })
	p.connectToLeader(c, killed)
	p.retry(0, 3, 2, 7)
	p.mustHold(t, p.c, 0)
	if err := c.Start(killed); err != nil {
		t.Fatal(err)
	}
	awaitFullISR(t, c, p.topic)
}

// Regression test for a corrupt index that prevented startup (liftbridge-io/liftbridge issue 411).
// A killed node with corrupt indexes recovers unaided, becomes the leader and deduplicates retries.
func TestNodeRebuildsCorruptIndexes(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	p := newProducerOnCluster(t, c)
	for i := range batch.Sequence(8) {
		p.store(0, i, 1)
	}
	victim := preferred(t, c, p.topic)
	for _, corruption := range corruptions {
		if err := c.Node(victim).Kill(); err != nil {
			t.Fatal(err)
		}
		indexes, err := filepath.Glob(filepath.Join(c.Config(victim).Data, "groups", "*", "*.idx"))
		if err != nil || len(indexes) == 0 {
			t.Fatalf("%d index files, %v", len(indexes), err)
		}
		var errs []error
		for _, file := range indexes {
			errs = append(errs, corruption.do(file))
		}
		if err := errors.Join(append(errs, c.Start(victim))...); err != nil {
			t.Fatal(err)
		}
		electPreferred(p, c)
		if leader := p.connectToLeader(c); leader != victim {
			t.Errorf("leader = node %d, want node %d", leader+1, victim+1)
		}
		for i := range batch.Sequence(5) {
			p.retry(0, batch.Sequence(p.next())-5+i, 1, p.next()-5+batch.Offset(i))
		}
		p.store(0, batch.Sequence(p.next()), 1)
		p.mustHold(t, p.c, 0)
	}
}
