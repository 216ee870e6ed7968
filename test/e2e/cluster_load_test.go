//go:build integration

package e2e

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Regression test for duplicates caused by UNKNOWN_SERVER_ERROR during a partition move, which made
// the Java client reset its sequences (redpanda-data/redpanda issue 5355, Apache Kafka
// KAFKA-14034), and by leader changes under load (AutoMQ/automq issue 437). However a leader
// changes, producers get only retriable errors, each record is stored once and in order, no
// producer ID is reused, and consumed records and end offsets stay valid.
func TestLeaderChangesUnderLoadKeepGuarantees(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Links: true})
	topic, err := dialNode(t, c, 0).CreateReplicatedTopic(freshName(), int32(c.Nodes()), 3, nil)
	if err != nil {
		t.Fatal(err)
	}
	awaitFullISR(t, c, topic)
	l := newLoad(t, c, topic, int32(c.Nodes()))
	for partition := range l.partitions {
		l.client(partition, "idempotent", (*loadClient).idempotent)
		l.client(partition, "plain", (*loadClient).plain)
		l.client(partition, "franz-go", (*loadClient).franz)
		l.client(partition, "consumer", (*loadClient).consume)
	}
	l.client(0, "ids", (*loadClient).requestIDs)
	l.awaitProgress("initially")
	for round, change := range []struct {
		name string
		down func(node int) (back func() error, err error)
	}{
		{"killed", l.killed},
		{"terminated", l.terminated},
		{"frozen", l.frozen},
		{"partitioned", l.partitioned},
		{"killed again", l.killed},
	} {
		node := round % c.Nodes()
		back, err := change.down(node)
		if err != nil {
			t.Fatal(err)
		}
		l.awaitProgress(fmt.Sprintf("node %d is %s", node+1, change.name))
		if err := back(); err != nil {
			t.Fatal(err)
		}
		awaitFullISR(t, c, topic)
		l.elect() // transfer leadership back to the preferred leaders under load
		l.awaitProgress(fmt.Sprintf("node %d is back after being %s", node+1, change.name))
		if t.Failed() {
			break
		}
	}
	l.stopAndVerify()
}

// load runs a mix of clients against a topic and records their responses.
type load struct {
	t          *testing.T
	c          *brokerproc.Cluster
	topic      rawclient.Topic
	partitions int32
	stop       chan struct{}
	running    sync.WaitGroup
	progress   []*atomic.Int64 // successful responses per client
	done       []<-chan struct{}
	stored     []*storedRecords
	// per partition: the offset after the last acknowledged record
	acked     []atomic.Int64
	retriable []int16                     // error codes allowed for a produce request
	deleted   map[int32][]rawclient.Batch // copies of the batches below each log start offset
	deleting  atomic.Int64                // records below this offset may be deleted

	mu    sync.Mutex
	codes map[string]map[int16]int // error code counts by request type
	ids   map[int64]string         // client name by producer ID
	last  time.Time                // time of the last successful produce
	gap   time.Duration            // longest interval without a successful produce
	seen  []map[batch.Offset]string
}

// storedRecords holds the offsets acknowledged to one producer, by record value.
type storedRecords struct {
	producer  string
	partition int32
	offsets   map[string]batch.Offset
	order     []string // values in send order
	// attempts with an unknown outcome, for a non-idempotent producer
	unknownOutcomes map[string]int
}

// newLoad returns a load without clients. Clients added later stop when the test ends.
func newLoad(t *testing.T, c *brokerproc.Cluster, topic rawclient.Topic, partitions int32) *load {
	t.Helper()
	l := &load{
		t: t, c: c, topic: topic, partitions: partitions, stop: make(chan struct{}), acked: make([]atomic.Int64, partitions),
		codes: make(map[string]map[int16]int), ids: make(map[int64]string), retriable: retriableCodes,
	}
	for range partitions {
		l.seen = append(l.seen, make(map[batch.Offset]string))
	}
	t.Cleanup(func() {
		l.halt()
		l.running.Wait()
	})
	return l
}

// client starts a client that runs until it returns or the load is halted.
func (l *load) client(partition int32, kind string, run func(*loadClient)) (ended <-chan struct{}) {
	done := make(chan struct{})
	client := &loadClient{
		load: l, progress: new(atomic.Int64), node: int(partition),
		storedRecords: &storedRecords{
			producer: fmt.Sprintf("%s %d", kind, partition), partition: partition,
			offsets: make(map[string]batch.Offset), unknownOutcomes: make(map[string]int),
		},
	}
	l.progress, l.stored, l.done = append(l.progress, client.progress), append(l.stored, client.storedRecords), append(l.done, done)
	l.running.Go(func() {
		defer close(done)
		defer client.disconnect()
		run(client)
	})
	return done
}

// halt makes all clients stop once their in-flight batches are stored.
func (l *load) halt() {
	select {
	case <-l.stop:
	default:
		close(l.stop)
	}
}

func (l *load) halted() bool {
	select {
	case <-l.stop:
		return true
	default:
		return l.t.Failed()
	}
}

// awaitProgress waits until every running client has had 20 more successful responses.
func (l *load) awaitProgress(when string) {
	l.t.Helper()
	const responses = 20
	var before []int64
	for _, p := range l.progress {
		before = append(before, p.Load())
	}
	began := time.Now()
	eventually(l.t, func() (bool, string) {
		for i, p := range l.progress {
			select {
			case <-l.done[i]:
				continue
			default:
			}
			if got := p.Load() - before[i]; got < responses && !l.t.Failed() {
				return false, fmt.Sprintf("%s: %s had only %d successful responses", when, l.stored[i].producer, got)
			}
		}
		return true, ""
	})
	l.t.Logf("%s: all clients made progress after %v", when, time.Since(began).Round(time.Millisecond))
}

func (l *load) killed(node int) (func() error, error) {
	return func() error { return l.c.Start(node) }, l.c.Node(node).Kill()
}

func (l *load) terminated(node int) (func() error, error) {
	terminate(l.t, l.c.Node(node))
	return func() error { return l.c.Start(node) }, nil
}

func (l *load) frozen(node int) (func() error, error) {
	return l.c.Node(node).Resume, l.c.Node(node).Pause()
}

func (l *load) partitioned(node int) (func() error, error) {
	l.c.Links.Isolate(node)
	return func() error { l.c.Links.Heal(node); return nil }, nil
}

// elect runs a preferred leader election for every partition.
func (l *load) elect() {
	l.t.Helper()
	for partition := range l.partitions {
		electPreferredLeader(l.t, l.c, l.topic, partition)
	}
}

// recordCode counts an error code, which must be 0 or one of allowed.
func (l *load) recordCode(api string, code int16, allowed ...int16) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.codes[api] == nil {
		l.codes[api] = make(map[int16]int)
	}
	l.codes[api][code]++
	if code != 0 && !slices.Contains(allowed, code) {
		l.t.Errorf("%s: code = %d, want 0 or one of %d", api, code, allowed)
	}
}

// stopAndVerify stops the load and verifies every partition.
func (l *load) stopAndVerify() {
	l.t.Helper()
	l.halt()
	l.running.Wait()
	l.t.Logf("codes: %v", l.codes)
	if l.t.Failed() {
		return
	}
	for partition := range l.partitions {
		leader := -1
		eventually(l.t, func() (bool, string) {
			if resp := metadataOf(l.c, 0, l.topic.Name); resp != nil {
				i := slices.IndexFunc(resp.Topics[0].Partitions, func(p kmsg.MetadataResponseTopicPartition) bool { return p.Partition == partition })
				leader = nodeOf(l.c, resp, resp.Topics[0].Partitions[i].Leader)
			}
			return leader >= 0, "no leader"
		})
		log, _, err := dialNode(l.t, l.c, leader).ReadLog(rawclient.FetchVersion, l.topic, partition)
		if err != nil {
			l.t.Fatal(err)
		}
		l.verify(partition, slices.Concat(l.deleted[partition], log))
	}
}

// verify compares a partition's log with the responses that its clients received.
func (l *load) verify(partition int32, log []rawclient.Batch) {
	offsets := make(map[string][]batch.Offset)
	texts := make(map[batch.Offset]string)
	for _, b := range log {
		for i, record := range b.Records {
			offset := b.BaseOffset + batch.Offset(i)
			offsets[string(record)] = append(offsets[string(record)], offset)
			texts[offset] = string(record)
		}
	}
	count := 0
	for _, s := range l.stored {
		if s.partition != partition {
			continue
		}
		last := batch.Offset(-1)
		for _, text := range s.order {
			at, offset := offsets[text], s.offsets[text]
			count += len(at)
			switch {
			case !slices.Contains(at, offset):
				l.t.Errorf("%q was acknowledged at offset %d but is stored at %d", text, offset, at)
			case len(at) > 1+s.unknownOutcomes[text]:
				l.t.Errorf("%q is stored at %d after only %d attempts with an unknown outcome", text, at, s.unknownOutcomes[text])
			case offset <= last:
				l.t.Errorf("%q is stored at %d, before its predecessor at %d", text, offset, last)
			}
			last = offset
		}
	}
	if count != len(texts) {
		l.t.Errorf("partition %d holds %d records, of which only %d were produced", partition, len(texts), count)
	}
	for offset, text := range l.seen[partition] {
		if texts[offset] != text {
			l.t.Errorf("consumer read %q at offset %d of partition %d, which now holds %q", text, offset, partition, texts[offset])
		}
	}
}

// noteGap records the time since the previous successful produce.
func (l *load) noteGap() {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	l.gap = max(l.gap, now.Sub(l.last))
	l.last = now
}

// longestGap returns the longest interval without a successful produce since measure was called.
func (l *load) longestGap() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.gap, time.Since(l.last))
}

// measure resets the longest gap and returns a function that reports responses per second since.
func (l *load) measure() (rate func() float64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	began := time.Now()
	l.last, l.gap = began, 0
	count := func() (all int64) {
		for _, p := range l.progress {
			all += p.Load()
		}
		return all
	}
	before := count()
	return func() float64 { return float64(count()-before) / time.Since(began).Seconds() }
}
