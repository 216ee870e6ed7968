package raftgroup

import (
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	// claimPause is how long a follower takes nothing after Config.ClaimSpace has failed.
	claimPause = 5 * time.Second
	// snapshotSlack is how much larger than the log a snapshot may be without taking more space: it
	// also replaces the log's own snapshot, which takes a block at least.
	snapshotSlack = 4 << 10
)

// fullFollower is the state of a follower with a full disk, within one term.
type fullFollower struct {
	reported bool      // this follower's last note said that the disk is full
	note     spaceNote // the leader's latest
	answered bool      // note is set

	refused    raftid.Index // the entry that was refused last, or 0
	claimAfter time.Time    // see claimPause

	reclaimDue bool // a note has arrived since the last turn
	attempts   int  // notes with the same log start offset that found obsolete segments
}

// tickFullFollower reports a full disk periodically, and a refusal or a recovery at once. The Raft
// groups take turns.
func (c *Core) tickFullFollower() {
	f := &c.space.follower
	due := (c.space.ticks+uint(c.group()))%noteTicks == 0
	reported := f.reported
	if c.leader == 0 || !due && !reported && f.refused == 0 {
		return
	}
	switch {
	case !c.diskFull():
		*f = fullFollower{}
		if reported {
			c.sendSpaceNote(uint64(c.leader), spaceNote{})
		}
	case !reported:
		f.reported = true
		fallthrough
	case due:
		c.sendSpaceNote(uint64(c.leader), spaceNote{full: true})
	}
}

func (c *Core) receiveLeaderNote(note spaceNote) {
	f := &c.space.follower
	if !f.reported {
		return // the disk has recovered
	}
	if note.logStart != f.note.logStart {
		f.attempts = 0
	}
	f.note, f.answered, f.reclaimDue = note, true, true
}

// needs reports whether the leader needs this follower to take an entry despite its full disk.
func (f *fullFollower) needs(now time.Time, index raftid.Index) bool {
	return index <= f.note.needed && !now.Before(f.claimAfter)
}

// mayTake reports whether a full follower takes bytes for the entry or snapshot at index.
func (c *Core) mayTake(now time.Time, index raftid.Index, bytes int) bool {
	f := &c.space.follower
	switch {
	case !f.needs(now, index):
		return false
	case c.space.claim == nil || c.space.claim(bytes):
		return true
	}
	f.claimAfter = now.Add(claimPause)
	return false
}

// admitAppend cuts a MsgApp before the first new batch that this follower has no space for. To Raft
// that is a shorter message, so the follower acknowledges what it has and learns the commit index.
// Keys and duplicates frames count as batches. A keys frame is cut together with its batch: as the
// last entry it would delay the roll that lets this follower delete its active segment.
//
// Until the leader has sent a note, the messages that continue after a refused entry are dropped
// without a response. A rejection would make the leader send the entry again and again; without
// one, it stops when its window of messages in flight is full.
func (c *Core) admitAppend(now time.Time, m *pb.Message) bool {
	f, full := &c.space.follower, c.diskFull()
	afterRefused := full && f.refused > c.lastIndex && raftid.Index(m.GetIndex()) >= f.refused
	if afterRefused && m.GetTerm() == uint64(c.term) {
		m.Entries = nil
		return f.answered
	}
	for i, e := range m.GetEntries() {
		index, data := raftid.Index(e.GetIndex()), e.GetData()
		frame, _ := raftlog.DecodeCommand(data)
		if !raftlog.TakesSpace(raftlog.KindOf(e), frame.Payload) || index <= c.lastIndex {
			continue
		}
		if !full {
			full = c.space.spend != nil && c.space.spend(len(data)) && c.diskFull()
		} else if !c.mayTake(now, index, len(data)) {
			if i > 0 && index-1 > c.lastIndex && raftlog.KindOf(m.GetEntries()[i-1]) == seglog.KindKeys {
				i, index = i-1, index-1
			}
			f.refused, m.Entries = index, m.GetEntries()[:i]
			return true
		}
		f.refused = 0
	}
	return true
}

// admitSnapshot reports whether this full follower takes a snapshot. It does if the install frees
// space.
func (c *Core) admitSnapshot(now time.Time, m *pb.Message) bool {
	size, replaced := len(m.GetSnapshot().GetData()), int64(snapshotSlack)
	for _, s := range c.log.Segments().Segments() {
		replaced += s.Bytes
	}
	return int64(size) <= replaced || c.mayTake(now, raftid.Index(m.GetSnapshot().GetMetadata().GetIndex()), size)
}

const (
	// shedAttempts is the number of notes after which a follower that still has obsolete segments
	// assumes that it lacks the space to delete them.
	shedAttempts = 2
	// After eagerAttempts, deletion is retried only at every lateAttemptInterval'th note.
	eagerAttempts       = 5
	lateAttemptInterval = 10
)

// startReclaim has a full follower delete its segments below the log start offset in the leader's
// note. The active segment is rolled if all its records are obsolete and all its entries applied.
func (l *Loop[S]) startReclaim() {
	c, f := l.core, &l.core.space.follower
	if !f.reclaimDue {
		return
	}
	f.reclaimDue = false
	segments := c.log.Segments().Segments()
	// shedBefore ends the obsolete segments whose index files Raft does not read: those that are
	// applied, and the active one.
	var shedBefore raftid.Index
	m := c.log.Prefix().Manifest()
	obsolete, applied := len(m.Files) > 0 && m.Files[0].Next <= f.note.logStart, true
	for i, s := range segments {
		if s.NextOffset > f.note.logStart {
			break
		}
		hasRecords, active := s.NextOffset > s.FirstOffset, i == len(segments)-1
		obsolete = obsolete || hasRecords
		applied = applied && (active || segments[i+1].First <= c.applied+1)
		if applied && hasRecords {
			shedBefore = s.First + 1
		}
		if active && hasRecords && c.applied == c.lastIndex {
			c.RequestRoll()
		}
	}
	if !obsolete {
		return
	}
	f.attempts++
	if f.attempts <= shedAttempts {
		shedBefore = 0
	}
	if f.attempts <= eagerAttempts || f.attempts%lateAttemptInterval == 0 {
		l.snapshots.reclaim(f.note.logStart, shedBefore)
	}
}
