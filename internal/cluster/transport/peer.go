package transport

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/identityrules"
)

const (
	backoffMin = 50 * time.Millisecond // delay before redialing; doubles on each failure
	backoffMax = time.Second
	// handshakeTimeout limits the time to establish a connection, including its handshake.
	handshakeTimeout = 5 * time.Second
)

// The two directions of a connection.
const (
	accepted = iota
	dialed
	directions
)

// peer is the state of one other node.
type peer struct {
	t      *Transport
	id     NodeID
	ctx    context.Context // ends with the Transport, or by forget
	forget context.CancelFunc

	// known and current are written under mu. current is the process that the attached connections
	// belong to, or nil.
	known   atomic.Pointer[Peer]
	current atomic.Pointer[remote]
	answer  atomic.Uint32  // an identityrules.Answer
	refused [channels]bool // see recordAnswer; each channel's dialer owns its element
	listed  bool           // by the last SetPeers; guarded by Transport.setMu

	// out holds the attached dialed connections, for Send and Call on any goroutine.
	out [channels]atomic.Pointer[connection]

	receivingUntil atomic.Int64 // tick at which Receiving stops being true
	staleNameUntil atomic.Int64 // tick at which NameMayBeStale stops being true
	late           atomic.Bool  // its Raft messages are discarded (see checkLag)
	slowPings      atomic.Int64 // in a row; see Transport.SlowLinks

	tlsMismatch atomic.Pointer[TLSError] // of the last dial

	dropped atomic.Bool // messages were dropped since the last Unreachable
	slots   chan struct{}
	retries [channels]chan struct{} // signaled when the peer connects to us: redial now

	// mu guards the fields below. It is held while calling Up and Down, to keep them in order.
	mu          sync.Mutex
	changed     sync.Cond
	attached    [directions][channels]*connection // all to the same process
	connections int                               // of attached connections
	fence       identityrules.Fence               // which process they belong to
	streams     streams
	// other addresses to try: from SetPeers, and the seed at which the peer last responded
	listedAddress, seedAddress string
	lastNeeded                 int64 // last tick at which the peer was listed or had a connection
	oneWayTicks                int   // see checkDialedBack
}

// failures are dropped snapshots that SnapshotSent has not reported yet. There is at most one per
// Raft group and peer, because Raft waits for the report before sending another.
type failures struct {
	mu   sync.Mutex
	list []failure
}

type failure struct {
	group raftid.Group
	to    raftid.Replica
}

func (f *failures) add(group raftid.Group, to raftid.Replica) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.list = append(f.list, failure{group, to})
}

func (f *failures) take() []failure {
	f.mu.Lock()
	defer f.mu.Unlock()
	list := f.list
	f.list = nil
	return list
}

func newPeer(t *Transport, cfg Peer) *peer {
	p := &peer{t: t, id: cfg.ID, slots: make(chan struct{}, callsMax), lastNeeded: t.ticks.Load()}
	p.ctx, p.forget = context.WithCancel(t.ctx)
	cfg.Admitted = max(cfg.Admitted, firstAdmission)
	p.known.Store(&cfg)

	p.changed.L = &p.mu
	p.streams.dials = make(chan struct{}, streamDialsMax)
	for ch := range p.retries {
		p.retries[ch] = make(chan struct{}, 1)
	}
	return p
}

func (c *connection) direction() int {
	if c.dialed {
		return dialed
	}
	return accepted
}

var (
	errOtherProcess = errors.New("another process of the peer connected")
	errTwoProcesses = errors.New("peer has two running processes")
	errReplaced     = errors.New("peer replaced the connection")
)

// attach adds a connection to the peer, or returns the reason to reject it. It first closes any
// connections of another process and waits for Down, so that no message of that process follows.
func (p *peer) attach(c *connection) *rejection {
	p.mu.Lock()
	defer p.mu.Unlock()

	at := &p.attached[c.direction()][c.channel]
	for {
		if rej := p.check(c.remote, c.generation); rej != nil {
			return rej
		}
		if *at == nil && (p.connections == 0 || p.fence.Process() == c.process) {
			break
		}

		// The wait releases p.mu, so the checks are repeated afterward.
		if p.fence.Process() != c.process {
			p.closeAll(errOtherProcess)
		} else {
			(*at).close(errReplaced)
		}
		p.changed.Wait()
	}

	*at = c
	p.fence.Admit(c.process)
	p.fence.NoteAlive(time.Duration(c.echoed.Load()) * tickInterval)
	p.connections++
	p.current.Store(&c.remote)
	p.learn(c.remote)

	if !c.dialed {
		if c.channel == control {
			p.late.Store(false)
			p.slowPings.Store(0)
		}

		// The peer is evidently running, so the dialers need not wait out their backoff.
		p.redial()
		return nil
	}

	p.out[c.channel].Store(c)
	if c.channel == control {
		p.sendSequence() // it may have risen since the hello
	}

	if p.out[control].Load() != nil && p.out[data].Load() != nil {
		p.t.config.Logger.Info("connected to peer", "peer", p.id, "address", p.address(), "process", c.process)
		p.t.config.Handler.Up(p.id, c.process)
	}
	return nil
}

// redial ends the dialers' backoff.
func (p *peer) redial() {
	for _, retry := range p.retries {
		workqueue.Signal(retry)
	}
}

// admit attaches an accepted connection and sends the result to the dialer.
func (p *peer) admit(c *connection) error {
	if rej := p.attach(c); rej != nil {
		return reject(c.nc, rej)
	}
	if err := writeFrame(c.nc, kindBegin, nil, nil); err != nil {
		c.close(err) // run, which is called next, cleans up
	}
	return nil
}

// detach removes a closed connection whose reader has stopped.
func (p *peer) detach(c *connection) {
	p.mu.Lock()
	defer p.mu.Unlock()

	// The fence reads only attached connections, so this comes before the removal.
	p.noteEchoes()

	level := slog.LevelDebug // for all but the first of the connections that a peer's exit closes
	if p.connections == int(directions)*int(channels) {
		level = slog.LevelInfo
	}

	p.attached[c.direction()][c.channel] = nil
	if c.dialed {
		p.out[c.channel].Store(nil)
	}

	p.connections--
	if p.connections == 0 {
		p.current.Store(nil)
		p.streams.end()
	}

	if !p.t.stopped() {
		p.t.config.Logger.Log(context.Background(), level, "peer connection lost", "peer", p.id,
			"connection", c.channel.String(), "dialed", c.dialed, "reason", cause(c.reason))
		if p.connections == 0 {
			p.t.config.Logger.Warn("peer is down: all connections lost",
				"peer", p.id, "address", p.address(), "process", c.process)
			p.t.config.Handler.Down(p.id)
		}
	}

	p.changed.Broadcast()
}

// closeAll closes all connections and streams. p.mu must be held.
func (p *peer) closeAll(reason error) {
	p.streams.end()
	for _, both := range p.attached {
		for _, c := range both {
			if c != nil {
				c.close(reason)
			}
		}
	}
}

// tick enforces timeouts and reports dropped messages.
func (p *peer) tick(now int64) {
	p.watch(now)
	if p.dropped.Swap(false) {
		p.t.config.Handler.Unreachable(p.id)
	}
}

func (p *peer) watch(now int64) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.checkDialedBack()
	for _, both := range p.attached {
		for _, c := range both {
			if c == nil || c.closed() {
				continue
			}
			if err := c.watch(now); err != nil {
				p.closeAll(err)
				return
			}
		}
	}
}

func (p *peer) connected() bool {
	for ch := range p.out {
		if c := p.out[ch].Load(); c == nil || c.closed() {
			return false
		}
	}
	return true
}
