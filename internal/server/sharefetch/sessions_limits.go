package sharefetch

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// A node limits its share sessions, and the partitions in them. At either limit, the principal that
// holds the most loses a session to one that holds little. Its member then opens a new session, which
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

	holder, must := t.counts.MustGiveWay(claimant, t.countMax)
	if !must {
		*reached = t.counts.Rejection(sharedlimit.ShareSessions, claimant)
		return false
	}
	*reached = t.counts.Eviction(sharedlimit.ShareSessions, claimant, holder)
	t.evict(slices.MinFunc(t.heldBy(holder), newestFirst))
	return true
}

// heldBy returns the open sessions of a principal.
func (t *sessions) heldBy(holder security.Principal) (held []*session) {
	for key, s := range t.byKey {
		if key.principal == holder {
			held = append(held, s)
		}
	}
	return held
}

func newestFirst(a, b *session) int { return cmp.Compare(b.name.ID, a.name.ID) }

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
// no memory for all partitions that the request has named. Only the session's request in flight may
// call it.
func (t *sessions) partition(s *session, id metadata.PartitionID, named iter.Seq[metadata.PartitionID]) *partition {
	if p := s.partitions[id]; p != nil {
		return p
	}
	if len(s.partitions) == s.room && !t.grow(s, s.countNew(named, t.roomMax/2)) {
		return nil
	}

	p := &partition{id: id}
	s.partitions[id] = p
	return p
}

// countNew returns how many of the named partitions the session lacks. It stops above limit.
func (s *session) countNew(named iter.Seq[metadata.PartitionID], limit int64) int64 {
	lacking := make(map[metadata.PartitionID]struct{})
	for id := range named {
		if s.partitions[id] == nil {
			lacking[id] = struct{}{}
		}
		if int64(len(lacking)) > limit {
			break
		}
	}
	return int64(len(lacking))
}

// grow gives a session room for more partitions, or for none of them. No session is thus evicted
// for a request that then fails.
func (t *sessions) grow(s *session, more int64) bool {
	var reached sharedlimit.Event
	t.mu.Lock()
	defer t.unlockAndReport(&reached)

	claimant := s.key.principal
	switch {
	case s.holder.evicted.Load():
		return false
	case s.charged+more > t.roomMax/2:
		// The session is too large by itself, so the log must blame no other holder.
		var alone sharedlimit.Ledger[security.Principal]
		alone.Add(claimant, s.charged+more)
		reached = alone.Rejection(sharedlimit.ShareSessionMemory, claimant)
		return false
	case t.rooms.Total()+more > t.roomMax:
		victims := t.victims(claimant, more)
		if len(victims) == 0 {
			// The session ends because of what others hold.
			s.holder.evicted.Store(true)
			reached = t.rooms.Rejection(sharedlimit.ShareSessionMemory, claimant)
			return false
		}

		reached = t.rooms.Eviction(sharedlimit.ShareSessionMemory, claimant, victims[0].key.principal)
		for _, victim := range victims {
			t.evict(victim)
		}
	}

	s.room += int(more)
	t.charge(s, int64(s.room))
	return true
}

// victims returns the sessions of the largest holder that must end so that claimant has room for
// more partitions, or none if that holder need not give way. It takes the largest sessions first.
func (t *sessions) victims(claimant security.Principal, more int64) []*session {
	holder, must := t.rooms.MustGiveWay(claimant, t.roomMax)
	if !must {
		return nil
	}

	held := t.heldBy(holder)
	slices.SortFunc(held, func(a, b *session) int { return cmp.Or(cmp.Compare(b.charged, a.charged), newestFirst(a, b)) })
	var freed int64
	n := 0
	for ; t.rooms.Total()-freed+more > t.roomMax; n++ {
		if n == len(held) {
			return nil
		}
		freed += held[n].charged
	}

	// Whole sessions end, so the holder may be left with less than the claimant. That is allowed only
	// if a large holder loses to one that stays small, or the two could evict each other in turn. A
	// claimant that does not stay small may end only one session.
	had := t.rooms.Held(holder)
	claimed := t.rooms.Held(claimant) + more
	staysLarger := had-freed >= claimed
	allowed := staysLarger && n == 1
	if sharedlimit.IsSmall(claimed, t.roomMax) {
		allowed = staysLarger || !sharedlimit.IsSmall(had, t.roomMax)
	}
	if !allowed {
		return nil
	}
	return held[:n]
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
