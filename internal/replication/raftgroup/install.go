package raftgroup

import (
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// incomingSnapshot is a snapshot that the log writer is installing in place of the log.
type incomingSnapshot struct {
	snapshot raftlog.Snapshot
	parsed   any
	// following holds the entries staged in the meantime. The log takes them after the install.
	following [][]*pb.Entry
}

// beginInstall records a snapshot that is handed to the log writer. To their waiters, all unapplied
// entries count as truncated.
func (c *Core) beginInstall(s *pb.Snapshot) {
	b, err := c.decodeSnapshot(s)
	invariant.Check(err == nil, "validated snapshot is invalid: %v", err)
	parsed, err := c.sm.ParseSnapshot(b)
	invariant.Check(err == nil, "validated snapshot is invalid: %v", err)
	invariant.Check(b.Index > c.applied, "snapshot at index %d is not after applied index %d", b.Index, c.applied)
	c.sm.Truncate(0)
	c.incoming = &incomingSnapshot{snapshot: b, parsed: parsed}
	c.lastIndex, c.stagedLast = b.Index, b.Index
}

// finishInstall restores the state machine once the writer has replaced the log with s. It ignores
// a snapshot that a newer one has superseded.
func (c *Core) finishInstall(now time.Time, s *pb.Snapshot) {
	incoming := c.incoming
	if incoming == nil || incoming.snapshot.Index != seglog.Index(s.GetMetadata().GetIndex()) {
		return
	}
	c.incoming = nil
	b := incoming.snapshot
	c.log.Restored(b)
	c.log.ReleaseSnapshotBody()
	for _, entries := range incoming.following {
		c.log.Staged(entries)
	}
	c.applied, c.appliedTerm = b.Index, b.Term
	c.setMembers(b.Members, b.Index)
	for len(c.boundaries) > 0 && c.boundaries[0] <= b.Index+1 {
		c.boundaries = c.boundaries[1:]
	}
	c.pendingSnapshots.reset(b)
	c.rolling = 0
	c.sweepRequested = true
	c.sm.Restore(now, b, incoming.parsed)
}
