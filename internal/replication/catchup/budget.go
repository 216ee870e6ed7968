package catchup

import (
	"cmp"
	"container/list"
	"math"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/base/raftid"
)

const (
	// roundBytes is how much a leader reads for a follower at a time. A round exceeds it only with
	// a snapshot, or with a last entry that is larger than the others.
	roundBytes = 4 << 20
	// DefaultWindow is the window of a replica without a node's budget, such as the metadata's.
	DefaultWindow = 2 * roundBytes
	// maxBulkBytes is how much may be queued in the transport for a further round to be read. More
	// would not make a slow link faster, and would only delay urgent rounds.
	maxBulkBytes = 4 * roundBytes
	// regrowthDivisor is how many bytes a follower must acknowledge to regain one byte of its
	// window. The growth is slow because each loss wastes up to a window and a confirmInterval.
	regrowthDivisor = 16
	// minRoundBytes is the least that a round is charged, which limits the number of small rounds.
	minRoundBytes = 128 << 10
	// claimTimeout is how long a round keeps its part of the budget without progress.
	claimTimeout = 2 * time.Second
	// maxReads limits the running reads for one peer, including those that have outlived their
	// claims.
	maxReads = 16
	// urgentStreak is how many urgent claims are granted in a row while others wait.
	urgentStreak = 7
	// pollInterval is how often waiting claims look for expired ones and for room in the transport.
	pollInterval = 100 * time.Millisecond
)

// BulkPeers carries catch-up traffic, so that it neither delays nor displaces other messages.
type BulkPeers interface {
	// SendBulk is like raftgroup.Peers.Send. Its messages are delivered in order and after the
	// appends that were passed to Send earlier, but later appends may overtake them.
	SendBulk(group raftid.Group, messages []*pb.Message)
	// BulkBytes returns the bytes passed to SendBulk that are still queued for a node.
	BulkBytes(node uint32) int
}

// Budget limits what the leaders on one node read for lagging followers, per peer node. A
// leader claims one round at a time and queues again once it is sent, so the Raft groups take
// turns, and one that is alone gets the whole window. Learners are also throttled
// (throttle.go). It is safe for concurrent use.
type Budget struct {
	bulk BulkPeers
	// window limits the rounds that are being read or are unacknowledged, for one peer.
	window int
	// readBytes is roundBytes, except in simulations.
	readBytes int
	// step returns how many bytes may be being read for one peer; see SetStep.
	step func() int64

	mu    sync.Mutex
	peers []*peerBudget
	stats Stats

	learners learnerThrottle
}

// Stats describes a Budget, summed over all peers.
type Stats struct {
	// Waiting and Active are the followers that wait for a round without having one, and that have
	// any.
	Waiting, Active int
	// ReadBytes counts the bytes of the entries and snapshots that were read.
	ReadBytes int64
	// Stalls counts the rounds that were lost or made no progress for 2 s.
	Stalls int64
	// Cutoffs counts how often a leader deleted entries that a follower still needed.
	Cutoffs int64
}

type peerBudget struct {
	node           uint32
	urgent, normal list.List // of waiting *claim, oldest first
	streak         int       // urgent claims granted since the last normal one
	active         []*claim
	bytes          int // charged to active
	reads          int
	lastRead       int // the size of the last round that was read, or 0
	polled         time.Time
}

// claim is a leader's request for one round. The budget's lock guards its fields.
type claim struct {
	peer  *peerBudget
	owner *Sender // woken when the claim is granted
	// place is the claim's element in queue, or nil once it is granted or released.
	queue *list.List
	place *list.Element

	bytes    int
	deadline time.Time
	// readUntil is the time until which a granted claim counts as being read, unless its read has
	// ended.
	readUntil time.Time

	sent bool // for SentRounds; the owner's loop sets it without the lock
}

// NewBudget returns a budget whose traffic goes through bulk, or through each replica's
// Send if bulk is nil.
func NewBudget(bulk BulkPeers, memory memlimit.Plan) *Budget {
	return newBudget(bulk, max(int(memory.Window()), roundBytes))
}

func newBudget(bulk BulkPeers, window int) *Budget {
	return &Budget{
		bulk: bulk, window: window, readBytes: roundBytes,
		step:     func() int64 { return math.MaxInt64 },
		learners: learnerThrottle{followers: map[uint32]*bucket{}},
	}
}

// NewDefaultBudget returns a budget of DefaultWindow, for one replica that shares none.
func NewDefaultBudget() *Budget { return newBudget(nil, DefaultWindow) }

// Window returns the bytes that may be in flight to one peer.
func (b *Budget) Window() int { return b.window }

// SetStep limits the rounds that are being read for one peer to the bytes that step returns, which
// is meant to be pacing.Pacer.WriteStep. Call it before the budget is used.
//
// Eight rounds that are read at once fill the disk's queue and occupy as many CPUs, and then arrive
// together. One after another they deliver about as much. A read starts as soon as the last one has
// ended, so nothing rests, and urgent claims do not wait at all.
func (b *Budget) SetStep(step func() int64) { b.step = step }

// roundLimit returns the most bytes that a round should read.
func (b *Budget) roundLimit(fullSize bool) int {
	if fullSize {
		return b.readBytes
	}
	return int(min(int64(b.readBytes), b.step()))
}

// Stats returns the current statistics, or zeros for a nil budget.
func (b *Budget) Stats() Stats {
	if b == nil {
		return Stats{}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	s := b.stats
	for _, p := range b.peers {
		active := map[*Sender]bool{}
		for _, c := range p.active {
			active[c.owner] = true
		}
		s.Active += len(active)
		for _, queue := range []*list.List{&p.urgent, &p.normal} {
			for e := queue.Front(); e != nil; e = e.Next() {
				if !active[e.Value.(*claim).owner] {
					s.Waiting++
				}
			}
		}
	}
	return s
}

func (b *Budget) count(change func(*Stats)) {
	b.mu.Lock()
	defer b.mu.Unlock()
	change(&b.stats)
}

// claim queues a claim for a round to a node. The caller must release it.
func (b *Budget) claim(now time.Time, node uint32, urgent bool, owner *Sender) *claim {
	b.mu.Lock()
	defer b.mu.Unlock()
	at := slices.IndexFunc(b.peers, func(p *peerBudget) bool { return p.node == node })
	if at < 0 {
		at, b.peers = len(b.peers), append(b.peers, &peerBudget{node: node})
	}
	c := &claim{peer: b.peers[at], owner: owner}
	c.enqueue(urgent)
	b.grant(now, c.peer)
	return c
}

// enqueue moves the claim to the end of the queue for its urgency, unless it is in that queue.
func (c *claim) enqueue(urgent bool) {
	queue := &c.peer.normal
	if urgent {
		queue = &c.peer.urgent
	}
	if queue != c.queue {
		c.dequeue()
		c.queue, c.place = queue, queue.PushBack(c)
	}
}

func (c *claim) dequeue() {
	if c.place != nil {
		c.queue.Remove(c.place)
		c.queue, c.place = nil, nil
	}
}

// beginRead reports whether c is granted. If so, the caller must read and then call endRead.
// Otherwise it must ask again when woken and on every tick.
func (b *Budget) beginRead(now time.Time, c *claim, urgent bool) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := c.peer
	promoted := urgent && c.queue == &p.normal
	if c.bytes == 0 && (urgent || c.place == nil) { // promoted, or expired before it was used
		c.enqueue(urgent)
	}
	if c.bytes == 0 && (promoted || now.Sub(p.polled) >= pollInterval) {
		b.grant(now, p)
	}
	if c.bytes > 0 {
		p.reads++
	}
	return c.bytes > 0
}

// endRead charges c with the bytes that were read instead of a full round.
func (b *Budget) endRead(now time.Time, c *claim, bytes int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	c.peer.reads--
	c.peer.lastRead = max(bytes, minRoundBytes)
	c.readUntil = time.Time{}
	b.stats.ReadBytes += int64(bytes)
	if c.bytes > 0 {
		c.charge(max(bytes, minRoundBytes))
		c.deadline = now.Add(claimTimeout)
	}
	b.grant(now, c.peer)
}

// reading reports whether any read for the peer of c is running.
func (b *Budget) reading(c *claim) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return c.peer.reads > 0
}

// extend postpones the expiry of rounds because their follower has made progress.
func (b *Budget) extend(now time.Time, rounds []sentRound) {
	if len(rounds) == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, r := range rounds {
		r.claim.deadline = now.Add(claimTimeout)
	}
}

// release ends a claim, whether it is waiting, granted or expired.
func (b *Budget) release(now time.Time, c *claim) {
	b.mu.Lock()
	defer b.mu.Unlock()
	c.dequeue()
	c.charge(0)
	b.grant(now, c.peer)
}

func (c *claim) charge(bytes int) {
	c.peer.bytes += bytes - c.bytes
	c.bytes = bytes
}

// grant expires claims and grants as many waiting ones as fit. Expiry does not depend on the
// claim's owner, whose loop or read may hang.
func (b *Budget) grant(now time.Time, p *peerBudget) {
	p.polled = now
	p.active = slices.DeleteFunc(p.active, func(c *claim) bool {
		if c.bytes > 0 && now.After(c.deadline) {
			b.stats.Stalls++
			c.charge(0)
		}
		return c.bytes == 0
	})
	for p.urgent.Len()+p.normal.Len() > 0 && b.hasRoom(p) {
		queue := &p.urgent
		switch {
		case p.normal.Len() == 0 || p.urgent.Len() > 0 && p.streak < urgentStreak:
			p.streak++
		case p.urgent.Len() > 0 || b.stepHasRoom(now, p):
			queue, p.streak = &p.normal, 0
		default:
			return
		}

		c := queue.Front().Value.(*claim)
		c.dequeue()
		c.charge(roundBytes)
		c.deadline = now.Add(claimTimeout)
		c.readUntil = now.Add(pollInterval)
		p.active = append(p.active, c)
		c.owner.cfg.Jobs.Wake()
	}
}

// hasRoom reports whether another round fits. On a slow link the bytes of expired claims are still
// in the transport.
func (b *Budget) hasRoom(p *peerBudget) bool {
	return p.bytes+roundBytes <= b.window && p.reads < maxReads &&
		(b.bulk == nil || b.bulk.BulkBytes(p.node) < min(b.window, maxBulkBytes))
}

// stepHasRoom reports whether another round may be read beside those that are being read. Each is
// taken to be as large as the last, so that many small partitions are still read in parallel. A
// read counts only for pollInterval, because it or its loop may hang.
func (b *Budget) stepHasRoom(now time.Time, p *peerBudget) bool {
	var reading int64
	for _, c := range p.active {
		if now.Before(c.readUntil) {
			reading++
		}
	}
	return reading == 0 || (reading+1)*int64(cmp.Or(p.lastRead, roundBytes)) <= b.step()
}
