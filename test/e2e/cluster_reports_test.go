package e2e

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

// Here are the parts of the field reports that need more than one node: what the tests in fieldreports_*_test.go show of one
// node holds across changes of leaders too.

// newProducerOnCluster returns a producer on partition 0 of a topic of its own, at its leader.
func newProducerOnCluster(t *testing.T, c *brokerproc.Cluster) *producer {
	t.Helper()
	topic := replicatedTopic(t, c, nil)
	p := &producer{t: t, id: newProducerID(t, dialNode(t, c, 0)), ledger: &ledger{topic: topic}}
	p.follow(c)
	return p
}

// follow goes to the node that leads, and waits until it serves.
func (p *producer) follow(c *brokerproc.Cluster, away ...int) (leader int) {
	p.t.Helper()
	eventually(p.t, func() (bool, string) {
		leader = leaderOf(p.t, c, p.topic, away...)
		conn, err := rawclient.Dial(c.Addr(leader), rawclient.Options{Timeout: patience})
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

// gapAtNewLeader sends a batch behind a gap to a leader that has followed another one. What is missing may lie with the last
// leader (confluentinc/librdkafka issue 4953), so only a producer that insists hears of the gap.
func (p *producer) gapAtNewLeader(epoch batch.Epoch, sequence batch.Sequence) {
	p.t.Helper()
	p.refused(epoch, sequence, 1, codeNotLeader)
	p.until("the gap is put off no more", func() bool { return p.send(epoch, sequence, 1).Code != codeNotLeader })
	p.refused(epoch, sequence, 1, codeOutOfOrder)
}

// leaderChanges are ways in which a leadership ends. The producer is at the next leader then.
var leaderChanges = []func(*producer, *brokerproc.Cluster){leaderKilled, handedOver, allKilled}

func leaderKilled(p *producer, c *brokerproc.Cluster) {
	leader := p.follow(c)
	if err := c.Node(leader).Kill(); err != nil {
		p.t.Fatal(err)
	}
	p.follow(c, leader)
	if err := c.Start(leader); err != nil {
		p.t.Fatal(err)
	}
}

// handedOver waits until all nodes are well, and has the first replica lead.
func handedOver(p *producer, c *brokerproc.Cluster) {
	const notNeeded = 84
	awaitWhole(p.t, c, p.topic)
	if err := dialNode(p.t, c, 0).ElectPreferredLeader(p.topic, p.partition); err != nil && codeOf(err) != notNeeded {
		p.t.Fatal(err)
	}
	p.follow(c)
}

func allKilled(p *producer, c *brokerproc.Cluster) {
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
	p.follow(c)
}

// A producer that raises its epoch by itself (redpanda-data/redpanda pulls 22687 and 22757) does so at the next leader as well:
// the new epoch begins at 0 and nowhere else, and the old one stays fenced. And a producer outlives its records (Apache Kafka
// KAFKA-7190) also where another one leads: when all of them are deleted it goes on at the next offset, with its retries.
func producerAcrossLeaders(t *testing.T, c *brokerproc.Cluster) {
	p := newProducerOnCluster(t, c)
	epoch := batch.Epoch(0)
	p.store(0, 0, 5)
	for _, change := range leaderChanges {
		change(p, c)
		base := p.next()
		p.again(epoch, 0, 5, base-5)
		p.gapAtNewLeader(epoch, 9)
		p.refused(epoch+1, 5, 1, codeOutOfOrder)
		epoch++
		p.store(epoch, 0, 5)
		change(p, c)
		p.again(epoch, 0, 5, base)
		p.refused(epoch-1, 5, 1, codeFenced)
		p.refused(epoch-1, 0, 5, codeFenced)
	}
	p.mustHold(t, p.c, 0)

	start, err := p.c.DeleteRecords(p.topic, p.partition, -1)
	if err != nil || start != p.next() {
		t.Fatalf("the log starts at %d, %v, want %d", start, err, p.next())
	}
	sequence := batch.Sequence(5)
	for _, change := range leaderChanges {
		change(p, c)
		p.gapAtNewLeader(epoch, sequence+4)
		p.again(epoch, sequence-5, 5, start-5)
		base := p.next()
		p.store(epoch, sequence, 5)
		p.again(epoch, sequence, 5, base)
		sequence += 5
		if start, err = p.c.DeleteRecords(p.topic, p.partition, -1); err != nil {
			t.Fatal(err)
		}
	}
	awaitWhole(t, c, p.topic)
	p.mustHold(t, p.c, start)
}

// The Java client writes on at the next leader while five batches wait for the answers of the last one. They get their offsets when
// they come again, also where a third one leads by then.
func windowThatIsOutrun(t *testing.T, c *brokerproc.Cluster) {
	p := newProducerOnCluster(t, c)
	for sequence := range batch.Sequence(30) {
		if sequence == 6 || sequence == 20 {
			leaderKilled(p, c)
			awaitWhole(t, c, p.topic)
			p.follow(c)
		}
		p.store(0, sequence, 1)
	}
	for sequence := batch.Sequence(1); sequence < 6; sequence++ {
		p.again(0, sequence, 1, batch.Offset(sequence))
	}
	p.refused(0, 0, 1, codeOutOfOrder)
	p.mustHold(t, p.c, 0)
}

// "Timed out" is not "not stored" (twmb/franz-go issue 1217): while no other node has a batch, it and its retries are answered
// with a code that clients repeat, soon, and never with success, and nobody can read it. When the others are back the retry
// gets the one offset.
func timedOutWithoutAMajority(t *testing.T, c *brokerproc.Cluster) {
	// The machine may have other work: each answer must come soon, and the quickest of those that time out on time.
	const within, onTime, soon = time.Second, 2 * time.Second, 5 * time.Second
	p := newProducerOnCluster(t, c)
	p.store(0, 0, 1)
	leader := p.follow(c)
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
		begun := time.Now()
		answer, err := rawclient.Roundtrip[*kmsg.ProduceResponse](p.c, req)
		if err != nil {
			t.Fatal(err)
		}
		code, took := answer.Topics[0].Partitions[0].ErrorCode, time.Since(begun)
		if code == codeTimedOut {
			timedOut = append(timedOut, took)
		}
		if !slices.Contains(notNow, code) || took > soon {
			t.Errorf("try %d without a majority is answered with code %d after %v", try, code, took)
		}
		if f, err := p.c.Fetch(rawclient.FetchVersion, p.topic, 0, 1, 0); err != nil || f.Code == 0 && (len(f.Batches) > 0 || f.HighWatermark > 1) {
			t.Errorf("what no majority has is read: %+v, %v", f, err)
		}
	}
	if len(timedOut) > 0 && slices.Min(timedOut) > onTime {
		t.Errorf("tries that may take %v time out after %v", within, timedOut)
	}
	for _, node := range frozen {
		if err := c.Node(node).Resume(); err != nil {
			t.Fatal(err)
		}
	}
	stored := false
	eventually(t, func() (bool, string) {
		p.follow(c)
		a := p.send(0, 1, 1)
		stored = a.Code == 0
		if stored && a.Base != 1 || !stored && !slices.Contains(notNow, a.Code) {
			t.Fatalf("the retry is answered with code %d offset %d (%s)", a.Code, a.Base, a.Text)
		}
		return stored, fmt.Sprintf("the retry is answered with code %d", a.Code)
	})
	p.stored(0, 1, 1)
	p.again(0, 1, 1, 1)
	p.store(0, 2, 1)
	awaitWhole(t, c, p.topic)
	p.mustHold(t, p.c, 0)
}

// A pipeline of five that reaches a node that has just lost leadership (confluentinc/librdkafka issue 4953): all five are
// answered with NOT_LEADER_OR_FOLLOWER, or as in doubt, so that no client has a reason to raise its epoch, and stored at the next
// leader. Once the node knows that it leads no more, nothing is in doubt: it says NOT_LEADER_OR_FOLLOWER five times.
func pipelineToAnOldLeader(t *testing.T, c *brokerproc.Cluster) {
	p := newClusterProducer(t, c, replicatedTopic(t, c, nil))
	for range 3 {
		old := leaderOf(t, c, p.topic)
		conn := dialNode(t, c, old)
		p.store(t, conn)
		if err := c.Node(old).Pause(); err != nil {
			t.Fatal(err)
		}
		p.again(t, len(p.next(1)), old) // another one leads
		p.next(5)
		// The old leader finds them when it goes on, and may not have heard of the new one.
		if err := conn.SendAll(p.requests(p.sent[len(p.sent)-5:])...); err != nil {
			t.Fatal(err)
		}
		if err := c.Node(old).Resume(); err != nil {
			t.Fatal(err)
		}
		for i := range 5 {
			a, err := conn.ReceiveProduce()
			if err != nil || a.Code != codeNotLeader && a.Code != codeCutOff {
				t.Errorf("batch %d is answered by a leader of old with code %d (%s), %v", i, a.Code, a.Text, err)
			}
		}
		p.again(t, 5)
		awaitWhole(t, c, p.topic)
		pipelineToAFollower(t, p, old)
		p.mustHold(t)
	}
}

// pipelineToAFollower sends five new batches to a node that has lost leadership, and knows it.
func pipelineToAFollower(t *testing.T, p *clusterProducer, old int) {
	t.Helper()
	_, term := leaderAndTerm(t, p.c, p.topic, old)
	at := &producer{t: t, c: dialNode(t, p.c, old)}
	if err := at.c.SendAll(p.requests(p.next(5))...); err != nil {
		t.Fatal(err)
	}
	got := codes(at.answers(5))
	p.again(t, 5)
	awaitWhole(t, p.c, p.topic)
	if leader, now := leaderAndTerm(t, p.c, p.topic, old); leader == old || now != term {
		t.Logf("leadership has moved again, as it does back to a first replica: codes %d", got)
	} else if !slices.Equal(got, slices.Repeat([]int16{codeNotLeader}, 5)) {
		t.Errorf("a node that knows that it leads no more answers with the codes %d", got)
	}
}

// A leader that was frozen, and goes on when another one has led for long, answers what was asked of it meanwhile: it says
// nothing that is not true any more. The end is where it is, or not known there; what lies above its own end is not out
// of range; and a producer that went on elsewhere is neither out of order nor fenced.
func questionsToAFrozenLeader(t *testing.T, c *brokerproc.Cluster) {
	const notAvailable = 78
	p := newClusterProducer(t, c, replicatedTopic(t, c, nil))
	old := leaderOf(t, c, p.topic)
	conn, ends := dialNode(t, c, old), dialNode(t, c, old)
	p.store(t, conn)
	if err := c.Node(old).Pause(); err != nil {
		t.Fatal(err)
	}
	for range 8 { // more than the old leader remembers of a producer
		p.again(t, len(p.next(1)), old)
	}
	end := batch.Offset(len(p.sent))
	var asked sync.WaitGroup
	asked.Go(func() {
		if _, got, err := ends.Offsets(p.topic, 0); err == nil && got < end || err != nil && !slices.Contains([]int16{codeNotLeader, notAvailable}, codeOf(err)) {
			t.Errorf("the end is %d, and a leader of old says %d, %v", end, got, err)
		}
	})
	newest := rawclient.ProduceRequest(rawclient.ProduceVersion, p.topic, 0, p.sent[end-1])
	err := conn.SendAll(newest, rawclient.FetchRequest(rawclient.FetchVersion, p.topic, 0, end, 0))
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Node(old).Resume(); err != nil {
		t.Fatal(err)
	}
	if a, err := conn.ReceiveProduce(); err != nil || a.Code != 0 && !slices.Contains(notNow, a.Code) || a.Code == 0 && a.Base != end-1 {
		t.Errorf("a batch that another leader has stored is answered with %+v, %v", a, err)
	}
	answer, err := conn.Receive()
	if err != nil {
		t.Fatal(err)
	}
	if f, err := rawclient.FetchResultOf(answer); err != nil || f.Code != 0 && f.Code != codeNotLeader {
		t.Errorf("a fetch at the end is answered with %+v, %v", f, err)
	}
	asked.Wait()
	awaitWhole(t, c, p.topic)
	p.mustHold(t)
}

// What a leader that is cut off has written alone is cut off its log: nobody has read it, at its offsets stands what the next
// leader stored, and its producer's retry is stored behind that, once.
func tailThatIsCutOff(t *testing.T, c *brokerproc.Cluster) {
	p := newProducerOnCluster(t, c)
	other := p.beside()
	p.store(0, 0, 3)
	old := p.follow(c)
	c.Links.Isolate(old)
	defer c.Links.Heal(old)
	alone := dialNode(t, c, old)
	if err := alone.SendAll(p.request(p.bytes(0, 3, 2)), p.request(p.bytes(0, 5, 1))); err != nil {
		t.Fatal(err)
	}
	if f, err := dialNode(t, c, old).Fetch(rawclient.FetchVersion, p.topic, 0, 3, 100*time.Millisecond); err != nil || len(f.Batches) > 0 {
		t.Errorf("what only one node has is read: %+v, %v", f, err)
	}
	other.follow(c, old)
	for i := range batch.Sequence(4) {
		other.store(0, i, 1)
	}
	c.Links.Heal(old)
	for i := range 2 {
		if a, err := alone.ReceiveProduce(); err != nil || a.Code != codeCutOff && a.Code != codeNotLeader {
			t.Errorf("batch %d that was cut off is answered with code %d (%s), %v", i, a.Code, a.Text, err)
		}
	}
	awaitWhole(t, c, p.topic)
	p.follow(c)
	p.gapAtNewLeader(0, 5) // the one before it is not there
	p.store(0, 3, 2)
	p.store(0, 5, 1)
	p.mustHold(t, p.c, 0)
	if err := c.Node(p.follow(c)).Kill(); err != nil { // the one that was cut off may lead now
		t.Fatal(err)
	}
	gone := slices.IndexFunc([]int{0, 1, 2}, func(node int) bool { return c.Node(node).Exited() })
	p.follow(c, gone)
	p.again(0, 3, 2, 7)
	p.mustHold(t, p.c, 0)
	if err := c.Start(gone); err != nil {
		t.Fatal(err)
	}
	awaitWhole(t, c, p.topic)
}

// The second batch reached a brand-new partition first, and the first was lost (Apache Kafka KAFKA-15591): clients at all nodes
// have topics created by producing to them. Each topic is created once, and holds all records, once and in order.
func franzIntoNewTopicsOfThree(t *testing.T, c *brokerproc.Cluster) {
	const rounds, records = 12, 6
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	defer cancel()
	failed := make(chan error, c.Nodes()*rounds*records)
	var names []string
	for range rounds {
		names = append(names, freshName())
	}
	var clients sync.WaitGroup
	for node := range c.Nodes() {
		client := newFranz(t, c.Node(node), kgo.AllowAutoTopicCreation(), kgo.StopProducerOnDataLossDetected(), kgo.ProducerLinger(0),
			kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(1024), // one record a batch
			kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(20*time.Millisecond))
		clients.Go(func() {
			for _, name := range names {
				for i := range records {
					value := fmt.Appendf(nil, "node %d record %d %s", node, i, strings.Repeat(".", 700))
					client.Produce(ctx, &kgo.Record{Topic: name, Value: value}, func(r *kgo.Record, err error) {
						if err != nil {
							failed <- fmt.Errorf("%s, record %d of node %d: %w", name, i, node+1, err)
						}
					})
				}
			}
			if err := client.Flush(ctx); err != nil {
				failed <- err
			}
		})
	}
	clients.Wait()
	for len(failed) > 0 {
		t.Error(<-failed)
	}
	for _, name := range names {
		topic := rawclient.Topic{Name: name}
		log, _, err := dialNode(t, c, leaderOf(t, c, topic)).ReadLog(rawclient.FetchVersion, topic, 0)
		if err != nil {
			t.Fatal(err)
		}
		next := make([]int, c.Nodes())
		for _, b := range log {
			for _, record := range b.Records {
				var node, i int
				if _, err := fmt.Sscanf(string(record), "node %d record %d", &node, &i); err != nil || i != next[node] {
					t.Fatalf("%s: %.30q at offset %d, %v; the next of that node is %d", name, record, b.BaseOffset, err, next[node])
				}
				next[node]++
			}
		}
		if slices.ContainsFunc(next, func(n int) bool { return n != records }) {
			t.Errorf("%s holds %v records of the nodes, want %d of each", name, next, records)
		}
	}
}

// A damaged index kept a broker from starting (liftbridge-io/liftbridge issue 411): a node of three that is killed, and loses
// what can be derived from the log, comes back by itself, leads, and answers the retries.
func derivedFilesOfOneNode(t *testing.T, c *brokerproc.Cluster) {
	p := newProducerOnCluster(t, c)
	for i := range batch.Sequence(8) {
		p.store(0, i, 1)
	}
	harmed := preferred(t, c, p.topic)
	for _, harm := range harms {
		if err := c.Node(harmed).Kill(); err != nil {
			t.Fatal(err)
		}
		indexes, err := filepath.Glob(filepath.Join(c.Config(harmed).Data, "groups", "*", "*.idx"))
		if err != nil || len(indexes) == 0 {
			t.Fatalf("%d index files, %v", len(indexes), err)
		}
		var errs []error
		for _, file := range indexes {
			errs = append(errs, harm.do(file))
		}
		if err := errors.Join(append(errs, c.Start(harmed))...); err != nil {
			t.Fatal(err)
		}
		handedOver(p, c)
		if leader := p.follow(c); leader != harmed {
			t.Errorf("node %d leads, and node %d was to", leader+1, harmed+1)
		}
		for i := range batch.Sequence(5) {
			p.again(0, batch.Sequence(p.next())-5+i, 1, p.next()-5+batch.Offset(i))
		}
		p.store(0, batch.Sequence(p.next()), 1)
		p.mustHold(t, p.c, 0)
	}
}
