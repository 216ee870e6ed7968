package coordination

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// fakeNode leads the only partition of its topic. The tests of package consumergroup/coordinator
// cover failovers between several nodes, and rewrites.
type fakeNode struct {
	*Runtime[*table]
	t     *testing.T
	view  *metadata.View
	lines strings.Builder

	mu       sync.Mutex
	batches  [][]byte
	next     batch.Offset
	start    batch.Offset            // of the last DeleteRecords, which removes nothing
	unlisted bool                    // Partition does not find the replica
	held     bool                    // the test completes the submissions in pending
	pending  []*partition.Submission // in order
}

// within runs a test with a started Runtime in a synctest bubble.
func within(t *testing.T, prepare func(n *fakeNode), test func(t *testing.T, n *fakeNode)) {
	synctest.Test(t, func(t *testing.T) {
		state := metadata.New()
		for _, command := range []metadata.Command{
			&metadata.CreateCluster{ID: metadata.ID{1}, FirstProducerIDBlock: 1},
			&metadata.RegisterNode{Node: 1, Nonce: metadata.ID{1}, Host: "h", Port: 1},
			&metadata.CreateTopic{Name: "state", ID: metadata.ID{9}, Partitions: [][]int32{{1}}},
		} {
			if result, err := state.Apply(metadata.Encode(command)); err != nil || result.Rejected != nil {
				t.Fatal(err, result.Rejected)
			}
		}
		n := &fakeNode{t: t, view: state.View()}
		n.Runtime = New(Config{
			Node: n, Topic: "state", Subject: "table", Headroom: func() int64 { return 1 << 40 },
			Log: slog.New(slog.NewTextHandler(&n.lines, nil)), Clock: time.Now,
		}, func(s *Shard) *table { return &table{Shard: s, values: map[string]string{}} })
		if prepare != nil {
			prepare(n)
		}
		n.Start()
		defer n.Close()
		synctest.Wait()
		test(t, n)
	})
}

// pass advances the bubble's virtual time.
func pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// set runs change under the node's lock, and waits for its effects.
func (n *fakeNode) set(change func()) {
	n.mu.Lock()
	change()
	n.mu.Unlock()
	synctest.Wait()
}

// complete commits the i-th held submission if its End allows that, or fails it with err.
func (n *fakeNode) complete(i int, err error) {
	n.set(func() {
		if s := n.pending[i]; err == nil && s.End != 0 && s.End != n.next+batch.Offset(s.Header.Count) {
			err = errors.New("the log ends elsewhere")
		}
		if err == nil {
			n.append(n.pending[i].Batch)
		}
		n.pending[i].Done.Done(partition.Ack{Err: err})
	})
}

func (n *fakeNode) append(b []byte) {
	b = slices.Clone(b)
	batch.SetOffsetAndTerm(b, n.next, 1)
	h, _ := batch.ParseHeader(b)
	n.batches, n.next = append(n.batches, b), h.NextOffset()
}

func (n *fakeNode) Topics() *metadata.View          { return n.view }
func (n *fakeNode) Changed() <-chan struct{}        { return nil }
func (n *fakeNode) ReadIndex(context.Context) error { return nil }
func (n *fakeNode) Watch(partition.Watcher)         {}
func (n *fakeNode) Unwatch(partition.Watcher)       {}

func (n *fakeNode) DeleteRecords(_ context.Context, before batch.Offset) (batch.Offset, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.start = before
	return before, nil
}

func (n *fakeNode) Partition([16]byte, int32) (Partition, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n, !n.unlisted
}

func (n *fakeNode) Status() partition.Status {
	n.mu.Lock()
	defer n.mu.Unlock()
	return partition.Status{Ready: true, Term: 1, HighWatermark: n.next}
}

func (n *fakeNode) Submit(s *partition.Submission) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.held {
		n.pending = append(n.pending, s)
		return nil
	}
	n.append(s.Batch)
	s.Done.Done(partition.Ack{})
	return nil
}

func (n *fakeNode) Read(dst []byte, _ batch.Offset, _ int, _ bool) ([]byte, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return append(dst, slices.Concat(n.batches...)...), nil
}

// table is a Machine that maps keys to values.
type table struct {
	*Shard
	values  map[string]string
	records []Record
}

func (m *table) put(key, value string) {
	m.values[key], m.records = value, append(m.records, Record{[]byte(key), []byte(value)})
}

func (m *table) Replay(r Record) error {
	if len(r.Key) == 0 {
		return errors.New("no key")
	}
	m.values[string(r.Key)] = string(r.Value)
	return nil
}

func (m *table) TakeRecords() (records []Record) {
	records, m.records = m.records, nil
	return records
}

func (m *table) LiveRecords(_ string, record func(Record) bool) string {
	for _, key := range slices.Sorted(maps.Keys(m.values)) {
		record(Record{[]byte(key), []byte(m.values[key])})
	}
	return ""
}

func (m *table) FinishReplay(Time) {}
func (m *table) Bytes() int64      { return 0 }
func (m *table) Deadline() Time    { return 0 }
func (m *table) Advance(Time)      {}
func (m *table) BeforeRequest()    {}
func (m *table) AfterFlush()       {}
func (m *table) Unload(bool)       {}

// result is that of a request, once done is set.
type result struct {
	done  bool
	value string
	err   error
}

// ask starts a request, and waits until it is done or blocked.
func (n *fakeNode) ask(handle func(m *table, respond func(string))) *result {
	r := &result{}
	go func() {
		m, err := n.Find("")
		if err == nil {
			r.value, err = Execute(n.t.Context(), m.Shard, func(string) bool { return true }, func(_ Time, respond func(string)) { handle(m, respond) })
		}
		r.done, r.err = true, err
	}()
	synctest.Wait()
	return r
}

func (n *fakeNode) put(key, value string) *result {
	return n.ask(func(m *table, respond func(string)) { m.put(key, value); respond("") })
}

func (n *fakeNode) get(key string) *result {
	return n.ask(func(m *table, respond func(string)) { respond(m.values[key]) })
}

func (r *result) want(t *testing.T, value string, err error) {
	t.Helper()
	if !r.done || r.value != value || !errors.Is(r.err, err) {
		t.Fatalf("result = %+v, want %q, %v", *r, value, err)
	}
}
