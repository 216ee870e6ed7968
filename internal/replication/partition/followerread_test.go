package partition

import (
	"errors"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// Followers with readers learn of a commit without waiting for a heartbeat, and serve nothing
// uncommitted.
func TestFollowerReadsCommittedRecordsAtOnce(t *testing.T) {
	c := newCluster(t, 220, nil)
	l := c.leader()
	c.Advance(time.Second)
	a, b := c.others(l)
	for _, f := range []*clusterNode{a, b} {
		_, err := f.p.Read(nil, 0, 0, true)
		must(t, err)
	}
	for n := range batch.Sequence(3) {
		l.submit(next(7, n), -1)
		c.Run()
		for _, f := range []*clusterNode{a, b} {
			if read, err := f.p.Read(nil, batch.Offset(n), 0, true); err != nil || len(read) == 0 {
				t.Fatalf("node %d: read at %d = %d bytes, %v; status = %+v", f.ID, n, len(read), err, f.p.Status())
			}
		}
	}
	l.Frozen, b.Frozen = true, true
	l.submit(next(7, 3), -1)
	c.Run()
	read, err := a.p.Read(nil, 3, 0, true)
	if s := a.p.Status(); err != nil || len(read) > 0 || s.HighWatermark != 3 || s.LogEnd != 4 {
		t.Fatalf("uncommitted read = %d bytes, %v; status = %+v", len(read), err, s)
	}
	if _, err := a.p.Read(nil, 4, 0, true); !errors.Is(err, raftgroup.ErrNotLeader) {
		t.Fatalf("read above the high watermark: %v, want ErrNotLeader", err)
	}
	l.Frozen, b.Frozen = false, false
}

// A follower that is cut off stops serving, and the leader stops naming it long before it leaves
// the ISR.
func TestPartitionedFollowerIsNotCurrent(t *testing.T) {
	c := newCluster(t, 221, nil)
	l := c.leader()
	c.Advance(time.Second)
	a, _ := c.others(l)
	if s := l.p.Status(); s.Current != 0b111 || !a.p.Status().Following {
		t.Fatalf("leader = %+v, follower = %+v; want three current replicas", s, a.p.Status())
	}
	a.Isolate(true)
	c.Advance(3 * time.Second)
	if s := l.p.Status(); len(s.InSync) != 3 || s.Current != 0b111&^(1<<(a.ID-1)) || a.p.Status().Following {
		t.Fatalf("leader = %+v, follower = %+v; want node %d in sync but not current", s, a.p.Status(), a.ID)
	}
	a.Isolate(false)
}
