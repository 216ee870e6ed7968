package sharemembers

import (
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
)

// lease is how long a node keeps another node's reservation after its latest message.
const lease = 3 * time.Second

// Network is a leadercall.Hub.
type Network interface {
	Self() int32
	Send(node int32, kind leadercall.Kind, message []byte) bool
}

// key names a member on all nodes. It is a hash, so that messages have a fixed size.
type key [16]byte

// Table has the members that have a session on this node, or that another node has reserved. So the
// nodes' limits on sessions limit its size. It is safe for concurrent use, and no method blocks.
type Table struct {
	network Network
	// peers returns the nodes that take part in a reservation.
	peers func() []int32

	mu         sync.Mutex
	members    map[key]*Member
	lastSerial uint64
	nextSweep  time.Time
}

// NewTable returns an empty Table. The caller passes it the messages of kind leadercall.Members.
func NewTable(network Network) *Table {
	return &Table{network: network, peers: func() []int32 { return nil }, members: map[key]*Member{}}
}

// SetPeers sets the function that lists the other nodes. It must precede the first Open. Without it,
// the Table reserves members only on this node, and needs no Network.
func (t *Table) SetPeers(peers func() []int32) { t.peers = peers }

// Member is what a node knows about a member of a share group.
type Member struct {
	table *Table
	key   key
	// locks counts the locked records that the node has sent, and the deliveries in flight.
	locks atomic.Int64
	// busyUntil is set by StayBusy, or nil.
	busyUntil atomic.Pointer[time.Time]
	// pauseEnd is the end of the latest pause that a reservation has asked for, or nil.
	pauseEnd atomic.Pointer[time.Time]

	// These fields are guarded by Table.mu.
	sessions int
	// own is this node's reservation, or nil. leases has the ends of the others', by node.
	own    *Reservation
	leases map[int32]time.Time
}

// Open returns the member of a new session, which must call Close. The name includes the principal,
// so that no client can hold back the records of another.
func (t *Table) Open(principal, group, id string) *Member {
	var name []byte
	for _, part := range []string{principal, group, id} {
		name = binary.BigEndian.AppendUint32(name, uint32(len(part)))
		name = append(name, part...)
	}
	hash := sha256.Sum256(name)

	t.mu.Lock()
	defer t.mu.Unlock()
	m := t.member(key(hash[:]))
	m.sessions++
	return m
}

func (t *Table) member(k key) *Member {
	m := t.members[k]
	if m == nil {
		m = &Member{table: t, key: k}
		t.members[k] = m
	}
	return m
}

// Close ends one Open.
func (m *Member) Close() {
	m.table.mu.Lock()
	defer m.table.mu.Unlock()
	m.sessions--
	m.removeIfUnused()
}

func (m *Member) removeIfUnused() {
	if m.sessions == 0 && !m.reservedElsewhere() {
		delete(m.table.members, m.key)
	}
}

// AddLocks changes the number of records that the member has on this node.
func (m *Member) AddLocks(n int64) { m.locks.Add(n) }

// Locks returns that number.
func (m *Member) Locks() int64 { return m.locks.Load() }

// StayBusy makes the member count as busy for a time, even without locks.
func (m *Member) StayBusy(d time.Duration) { m.busyUntil.Store(new(monotonic.Now().Add(d))) }

func (m *Member) busy() bool {
	until := m.busyUntil.Load()
	return m.Locks() > 0 || until != nil && monotonic.Now().Before(*until)
}

// MayDrain reports whether the member may be reserved although it is busy; see Reservation.End.
func (m *Member) MayDrain() bool {
	end := m.pauseEnd.Load()
	return end == nil || !monotonic.Now().Before(*end)
}

func (m *Member) pauseDrains(pause time.Duration) {
	if pause > 0 {
		m.pauseEnd.Store(new(monotonic.Now().Add(pause)))
	}
}

// BeginDelivery returns false if another node has reserved the member. Otherwise it adds a lock,
// which the caller removes once the delivery has added its own or has failed.
func (m *Member) BeginDelivery() bool {
	m.table.mu.Lock()
	defer m.table.mu.Unlock()

	if m.reservedElsewhere() {
		return false
	}
	m.locks.Add(1)
	return true
}

// ReservedElsewhere reports whether another node has reserved the member.
func (m *Member) ReservedElsewhere() bool {
	m.table.mu.Lock()
	defer m.table.mu.Unlock()
	return m.reservedElsewhere()
}

func (m *Member) reservedElsewhere() bool {
	if len(m.leases) == 0 {
		return false
	}

	now := monotonic.Now()
	maps.DeleteFunc(m.leases, func(_ int32, end time.Time) bool { return !now.Before(end) })
	return len(m.leases) > 0
}

// Receive handles a message for this node.
func (t *Table) Receive(b []byte) error {
	msg, err := parseMessage(b)
	if err != nil {
		return err
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	now := monotonic.Now()
	t.sweep(now)

	switch m := t.members[msg.member]; {
	case msg.op == opReserve:
		reply := t.member(msg.member).grant(now, msg.Sender)
		t.send(msg.Sender, message{op: reply, member: msg.member, serial: msg.serial})
	case m == nil:
	case msg.op == opRelease:
		delete(m.leases, msg.Sender)
		m.pauseDrains(msg.pause)
		m.removeIfUnused()
	case m.own != nil && m.own.serial == msg.serial:
		m.own.noteReply(now, msg.Sender, msg.op)
	}
	return nil
}

// grant handles another node's reservation, and returns the reply. Of two reservations, the one that
// has found the member idle wins, and otherwise that of the lower node.
func (m *Member) grant(now time.Time, node int32) op {
	if r := m.own; r != nil {
		if r.wasIdle || m.table.network.Self() < node {
			return opRejected
		}
		r.end(0)
	}

	if m.leases == nil {
		m.leases = map[int32]time.Time{}
	}
	m.leases[node] = now.Add(lease)

	if m.busy() {
		return opBusy
	}
	return opIdle
}

// sweep removes the members whose release was lost.
func (t *Table) sweep(now time.Time) {
	if now.Before(t.nextSweep) {
		return
	}

	t.nextSweep = now.Add(lease)
	for _, m := range t.members {
		m.removeIfUnused()
	}
}

// send is called with the mutex, so that a release follows the renewals of its reservation.
func (t *Table) send(to int32, msg message) bool {
	msg.Route = leadercall.Route{Sender: t.network.Self(), Target: to}
	return t.network.Send(to, leadercall.Members, msg.encode())
}
