package replica

import (
	"cmp"
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	// stallTicks is how many ticks a replica's disk may stand still, while something waits for it, before the replica is not fit
	// to lead: a second, after which a leader that says nothing is missed too. Ticks are not made up for, so a process that
	// was stopped does not blame its disk.
	stallTicks = electionTicks
	// fullPatience is for how many ticks a replica whose disk is full leaves it to the others to campaign: longer than it takes
	// one of them to miss the leader by itself, and to be elected.
	fullPatience = 3 * electionTicks
	// staleTicks is how long a leader's metadata is stale before it transfers leadership. A node
	// that has just started needs that long to confirm its metadata.
	staleTicks = electionTicks
	// freshMax is how old the news may be that a replica is there and level with the leader, for leadership to be handed to it.
	freshMax = electionTicks * 100 * time.Millisecond
	// retreatPause is the shortest time between two tries to hand leadership over because the disk is full. It doubles up to
	// retreatPauseMax: those that could take over may be full as well.
	retreatPause    = 2 * time.Second
	retreatPauseMax = time.Minute
)

// health is what a replica of a group of several knows of its own disk and state.
//
// A leader needs no disk for its heartbeats, nor the others for a majority without it. So one whose disk stands still, or is
// full, would keep a group from serving for as long, though others could: it hands leadership over. If that does not come to
// pass while the disk stands still, it falls silent, so that Raft elects another one and makes it step down. None of this
// happens when the others could not elect: then leading on costs nothing.
type health struct {
	// full says that the node's disk takes no new batches; nil: that is no concern of this group.
	full func() bool
	// stale reports that the node's metadata is not confirmed; nil for the metadata group itself.
	stale func() bool
	// diverged says that its state was not the leader's when they were last compared.
	diverged bool
	// writing is the end of the entries that are on their way to the disk; 0: there are none.
	writing seglog.Index
	// Ticks since something was written while more is on its way, since the disk is full, since the metadata is
	// stale, and since no leader is known.
	still, fullFor, staleFor, leaderless int

	// Of a leader: when it has tried to hand over since its disk stands still, and to whom, that it says nothing any more, when
	// it may try again because its disk is full, and how often it has.
	asked    time.Time
	heir     uint64
	silent   bool
	next     time.Time
	retreats uint
}

// stored takes note of what the disk has taken.
func (h *health) stored(m *pb.Message) {
	if m.GetType() != pb.MsgStorageAppendResp {
		return
	}
	h.still = 0
	if seglog.Index(m.GetIndex()) == h.writing || m.GetSnapshot() != nil {
		h.writing = 0
	}
}

// stalled reports whether the disk stands still.
func (h *health) stalled() bool { return h.still >= stallTicks }

// tick counts.
func (h *health) tick(leaderless bool) {
	count := func(n *int, holds bool) {
		if *n++; !holds {
			*n = 0
		}
	}
	count(&h.still, h.writing != 0)
	count(&h.fullFor, h.full != nil && h.full())
	count(&h.staleFor, h.stale != nil && h.stale())
	count(&h.leaderless, leaderless)
}

// unfit reports whether this replica should not lead while another one can.
func (c *core) unfit() bool {
	return c.several() && (c.health.diverged || c.health.stalled() || c.health.full != nil && c.health.full())
}

// withheld reports whether a message that Raft has for another replica is not to be sent: what keeps a leader in its place
// that has fallen silent, and a question for votes of one that should not lead. Unless its disk stands still that is only put off.
func (c *core) withheld(m *pb.Message) bool {
	switch m.GetType() {
	case pb.MsgHeartbeat, pb.MsgApp:
		return c.health.silent
	case pb.MsgPreVote:
		return c.unfit() && (c.health.stalled() || c.health.leaderless < fullPatience)
	default:
		return false
	}
}

// declined takes out of the messages received those by which another replica hands leadership to this one, if it is not fit to
// lead. The other one is told, leads on, and tries somebody else.
//
// A replica with stale metadata declines too, but still campaigns: after a restart or a lost
// majority the metadata is stale on every node, and elections must not wait for it.
func (c *core) declined(messages []*pb.Message) []*pb.Message {
	if !c.unfit() && (c.health.staleFor == 0 || !c.health.stale()) {
		return messages
	}
	return slices.DeleteFunc(messages, func(m *pb.Message) bool {
		if m.GetType() != pb.MsgTimeoutNow {
			return false
		}
		c.out = append(c.out, &pb.Message{ // Raft passes it over where no votes are counted
			Type: pb.MsgVoteResp.Enum(), From: new(uint64(c.id)), To: new(m.GetFrom()), Term: new(m.GetTerm()), Reject: new(true),
		})
		return true
	})
}

// keep ends a hand-over of leadership to a replica that has declined it: what was to wait for its end would wait in vain.
func (c *core) keep(m *pb.Message) error {
	if m.GetType() != pb.MsgVoteResp || !m.GetReject() || c.node.BasicStatus().LeadTransferee != m.GetFrom() {
		return nil
	}
	c.election.transferUntil = noTime
	return c.storage.guard(func() error {
		c.node.TransferLeader(uint64(c.id)) // to itself: the one under way ends
		return nil
	})
}

// examine is called at each tick. It has those who wait for entries that an unfit disk holds back, and that another replica
// may have stored meanwhile, find out by asking that one.
func (c *core) examine(now time.Time) error {
	h := &c.health
	h.tick(c.leader == 0)
	if !h.stalled() {
		h.asked, h.silent = noTime, false
	}
	switch {
	case c.firstOwn == 0:
		h.silent = false
		if h.stalled() {
			c.m.cutOff(c.applied + 1)
		}
		return nil
	case !h.asked.IsZero():
		if !h.silent && now.Sub(h.asked) >= freshMax {
			h.silent = true
			c.summon(h.heir)
		}
		return nil
	case h.stalled() || max(h.fullFor, h.staleFor-staleTicks) > int(c.stock.frame.Group%electionTicks): // not all groups in the same tick
		return c.retreat(now)
	case now.Sub(h.next) > retreatPauseMax:
		h.retreats = 0
	}
	return nil
}

// retreat hands leadership over to one of those that could take it, to each in its turn.
func (c *core) retreat(now time.Time) error {
	h := &c.health
	able, elect := c.successors(now)
	if h.stalled() && !elect || !h.stalled() && now.Before(h.next) {
		return nil
	}
	pause, reason := min(retreatPause<<min(h.retreats, 10), retreatPauseMax), "its disk is full"
	if h.staleFor > 0 {
		reason = "its metadata is stale"
	}
	if h.stalled() {
		h.asked = now // also when none is level: they can elect nevertheless
		pause, reason = retreatPause, "its disk stands still"
	}
	if len(able) == 0 {
		return nil
	}
	to := able[h.retreats%uint(len(able))]
	h.heir = to
	h.retreats++
	h.next = now.Add(pause)
	c.logger.Warn("a leader hands over: "+reason, "group", c.stock.frame.Group, "to", nodeOf(to))
	return c.handTo(now, seglog.ReplicaID(to))
}

// summon has another replica campaign at once, without waiting for its timeout: the one with the longest log as far as this leader
// knew at its last tick, which is not the one to pass over. Unlike a hand-over it needs nothing that must work here, and stays
// without effect when that one is not there, not fit, or has not all that is stored.
func (c *core) summon(passOver uint64) {
	var best *peerLog
	for i := range c.followers.peers {
		v := &c.followers.peers[i]
		if v.id != uint64(c.id) && v.id != passOver && !v.gone && (best == nil || v.match > best.match) {
			best = v
		}
	}
	if best != nil {
		c.out = append(c.out, &pb.Message{
			Type: pb.MsgTimeoutNow.Enum(), From: new(uint64(c.id)), To: new(best.id), Term: new(uint64(c.term)),
		})
	}
}

// successors are the others that are there and level with this leader, those with the longest log first, and whether the others
// are a majority without it.
func (c *core) successors(now time.Time) (able []uint64, elect bool) {
	there := 0
	fresh := func(at time.Time) bool { return !at.IsZero() && now.Sub(at) <= freshMax }
	var level []peerLog
	for _, v := range c.followers.peers {
		if v.id == uint64(c.id) || v.gone || !fresh(v.seen) {
			continue
		}
		there++
		if fresh(v.level) {
			level = append(level, v)
		}
	}
	slices.SortStableFunc(level, func(a, b peerLog) int { return cmp.Compare(b.match, a.match) })
	for _, v := range level {
		able = append(able, v.id)
	}
	return able, there > len(c.voters)/2
}
