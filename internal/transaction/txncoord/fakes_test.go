package txncoord

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/coordination"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

const (
	// round is the virtual time of a commit, a ReadIndex round or a marker.
	round      = 10 * time.Millisecond
	expiration = time.Hour
)

var errUnreachable = errors.New("unreachable")

// cluster has two nodes with a replica of the single partition of __transaction_state. They share
// the committed log. The test controls who leads and who knows it.
type cluster struct {
	t    *testing.T
	logs logtest.Buffer
	a, b *fakeNode

	mu      sync.Mutex
	state   *metadata.State
	batches [][]byte
	start   batch.Offset
	next    batch.Offset
	term    batch.Term
	leader  *fakeNode

	markers     []txn.Marker // each attempt
	markerErr   error
	owners      []security.Principal // of the producer IDs, which count from 1
	issuing     chan struct{}        // if set, ProducerIDFor waits for it
	metadataErr error                // of the methods of Node that may block
	cutoffs     int                  // calls of TransactionExpiryCutoff
	full        bool
	headroom    int64
}

// fakeNode is a node and its replica. Its view of its leadership may be stale.
type fakeNode struct {
	*cluster
	txns     *Coordinator
	stale    *metadata.View // if set, what Topics returns until Refresh
	status   partition.Status
	pending  []*partition.Submission
	watchers map[partition.Watcher]struct{}
	changed  chan struct{}
}

// within runs a test in a synctest bubble, once node a coordinates.
func within(t *testing.T, test func(t *testing.T, c *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, state: metadata.New(), headroom: 1 << 40}
		c.apply(&metadata.CreateCluster{ID: metadata.ID{1}, FirstProducerIDBlock: 1})
		c.apply(&metadata.RegisterNode{Node: 1, Nonce: metadata.ID{1}, Host: "h", Port: 1})
		c.apply(&metadata.CreateTopic{Name: metadata.TransactionsTopic, ID: metadata.ID{9}, Partitions: [][]int32{{1}}})
		c.apply(&metadata.CreateTopic{Name: "payments", ID: payments.Topic, Partitions: [][]int32{{1}}})
		c.enable("true")
		for _, at := range []**fakeNode{&c.a, &c.b} {
			n := &fakeNode{cluster: c, watchers: map[partition.Watcher]struct{}{}, changed: make(chan struct{})}
			n.txns = New(Config{
				Node: n, WriteMarker: c.writeMarker, TimeoutMax: time.Hour, IDExpiration: expiration, RewriteBytesMin: 4096,
				Random: rand.Reader, Log: c.logs.Logger(), Clock: time.Now, Memory: memlimit.Plan{Limit: 8 << 20},
			})
			n.txns.Start()
			defer n.txns.Close()
			*at = n
		}
		c.elect(c.a, loseUncommitted)
		test(t, c)
	})
}

// pass advances the bubble's virtual time.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// locked runs f under the cluster's lock.
func (c *cluster) locked(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

func (c *cluster) apply(command metadata.Command) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if result, err := c.state.Apply(metadata.Encode(command)); err != nil || result.Rejected != nil {
		c.t.Fatal(err, result.Rejected)
	}
}

func (c *cluster) enable(value string) {
	c.apply(&metadata.AlterNodes{Node: metadata.AllNodes, Change: metadata.Change{Set: metadata.Settings{"transactions.enable": value}}})
}

// These say what an election does with the old leader's uncommitted batches.
const inheritUncommitted, loseUncommitted = true, false

// elect makes n the leader, which may inherit the uncommitted batches. The old leader finds out
// only through stepDown.
func (c *cluster) elect(n *fakeNode, inherit bool) {
	c.locked(func() {
		for i := 0; inherit && i < len(c.leader.pending); i++ {
			c.append(c.leader.pending[i])
		}
		c.term++
		c.leader, n.status = n, partition.Status{Ready: true, Term: c.term}
		n.publish()
		close(n.changed)
		n.changed = make(chan struct{})
	})
	synctest.Wait()
}

func (n *fakeNode) stepDown() {
	n.locked(func() {
		n.status.Ready = false
		for _, s := range n.pending {
			s.Done.Done(partition.Ack{Base: -1, Err: raftgroup.ErrLeadershipLost})
		}
		n.pending = nil
		n.publish()
	})
	synctest.Wait()
}

func (n *fakeNode) publish() {
	n.status.LogStart, n.status.HighWatermark = n.start, n.next
	for w := range n.watchers {
		w.Changed()
	}
	clear(n.watchers)
}

func (c *cluster) append(s *partition.Submission) {
	b := slices.Clone(s.Batch)
	batch.SetOffsetAndTerm(b, c.next, c.term)
	h, _ := batch.ParseHeader(b)
	c.batches, c.next = append(c.batches, b), h.NextOffset()
}

func (c *cluster) writeMarker(_ txn.Participant, m txn.Marker, done func(error)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.markers = append(c.markers, m)
	err := c.markerErr
	time.AfterFunc(round, func() { done(err) })
}

func (c *cluster) takeMarkers() (markers []txn.Marker) {
	synctest.Wait()
	c.locked(func() { markers, c.markers = c.markers, nil })
	return markers
}

// The methods of Node.

func (n *fakeNode) Topics() (view *metadata.View) {
	n.locked(func() { view = cmp.Or(n.stale, n.state.View()) })
	return view
}

func (n *fakeNode) Refresh(context.Context) (err error) {
	n.locked(func() {
		if err = n.metadataErr; err == nil {
			n.stale = nil
		}
	})
	return err
}

func (n *fakeNode) ProducerIDFor(_ context.Context, p security.Principal) (id batch.ProducerID, err error) {
	var issuing chan struct{}
	if n.locked(func() { issuing = n.issuing }); issuing != nil {
		<-issuing
	}
	n.locked(func() {
		n.owners = append(n.owners, p)
		id, err = batch.ProducerID(len(n.owners)), n.metadataErr
	})
	return id, err
}

func (n *fakeNode) ClusterTime() time.Time { return time.Now() }

func (n *fakeNode) ReachedTime(ctx context.Context) (time.Time, error) {
	return time.Now(), n.Refresh(ctx)
}

func (n *fakeNode) TransactionExpiryCutoff(ctx context.Context) (time.Time, error) {
	n.locked(func() { n.cutoffs++ })
	return time.Now().Add(-expiration), n.Refresh(ctx)
}

func (n *fakeNode) DiskFull() (full bool) {
	n.locked(func() { full = n.full })
	return full
}

func (n *fakeNode) OffsetsHeadroom() (bytes int64) {
	n.locked(func() { bytes = n.headroom })
	return bytes
}

func (n *fakeNode) Partition([16]byte, int32) (coordination.Partition, bool) { return n, true }

func (n *fakeNode) Changed() (changed <-chan struct{}) {
	n.locked(func() { changed = n.changed })
	return changed
}

// The methods of coordination.Partition.

func (n *fakeNode) Status() (status partition.Status) {
	n.locked(func() { status = n.status })
	return status
}

func (n *fakeNode) Submit(s *partition.Submission) error {
	n.locked(func() { n.pending = append(n.pending, s) })
	time.AfterFunc(round, func() {
		n.locked(func() {
			if n.leader == n && n.term == s.Term {
				first := n.pending[0] // timers that are due together fire in any order
				n.pending = n.pending[1:]
				n.append(first)
				n.publish()
				first.Done.Done(partition.Ack{})
			}
		})
	})
	return nil
}

func (n *fakeNode) ReadIndex(ctx context.Context) error {
	var confirmed <-chan time.Time
	n.locked(func() {
		if n.leader == n {
			confirmed = time.After(round)
		}
	})
	select {
	case <-confirmed:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (n *fakeNode) DeleteRecords(_ context.Context, before batch.Offset) (batch.Offset, error) {
	n.locked(func() { n.start = max(n.start, before) })
	return before, nil
}

func (n *fakeNode) Read(dst []byte, from batch.Offset, _ int, _ bool) ([]byte, error) {
	n.locked(func() {
		for _, b := range n.batches {
			if h, _ := batch.ParseHeader(b); h.NextOffset() > from {
				dst = append(dst, b...)
			}
		}
	})
	return dst, nil
}

func (n *fakeNode) Watch(w partition.Watcher) { n.locked(func() { n.watchers[w] = struct{}{} }) }

func (n *fakeNode) Unwatch(w partition.Watcher) { n.locked(func() { delete(n.watchers, w) }) }
