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
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

// An internal error that left the broker as UNKNOWN_SERVER_ERROR while a partition moved made the Java client number its
// batches anew, and records stood there twice (redpanda-data/redpanda issue 5355, Apache Kafka KAFKA-14034); and a run of
// duplicates followed each move of a leadership under load (AutoMQ/automq issue 437). Right is: whatever ends a leadership, a
// producer is told one of a few codes with which every client tries again, each record is there once and in order, no
// producer id is given twice, and what a consumer has seen, and where the end was, stays true.
func TestClusterUnderLoad(t *testing.T) {
	c := startCluster(t, 3)
	topic, err := dialNode(t, c, 0).CreateReplicatedTopic(freshName(), int32(c.Nodes()), 3, nil)
	if err != nil {
		t.Fatal(err)
	}
	awaitWhole(t, c, topic)
	l := newLoad(t, c, topic, int32(c.Nodes()))
	for partition := range l.partitions {
		l.client(partition, "idempotent", (*loadClient).idempotent)
		l.client(partition, "plain", (*loadClient).plain)
		l.client(partition, "franz-go", (*loadClient).franz)
		l.client(partition, "consumer", (*loadClient).consume)
	}
	l.client(0, "ids", (*loadClient).askForIDs)
	l.awaitProgress("at the beginning")
	for round, change := range []struct {
		name string
		away func(node int) (back func() error, err error)
	}{
		{"killed", l.killed},
		{"terminated", l.terminated},
		{"frozen", l.frozen},
		{"cut off", l.cutOff},
		{"killed again", l.killed},
	} {
		node := round % c.Nodes()
		back, err := change.away(node)
		if err != nil {
			t.Fatal(err)
		}
		l.awaitProgress(fmt.Sprintf("node %d is %s", node+1, change.name))
		if err := back(); err != nil {
			t.Fatal(err)
		}
		awaitWhole(t, c, topic)
		l.elect() // the first replicas lead again: leaderships are handed over under load
		l.awaitProgress(fmt.Sprintf("node %d, which was %s, is back", node+1, change.name))
		if t.Failed() {
			break
		}
	}
	l.end()
}

// load is clients of all kinds on a topic, and what they were told.
type load struct {
	t          *testing.T
	c          *brokerproc.Cluster
	topic      rawclient.Topic
	partitions int32
	stop       chan struct{}
	running    sync.WaitGroup
	progress   []*atomic.Int64 // of each client: answers with success
	ended      []<-chan struct{}
	stored     []*storedRecords
	acked      []atomic.Int64              // of each partition: the offset behind all that was answered with success
	notNow     []int16                     // the codes with which a batch may be put off
	deleted    map[int32][]rawclient.Batch // what partitions held below their log starts
	deleting   atomic.Int64                // the offset below which records may be deleted

	mu    sync.Mutex
	codes map[string]map[int16]int // by what was asked for
	ids   map[int64]string         // who got a producer id
	last  time.Time                // of the last success of any client
	gap   time.Duration            // the longest time without one
	seen  []map[batch.Offset]string
}

// storedRecords is what one producer was told of its records, by their texts.
type storedRecords struct {
	producer  string
	partition int32
	offsets   map[string]batch.Offset
	order     []string       // in which they were sent
	doubt     map[string]int // how often a record of a producer without an id may have been stored and was sent again
}

// newLoad has no clients yet. Those that it gets end with the test.
func newLoad(t *testing.T, c *brokerproc.Cluster, topic rawclient.Topic, partitions int32) *load {
	t.Helper()
	l := &load{
		t: t, c: c, topic: topic, partitions: partitions, stop: make(chan struct{}), acked: make([]atomic.Int64, partitions),
		codes: make(map[string]map[int16]int), ids: make(map[int64]string), notNow: notNow,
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

// client starts one that ends by itself, or when the load is halted.
func (l *load) client(partition int32, kind string, run func(*loadClient)) (ended <-chan struct{}) {
	done := make(chan struct{})
	client := &loadClient{
		load: l, progress: new(atomic.Int64), node: int(partition),
		storedRecords: &storedRecords{
			producer: fmt.Sprintf("%s %d", kind, partition), partition: partition,
			offsets: make(map[string]batch.Offset), doubt: make(map[string]int),
		},
	}
	l.progress, l.stored, l.ended = append(l.progress, client.progress), append(l.stored, client.storedRecords), append(l.ended, done)
	l.running.Go(func() {
		defer close(done)
		defer client.hangUp()
		run(client)
	})
	return done
}

// halt has all clients end when what they have begun is stored.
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

// awaitProgress waits until each client that goes on has been answered with success several times.
func (l *load) awaitProgress(when string) {
	l.t.Helper()
	const answers = 20
	var before []int64
	for _, p := range l.progress {
		before = append(before, p.Load())
	}
	begun := time.Now()
	eventually(l.t, func() (bool, string) {
		for i, p := range l.progress {
			select {
			case <-l.ended[i]:
				continue
			default:
			}
			if got := p.Load() - before[i]; got < answers && !l.t.Failed() {
				return false, fmt.Sprintf("%s: %s was answered with success %d times", when, l.stored[i].producer, got)
			}
		}
		return true, ""
	})
	l.t.Logf("%s: all clients go on after %v", when, time.Since(begun).Round(time.Millisecond))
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

func (l *load) cutOff(node int) (func() error, error) {
	l.c.Links.Isolate(node)
	return func() error { l.c.Links.Heal(node); return nil }, nil
}

// elect has the first replica of each partition lead it.
func (l *load) elect() {
	l.t.Helper()
	const notNeeded = 84
	for partition := range l.partitions {
		eventually(l.t, func() (bool, string) {
			err := dialNode(l.t, l.c, 0).ElectPreferredLeader(l.topic, partition)
			return err == nil || codeOf(err) == notNeeded, fmt.Sprint(err)
		})
	}
}

// told takes note of a code, which must be one of those that are right.
func (l *load) told(api string, code int16, right ...int16) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.codes[api] == nil {
		l.codes[api] = make(map[int16]int)
	}
	l.codes[api][code]++
	if code != 0 && !slices.Contains(right, code) {
		l.t.Errorf("%s was answered with code %d, and right are only 0 and %d", api, code, right)
	}
}

// end stops the load and judges it.
func (l *load) end() {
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
			if answer := metadataOf(l.c, 0, l.topic.Name); answer != nil {
				i := slices.IndexFunc(answer.Topics[0].Partitions, func(p kmsg.MetadataResponseTopicPartition) bool { return p.Partition == partition })
				leader = nodeOf(l.c, answer, answer.Topics[0].Partitions[i].Leader)
			}
			return leader >= 0, "no leader"
		})
		log, _, err := dialNode(l.t, l.c, leader).ReadLog(rawclient.FetchVersion, l.topic, partition)
		if err != nil {
			l.t.Fatal(err)
		}
		l.judge(partition, slices.Concat(l.deleted[partition], log))
	}
}

// judge compares a partition with what its clients were told.
func (l *load) judge(partition int32, log []rawclient.Batch) {
	places := make(map[string][]batch.Offset)
	texts := make(map[batch.Offset]string)
	for _, b := range log {
		for i, record := range b.Records {
			offset := b.BaseOffset + batch.Offset(i)
			places[string(record)] = append(places[string(record)], offset)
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
			at, offset := places[text], s.offsets[text]
			count += len(at)
			switch {
			case !slices.Contains(at, offset):
				l.t.Errorf("%q, answered with offset %d, is stored at %d", text, offset, at)
			case len(at) > 1+s.doubt[text]:
				l.t.Errorf("%q is stored at %d, and was in doubt %d times", text, at, s.doubt[text])
			case offset <= last:
				l.t.Errorf("%q is stored at %d, and the record sent before it at %d", text, offset, last)
			}
			last = offset
		}
	}
	if count != len(texts) {
		l.t.Errorf("partition %d holds %d records, of which %d were sent", partition, len(texts), count)
	}
	for offset, text := range l.seen[partition] {
		if texts[offset] != text {
			l.t.Errorf("a consumer has read %q at offset %d of partition %d, and there is %q now", text, offset, partition, texts[offset])
		}
	}
}

// noteGap notes how long nothing was stored.
func (l *load) noteGap() {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	l.gap = max(l.gap, now.Sub(l.last))
	l.last = now
}

// longestGap is the longest time without a success since measure was begun, up to now.
func (l *load) longestGap() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.gap, time.Since(l.last))
}

// measure begins to look for gaps, and to count.
func (l *load) measure() (rate func() float64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	begun := time.Now()
	l.last, l.gap = begun, 0
	count := func() (all int64) {
		for _, p := range l.progress {
			all += p.Load()
		}
		return all
	}
	before := count()
	return func() float64 { return float64(count()-before) / time.Since(begun).Seconds() }
}
