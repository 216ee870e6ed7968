package raftgroup_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/testutil/steptest"
)

// readMeter counts the bytes that the nodes of a stepped cluster read from their logs.
type readMeter struct {
	bytes  [4]int // by node ID
	onLoop [4]int // the part that was read during a turn
	inTurn bool
}

type meteredFS struct {
	vfs.FS
	count func(bytes int)
}

type meteredFile struct {
	vfs.File
	count func(bytes int)
}

func (m meteredFS) Create(name string) (vfs.File, error) { return m.wrap(m.FS.Create(name)) }

func (m meteredFS) Open(name string) (vfs.File, error) { return m.wrap(m.FS.Open(name)) }

func (m meteredFS) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return meteredFile{f, m.count}, nil
}

func (f meteredFile) ReadAt(p []byte, off int64) (int, error) {
	f.count(len(p))
	return f.File.ReadAt(p, off)
}

func (m *readMeter) install(c *cluster) {
	c.Wrap = func(node int, fs vfs.FS) vfs.FS {
		return meteredFS{fs, func(bytes int) {
			if m.bytes[node] += bytes; m.inTurn {
				m.onLoop[node] += bytes
			}
		}}
	}
}

// watch resets the counts and starts to attribute the reads of n's turns.
func (m *readMeter) watch(n *clusterNode) {
	*m = readMeter{}
	step := n.Step
	n.Step = func() bool {
		m.inTurn = true
		defer func() { m.inTurn = false }()
		return step()
	}
}

// A new leader finds the end of a follower's log in a sealed segment of several terms, and sends a
// snapshot, without a read on its loop.
func TestColdReadsStayOffTheLoop(t *testing.T) {
	for _, deleted := range []batch.Offset{0, 30} {
		var meter readMeter
		c := newCluster(t, 202, smallSegments, meter.install)
		old := c.leader()
		old.storeBatches(12, 300)
		old.Isolate(true)
		for range 5 {
			old.submit(batchOf(-1, -1, -1, 1, []byte("lost")), 1)
		}
		l := c.leader(old.ID)
		l.storeBatches(40, 300)
		l.full = deleted > 0
		l.deleteBefore(deleted)
		l.full = false
		c.Advance(2 * time.Second)
		meter.watch(l)
		old.Isolate(false)
		c.Until("the old leader to catch up", func() bool { return old.hasAllOf(l) })
		if snapshot := old.Log.Segments().FirstIndex() > 2; snapshot != (deleted > 0) || meter.onLoop[l.ID] > 0 {
			t.Errorf("log start %d: snapshot = %v, %d bytes read on the loop goroutine", deleted, snapshot, meter.onLoop[l.ID])
		}
	}
}

// A follower that responds but drops all entries, as on a full disk, costs one round and then a few
// single entries.
func TestFollowerThatDropsEntriesCostsFewReads(t *testing.T) {
	const count, size = 100, 10_000
	var meter readMeter
	c := newCluster(t, 203, meter.install)
	l := c.leader()
	_, full := c.others(l)
	c.Lose = func(p steptest.Packet) bool { return p.CarriesEntriesTo(full.ID) }
	meter.watch(l)
	l.storeBatches(count, size)
	c.Advance(time.Minute)
	if read := meter.bytes[l.ID]; read > count*size*5/4 {
		t.Errorf("%d bytes read for a follower that needs %d", read, count*size)
	}
	c.Lose = nil
	c.Until("the follower to catch up", func() bool { return full.hasAllOf(l) })
}

// A voter without the first records would count as a whole copy, and could later supply a rebuild.
func TestVoterGetsNoSnapshotAfterLogStart(t *testing.T) {
	c := newCluster(t, 203, smallSegments)
	l := c.leader()
	_, back := c.others(l)
	back.Kill(true)
	l.storeBatches(60, 300)
	l.full = true // the leader keeps no segment for the follower
	l.deleteBefore(30)
	l.full = false
	c.Advance(2 * time.Second)
	l = c.leader()
	l.corruptOldestSnapshot()
	back.Start()
	c.Until("the follower to catch up", func() bool { return back.hasAllOf(l) })
	if first := back.Log.Segments().FirstOffset(); first > 30 {
		t.Fatalf("follower has records from offset %d, but the log starts at 30", first)
	}
}

func (n *clusterNode) corruptOldestSnapshot() {
	file, err := n.FS.Open(fmt.Sprintf("%s/%020d.base", steptest.Dir, n.Log.Segments().FirstIndex()))
	must(n.c.T, err)
	_, err = file.WriteAt([]byte("corrupt"), 60)
	must(n.c.T, errors.Join(err, file.Close()))
}
