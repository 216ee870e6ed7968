package partition

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// mirrorCluster returns a mirror with a dedup.by, and its leader. A step learns at most 5 keys.
func mirrorCluster(t *testing.T, by keyrules.By) (*cluster, *clusterNode) {
	t.Helper()
	return keysCluster(t, func(s *Settings) {
		s.Keys.By = by
		s.Keys.KeysMax = 5 * 64
		s.Keys.Mirror = true
	})
}

func (c *cluster) setBy(by keyrules.By) {
	c.changeKeys(func(s *keyrules.Settings) { s.By = by }, c.nodes...)
}

func (c *cluster) promote() {
	c.changeKeys(func(s *keyrules.Settings) { s.Mirror = false }, c.nodes...)
	c.Run()
}

// withHeaders returns the records "h<from>/k<from>=v" to before to.
func withHeaders(from, to int) string {
	var b strings.Builder
	for i := from; i < to; i++ {
		fmt.Fprintf(&b, "h%d/k%d=v ", i, i)
	}
	return b.String()
}

// copyRecords stores the records of withHeaders at the offsets of their numbers, 7 in a batch.
func (n *clusterNode) copyRecords(from, to int) {
	n.c.T.Helper()
	for ; from < to; from += 7 {
		next := min(from+7, to)
		wantAck(n.c.T, n.produceMirrored(mirroredBatch(batch.Offset(from), batch.Offset(next-1), withHeaders(from, next))), batch.Offset(from), 0)
	}
}

// startLearning makes the request, and leaves it to the caller to run the cluster.
func (n *clusterNode) startLearning(from batch.Offset) {
	n.p.loop.Post(func(time.Time) { _ = n.p.startLearning(from, unsealed) }) // the coverage shows a failure
}

func (n *clusterNode) learn(from batch.Offset) {
	n.c.T.Helper()
	n.startLearning(from)
	n.c.Run()
	n.c.Until("the end of the learning", func() bool { return !n.p.sm.keys.Load().HasLearner })
}

func (n *clusterNode) coverage() wire.KeyCoverage {
	n.c.Run()
	return n.p.sm.keyCoverage(0)
}

func (n *clusterNode) wantKeysFrom(floor batch.Offset, held int64) {
	n.c.T.Helper()
	if c := n.coverage(); c.Floor != floor || c.Held != held {
		n.c.T.Fatalf("coverage = %+v, want %d keys from offset %d", c, held, floor)
	}
}

func TestMirrorLearnsKeysFromTheRequestedOffsetOn(t *testing.T) {
	c, l := mirrorCluster(t, keyrules.ByNone)
	l.copyRecords(0, 40)
	c.setBy(keyrules.ByKey)
	l.wantKeysFrom(40, 0)

	l.copyRecords(40, 50)
	l.learn(10)
	l.learn(10)
	l.wantKeysFrom(10, 40)

	c.promote()
	wantAck(t, l.send(numbered(10, 50)), 10, 40)
	wantAck(t, l.send("k9=v"), 50, 0)
	if a := l.send("k10=other"); a.Conflicts != 1 {
		t.Errorf("another payload got %+v, want a conflict", a)
	}
}

// The runs still have the rows of the earlier settings, which must not count again.
func TestLearnedKeysReplaceThoseOfAnotherHeader(t *testing.T) {
	c, l := mirrorCluster(t, keyrules.ByHeader)
	l.copyRecords(0, 30)
	c.changeKeys(func(s *keyrules.Settings) { s.Header = "other" }, c.nodes...)
	l.learn(0)
	l.wantKeysFrom(0, 0)

	c.promote()
	for _, n := range c.nodes {
		offsets, err := keydedup.FindApplied([][]byte{[]byte("h3"), []byte("h29")}, func(read func(*keydedup.State)) error {
			read(n.p.sm.keys)
			return nil
		})
		if err != nil || slices.Max(offsets) != keydedup.NoOffset || !n.p.sm.keys.Applied().Enabled() {
			t.Errorf("node %d still has the keys of the offsets %v: %v", n.ID, offsets, err)
		}
	}
}

func TestLearningCrossesOffsetGapsAndStopsAtTheLogStart(t *testing.T) {
	c, l := mirrorCluster(t, keyrules.ByNone)
	l.copyRecords(0, 20)
	wantAck(t, l.produceMirrored(batch.NewFiller(20, 1<<30)), 20, 0)
	wantAck(t, l.produceMirrored(mirroredBatch(1<<30+1, 1<<30+9, "last=v =keyless")), 1<<30+1, 0)
	l.deleteBefore(3)

	c.setBy(keyrules.ByKey)
	l.learn(0)
	l.wantKeysFrom(3, 18)
	wantAck(t, l.send(numbered(3, 20)+"last=v"), keydedup.NoOffset, 18)
}

func TestLearningStopsAtTheKeyLimitAndGoesOnAboveIt(t *testing.T) {
	c, l := mirrorCluster(t, keyrules.ByKey)
	c.changeKeys(func(s *keyrules.Settings) { s.KeysMax = 10 }, c.nodes...)
	l.copyRecords(0, 28)
	l.learn(0)
	if got := l.coverage(); got.Floor != 18 || got.Held != 10 || !got.Full {
		t.Fatalf("coverage = %+v, want the 10 newest keys and no room", got)
	}

	c.changeKeys(func(s *keyrules.Settings) { s.KeysMax = 100 }, c.nodes...)
	l.learn(0)
	wantAck(t, l.send(numbered(0, 28)), 0, 28)
}

func TestBatchesDoNotWaitForLearning(t *testing.T) {
	c, l := mirrorCluster(t, keyrules.ByNone)
	l.copyRecords(0, 20)
	c.setBy(keyrules.ByKey)

	l.keyJobsHeld[keydedup.JobLearn] = true
	l.startLearning(0)
	l.copyRecords(20, 30)
	l.wantKeysFrom(20, 10)

	// The step that was under way has the keys of other settings.
	c.setBy(keyrules.ByHeader)
	l.copyRecords(30, 35)
	l.keyJobsHeld[keydedup.JobLearn] = false
	l.wantKeysFrom(30, 5)

	l.learn(0)
	wantAck(t, l.send(withHeaders(0, 35)), 0, 35)
}

func TestLearningNeedsAMirror(t *testing.T) {
	c, l := mirrorCluster(t, keyrules.ByNone)
	l.copyRecords(0, 10)
	c.setBy(keyrules.ByKey)

	wantRejection := func(state string, fence Fence) {
		t.Helper()
		var err error
		l.p.loop.Post(func(time.Time) { err = l.p.startLearning(0, fence) })
		if l.wantKeysFrom(10, 0); !errors.Is(err, raftgroup.ErrNotLeader) {
			t.Errorf("%s: error = %v, want a retriable one", state, err)
		}
	}
	wantRejection("sealed", func() bool { return false })

	c.promote()
	wantRejection("promoted", unsealed)
}

func TestMirrorLearnsKeysAgainWhenHeadersMatchInAnyCase(t *testing.T) {
	c, l := mirrorCluster(t, keyrules.ByHeader)
	c.changeKeys(func(s *keyrules.Settings) { s.Header = "ID" }, c.nodes...)
	l.copyRecords(0, 10)
	l.wantKeysFrom(0, 0)

	c.changeKeys(func(s *keyrules.Settings) { s.IgnoreCase = true }, c.nodes...)
	l.wantKeysFrom(10, 0)
	l.learn(0)
	wantAck(t, l.send(withHeaders(0, 10)), 0, 10)
}

func TestMirrorLearnsErasedKeysWithoutARequest(t *testing.T) {
	c, l := mirrorCluster(t, keyrules.ByKey)
	l.copyRecords(0, 5)

	// Keys from before a change of dedup.by stay unknown.
	c.changeKeys(func(s *keyrules.Settings) { s.By, s.IgnoreCase = keyrules.ByHeader, true }, c.nodes...)
	l.copyRecords(5, 10)
	c.changeKeys(func(s *keyrules.Settings) { s.IgnoreCase = false }, c.nodes...)
	l.copyRecords(10, 20)
	l.wantKeysFrom(5, 15)

	c.changeKeys(func(s *keyrules.Settings) { s.IgnoreCase = true }, c.nodes...)
	l.copyRecords(20, 25)
	c.Until("the end of the learning", func() bool { return !l.p.sm.keys.Load().HasLearner })
	l.wantKeysFrom(5, 20)
}

// idle lets time pass with the maintenance of a node.
func (c *cluster) idle(d time.Duration) {
	for range d / (5 * time.Minute) {
		c.Skip(5 * time.Minute)
		for _, n := range c.nodes {
			n.p.ScheduleMaintenance(raftgroup.TaskRetention)
		}
		c.Run()
	}
}

func TestKeysOfAMirrorDoNotAgeDuringAnOutage(t *testing.T) {
	c, l := mirrorCluster(t, keyrules.ByKey)
	l.copyRecords(0, 10)
	c.idle(30 * time.Minute)
	l.copyRecords(10, 20)

	c.idle(5 * time.Hour)
	c.promote()
	wantAck(t, l.send(numbered(0, 20)), 0, 20)

	// Each key has the rest of its window, counted from the promotion.
	c.idle(40 * time.Minute)
	l.wantKeysFrom(10, 10)
	c.idle(30 * time.Minute)
	l.wantKeysFrom(20, 0)
}

// The keys that have expired under the old settings say nothing about the records since.
func TestFloorOfNewSettingsDoesNotLookExpired(t *testing.T) {
	c, l := mirrorCluster(t, keyrules.ByKey)
	l.copyRecords(0, 10)
	c.idle(2 * time.Hour)
	wantAck(t, l.produceMirrored(mirroredBatch(10, 10, "h10/=v")), 10, 0)
	if got := l.coverage(); got.Floor != 10 || !got.Expired {
		t.Fatalf("coverage = %+v, want expired keys below offset 10", got)
	}

	c.setBy(keyrules.ByHeader)
	l.copyRecords(11, 12)
	if got := l.coverage(); got.Floor != 11 || got.Expired {
		t.Errorf("coverage = %+v, want unknown keys below offset 11", got)
	}
}

// Segments are short, so snapshots fall between the steps, and a new disk gets one of them.
func TestLearningSurvivesCrashesAndLeaderChanges(t *testing.T) {
	for seed := range testsize.Pick(6, 40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(uint64(seed), 0))
			c, l := mirrorCluster(t, keyrules.ByKey)
			l.copyRecords(0, 90)
			c.setBy(keyrules.ByHeader)
			l.copyRecords(90, 100)

			for l.coverage().Floor > 0 {
				l = c.interruptLearning(l, rng)
			}
			l.wantKeysFrom(0, 100)
			c.promote()

			for _, n := range c.nodes {
				c.Until("a full ISR", func() bool { return len(l.p.Status().InSync) == 3 })
				n.CutPower()
				n.Start()
				l = c.leader()
				if l != n {
					c.Until("the replica's catch-up", func() bool { return n.p.sm.raft.Applied() == l.p.sm.raft.Applied() })
					l.TransferTo(n.Node)
					c.Until("the transfer", func() bool { return n.p.Status().Ready })
					l = n
				}
				wantAck(t, l.send(withHeaders(0, 100)), 0, 100)
			}
		})
	}
}

// interruptLearning runs a few steps, causes a fault, and returns the next leader.
func (c *cluster) interruptLearning(l *clusterNode, rng *rand.Rand) *clusterNode {
	follower, _ := c.others(l)
	follower.keyJobsHeld[keydedup.JobFlush] = rng.IntN(2) == 0
	l.keyJobsHeld[keydedup.JobLearn] = true
	l.startLearning(0)
	c.Run()

	runStep := func() {
		if job := l.keyJobs[keydedup.JobLearn]; job != nil {
			l.keyJobs[keydedup.JobLearn] = nil
			job()
		}
		c.Run()
	}
	for range 2 + rng.IntN(8) {
		runStep()
	}

	switch rng.IntN(4) {
	case 0: // with an entry that is applied, but whose keys are in no run
		l.keyJobsHeld[keydedup.JobFlush] = true
		runStep()
		l.CutPower()
		l.Start()
	case 1: // with an entry that is never committed
		l.Isolate(true)
		runStep()
		c.leader(l.ID)
		l.Isolate(false)
		c.Until("the old leader's step-down", func() bool { return !l.p.Status().Ready })
	case 2:
		follower.CutPower()
		follower.Start()
	default:
		l.p.loop.Post(func(time.Time) { l.p.sm.raft.RequestRoll() })
		c.Run()
	}

	for _, n := range c.nodes {
		clear(n.keyJobsHeld[:])
	}
	return c.leader()
}

func TestFullFollowerTakesNoLearnedKeys(t *testing.T) {
	c, l := mirrorCluster(t, keyrules.ByNone)
	l.copyRecords(0, 20)
	c.setBy(keyrules.ByKey)
	full, _ := c.others(l)
	full.full.Store(true)

	l.learn(0)
	l.wantKeysFrom(0, 20)
	if held := full.p.Status().KeysHeld; held != 0 {
		t.Errorf("the full follower holds %d keys, want 0", held)
	}
}

// The replica gets the learned keys from the leader's runs, because their entries are deleted.
func TestReplicaGetsLearnedKeysWithASnapshot(t *testing.T) {
	c, l := mirrorCluster(t, keyrules.ByKey)
	l.copyRecords(0, 30)
	behind, _ := c.others(l)
	behind.Isolate(true)

	c.setBy(keyrules.ByHeader)
	l.learn(0)
	l.copyRecords(30, 200)
	l.deleteBefore(200)
	c.idle(15 * time.Minute) // the leader stops keeping segments for the replica
	c.Advance(2 * time.Second)

	behind.Isolate(false)
	c.Until("the catch-up", func() bool { return behind.p.sm.raft.Applied() == l.p.sm.raft.Applied() })
	if behind.p.sm.installs.Load() == 0 {
		t.Fatal("the replica has caught up without a snapshot")
	}

	c.promote()
	l.TransferTo(behind.Node)
	c.Until("the transfer", func() bool { return behind.p.Status().Ready })
	wantAck(t, behind.send(withHeaders(0, 200)), 0, 200)
}
