package raftgroup

import (
	"cmp"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// A leader whose disk hangs, or whose link drops large packets, still sends heartbeats, so Raft
// never replaces it. A fixed time limit on commits would not do either: when all disks are slow, it
// would only add elections. So the leader compares itself with its followers, which report their
// disk delay and whether they are idle in each heartbeat response.
//
// Suppose that the leader's flush has been blocked for a second, and a follower has stored the
// entry already. If both followers flush within a tick, the leader resigns. If they need 600 ms, it
// waits until it has been blocked for 3 s (slowerThan). It first tries a leadership transfer, and
// goes silent if that fails. All of this only drops messages and starts elections, so a wrong
// judgment cannot lose a committed entry.

// Stall is the reason why a leader makes no commit progress although the other replicas could.
type Stall uint8

const (
	// DiskStall means that the leader's disk is hung, or much slower than those of its followers.
	DiskStall Stall = iota
	// LinkStall means that the followers get the leader's heartbeats but not its entries.
	LinkStall
	// Stalls is the number of reasons.
	Stalls
)

// String returns the reason as it is logged.
func (s Stall) String() string { return [Stalls]string{"disk stalled", "entries not delivered"}[s] }

// StallObserver is a Host that counts resignations.
type StallObserver interface {
	// Resigned is called when the replica gives up leadership because of a Stall. It must not
	// block.
	Resigned(Stall)
}

const (
	// A disk is slow compared to another if a flush takes stallTicks plus slowFactor times as long.
	// The factor covers disks that are all slow, but not equally so in every flush.
	stallTicks = electionTicks
	slowFactor = 4
	// starvationTicks is how long a follower must be idle while it lacks entries to count as
	// starved.
	starvationTicks = 3 * electionTicks
	// maxToleranceShift limits how much longer a leader tolerates a stall if it was elected while
	// it yielded.
	maxToleranceShift = 2
)

// slowerThan reports whether a disk delay is far above another replica's. One tick of other does
// not count: the fastest flush measures that much if a tick happens to fall within it.
func slowerThan(delay, other raftlog.Ticks) bool {
	return delay >= stallTicks+slowFactor*max(other-1, 0)
}

// resignation is a leader's evidence that it commits nothing while a majority without it could, and
// the progress of giving up leadership. It is empty on other replicas.
type resignation struct {
	followers []followerHealth
	// started is when the leader resigned, and transferee the target of its transfer, or 0.
	started    time.Time
	transferee uint64
	silent     bool // the leader sends no heartbeats or appends until it has stepped down
}

// followerHealth is what a leader knows about why a follower does or does not make progress.
type followerHealth struct {
	id             uint64
	report         report
	reportValidFor int          // ticks; 0 if the follower does not respond to heartbeats
	match          raftid.Index // at the last tick
	// starvedFor rises in each tick in which the follower lacks entries and is idle, and falls
	// while it is busy. It is not reset then, because each new connection carries a few bytes
	// before it stalls too.
	starvedFor raftlog.Ticks
}

// setVoters sets the followers. Those that remain keep their evidence.
func (r *resignation) setVoters(leader raftid.Replica, voters []uint64) {
	var followers []followerHealth
	for _, id := range voters {
		if id != uint64(leader) {
			followers = append(followers, *cmp.Or(r.follower(id), &followerHealth{id: id}))
		}
	}
	r.followers = followers
}

// follower returns the entry of a follower, or nil.
func (r *resignation) follower(id uint64) *followerHealth {
	for i := range r.followers {
		if r.followers[i].id == id {
			return &r.followers[i]
		}
	}
	return nil
}

// tick updates the evidence from the follower's progress.
func (f *followerHealth) tick(progress *peerProgress, lastIndex raftid.Index, awaitsReads bool) {
	f.reportValidFor--
	if f.reportValidFor < 0 || progress.Down {
		f.reportValidFor = 0
	}
	switch {
	case progress.match > f.match || progress.match >= lastIndex:
		f.starvedFor = 0
	case f.reportValidFor == 0: // the same loss may stall its heartbeats until it reconnects
		if f.starvedFor < starvationTicks {
			f.starvedFor++
		}
	case awaitsReads: // nothing was sent, so its idleness says nothing about the link
	case f.report&reportIdle != 0:
		f.starvedFor++
	default:
		f.starvedFor = max(f.starvedFor-1, 0)
	}
	f.match = progress.match
}

// findStall reports whether this leader makes no commit progress while a majority without it could.
//
// For DiskStall, that majority has much faster disks, and one of them has stored an entry that this
// leader is still waiting to store. For LinkStall, that majority is starved, and one of them is
// willing to lead. Followers that are receiving or writing are not starved, however long it takes.
func (c *Core) findStall() (_ Stall, found bool) {
	h, shift := &c.health, [Stalls]uint{}
	if h.yielding() { // no other replica won the last time
		shift[h.stall] = min(h.resignations, maxToleranceShift)
	}
	ahead, willing := false, false
	faster := func(id uint64) bool {
		f := c.resignation.follower(id)
		is := f != nil && f.reportValidFor > 0 && slowerThan(h.disk.Blocked>>shift[DiskStall], f.report.delay())
		ahead = ahead || is && f.match > c.followers.flushed
		return is
	}
	starved := func(id uint64) bool {
		f := c.resignation.follower(id)
		is := f != nil && f.reportValidFor > 0 && f.starvedFor>>shift[LinkStall] >= starvationTicks+slowFactor*f.report.delay()
		willing = willing || is && f.report&reportUnfit == 0
		return is
	}
	if c.members.quorum(faster) && ahead {
		return DiskStall, true
	}
	return LinkStall, c.members.quorum(starved) && willing
}

// checkProgress runs on every tick of a leader, and reports whether the leader has resigned.
func (c *Core) checkProgress(now time.Time) (resigned bool, err error) {
	r := &c.resignation
	for i := range r.followers {
		v := c.followers.peer(r.followers[i].id)
		r.followers[i].tick(v, c.lastIndex, c.catchUp.AwaitsReads(&v.Follower))
	}
	if !r.started.IsZero() {
		if !r.silent && now.Sub(r.started) >= maxProgressAge {
			c.forceElection()
		}
		return true, nil
	}
	stall, found := c.findStall()
	if !found {
		return false, nil
	}
	return true, c.resign(now, stall)
}

// resign gives up leadership, by a transfer if a suitable follower is caught up.
func (c *Core) resign(now time.Time, stall Stall) error {
	h, r := &c.health, &c.resignation
	h.resignations++
	h.resignedFor, h.stall, h.unresolved = 0, stall, true
	r.started = now
	c.logger.Warn("leader makes no progress; giving up leadership", "reason", stall.String(),
		"backoff", time.Duration(h.backoff())*tickInterval)
	if h.observer != nil {
		h.observer.Resigned(stall)
	}
	candidates := slices.DeleteFunc(c.transferCandidates(now), func(id uint64) bool {
		return r.follower(id).report&reportUnfit != 0 || c.lagsBehind(id)
	})
	if len(candidates) == 0 {
		c.forceElection()
		return nil
	}
	r.transferee = candidates[0]
	return c.transferTo(now, raftid.Replica(r.transferee))
}

// forceElection asks a follower to campaign without the end of this leader's log. The leader also
// goes silent, so that the followers time out if that request fails.
func (c *Core) forceElection() {
	c.resignation.silent = true
	c.sendTimeoutNow(c.resignation.transferee)
}

// lagsBehind reports whether a follower gets no entries, or has a much slower disk than this
// leader. A transfer to it would only hold up submissions.
func (c *Core) lagsBehind(id uint64) bool {
	f := c.resignation.follower(id)
	return f != nil && (f.starvedFor >= electionTicks || slowerThan(f.report.delay(), c.health.disk.Expected))
}

// After resigning, a replica avoids leadership in two degrees. During its whole backoff it declines
// the transfers of a leader that could go on, such as the balancer's, since its own fault may last.
// Only until a successor is seen to work does it also yield in elections and failovers. Old faults
// therefore do not slow the failover from a new one, and a fault that no leader can cure does not
// pass leadership around faster than the backoffs end.

const (
	// The first backoff is minBackoff ticks: 15 s. Each further resignation quadruples it up to
	// maxBackoff, 10 minutes, until the replica has gone maxBackoff without one after its backoff.
	minBackoff = 150
	maxBackoff = 6000
	// provenTicks is how long after its election a leader must still commit to show that its links
	// work. Its first entries are small, and pass where batches do not.
	provenTicks = 5 * electionTicks
)

// backoff returns for how many ticks the replica avoids leadership after its last resignation.
func (h *health) backoff() int {
	if h.resignations == 0 {
		return 0
	}
	return min(minBackoff<<(2*min(h.resignations-1, 3)), maxBackoff)
}

// backingOff reports whether the replica declines transfers that are not urgent.
func (h *health) backingOff() bool { return h.resignedFor < h.backoff() }

// yielding reports whether the replica leaves all leadership to the others.
func (h *health) yielding() bool { return h.unresolved && h.backingOff() }

// tickBackoff advances the backoff, and notes when the last stall is resolved.
func (c *Core) tickBackoff() {
	h := &c.health
	if h.resignations == 0 {
		return
	}
	h.resignedFor++
	if h.resignedFor > h.backoff()+maxBackoff {
		h.resignations = 0
	}
	h.leaderFor++
	if c.leader == 0 || !c.resignation.started.IsZero() {
		h.leaderFor = 0
	}
	replaced := h.stall == DiskStall && c.leader != 0 && c.leader != c.id
	if replaced || h.leaderFor > provenTicks && c.applied > h.appliedAtTick {
		h.unresolved = false
	}
	h.appliedAtTick = c.applied
}
