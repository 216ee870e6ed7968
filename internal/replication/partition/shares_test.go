package partition

import (
	"context"
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// testShareHost is a coordinator that starts every group at offset 0.
type testShareHost struct{ reports []share.Position }

func (h *testHost) Shares() sharequeue.Host { return &h.shares }

var testPosition = share.Position{ID: share.StateID{1}}

func (*testShareHost) Settings(string, settings.ShareDefaults) share.Settings {
	return share.Settings{LockDuration: 30 * time.Second, DeliveryLimit: 5, MaxLocks: 2000}
}

func (*testShareHost) Join(_ string, done func(share.Reported, error)) {
	done(share.Reported{Position: testPosition}, nil)
}

func (h *testShareHost) Report(_ string, p share.Position, done func(share.Position, error)) {
	h.reports = append(h.reports, p)
	done(p, nil)
}

func (*testShareHost) Park(_ string, p share.Position, done func(share.Position, bool, error)) {
	done(p, false, nil)
}

func (*testShareHost) Time() time.Time { return time.Now() }

func (*testShareHost) Budget() *sharequeue.Budget { return sharequeue.NewBudget(1<<20, 1<<30) }

func (*testShareHost) GroupsMax() int { return share.GroupsPerPartition }

func (*testShareHost) LogLimit(string, sharedlimit.Event) {}

func (*testShareHost) WriteDeadLetters(_ share.DeadLetters, done func(batch.Offset, error)) {
	done(0, errors.New("the group has no dead-letter topic"))
}

func (*testShareHost) Count(string, share.Outcome, int64) {}

func worker(id uint64) sharequeue.Session { return sharequeue.Session{Group: "workers", ID: id} }

// shareResult is the outcome of a request, once done is set.
type shareResult struct {
	done     bool
	acquired []share.Acquired
	err      error
}

func (r *shareResult) acknowledged(err error) { *r = shareResult{done: true, err: err} }

func accepting(session uint64, first, next batch.Offset, r *shareResult) sharequeue.Acknowledgment {
	accept := share.Ack{Range: share.Range{First: first, Next: next}, Type: share.Accept}
	return sharequeue.Acknowledgment{Session: worker(session), Acks: []share.Ack{accept}, Done: r.acknowledged}
}

// startSharedFetch fetches as if every offset had a record. a may be nil.
func (n *clusterNode) startSharedFetch(session uint64, records int, a *sharequeue.Acknowledgment) *shareResult {
	result := &shareResult{}
	shares := n.p.Shares()
	done := func(acquired []share.Acquired, err error) bool {
		*result = shareResult{done: true, acquired: acquired, err: err}
		return true
	}

	offer := func(o sharequeue.Offer) bool {
		if o.Err != nil {
			return done(nil, o.Err)
		}
		shares.Acquire(sharequeue.Acquisition{
			Session: worker(session), Read: o.Turn, Records: o.Turn, MaxRecords: records, Exact: true, Done: done,
		})
		return true
	}
	shares.Fetch(a, sharequeue.Fetch{Session: worker(session), MaxRecords: records, MaxWait: time.Hour, Offer: offer})
	return result
}

func (n *clusterNode) awaitShared(r *shareResult) *shareResult {
	n.c.T.Helper()
	n.c.Until("the response to a share consumer", func() bool { return r.done })
	return r
}

func (n *clusterNode) fetchShared(session uint64, records int) []share.Acquired {
	n.c.T.Helper()
	r := n.awaitShared(n.startSharedFetch(session, records, nil))
	must(n.c.T, r.err)
	return r.acquired
}

func (n *clusterNode) acceptShared(session uint64, first, next batch.Offset) error {
	n.c.T.Helper()
	var r shareResult
	n.p.Shares().Acknowledge(accepting(session, first, next, &r))
	return n.awaitShared(&r).err
}

func wantAcquired(t *testing.T, got []share.Acquired, first, next batch.Offset, count share.DeliveryCount) {
	t.Helper()
	want := []share.Acquired{{Range: share.Range{First: first, Next: next}, Count: count}}
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("acquired %+v, want %+v", got, want)
	}
}

// sharedCluster has ten records in two batches.
func sharedCluster(t *testing.T) (*cluster, *clusterNode) {
	c := newCluster(t, 1, nil)
	l := c.leader()
	l.stored(batchOf(1, 0, 0, 5, []byte("x")))
	l.stored(batchOf(1, 0, 5, 5, []byte("x")))
	return c, l
}

func (n *clusterNode) shareFrames() (frames int) {
	for i := firstLeaderIndex; i <= n.p.sm.raft.Applied(); i++ {
		e, err := n.Log.Segments().Entry(i)
		must(n.c.T, err)
		if e.Kind == seglog.KindShare {
			frames++
		}
	}
	return frames
}

func TestFailoverKeepsAcceptsAndDeliveryCounts(t *testing.T) {
	c, l := sharedCluster(t)
	wantAcquired(t, l.fetchShared(1, 4), 0, 4, 1)
	must(t, l.acceptShared(1, 0, 2))

	l.CutPower()
	next := c.leader(l.ID)
	if err := next.acceptShared(1, 2, 4); !errors.Is(err, share.ErrNotLocked) {
		t.Fatalf("accept at the next leader: %v, want ErrNotLocked", err)
	}
	wantAcquired(t, next.fetchShared(2, 2), 2, 4, 2)
	l.Start()
}

func TestIsolatedLeaderConfirmsNoAcceptAndDeliversNothing(t *testing.T) {
	c, l := sharedCluster(t)
	l.fetchShared(1, 2)

	l.Isolate(true)
	var accept shareResult
	fetch := l.startSharedFetch(1, 2, new(accepting(1, 0, 2, &accept)))
	if l.awaitShared(fetch); !errors.Is(fetch.err, share.ErrNotLeader) || !errors.Is(accept.err, share.ErrNotLeader) {
		t.Fatalf("fetch %+v and accept %+v, want ErrNotLeader for both", fetch, accept)
	}

	wantAcquired(t, c.leader(l.ID).fetchShared(2, 2), 0, 2, 2)
	l.Isolate(false)
}

func TestAcknowledgmentsAndTheNextDeliveryShareOneFrame(t *testing.T) {
	_, l := sharedCluster(t)
	l.fetchShared(1, 2)
	before := l.shareFrames()

	var accept shareResult
	fetch := l.awaitShared(l.startSharedFetch(1, 2, new(accepting(1, 0, 2, &accept))))
	wantAcquired(t, fetch.acquired, 2, 4, 1)
	if frames := l.shareFrames() - before; frames != 1 || !accept.done || accept.err != nil {
		t.Fatalf("accept %+v with %d frames, want success with one", accept, frames)
	}
}

func TestWaitingShareFetchGetsANewBatch(t *testing.T) {
	c, l := sharedCluster(t)
	l.fetchShared(1, 10)
	fetch := l.startSharedFetch(2, 10, nil)
	c.Advance(time.Second)

	l.stored(batchOf(1, 0, 10, 3, []byte("x")))
	wantAcquired(t, l.awaitShared(fetch).acquired, 10, 13, 1)
}

func TestLocksExpireWhileThePartitionSleeps(t *testing.T) {
	c, l := sharedCluster(t)
	l.fetchShared(1, 10)
	fetch := l.startSharedFetch(2, 10, nil)

	if c.Advance(29 * time.Second); fetch.done {
		t.Fatalf("got %+v before the locks expired", fetch)
	}
	c.Advance(2 * time.Second)
	wantAcquired(t, fetch.acquired, 0, 10, 2)
}

func TestLeadershipTransferEndsShareRequestsWithoutLosingRecords(t *testing.T) {
	c, l := sharedCluster(t)
	next, _ := c.others(l)
	l.fetchShared(1, 2)

	l.p.TransferLeadership(next.ReplicaID())
	var accept shareResult
	l.p.Shares().Acknowledge(accepting(1, 0, 2, &accept))
	if l.awaitShared(&accept); !errors.Is(accept.err, share.ErrNotLeader) {
		t.Fatalf("accept during the transfer: %v, want ErrNotLeader", accept.err)
	}
	wantAcquired(t, c.leader(l.ID).fetchShared(2, 2), 0, 2, 2)
}

func TestFollowerAndClosedReplicaRejectShareRequests(t *testing.T) {
	c, l := sharedCluster(t)
	follower, _ := c.others(l)
	if r := follower.awaitShared(follower.startSharedFetch(1, 1, nil)); !errors.Is(r.err, share.ErrNotLeader) {
		t.Errorf("fetch at a follower: %v, want ErrNotLeader", r.err)
	}

	offline := OpenOffline(1, errors.New("no disk"))
	if _, err := offline.Shares().Progress(context.Background()); !errors.Is(err, share.ErrNotLeader) {
		t.Errorf("progress of an offline replica: %v, want ErrNotLeader", err)
	}
}

func TestMaintenanceReportsTheStartOffsetWithoutAnEntry(t *testing.T) {
	c, l := sharedCluster(t)
	l.fetchShared(1, 4)
	must(t, l.acceptShared(1, 0, 3))
	applied := l.p.sm.raft.Applied()

	l.p.Shares().Maintain()
	c.Advance(time.Second)
	want := []share.Position{{ID: testPosition.ID, Start: 3}}
	if !reflect.DeepEqual(l.shares.reports, want) || l.p.sm.raft.Applied() != applied {
		t.Fatalf("reports %+v with %d entries, want %+v with none", l.shares.reports, l.p.sm.raft.Applied()-applied, want)
	}
}

func TestPartitionWithoutShareGroupsStoresNothingForThem(t *testing.T) {
	c, l := sharedCluster(t)
	applied := l.p.sm.raft.Applied()

	l.p.Shares().Maintain()
	l.p.Shares().EndSession(worker(1))
	if err := l.acceptShared(1, 0, 1); !errors.Is(err, share.ErrNotLocked) {
		t.Fatalf("accept without a fetch: %v, want ErrNotLocked", err)
	}

	c.Advance(time.Second)
	if sections := l.p.sm.appliedSections().Encode(); len(sections) > 0 || l.p.sm.raft.Applied() != applied {
		t.Errorf("%d new entries and the sections %x, want none", l.p.sm.raft.Applied()-applied, sections)
	}
}

func TestChecksumCoversShareGroups(t *testing.T) {
	c, l := sharedCluster(t)
	wrong, _ := c.others(l)
	l.fetchShared(1, 4)
	c.Advance(2 * time.Second)

	wrong.p.sm.shares.applied.Groups()[0].Next++
	l.p.loop.Post(func(time.Time) {
		l.p.sm.stageChecksum()
		l.p.sm.proposeStaged()
	})
	c.Advance(time.Second)
	c.wantDiverged(wrong)
	wrong.p.sm.shares.applied.Groups()[0].Next--
	wrong.p.sm.raft.SetDiverged(false)
}

func TestTurnBytesCoverWholeBatches(t *testing.T) {
	_, l := sharedCluster(t)
	size := len(batchOf(1, 0, 0, 5, []byte("x")))
	for _, c := range []struct {
		first, next    batch.Offset
		maxBytes, want int
	}{
		{0, 1, 1 << 20, size}, {2, 5, 1 << 20, size}, {2, 6, 1 << 20, 2 * size}, {0, 10, 1 << 20, 2 * size},
		{7, 8, 1 << 20, size}, {0, 1, 1, size}, {0, 10, 1, size}, {0, 6, size + 1, size + 1},
	} {
		got, err := l.p.Shares().TurnBytes(share.Range{First: c.first, Next: c.next}, c.maxBytes)
		if err != nil || got != c.want {
			t.Errorf("%+v: %d bytes, error %v", c, got, err)
		}
	}
}
