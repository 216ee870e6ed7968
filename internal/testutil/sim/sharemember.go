package sim

import (
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharequeue"
)

// poisonEvery is the distance between the records that no member accepts or rejects. If their attempts
// never end, they succeed after healing. In an ordered group they hold their keys otherwise.
const poisonEvery = 23

// shareMember reads one partition for a share group, with one request in flight. It accepts,
// releases, rejects and renews records, and also stalls, vanishes and acknowledges those of others.
type shareMember struct {
	world *world
	queue *shareQueue
	// drains means that the member began after healing, and makes no mistakes.
	drains bool

	session *shareSession // nil between sessions
	added   bool          // the next fetch adds the partition
	held    []batch.Offset
}

func (w *world) startShareMembers(q *shareQueue) {
	for range w.swarm.ShareMembers {
		c := &shareMember{world: w, queue: q, drains: w.shares.draining}
		w.after(w.wait(w.swarm.Think), c.act)
	}
}

// act sends the next request.
func (c *shareMember) act() {
	w := c.world
	if w.closing && !(c.drains && w.shares.draining) {
		return // its locks must expire, even in a sleeping partition
	}
	idle := !c.drains && (w.resting || w.lulled())
	if idle || c.session == nil && !c.connect() {
		w.after(tickTime, c.act)
		return
	}

	r := &shareRequest{session: c.session, acks: c.acknowledge(), exact: w.chance(500)}
	if len(r.acks) == 0 || c.drains || w.chance(700) {
		r.fetch = sharequeue.Fetch{
			Session: c.session.Session, Holder: c.session, Mode: c.mode(), Added: c.added,
			MaxRecords: 1 + w.rng.IntN(12), MaxWait: c.maxWait(),
		}
		c.added = false
	}
	c.send(r)
}

// connect opens a session at a likely leader, and reports whether there is one.
func (c *shareMember) connect() bool {
	w := c.world
	m := w.route(c.queue.spec)
	if !m.known() {
		return false
	}

	w.shares.sessions++
	c.session = &shareSession{
		Session: sharequeue.Session{Group: c.queue.name, ID: w.shares.sessions},
		member:  c, replica: m, asked: map[shareAsk]int{}, latest: map[batch.Offset]*shareAttempt{},
	}
	c.added = true
	c.held = nil
	return true
}

func (c *shareMember) mode() sharequeue.Mode {
	if c.drains || c.world.chance(700) {
		return sharequeue.Invite
	}
	return sharequeue.Mode(c.world.rng.IntN(int(sharequeue.Reserved) + 1))
}

func (c *shareMember) maxWait() time.Duration {
	if c.drains {
		return 3 * drillMax
	}
	return time.Duration(c.world.rng.IntN(6)) * tickTime
}

// acknowledge decides about the records that the member holds.
func (c *shareMember) acknowledge() (acks []share.Ack) {
	w := c.world
	if w.fault(20) { // it is probably another member's, or finished
		c.held = append(c.held, max(c.queue.spec.ledger.high-1-batch.Offset(w.rng.IntN(10)), 0))
	}
	slices.Sort(c.held)

	var kept []batch.Offset
	for _, at := range slices.Compact(c.held) {
		t := c.decide(at)
		ignored := w.fault(30)
		if ignored || t == share.Renew {
			kept = append(kept, at)
		}

		switch last := len(acks) - 1; {
		case ignored:
		case last >= 0 && acks[last].Next == at && acks[last].Type == t:
			acks[last].Next++
		default:
			acks = append(acks, share.Ack{Range: share.Range{First: at, Next: at + 1}, Type: t})
		}
	}
	c.held = kept
	return acks
}

func (c *shareMember) decide(at batch.Offset) share.AckType {
	cured := c.drains && c.queue.settings.DeliveryLimit < 0

	switch w := c.world; {
	case w.fault(80):
		return share.Renew
	case at%poisonEvery == 0 && !cured, w.fault(100):
		return share.Release
	case w.fault(10):
		return share.Gap
	case w.fault(60):
		return share.Reject
	}
	return share.Accept
}

// send carries a request to the session's replica, and its response back.
func (c *shareMember) send(r *shareRequest) {
	w, over := c.world, false
	limit := r.fetch.MaxWait + 2*w.swarm.Latency + 2*w.patience()
	if w.fault(15) {
		limit = w.between(0, 4*w.swarm.Latency+2*w.swarm.Flush)
	}
	w.after(limit, func() {
		if !over {
			over = true
			c.disconnect()
			c.act()
		}
	})

	r.respond = func() {
		w.after(w.between(20*time.Microsecond, w.swarm.Latency), func() {
			if !over {
				over = true
				c.receive(r)
			}
		})
	}
	r.session.replica.process.later(w.between(20*time.Microsecond, w.swarm.Latency), r.serve)
}

func (c *shareMember) receive(r *shareRequest) {
	w := c.world
	for _, a := range r.acquired {
		for at := a.First; at < a.Next; at++ {
			c.held = append(c.held, at)
		}
	}

	think := w.wait(w.swarm.Think)
	switch {
	case r.notLeader && (w.healed || w.chance(700)), w.fault(10):
		c.disconnect()
	case r.notLeader, w.fault(10):
		c.added = true
	case w.fault(10): // it vanishes, and the node never notices
		c.session = nil
	case w.fault(25): // it stalls
		think = w.between(0, 2*c.queue.settings.LockDuration)
	case w.fault(25): // a quota mutes it
		think = w.between(0, 2*c.queue.settings.LockDuration)
		c.session.mute(think)
	case c.drains:
		think = w.between(0, 10*time.Millisecond)
	}
	w.after(think, c.act)
}

// disconnect closes the connection. The node may notice that much later.
func (c *shareMember) disconnect() {
	w, s := c.world, c.session
	c.session = nil

	delay := w.between(0, w.swarm.Latency)
	if w.fault(200) {
		delay = w.lateness()
	}
	s.replica.process.later(delay, s.end)
}
