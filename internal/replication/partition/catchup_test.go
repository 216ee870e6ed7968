package partition

import (
	"errors"
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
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
	c.wrap = func(n *clusterNode, fs vfs.FS) vfs.FS {
		return meteredFS{fs, func(bytes int) {
			if m.bytes[n.n] += bytes; m.inTurn {
				m.onLoop[n.n] += bytes
			}
		}}
	}
}

// watch resets the counts and starts to attribute the reads of n's turns.
func (m *readMeter) watch(n *clusterNode) {
	*m = readMeter{}
	step := n.step
	n.step = func() bool {
		m.inTurn = true
		defer func() { m.inTurn = false }()
		return step()
	}
}

// storeBatches stores count batches with size bytes of records each.
func (n *clusterNode) storeBatches(count, size int) {
	n.c.t.Helper()
	b := batchOf(-1, -1, -1, 1, make([]byte, size))
	for range count {
		n.stored(b)
	}
}

func (n *clusterNode) hasAllOf(leader *clusterNode) bool {
	return n.p.sm.raft.Applied() == leader.p.sm.raft.LastIndex()
}

func carriesEntriesTo(p packet, n *clusterNode) bool {
	return p.to == n.n && p.m.GetType() == pb.MsgApp && len(p.m.GetEntries()) > 0
}

// A leader reads what a follower lacks once, and outside its loop, however often the follower is
// probed or reported unreachable while the entries are in flight. Two batches do not fit into one
// message.
func TestCatchUpReadsEachEntryOnce(t *testing.T) {
	const count, size = 10, 600_000
	setSegmentBytes(t, 2<<20)
	var meter readMeter
	c := newCluster(t, 201, meter.install)
	l := c.leader()
	_, back := c.others(l)
	back.kill(true)
	l.p.ReportUnreachable(uint32(back.n))
	meter.watch(l)
	l.storeBatches(count, size)
	c.advance(3 * time.Second)
	if read := meter.bytes[l.n]; read > 0 {
		t.Errorf("%d bytes read for a follower that is down", read)
	}
	back.start()
	back.frozen = true // the entries stay unacknowledged
	for i := 0; !back.hasAllOf(l); i++ {
		if back.frozen = i%10 != 0; i == 600 {
			t.Fatal("the follower has not caught up")
		}
		l.p.ReportUnreachable(uint32(back.n))
		c.advance(100 * time.Millisecond)
	}
	if read := meter.bytes[l.n]; read < count*size || read > count*size*101/100 {
		t.Errorf("%d bytes read, want the %d that the follower needed", read, count*size)
	}
	if meter.onLoop[l.n] > 0 {
		t.Errorf("%d bytes read on the loop goroutine", meter.onLoop[l.n])
	}
}

// A new leader finds the end of a follower's log in a sealed segment of several terms, and sends a
// snapshot, without a read on its loop.
func TestColdReadsStayOffTheLoop(t *testing.T) {
	for _, deleted := range []batch.Offset{0, 30} {
		setSegmentBytes(t, 4<<10)
		var meter readMeter
		c := newCluster(t, 202, meter.install)
		old := c.leader()
		old.storeBatches(12, 300)
		c.isolate(old, true)
		for range 5 {
			old.submit(batchOf(-1, -1, -1, 1, []byte("lost")), 1)
		}
		l := c.leader(old.n)
		l.storeBatches(40, 300)
		l.full.Store(deleted > 0)
		l.deleteBefore(deleted)
		l.full.Store(false)
		c.advance(2 * time.Second)
		meter.watch(l)
		c.isolate(old, false)
		c.until("the old leader to catch up", func() bool { return old.hasAllOf(l) })
		if snapshot := old.log.Segments().FirstIndex() > 2; snapshot != (deleted > 0) || meter.onLoop[l.n] > 0 {
			t.Errorf("log start %d: snapshot = %v, %d bytes read on the loop goroutine", deleted, snapshot, meter.onLoop[l.n])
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
	c.lose = func(p packet) bool { return carriesEntriesTo(p, full) }
	meter.watch(l)
	l.storeBatches(count, size)
	c.advance(time.Minute)
	if read := meter.bytes[l.n]; read > count*size*5/4 {
		t.Errorf("%d bytes read for a follower that needs %d", read, count*size)
	}
	c.lose = nil
	c.until("the follower to catch up", func() bool { return full.hasAllOf(l) })
}

// A voter without the first records would count as a whole copy, and could later supply a rebuild.
func TestVoterGetsNoSnapshotAfterLogStart(t *testing.T) {
	setSegmentBytes(t, 4<<10)
	c := newCluster(t, 203, nil)
	l := c.leader()
	_, back := c.others(l)
	back.kill(true)
	l.storeBatches(60, 300)
	l.full.Store(true) // the leader keeps no segment for the follower
	l.deleteBefore(30)
	l.full.Store(false)
	c.advance(2 * time.Second)
	l = c.leader()
	l.corruptOldestSnapshot()
	back.start()
	c.until("the follower to catch up", func() bool { return back.hasAllOf(l) })
	if first := back.log.Segments().FirstOffset(); first > 30 {
		t.Fatalf("follower has records from offset %d, but the log starts at 30", first)
	}
}

func (n *clusterNode) corruptOldestSnapshot() {
	file, err := n.fs.Open(fmt.Sprintf("data/groups/7/%020d.base", n.log.Segments().FirstIndex()))
	must(n.c.t, err)
	_, err = file.WriteAt([]byte("corrupt"), 60)
	must(n.c.t, errors.Join(err, file.Close()))
}
