package backup

import (
	"errors"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// The topic "orders" of these tests has the idempotency keys from 0 up to mirroredKeys. Its key runs
// lack those below unlearnedKeys, until it learns them.
const unlearnedKeys, mirroredKeys = 10, 30

func (n *testNode) alterOrders(change func(*metadata.Topic) metadata.Change) {
	n.t.Helper()
	topic, _ := n.Node().Topics().ByName("orders")
	noError(n.t, n.Node().AlterTopic(n.t.Context(), topic, change(topic)))
}

func (n *testNode) setOnOrders(set metadata.Settings) {
	n.t.Helper()
	n.alterOrders(func(*metadata.Topic) metadata.Change { return metadata.Change{Set: set} })
}

// becomeIdleMirror fills "orders", and makes it a mirror whose key runs reach the end of its log.
func (n *testNode) becomeIdleMirror() {
	n.t.Helper()
	start, _ := n.orders()
	if end := start.Status().HighWatermark; end != 0 {
		n.t.Fatalf("orders has %d records already", end)
	}

	n.wantStored(0, unlearnedKeys, span(0, unlearnedKeys))

	// Node.AlterTopic would make the topic learn its keys by itself.
	orders, _ := n.Node().Topics().ByName("orders")
	turnOn := metadata.Change{Set: metadata.Settings{"dedup.by": "header"}}
	noError(n.t, n.Node().Execute(n.t.Context(), &metadata.AlterTopic{Name: orders.Name, ID: orders.ID, Change: turnOn}))

	n.wantStored(unlearnedKeys, mirroredKeys, span(unlearnedKeys, mirroredKeys))
	n.setOnOrders(metadata.MirrorNotes(adminapi.NewMirror{}, 1))
	n.snapshotWithoutRecords()
}

// learn has the mirror learn its keys from an offset on.
func (n *testNode) learn(from batch.Offset) {
	n.t.Helper()
	p, _ := n.orders()
	for {
		noError(n.t, p.LearnKeys(n.t.Context(), from, func() bool { return true }))
		if p.Status().KeysHeld >= mirroredKeys-int64(from) {
			return
		}
		<-time.After(time.Millisecond)
	}
}

// snapshotWithoutRecords writes settings entries until a new segment has a snapshot and an entry.
func (n *testNode) snapshotWithoutRecords() {
	n.t.Helper()
	for _, before := n.orders(); ; {
		p, c := n.orders()
		segments := c.Log.Segments().Segments()
		if first := segments[len(segments)-1].First; first > before.Last+1 && first <= c.Last {
			n.awaitSnapshot("orders")
			return
		}
		n.setOnOrders(metadata.Settings{"dedup.keys.max": strconv.Itoa(1_000_000 + int(c.Last))})
		n.learn(mirroredKeys - batch.Offset(p.Status().KeysHeld))
	}
}

func (n *testNode) learnAllAndSnapshot() {
	n.t.Helper()
	n.learn(0)
	n.snapshotWithoutRecords()
}

// wantKnowsAllKeys restores a backup, promotes the mirror and sends all of its records again.
func wantKnowsAllKeys(t *testing.T, from vfs.FS) {
	t.Helper()
	restored, _ := startRestored(t, from)
	restored.alterOrders(func(m *metadata.Topic) metadata.Change { return m.MirrorChange(adminapi.MirrorPromoted) })
	restored.wantStored(0, mirroredKeys+1, []int{mirroredKeys})
}

// wantRunsSuitSnapshots checks that the stored runs have the learned keys, if a snapshot counts them.
func wantRunsSuitSnapshots(t *testing.T, disk vfs.FS) {
	t.Helper()
	l := storedOrders(t, disk)
	for _, s := range l.Segments {
		snap, err := directory{disk, backupDir}.readSnapshot(segmentName(l.Group, s), s)
		noError(t, err)
		if floor := keyFloor(snap); s.KeysNeeded > 0 && floor < l.Keys.Runs[0].First {
			t.Errorf("snapshot %d has the key floor %d, but the runs begin at %d", snap.Index, floor, l.Keys.Runs[0].First)
		}
	}
}

func startIdleMirror(t *testing.T) *testNode {
	n := startNode(t, memfs.New())
	n.create("orders", 1)
	n.becomeIdleMirror()
	return n
}

func TestKeysLearnedBeforeTheCutAreRestored(t *testing.T) {
	l, disk := startLedger(t), memfs.New()
	_, err := l.admin.DeleteTopic(t.Context(), "orders")
	noError(t, err)
	l.client.PurgeTopicsFromClient("orders")
	l.create("orders", 1)
	l.becomeIdleMirror()

	l.beforePause = sync.OnceFunc(l.learnAllAndSnapshot)
	_, err = l.run(disk, false)
	noError(t, err)
	wantRunsSuitSnapshots(t, disk)
	wantKnowsAllKeys(t, disk)
}

// A run takes a snapshot from one leader, and then fails over to one that has written fewer runs.
func TestKeysLearnedBeforeAChangeOfLeaderAreRestored(t *testing.T) {
	n, disk := startIdleMirror(t), memfs.New()
	n.backUp(disk)
	n.learnAllAndSnapshot()

	failedOver := false
	n.beforeRead = func(a adminapi.ReadLogArguments) error {
		if a.File != nil {
			failedOver = true
			return errors.New("not leader")
		}
		return nil
	}
	n.backUpWith(disk, func(r *adminapi.LogRange) {
		if failedOver {
			r.Keys = nil
		}
	})
	if !failedOver {
		t.Fatal("the run has read no key run")
	}
	wantRunsSuitSnapshots(t, disk)
	wantKnowsAllKeys(t, disk)
}

// The mirror learns keys before each call of an incremental run in turn. The next run has them all.
func TestKeysLearnedAtAnyCallAreRestored(t *testing.T) {
	for at := 0; ; at++ {
		n, disk := startIdleMirror(t), memfs.New()
		n.backUp(disk)
		n.learn(unlearnedKeys / 2)

		calls := 0
		call := func() {
			if calls++; calls == at+1 {
				n.learnAllAndSnapshot()
			}
		}
		n.beforeRead = func(adminapi.ReadLogArguments) error { call(); return nil }
		n.backUpWith(disk, func(*adminapi.LogRange) { call() })
		if calls <= at {
			return
		}
		wantRunsSuitSnapshots(t, disk)

		n.backUp(disk)
		wantKnowsAllKeys(t, disk)
	}
}

// An older backup can have a snapshot with runs from before the mirror had learned its keys.
func TestOutdatedRunsOfAnEarlierReleaseAreHealed(t *testing.T) {
	n, disk := startIdleMirror(t), memfs.New()
	n.backUp(disk)
	outdated := storedOrders(t, disk).Keys
	runs := disk.KillClone()
	n.learnAllAndSnapshot()
	n.backUp(disk)

	d := directory{disk, backupDir}
	m, err := d.readManifest()
	noError(t, err)
	m.Logs[0].Keys = outdated
	for _, f := range outdated.Runs {
		path := d.file(prefixFileName(m.Logs[0].Group, f))
		whole, err := directory{runs, backupDir}.readWhole(path)
		noError(t, errors.Join(err, d.write(path, whole)))
	}
	text, err := m.encode()
	noError(t, errors.Join(err, d.write(d.join(manifestName), text)))

	t.Run("by a restore", func(t *testing.T) { wantKnowsAllKeys(t, disk) })
	t.Run("by the next run", func(t *testing.T) {
		n.backUp(disk)
		wantRunsSuitSnapshots(t, disk)
	})
}
