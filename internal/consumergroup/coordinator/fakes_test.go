package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/testutil/bubbleclock"
)

// cluster is an in-memory cluster whose nodes each have a replica of the single partition of
// __consumer_offsets. All share the committed log. The test controls who leads and who knows it.
type cluster struct {
	t     *testing.T
	rng   lockedRand
	lines *lines

	mu         sync.Mutex
	state      *metadata.State
	log        []byte
	batches    []storedBatch // including those before start
	start      batch.Offset
	next       batch.Offset
	term       batch.Term
	leader     *fakeNode
	maxLatency time.Duration // maximum commit latency
	held       bool          // block commits
	nodes      []*fakeNode
	readRounds int           // calls of ReadIndex
	trimming   chan struct{} // when set, DeleteRecords waits for it
}

type storedBatch struct {
	header batch.Header
	at     int
}

// fakeNode is a node and its replica. Its view of its leadership may be stale.
type fakeNode struct {
	*cluster
	groups *Coordinator
	skew   time.Duration // of its wall clock
	// if set, the node is partitioned from the metadata group and its peers' clocks
	stale    *metadata.View
	status   partition.Status
	pending  []*partition.Submission // accepted, not committed
	watchers map[partition.Watcher]struct{}
	changed  chan struct{}
	learned  chan struct{} // closed when the replica learns that it was deposed
	unlisted atomic.Bool   // Partition does not find the replica
	full     atomic.Bool   // its disk
}

// batchLimit is max.message.bytes of __consumer_offsets.
const batchLimit = metadata.CoordinatorMessageBytes

// retention is offsets.retention.minutes of the majority.
const retention = 3 * time.Hour

var (
	classicSettings = classic.Settings{SessionTimeoutMin: 6_000, SessionTimeoutMax: 1_800_000, InitialRebalanceDelay: 3_000, MaxSize: 100}
	offsetSettings  = store.Settings{OffsetMetadataMax: 4096, OffsetsRetention: store.Millis(retention.Milliseconds()), OffsetsInterval: 600_000}
)

// within runs a test on n nodes in a synctest bubble.
func within(t *testing.T, n int, config Config, test func(t *testing.T, c *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, rng: lockedRand{rng: rand.New(rand.NewPCG(1, 2))}, lines: &lines{}, state: metadata.New()}
		c.apply(&metadata.CreateCluster{ID: metadata.ID{1}, FirstProducerIDBlock: 1})
		c.apply(&metadata.Finalize{Version: metadata.VersionMin, Founders: []metadata.Founder{{Node: 1, Disk: metadata.ID{1}}}})
		c.apply(&metadata.RegisterNode{Node: 1, Nonce: metadata.ID{1}, Host: "h", Port: 1})
		c.apply(&metadata.CreateTopic{Name: metadata.OffsetsTopic, ID: metadata.ID{9}, Partitions: [][]int32{{1}}})
		c.apply(&metadata.CreateTopic{Name: "t", ID: metadata.ID{8}, Partitions: [][]int32{{1}, {1}}})
		config.Classic, config.Offsets = classicSettings, offsetSettings
		if config.SweepInterval == 0 {
			config.SweepInterval = time.Hour
		}
		for range n {
			node := &fakeNode{cluster: c, watchers: make(map[partition.Watcher]struct{}), changed: make(chan struct{})}
			node.groups = New(config, node, &c.rng, slog.New(c.lines), node.now)
			c.nodes = append(c.nodes, node)
		}
		for _, node := range c.nodes {
			node.groups.Start()
		}
		defer func() {
			for _, node := range c.nodes {
				node.groups.Close()
			}
		}()
		test(t, c)
	})
}

// pass advances the bubble's virtual time.
func pass(d time.Duration) { time.Sleep(d) }

// lockedRand is a random source that is safe for concurrent use.
type lockedRand struct {
	mu  sync.Mutex
	rng *rand.Rand
}

func (d *lockedRand) upTo(n int) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.rng.IntN(n + 1)
}

// Read implements io.Reader.
func (d *lockedRand) Read(b []byte) (int, error) {
	for i := range b {
		b[i] = byte(d.upTo(255))
	}
	return len(b), nil
}

func (c *cluster) apply(command metadata.Command) {
	if result, err := c.state.Apply(metadata.Encode(command)); err != nil || result.Rejected != nil {
		c.t.Fatal(err, result.Rejected)
	}
}

// set runs change under the cluster's lock.
func (c *cluster) set(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
}

// size returns the bytes in the log from the log start offset.
func (c *cluster) size() (bytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, b := range c.batches {
		if b.header.NextOffset() > c.start {
			bytes += b.header.Size
		}
	}
	return bytes
}

// elect makes n the leader in a new term, committing up to inherited of the old leader's pending
// batches. The other nodes find out only through learn.
func (c *cluster) elect(n *fakeNode, inherited int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.leader != nil {
		for _, s := range c.leader.pending[:min(inherited, len(c.leader.pending))] {
			c.append(s)
		}
	}
	c.term++
	c.leader = n
	if n.learned != nil {
		n.depose()
	}
	n.learned = make(chan struct{})
	n.status = partition.Status{Ready: true, Term: c.term}
	n.update()
	close(n.changed)
	n.changed = make(chan struct{})
}

// learn makes a deposed leader step down.
func (n *fakeNode) learn() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.learned != nil && (n.leader != n || n.status.Term != n.term) {
		n.depose()
	}
}

func (n *fakeNode) depose() {
	n.status.Ready = false
	close(n.learned)
	n.learned = nil
	for _, s := range n.pending {
		s.Done.Done(partition.Ack{Base: -1, Err: raftgroup.ErrLeadershipLost})
	}
	n.pending = nil
	n.wake()
}

// update publishes the committed offsets to the leader.
func (n *fakeNode) update() {
	n.status.LogStart, n.status.HighWatermark, n.status.NextOffset = n.start, n.next, n.next
	n.wake()
}

func (n *fakeNode) wake() {
	for w := range n.watchers {
		w.Changed()
	}
	clear(n.watchers)
}

// append adds a batch to the shared log.
func (c *cluster) append(s *partition.Submission) {
	b := slices.Clone(s.Batch)
	batch.SetOffsetAndTerm(b, c.next, c.term)
	h, err := batch.CheckStored(b)
	if err != nil {
		c.t.Error(err)
	}
	c.batches = append(c.batches, storedBatch{h, len(c.log)})
	c.log = append(c.log, b...)
	c.next = h.NextOffset()
}

// commit commits the leader's oldest pending batch.
func (c *cluster) commit() {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.leader
	if len(n.pending) == 0 {
		return
	}
	s := n.pending[0]
	n.pending = n.pending[1:]
	base := c.next
	c.append(s)
	n.update()
	s.Done.Done(partition.Ack{Base: base})
}

func (n *fakeNode) Topics() *metadata.View {
	n.mu.Lock()
	defer n.mu.Unlock()
	return cmp.Or(n.stale, n.state.View())
}

func (n *fakeNode) Refresh(context.Context) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.stale != nil {
		return context.DeadlineExceeded
	}
	return nil
}

// now is the node's clock.
func (n *fakeNode) now() time.Time {
	n.mu.Lock()
	defer n.mu.Unlock()
	return bubbleclock.Now(n.skew)
}

func (n *fakeNode) ClusterTime() time.Time {
	var clocks []time.Time
	for _, node := range n.nodes {
		clocks = append(clocks, node.now().Round(0))
	}
	slices.SortFunc(clocks, time.Time.Compare)
	return clocks[len(clocks)/2]
}

func (n *fakeNode) OffsetExpiryCutoff(ctx context.Context) (now, cutoff time.Time, err error) {
	now = n.ClusterTime()
	return now, now.Add(-retention), n.Refresh(ctx)
}

func (n *fakeNode) OffsetsHeadroom() int64 {
	if n.full.Load() {
		return 0
	}
	return 1 << 40
}

// restart replaces the node's coordinator and elects the node.
func (n *fakeNode) restart() {
	n.groups.Close()
	n.groups = New(n.groups.config, n, &n.rng, slog.New(n.lines), n.now)
	n.groups.Start()
	n.elect(n, 0)
	synctest.Wait()
}

func (n *fakeNode) Partition(topic [16]byte, _ int32) (Partition, bool) {
	if n.unlisted.Load() {
		return nil, false
	}
	return n, topic == metadata.ID{9}
}

func (n *fakeNode) Changed() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.changed
}

func (n *fakeNode) Status() partition.Status {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.status
}

func (n *fakeNode) Submit(s *partition.Submission) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	s.Done.ReleaseBuffer()
	switch {
	case !n.status.Ready || s.Term != n.status.Term:
		s.Done.Done(partition.Ack{Base: -1, Err: raftgroup.ErrNotLeader})
		return nil
	case len(s.Batch) > batchLimit:
		n.t.Errorf("batch of %d bytes, want at most %d", len(s.Batch), batchLimit)
	}
	n.pending = append(n.pending, s)
	if n.leader == n && !n.held {
		time.AfterFunc(time.Duration(n.rng.upTo(int(n.maxLatency))), n.commit)
	}
	return nil
}

func (n *fakeNode) ReadIndex(ctx context.Context) error {
	n.mu.Lock()
	n.readRounds++
	leads, learned := n.leader == n && n.status.Ready, n.learned
	n.mu.Unlock()
	if leads || learned == nil {
		if leads {
			return nil
		}
		return raftgroup.ErrNotLeader
	}
	select {
	case <-learned:
		return raftgroup.ErrNotLeader
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (n *fakeNode) DeleteRecords(ctx context.Context, before batch.Offset) (batch.Offset, error) {
	n.mu.Lock()
	trimming := n.trimming
	n.mu.Unlock()
	if trimming != nil {
		select {
		case <-trimming:
		case <-ctx.Done():
			return -1, ctx.Err()
		}
	}
	if err := n.ReadIndex(ctx); err != nil {
		return -1, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.start = max(n.start, before)
	n.update()
	return n.start, nil
}

func (n *fakeNode) Read(dst []byte, from batch.Offset, maxBytes int, _ bool) ([]byte, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.status.Ready {
		return dst, raftgroup.ErrNotLeader
	}
	for _, b := range n.batches {
		if h := b.header; h.NextOffset() > from && h.NextOffset() <= n.status.HighWatermark && (len(dst) == 0 || len(dst)+h.Size <= maxBytes) {
			dst = append(dst, n.log[b.at:b.at+h.Size]...)
		}
	}
	return dst, nil
}

func (n *fakeNode) Watch(w partition.Watcher) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.watchers[w] = struct{}{}
}

func (n *fakeNode) Unwatch(w partition.Watcher) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.watchers, w)
}

// commitOffset commits an offset as a non-member.
func (n *fakeNode) commitOffset(groupID string, offset int64) error {
	return n.commitToTopic(groupID, metadata.ID{8}, offset)
}

// commitToTopic is commitOffset for the topic "t" with a given id.
func (n *fakeNode) commitToTopic(groupID string, id metadata.ID, offset int64) error {
	rows, err := n.groups.Commit(Caller{}, store.Membership{Group: groupID, Generation: -1}, []store.Commit{{
		Partition: store.Partition{Topic: "t"}, Offset: store.Offset{TopicID: id, Offset: offset, LeaderEpoch: -1},
	}})
	if err == nil {
		err = rows[0]
	}
	return err
}

// committed returns a group's committed offset, or -1.
func (n *fakeNode) committed(groupID string) (int64, error) {
	r := n.groups.Committed(Caller{}, []OffsetQuery{{Group: groupID, Partitions: []store.Partition{{Topic: "t"}}}})[0]
	rows, err := r.Value, r.Err
	if err != nil || rows[0].Offset == nil {
		return -1, err
	}
	return rows[0].Offset.Offset, nil
}

// lines is a log handler that keeps messages at level Info and above.
type lines struct {
	mu   sync.Mutex
	kept []string
}

func (l *lines) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelInfo }
func (l *lines) WithAttrs([]slog.Attr) slog.Handler               { return l }
func (l *lines) WithGroup(string) slog.Handler                    { return l }

func (l *lines) Handle(_ context.Context, r slog.Record) error {
	line := r.Message
	r.Attrs(func(a slog.Attr) bool {
		line += fmt.Sprintf(" %s=%v", a.Key, a.Value)
		return true
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	l.kept = append(l.kept, line)
	return nil
}

func (l *lines) with(text string) (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, line := range l.kept {
		if strings.Contains(line, text) {
			n++
		}
	}
	return n
}
