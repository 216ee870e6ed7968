package sharefetch

import (
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// A node limits its share sessions, and the partitions in them. At either limit, the principal that
// holds the most loses a session to one that holds less. Its member then opens a new session, which
// is rejected until there is room.

const (
	// sessionsBytesMax limits the memory of all sessions, of which one may have half.
	sessionsBytesMax = 256 << 20
	// partitionBytes is about the memory for one partition of a session: here, at the partition's
	// leader, and in a response.
	partitionBytes = 768
	// absentMax limits the partitions that a session keeps although they do not exist.
	absentMax = 16
)

var (
	tooManySessions   = failure{errcode.ShareSessionLimitReached, sharedlimit.ShareSessions.Message()}
	tooManyPartitions = failure{errcode.ShareSessionLimitReached, sharedlimit.ShareSessionMemory.Message()}
)

// unlockAndReport releases t.mu, and then logs reached unless it is zero.
func (t *sessions) unlockAndReport(reached *sharedlimit.Event) {
	t.mu.Unlock()
	if *reached != (sharedlimit.Event{}) {
		t.report(*reached)
	}
}

// makePlace reports whether a principal may open a session, and sets reached at the limit. It evicts
// the largest holder's newest session, so that the members that have worked for longest go on.
func (t *sessions) makePlace(claimant security.Principal, reached *sharedlimit.Event) bool {
	if t.counts.Total() < t.countMax {
		return true
	}

	holder, must := t.counts.MustGiveWay(claimant)
	if !must {
		*reached = t.counts.Rejection(sharedlimit.ShareSessions, claimant)
		return false
	}
	*reached = t.counts.Eviction(sharedlimit.ShareSessions, claimant)
	t.evict(t.highest(holder, func(s *session) int64 { return int64(s.name.ID) }))
	return true
}

// highest returns the open session of a principal with the highest positive rank, or nil.
func (t *sessions) highest(holder security.Principal, rank func(*session) int64) (found *session) {
	var best int64
	for key, s := range t.byKey {
		if key.principal == holder && rank(s) > best {
			found = s
			best = rank(s)
		}
	}
	return found
}

// evict ends a session for another principal's sake. That principal cannot wait for the session's
// request to end, so the memory counts as free at once, and the request can claim no more.
func (t *sessions) evict(s *session) {
	s.holder.evicted.Store(true)
	t.charge(s, 0)
	t.end(s)
}

func (t *sessions) charge(s *session, room int64) {
	t.rooms.Add(s.key.principal, room-s.charged)
	s.charged = room
}

// partition returns a session's partition, which it adds if necessary. It returns nil if there is
// no memory for that. Only the session's request in flight may call it.
func (t *sessions) partition(s *session, id metadata.PartitionID) *partition {
	if p := s.partitions[id]; p != nil {
		return p
	}
	if len(s.partitions) == s.room && !t.grow(s) {
		return nil
	}

	p := &partition{id: id}
	s.partitions[id] = p
	return p
}

// grow gives a session room for one more partition, if necessary by evicting the largest session of
// the largest holder.
func (t *sessions) grow(s *session) bool {
	var reached sharedlimit.Event
	t.mu.Lock()
	defer t.unlockAndReport(&reached)

	claimant := s.key.principal
	switch {
	case s.holder.evicted.Load():
		return false
	case s.charged >= t.roomMax/2:
		reached = t.rooms.Rejection(sharedlimit.ShareSessionMemory, claimant)
		return false
	case t.rooms.Total() >= t.roomMax:
		var victim *session
		if holder, must := t.rooms.MustGiveWay(claimant); must {
			victim = t.highest(holder, func(other *session) int64 { return other.charged })
		}
		if victim == nil {
			reached = t.rooms.Rejection(sharedlimit.ShareSessionMemory, claimant)
			return false
		}
		reached = t.rooms.Eviction(sharedlimit.ShareSessionMemory, claimant)
		t.evict(victim)
	}

	s.room++
	t.charge(s, int64(s.room))
	return true
}

// shrink frees the room of a session that uses less than half of it.
func (s *session) shrink() {
	if 2*len(s.partitions) >= s.room {
		return
	}

	kept := make(map[metadata.PartitionID]*partition, len(s.partitions))
	maps.Copy(kept, s.partitions) // maps.Clone would keep the capacity
	s.partitions = kept
	s.fetched = slices.Clone(s.fetched)
	s.room = len(kept)
}

// dropAbsent stops fetching the partitions that do not exist, except for absentMax of them.
//
// A client names a partition only once in a session. So the session must keep one that is denied,
// because an ACL may allow it later, and one that only this node's metadata lacks. But a partition
// that is missing from confirmed metadata was deleted or made up, and will never have records. A few
// of those stay, so that their errors remind the client to update its metadata.
func (f *call) dropAbsent() {
	s := f.session
	if !s.unchecked {
		return
	}

	guard := f.c.Guard(f.c.Ctx)
	if len(s.absentFrom(guard.View)) > absentMax {
		guard.Confirm()
		if guard.Unconfirmed {
			return
		}

		absent := s.absentFrom(guard.View)
		for _, p := range absent[min(absentMax, len(absent)):] {
			f.include(p)
			p.fetched = false
		}
		s.dropForgotten()
	}
	s.unchecked = false
}

// absentFrom returns the fetched partitions that a view lacks.
func (s *session) absentFrom(view *metadata.View) (absent []*partition) {
	for _, p := range s.fetched {
		topic, found := view.ByID(p.id.Topic)
		if !found || p.id.Partition < 0 || int(p.id.Partition) >= len(topic.Partitions) {
			absent = append(absent, p)
		}
	}
	return absent
}
