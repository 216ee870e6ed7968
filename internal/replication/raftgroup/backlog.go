package raftgroup

import (
	"slices"
	"sync/atomic"

	pb "go.etcd.io/raft/v3/raftpb"
)

// smallAppendBytes is the largest append that a replica with no backlog always takes. Busy or hung
// Raft groups therefore delay neither the elections nor the small writes of the others.
const smallAppendBytes = 4 << 10

// BacklogBudget limits the appends that a node's followers have received and not yet written. It is
// safe for concurrent use.
//
// Raft limits only what is in flight to one replica. A node with a slow disk, which no commit waits
// for, would hold a window for each of its partitions. At the limit it drops appends instead, and
// their leaders send them again as catch-up. If a commit does wait for the node, producers slow
// down. The parts of snapshot files count as appends.
type BacklogBudget struct {
	// Limit is in bytes. An append of any size is taken while less is held.
	Limit int64
	held  atomic.Int64
}

// Held returns the bytes of all backlogs.
func (b *BacklogBudget) Held() int64 { return b.held.Load() }

// backlog is one replica's part of a BacklogBudget. Only admit may be called outside the loop.
type backlog struct {
	budget *BacklogBudget // nil means no limit
	held   atomic.Int64
	// stepped counts the appends of this turn, and writes those that wait for a flush.
	stepped int64
	writes  []backlogWrite
	parts   int64 // of snapshot files, until they are written
}

// backlogWrite holds bytes until the log writer delivers response.
type backlogWrite struct {
	response *pb.Message
	bytes    int64
}

// admit reports whether the replica takes a message of size bytes, and what it has charged for it.
func (b *backlog) admit(m *pb.Message, size int64) (charged int64, ok bool) {
	switch {
	case b.budget == nil || m.GetType() != pb.MsgApp || len(m.GetEntries()) == 0:
		return 0, true
	case b.budget.Held() >= b.budget.Limit && (size > smallAppendBytes || b.held.Load() > 0):
		return 0, false
	}
	b.add(size)
	return size, true
}

func (b *backlog) add(bytes int64) {
	if bytes != 0 {
		b.held.Add(bytes)
		b.budget.held.Add(bytes)
	}
}

// beginTurn takes over the charge of a turn's appends, and releases the writes that have ended.
func (b *backlog) beginTurn(charged int64, responses []*pb.Message) {
	b.stepped = charged

	// Responses arrive in the order of the writes.
	done := 0
	for _, r := range responses {
		if done < len(b.writes) && b.writes[done].response == r {
			b.add(-b.writes[done].bytes)
			done++
		}
	}
	b.writes = slices.Delete(b.writes, 0, done)
}

// store moves the turn's charge to a storage message, if that has entries. The log writer delivers
// the responses of such messages unchanged and in order.
func (b *backlog) store(m *pb.Message) {
	if b.stepped == 0 || len(m.GetEntries()) == 0 {
		return
	}

	for _, r := range m.GetResponses() {
		if r.GetType() == pb.MsgStorageAppendResp {
			b.writes = append(b.writes, backlogWrite{response: r, bytes: b.stepped})
			b.stepped = 0
		}
	}
}

// endTurn releases the appends that Raft did not store, apart from the bytes of file parts that are
// not written yet.
func (b *backlog) endTurn(offline bool, parts int64) {
	if offline || b.budget == nil {
		parts = 0
	}
	b.add(parts - b.parts - b.stepped)
	b.stepped = 0
	b.parts = parts

	// The writes of an offline replica may never end.
	if offline {
		for _, w := range b.writes {
			b.add(-w.bytes)
		}
		b.writes = nil
	}
}

// urgent reports whether the end of a flush must wake the loop, so that it releases memory.
func (b *backlog) urgent() bool { return len(b.writes) > 0 && b.budget.Held() > b.budget.Limit/4 }
