package raftgroup_test

import (
	"bytes"
	"errors"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/testutil/steptest"
)

// largeBatch is a batch of producer 1. Eight of them fill a segment.
func largeBatch(sequence int) []byte {
	return batchOf(1, 0, batch.Sequence(sequence), 1, bytes.Repeat([]byte{'x'}, 8000))
}

// startInSync returns the leader and the followers of a cluster with a full ISR and stored batches.
func startInSync(c *cluster, batches int) (l, a, b *clusterNode) {
	l = c.leader()
	c.Until("a full ISR", func() bool { return len(l.p.Status().InSync) == 3 })
	for i := range batches {
		l.stored(largeBatch(i))
	}
	c.Advance(300 * time.Millisecond)
	a, b = c.others(l)
	return l, a, b
}

// commitLogStart advances the log start offset and waits until the leader has applied that.
func (n *clusterNode) commitLogStart(offset batch.Offset) {
	n.c.T.Helper()
	n.deleteBefore(offset)
	n.c.Until("the log start offset", func() bool { return n.p.Status().LogStart == offset })
}

// isSpaceNote reports whether p carries a note about a full disk.
func isSpaceNote(p steptest.Packet) bool {
	return p.Message.GetType() == pb.MsgAppResp && len(p.Message.GetContext()) > 0
}

// A full follower writes no batch, leaves the ISR, and is not sent the same batches repeatedly.
func TestFullFollowerTakesNoBatches(t *testing.T) {
	c := newCluster(t, 1)
	l, full, _ := startInSync(c, 3)
	full.full = true
	sent := 0
	c.Lose = func(p steptest.Packet) bool {
		if p.To == full.ID {
			sent += len(p.Message.GetEntries())
		}
		return false
	}
	for i := range 20 {
		l.stored(largeBatch(3 + i))
		c.Advance(500 * time.Millisecond)
	}
	if next := full.Log.Segments().NextOffset(); next != 3 {
		t.Errorf("the full follower's log ends at offset %d, want 3", next)
	}
	if isr := l.p.Status().InSync; len(isr) != 2 || slices.Contains(isr, full.ReplicaID()) {
		t.Errorf("ISR = %x, want the two replicas with space", isr)
	}
	if sent > 3 {
		t.Errorf("%d entries were sent to the full follower, want only those before it has reported", sent)
	}
}

// The log start offset lies inside the full follower's log. It deletes the segments below it and
// keeps the rest, also across a restart.
func TestFullFollowerDeletesBelowCommittedLogStart(t *testing.T) {
	c := newCluster(t, 2)
	l, full, _ := startInSync(c, 30)
	full.full = true
	l.stored(largeBatch(30))
	l.commitLogStart(20)
	c.Until("deleted segments", func() bool { return full.Log.Segments().FirstOffset() == 16 })
	full.Kill(true)
	full.Start()
	if s := full.Log.Segments(); s.FirstOffset() != 16 || s.NextOffset() != 30 {
		t.Fatalf("log after a restart = offsets %d to %d, want 16 to 30", s.FirstOffset(), s.NextOffset())
	}
	// The leader keeps the segment with the follower's end, so no snapshot frees it.
	l.commitLogStart(30)
	c.Until("an empty log", func() bool { return full.Log.Segments().FirstOffset() == 30 })
	full.Kill(true)
	full.Start()
}

// Batches that were accepted before the leader knew of the full disks commit, and later ones are
// rejected.
func TestFullFollowersTakeWhatCannotCommitOtherwise(t *testing.T) {
	for name, test := range map[string]struct {
		minInSync int
		fault     func(a, b *clusterNode)
		want      error
	}{
		"two full":              {1, func(a, b *clusterNode) { a.full = true; b.full = true }, partition.ErrDiskFull},
		"full and down":         {1, func(a, b *clusterNode) { a.full = true; b.Kill(true) }, partition.ErrDiskFull},
		"min.insync.replicas=3": {3, func(a, _ *clusterNode) { a.full = true }, partition.ErrNotEnoughReplicas},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 3, minInSync(test.minInSync))
			l, a, b := startInSync(c, 1)
			test.fault(a, b)
			l.stored(largeBatch(1))
			if ack := l.produce(largeBatch(2)); !errors.Is(ack.Err, test.want) {
				t.Fatalf("next batch: %v, want %v", ack.Err, test.want)
			}
			l.commitLogStart(2)
			a.full = false
			c.Advance(time.Second)
			l.stored(largeBatch(2))
		})
	}
}

// The replica with space has a stalled disk, so the deletion needs the full one to catch up.
func TestFullFollowerReplacesStalledOne(t *testing.T) {
	c := newCluster(t, 4)
	l, full, other := startInSync(c, 1)
	full.full = true
	l.stored(largeBatch(1))
	other.Frozen = true
	l.commitLogStart(2)
}

// Full followers take a batch only once a note says that the leader needs it.
func TestFullFollowersCommitAfterLostNotes(t *testing.T) {
	c := newCluster(t, 5)
	l, a, b := startInSync(c, 1)
	c.Lose = isSpaceNote
	a.full = true
	b.full = true
	waiting := l.submit(largeBatch(1), -1)
	c.Advance(4 * time.Second)
	if waiting.ended() {
		t.Fatalf("without notes: response = %+v, want none", waiting.ack)
	}
	c.Lose = nil
	c.Until("a response", waiting.ended)
	must(t, waiting.ack.Err)
	c.leader().commitLogStart(2)
}

// A new leader sends notes before it is ready, since its first entry follows a refused batch.
func TestNewLeaderBecomesReadyWithFullFollower(t *testing.T) {
	c := newCluster(t, 6)
	l, full, _ := startInSync(c, 1)
	full.full = true
	l.stored(largeBatch(1))
	l.Kill(true)
	c.leader().commitLogStart(2)
}

// A full follower misses the membership changes after the batch that it has refused. It must still
// take the notes of a leader that has joined since.
func TestFullFollowerHelpsLeaderThatItDoesNotKnow(t *testing.T) {
	m := newMover(t, 3)
	l, full, _ := startInSync(m.cluster, 0)
	full.full = true
	m.fill(1)
	m.want(slices.Sorted(slices.Values([]int{l.ID, full.ID, 4}))...)
	m.turnsUntil("the target membership", m.reached)
	joined := m.node(4)
	if voters := full.p.Membership().Voters; slices.Contains(voters, joined.ReplicaID()) {
		t.Fatalf("the full follower's voters = %x, want those before the move", voters)
	}
	l.Kill(true)
	m.Until("a ready leader", func() bool { return joined.p.Status().Ready })
	joined.commitLogStart(1)
}
