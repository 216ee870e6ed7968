package raftgroup

import (
	"encoding/binary"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// space is the state of a replica's exchange about full disks.
//
// Records are deleted by a log entry. A follower with a full disk cannot store the batches before
// that entry, so through Raft alone it would never learn that it may free space. It therefore
// exchanges notes with its leader, outside the log.
//
// Suppose that A leads and C's disk fills up. C tells A so once a second, and refuses batches
// before Raft sees them (space_follower.go). A removes C from the ISR, commits with B, and responds
// with its log start offset (space_leader.go). Below that offset, C deletes the applied segments
// that a durable snapshot replaces. If B fails too, A accepts no more batches, and its note asks C
// to take the entries that A has accepted already.
type space struct {
	term     batch.Term // of follower and peers
	follower fullFollower
	peers    []fullPeer // a leader's followers that report a full disk
	// majorityFull is set on a leader that cannot commit without one of peers.
	majorityFull bool
	progress     map[uint64]voterProgress // by voter; kept only while there are peers

	claim     func(bytes int) bool // Config.ClaimSpace
	spend     func(bytes int) bool // Config.SpendSpace
	admitPart func(bytes int) bool // Config.AdmitPart
	ticks     uint
}

const (
	// noteTicks is the interval between a full follower's notes.
	noteTicks = 10
	// noteTimeout is how long a note is valid.
	noteTimeout = 3 * time.Second
)

// spaceNote is what a full follower and its leader tell each other. It travels in the context of a
// MsgAppResp that rejects index 0, which Raft never sends.
type spaceNote struct {
	// full is from the follower. The first note after its disk has recovered clears it.
	full bool
	// logStart is from the leader, and is committed.
	logStart batch.Offset
	// needed is from the leader: accepted entries up to it wait for this follower.
	needed raftid.Index
}

// An encoded note is noteMagic, full as a byte, logStart and needed. Further bytes are ignored.
const (
	noteMagic = "disk"
	noteBytes = len(noteMagic) + 1 + 8 + 8
)

func (c *Core) sendSpaceNote(to uint64, n spaceNote) {
	b := append([]byte(noteMagic), 0)
	if n.full {
		b[len(noteMagic)] = 1
	}
	b = binary.BigEndian.AppendUint64(b, uint64(n.logStart))
	b = binary.BigEndian.AppendUint64(b, uint64(n.needed))
	c.out = append(c.out, &pb.Message{
		Type: pb.MsgAppResp.Enum(), From: new(uint64(c.id)), To: new(to), Term: new(uint64(c.term)),
		Reject: new(true), Context: b,
	})
}

// parseSpaceNote returns the note in m, if m is one.
func parseSpaceNote(m *pb.Message) (_ spaceNote, ok bool) {
	b := m.GetContext()
	if len(b) < noteBytes || m.GetType() != pb.MsgAppResp || !m.GetReject() || string(b[:len(noteMagic)]) != noteMagic {
		return spaceNote{}, false
	}
	b = b[len(noteMagic):]
	return spaceNote{
		full:     b[0] == 1,
		logStart: batch.Offset(binary.BigEndian.Uint64(b[1:])), needed: raftid.Index(binary.BigEndian.Uint64(b[9:])),
	}, true
}

// filterForSpace handles a valid message as far as full disks are concerned, and reports whether
// Raft is to see it. It may remove entries from the end of a MsgApp.
func (c *Core) filterForSpace(now time.Time, m *pb.Message) bool {
	c.syncSpaceTerm()

	// A note only has the form of a Raft message, so Raft never sees it.
	if note, ok := parseSpaceNote(m); ok {
		switch {
		case m.GetTerm() != uint64(c.term):
		case c.termStart > 0:
			c.receiveFollowerNote(now, m.GetFrom(), note)
		case m.GetFrom() == uint64(c.leader):
			c.receiveLeaderNote(note)
		}
		return false
	}

	writes := m.GetType() == pb.MsgApp || m.GetType() == pb.MsgSnap
	if !writes || m.GetTerm() < uint64(c.term) {
		return true
	}
	if m.GetType() == pb.MsgSnap {
		return !c.diskFull() || c.admitSnapshot(now, m)
	}
	return c.admitAppend(now, m)
}

func (c *Core) diskFull() bool { return c.conditions()&DiskFull != 0 }

// tickSpace sends the notes that are due.
func (c *Core) tickSpace(now time.Time) {
	c.syncSpaceTerm()
	c.space.ticks++
	if c.termStart > 0 {
		c.tickFullPeers(now)
	} else {
		c.tickFullFollower()
	}
}

// syncSpaceTerm forgets the notes of earlier terms.
func (c *Core) syncSpaceTerm() {
	if s := &c.space; s.term != c.term {
		s.term = c.term
		s.follower = fullFollower{}
		s.peers = nil
		s.majorityFull = false
	}
}
