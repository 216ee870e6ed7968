package sharemembers

import (
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
)

const (
	// renewInterval is how often a reservation renews its leases.
	renewInterval = lease / 6
	// askInterval is how often Check asks a node at which the member is busy.
	askInterval = 10 * time.Millisecond
	// keepIdle is how long a reservation waits for the next fetch of a member that has been idle. Its
	// client may have turned to another node.
	keepIdle = time.Second
	// ReplyTimeout is how long a node may take to reply before it is left out.
	ReplyTimeout = time.Second
)

// Status is the result of Reservation.Check.
type Status uint8

// The statuses. If the nodes differ, the later one counts.
const (
	// Idle means that the member has no locks on any node.
	Idle Status = iota
	// Unknown means that a node has yet to reply.
	Unknown
	// Busy means that the member has locks.
	Busy
	// Ended means that the reservation has lapsed, or that another node has the member.
	Ended
)

// Reservation keeps the other nodes from sending records to a member. The session that has made it
// does the same on this node.
type Reservation struct {
	member *Member
	serial uint64
	keep   time.Duration

	// These fields are guarded by Table.mu.
	peers []peer
	// wasIdle means that a last attempt may have been delivered.
	wasIdle bool
	checked time.Time
	renewal *time.Timer
}

// peer is what a reservation knows about another node.
type peer struct {
	node   int32
	status Status
	// asked is when the oldest request without a reply was sent, or zero. replied is when the latest
	// reply came.
	asked, replied time.Time
}

// Reserve starts a reservation, or returns nil if the member has one. While the member is busy, the
// reservation lapses after keep without a call of Check.
func (m *Member) Reserve(keep time.Duration) *Reservation {
	t := m.table
	nodes := t.peers()

	t.mu.Lock()
	defer t.mu.Unlock()
	if m.own != nil || m.reservedElsewhere() {
		return nil
	}

	now := monotonic.Now()
	t.lastSerial++
	r := &Reservation{member: m, serial: t.lastSerial, keep: keep, checked: now}
	m.own = r

	for i, node := range nodes {
		r.peers = append(r.peers, peer{node: node, status: Unknown})
		r.ask(now, &r.peers[i])
	}
	r.renewal = time.AfterFunc(renewInterval, r.renew) //nolint:forbidigo // this package is a shell
	return r
}

// Check returns the member's status. After Busy or Unknown, the caller polls.
func (r *Reservation) Check() Status {
	m := r.member
	m.table.mu.Lock()
	defer m.table.mu.Unlock()
	if m.own != r {
		return Ended
	}

	now := monotonic.Now()
	r.checked = now

	status := Idle
	if m.busy() {
		status = Busy
	}
	for i := range r.peers {
		p := &r.peers[i]
		if p.status == Busy && p.asked.IsZero() && now.Sub(p.replied) >= askInterval {
			r.ask(now, p)
		}
		if p.asked.IsZero() || now.Sub(p.asked) < ReplyTimeout {
			status = max(status, p.status)
		}
	}

	r.wasIdle = r.wasIdle || status == Idle
	return status
}

// End releases the member, and makes Member.MayDrain false on all nodes for a pause, which may be 0.
// It is idempotent.
func (r *Reservation) End(pause time.Duration) {
	r.member.table.mu.Lock()
	defer r.member.table.mu.Unlock()
	r.end(pause)
}

func (r *Reservation) end(pause time.Duration) {
	m := r.member
	if m.own != r {
		return
	}

	m.own = nil
	m.pauseDrains(pause)
	r.renewal.Stop()
	for _, p := range r.peers {
		m.table.send(p.node, message{op: opRelease, member: m.key, serial: r.serial, pause: pause})
	}
}

func (r *Reservation) renew() {
	m := r.member
	m.table.mu.Lock()
	defer m.table.mu.Unlock()

	now := monotonic.Now()
	if r.lapsed(now) {
		r.end(0)
	}
	if m.own != r {
		return
	}

	for i := range r.peers {
		r.ask(now, &r.peers[i])
	}
	r.renewal.Reset(renewInterval)
}

// lapsed reports whether the member has stopped fetching from this node. A last attempt keeps its
// reservation for as long as it is locked.
func (r *Reservation) lapsed(now time.Time) bool {
	if r.wasIdle {
		return r.member.Locks() == 0 && now.Sub(r.checked) >= keepIdle
	}
	return now.Sub(r.checked) >= r.keep
}

// ask starts or renews the lease at a node. One that has never been reached is left out at once.
func (r *Reservation) ask(now time.Time, p *peer) {
	sent := r.member.table.send(p.node, message{op: opReserve, member: r.member.key, serial: r.serial})
	if !sent && p.status == Unknown {
		p.status = Idle
	}
	if p.asked.IsZero() {
		p.asked = now
	}
}

func (r *Reservation) noteReply(now time.Time, node int32, reply op) {
	// A node that was left out may have found the member idle too. Both keep it then.
	if reply == opRejected && !r.wasIdle {
		r.end(0)
		return
	}

	status := Idle
	if reply != opIdle {
		status = Busy
	}
	for i := range r.peers {
		if r.peers[i].node == node {
			r.peers[i] = peer{node: node, status: status, replied: now}
		}
	}
}
