package raftgroup

import (
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// coming is a base snapshot that the writer installs in place of the log.
type incomingSnapshot struct {
	base   raftlog.Snapshot
	parsed any
	// behind are the entries that follow it and were staged meanwhile: the ring takes them when it stands at the base.
	following [][]*pb.Entry
}

// announced takes note of a snapshot that goes to the writer. All that is not applied of the log is gone with it, as far
// as those who wait can know.
func (c *Core) beginInstall(s *pb.Snapshot) {
	b, err := c.decodeSnapshot(s)
	invariant.Check(err == nil, "a snapshot that was good when it came: %v", err)
	parsed, err := c.sm.ParseSnapshot(b.Body)
	invariant.Check(err == nil, "a snapshot that was good when it came: %v", err)
	invariant.Check(b.Index > c.applied, "snapshot of entry %d, applied is %d", b.Index, c.applied)
	c.sm.Truncate(0)
	c.incoming = &incomingSnapshot{base: b, parsed: parsed}
	c.lastIndex, c.stagedLast = b.Index, b.Index
}

// installed makes the snapshot the state: the writer has put it in place of the log. An older one than the newest that is
// coming is passed over.
func (c *Core) finishInstall(now time.Time, s *pb.Snapshot) {
	incoming := c.incoming
	if incoming == nil || incoming.base.Index != seglog.Index(s.GetMetadata().GetIndex()) {
		return
	}
	c.incoming = nil
	b := incoming.base
	c.log.Restored(b)
	c.log.ReleaseSnapshotBody()
	for _, entries := range incoming.following {
		c.log.Staged(entries)
	}
	c.applied, c.appliedTerm = b.Index, b.Term
	c.voters = b.Members.Voters
	c.followers.setVoters(c.voters)
	for len(c.boundaries) > 0 && c.boundaries[0] <= b.Index+1 {
		c.boundaries = c.boundaries[1:]
	}
	c.pendingSnapshots.reset(b)
	c.rolling = 0
	c.sweepRequested = true
	c.sm.Restore(now, b, incoming.parsed)
}
