package partition

import (
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/steptest"
)

// Records are written as words, so "a=1 b=2" has the record keys a and b with the values 1 and 2.

// sendUntil sends ten new keys at a time, starting at k<from>, until a batch is not acknowledged
// at once. It returns that batch and its first key.
func (n *clusterNode) sendUntil(from int) (*pending, int) {
	n.c.T.Helper()
	for i := from; i < from+1000; i += 10 {
		p := n.submitKeyed(recordsOf(-1, 0, numbered(i, i+10)), -1)
		if n.c.Run(); !p.ended() || p.ack.Err != nil {
			return p, i
		}
	}
	n.c.T.Fatal("the leader accepts keys without end")
	return nil, 0
}

func TestLeaderWaitsForASlowFlush(t *testing.T) {
	c, l := keysCluster(t, nil)
	l.keyJobsHeld[keydedup.JobFlush] = true
	waiting, at := l.sendUntil(0)
	c.Advance(time.Second)
	wantWaiting(t, waiting)
	l.keyJobsHeld[keydedup.JobFlush] = false
	c.Until("the response", waiting.ended)
	wantAck(t, waiting.ack, batch.Offset(at), 0)
}

// failRuns fails the operations of one kind on key runs and temporary files.
type failRuns struct {
	kind errfs.Kind
	err  error
}

func (f *failRuns) Inject(op errfs.Op) error {
	if op.Kind == f.kind && (strings.Contains(op.Path, ".keys") || strings.Contains(op.Path, ".tmp")) {
		return f.err
	}
	return nil
}

func (f *failRuns) String() string { return "failing key runs" }

// withFailingRuns returns a cluster whose leader has the returned injector.
func withFailingRuns(t *testing.T) (*cluster, *clusterNode, *failRuns) {
	fault := &failRuns{}
	c := newCluster(t, 24, func(c *cluster) {
		c.configure = byKey
		c.Wrap = func(node int, fs vfs.FS) vfs.FS {
			if node == 1 {
				return errfs.Wrap(fs, fault)
			}
			return fs
		}
	})
	return c, c.leader(), fault
}

func TestLeaderRejectsNewKeysWhileFlushesFail(t *testing.T) {
	c, l, fault := withFailingRuns(t)
	*fault = failRuns{errfs.OpCreate, syscall.ENOSPC}
	rejected, at := l.sendUntil(0)
	wantAckError(t, rejected, keydedup.ErrKeysBehind)
	wantAck(t, l.send(numbered(0, 10)), 0, 10)
	*fault = failRuns{}
	c.Advance(flushRetryDelay + 200*time.Millisecond) // too short for a leadership transfer
	wantAck(t, l.send(numbered(at, at+10)), batch.Offset(at), 0)
	wantAck(t, l.send(numbered(0, at)), 0, int32(at))
}

func TestFailedLookupIsRetriable(t *testing.T) {
	_, l, fault := withFailingRuns(t)
	wantAck(t, l.send(numbered(0, 10)), 0, 0)
	*fault = failRuns{errfs.OpOpen, syscall.EMFILE}
	if a := l.send("k0=v"); !errors.Is(a.Err, keydedup.ErrKeysBehind) {
		t.Fatalf("ack = %+v, want ErrKeysBehind", a)
	}
	*fault = failRuns{}
	wantAck(t, l.send("k0=v"), 0, 1)
}

func TestFollowerWithStalledFlushesRefusesBatches(t *testing.T) {
	c, l := keysCluster(t, nil)
	slow, _ := c.others(l)
	slow.keyJobsHeld[keydedup.JobFlush] = true
	sent := 0
	for ; slow.p.sm.keys.Load().Overflow == 0 && sent < 1000; sent += 10 {
		must(t, l.send(numbered(sent, sent+10)).Err)
	}
	slow.p.sm.keys.AddLoad(0, maxOverflowKeys) // in place of a million more
	must(t, l.send("a=1").Err)
	if c.Advance(time.Second); slow.p.Status().KeysHeld != int64(sent) {
		t.Fatalf("follower holds %d keys, want %d", slow.p.Status().KeysHeld, sent)
	}
	slow.keyJobsHeld[keydedup.JobFlush] = false
	c.Until("the follower to catch up", func() bool { return slow.p.Status().KeysHeld == int64(sent+1) })
}

func TestSnapshotBringsTheKeysOfDeletedRecords(t *testing.T) {
	c, l := keysCluster(t, nil)
	behind, _ := c.others(l)
	wantAck(t, l.send(numbered(0, 10)), 0, 0)
	c.Advance(time.Second)
	behind.Isolate(true)
	wantAck(t, l.send(numbered(10, 20)), 10, 0)
	wantAck(t, l.send(numbered(20, 23)), 20, 0) // only the snapshot flushes these
	c.Skip(time.Minute)
	l.p.loop.Post(func(time.Time) { l.p.sm.raft.RequestRoll() })
	c.Run()
	l.deleteBefore(23)
	wantAck(t, l.send(numbered(23, 33)), 23, 0)
	c.Skip(10 * time.Minute)
	maintain(l.p, raftgroup.TaskRetention)
	c.Run()
	behind.Isolate(false)
	l.TransferTo(behind.Node)
	if behind.p.sm.installs.Load() != 1 {
		t.Fatal("the follower has installed no snapshot")
	}
	wantAck(t, behind.send(numbered(0, 33)), 0, 33)
	behind.wantTotals(keyrules.Counts{Stored: 33, Duplicate: 33})
}

func TestCorruptRunTakesTheLeaderOffline(t *testing.T) {
	c, l := keysCluster(t, nil)
	wantAck(t, l.send(numbered(0, 10)), 0, 0)
	names, err := l.FS.List(steptest.Dir)
	must(t, err)
	runs := slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, ".keys") })
	l.FlipByte(runs[0], 100)
	if a := l.send(numbered(0, 10)); !errors.Is(a.Err, raftgroup.ErrOffline) {
		t.Fatalf("ack = %+v, want ErrOffline", a)
	}
	corruption, ok := errors.AsType[*seglog.CorruptionError](l.p.Status().Offline)
	if !ok || !strings.HasSuffix(corruption.File, runs[0]) || len(l.corruptions()) == 0 {
		t.Fatalf("offline = %v, reported %v; want corruption in %s", l.p.Status().Offline, l.corruptions(), runs[0])
	}
	wantAck(t, c.leader().send(numbered(0, 10)), 0, 10)
	l.FlipByte(runs[0], 100)
	l.corruption = nil
	l.Kill(true)
}

// Errors 19 and 56 tell a client that its batch is not stored.
func TestQueuedRetryOfAStoredBatchSurvivesAFailure(t *testing.T) {
	for _, offline := range []bool{false, true} {
		c, l, fault := withFailingRuns(t)
		stored := recordsOf(7, 0, numbered(0, 10))
		wantAck(t, l.produce(stored), 0, 0)
		l.keyJobsHeld[keydedup.JobLookup] = true
		other, retry := l.submitKeyed(recordsOf(8, 0, "k0=v"), -1), l.submitKeyed(stored, -1)
		c.Run()
		wantWaiting(t, other, retry)
		want := keydedup.ErrKeysBehind
		if *fault = (failRuns{errfs.OpOpen, syscall.EMFILE}); offline {
			want = raftgroup.ErrOffline
			l.takeOffline()
			c.Run()
		}
		l.keyJobsHeld[keydedup.JobLookup] = false
		c.Until("the response", retry.ended)
		wantAckError(t, other, want)
		if *fault = (failRuns{}); offline {
			wantAckError(t, retry, raftgroup.ErrStopped) // which leaves the outcome open
			l.Kill(true)
		} else {
			wantAck(t, retry.ack, 0, 0)
		}
	}
}
