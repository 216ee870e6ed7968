package partition

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// largeBatch is a batch of producer 1. Eight of them fill a segment.
func largeBatch(sequence int) []byte {
	return batchOf(1, 0, batch.Sequence(sequence), 1, bytes.Repeat([]byte{'x'}, 8000))
}

// startInSync returns the leader and the followers of a cluster with a full ISR and stored batches.
func startInSync(c *cluster, batches int) (l, a, b *clusterNode) {
	l = c.leader()
	c.until("a full ISR", func() bool { return len(l.p.Status().InSync) == 3 })
	for i := range batches {
		l.stored(largeBatch(i))
	}
	c.advance(300 * time.Millisecond)
	a, b = c.others(l)
	return l, a, b
}

// commitLogStart advances the log start offset and waits until the leader has applied that.
func (n *clusterNode) commitLogStart(offset batch.Offset) {
	n.c.t.Helper()
	n.deleteBefore(offset)
	n.c.until("the log start offset", func() bool { return n.p.Status().LogStart == offset })
}

// isSpaceNote reports whether p carries a note about a full disk.
func isSpaceNote(p packet) bool { return p.m.GetType() == pb.MsgAppResp && len(p.m.GetContext()) > 0 }

// A full follower writes no batch, leaves the ISR, and is not sent the same batches repeatedly.
func TestFullFollowerTakesNoBatches(t *testing.T) {
	c := newCluster(t, 1, nil)
	l, full, _ := startInSync(c, 3)
	full.full.Store(true)
	sent := 0
	c.lose = func(p packet) bool {
		if p.to == full.n {
			sent += len(p.m.GetEntries())
		}
		return false
	}
	for i := range 20 {
		l.stored(largeBatch(3 + i))
		c.advance(500 * time.Millisecond)
	}
	if next := full.log.Segments().NextOffset(); next != 3 {
		t.Errorf("the full follower's log ends at offset %d, want 3", next)
	}
	if isr := l.p.Status().InSync; len(isr) != 2 || slices.Contains(isr, replicaOf(full.n)) {
		t.Errorf("ISR = %x, want the two replicas with space", isr)
	}
	if sent > 3 {
		t.Errorf("%d entries were sent to the full follower, want only those before it has reported", sent)
	}
}

// The log start offset lies inside the full follower's log. It deletes the segments below it and
// keeps the rest, also across a restart.
func TestFullFollowerDeletesBelowCommittedLogStart(t *testing.T) {
	c := newCluster(t, 2, nil)
	l, full, _ := startInSync(c, 30)
	full.full.Store(true)
	l.stored(largeBatch(30))
	l.commitLogStart(20)
	c.until("deleted segments", func() bool { return full.log.Segments().FirstOffset() == 16 })
	full.kill(true)
	full.start()
	if s := full.log.Segments(); s.FirstOffset() != 16 || s.NextOffset() != 30 {
		t.Fatalf("log after a restart = offsets %d to %d, want 16 to 30", s.FirstOffset(), s.NextOffset())
	}
	// The leader keeps the segment with the follower's end, so no snapshot frees it.
	l.commitLogStart(30)
	c.until("an empty log", func() bool { return full.log.Segments().FirstOffset() == 30 })
	full.kill(true)
	full.start()
}

// Batches that were accepted before the leader knew of the full disks commit, and later ones are
// rejected.
func TestFullFollowersTakeWhatCannotCommitOtherwise(t *testing.T) {
	for name, test := range map[string]struct {
		minInSync int
		fault     func(a, b *clusterNode)
		want      error
	}{
		"two full":              {1, func(a, b *clusterNode) { a.full.Store(true); b.full.Store(true) }, ErrDiskFull},
		"full and down":         {1, func(a, b *clusterNode) { a.full.Store(true); b.kill(true) }, ErrDiskFull},
		"min.insync.replicas=3": {3, func(a, _ *clusterNode) { a.full.Store(true) }, ErrNotEnoughReplicas},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 3, func(c *cluster) { c.minInSync = test.minInSync })
			l, a, b := startInSync(c, 1)
			test.fault(a, b)
			l.stored(largeBatch(1))
			if ack := l.produce(largeBatch(2)); !errors.Is(ack.Err, test.want) {
				t.Fatalf("next batch: %v, want %v", ack.Err, test.want)
			}
			l.commitLogStart(2)
			a.full.Store(false)
			c.advance(time.Second)
			l.stored(largeBatch(2))
		})
	}
}

// The replica with space has a stalled disk, so the deletion needs the full one to catch up.
func TestFullFollowerReplacesStalledOne(t *testing.T) {
	c := newCluster(t, 4, nil)
	l, full, other := startInSync(c, 1)
	full.full.Store(true)
	l.stored(largeBatch(1))
	other.frozen = true
	l.commitLogStart(2)
}

// Full followers take a batch only once a note says that the leader needs it.
func TestFullFollowersCommitAfterLostNotes(t *testing.T) {
	c := newCluster(t, 5, nil)
	l, a, b := startInSync(c, 1)
	c.lose = isSpaceNote
	a.full.Store(true)
	b.full.Store(true)
	waiting := l.submit(largeBatch(1), -1)
	c.advance(4 * time.Second)
	if waiting.ended() {
		t.Fatalf("without notes: response = %+v, want none", waiting.ack)
	}
	c.lose = nil
	c.until("a response", waiting.ended)
	must(t, waiting.ack.Err)
	c.leader().commitLogStart(2)
}

// A new leader sends notes before it is ready, since its first entry follows a refused batch.
func TestNewLeaderBecomesReadyWithFullFollower(t *testing.T) {
	c := newCluster(t, 6, nil)
	l, full, _ := startInSync(c, 1)
	full.full.Store(true)
	l.stored(largeBatch(1))
	l.kill(true)
	c.leader().commitLogStart(2)
}

// A full follower misses the membership changes after the batch that it has refused. It must still
// take the notes of a leader that has joined since.
func TestFullFollowerHelpsLeaderThatItDoesNotKnow(t *testing.T) {
	m := newMover(t, 3, nil)
	l, full, _ := startInSync(m.cluster, 0)
	full.full.Store(true)
	m.fill(1)
	m.want(slices.Sorted(slices.Values([]int{l.n, full.n, 4}))...)
	m.turnsUntil("the target membership", m.reached)
	joined := m.node(4)
	if voters := full.p.Membership().Voters; slices.Contains(voters, joined.id()) {
		t.Fatalf("the full follower's voters = %x, want those before the move", voters)
	}
	l.kill(true)
	m.until("a ready leader", func() bool { return joined.p.Status().Ready })
	joined.commitLogStart(1)
}
