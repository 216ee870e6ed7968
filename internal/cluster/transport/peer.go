package transport

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

const (
	waitMin = 50 * time.Millisecond // before a connection is tried again; twice as long each time
	waitMax = time.Second
	// handshakeMax is how long opening a connection may take, and how long the handshake after it.
	handshakeMax = 5 * time.Second
)

// The two directions of a connection.
const (
	accepted = iota
	dialed
	directions
)

// peer is what is known of one other node.
type peer struct {
	t       *Transport
	id      NodeID
	address string
	disk    [16]byte

	// Of Send and Call, for any goroutine: the dialed connections that are attached.
	out [channels]atomic.Pointer[connection]

	dropped  atomic.Bool // messages were, and Unreachable has not said so yet
	slots    chan struct{}
	retries  [channels]chan struct{} // holds a token when the node has shown itself: dial it now
	failures failures

	// mu covers which connections are attached, and is held while Up and Down are called, so that they come in order.
	mu       sync.Mutex
	changed  sync.Cond
	attached [directions][channels]*connection // all of one process of the node
	number   int                               // of attached connections
	place    place                             // whose they are
}

// failures are the snapshots that were dropped and of which SnapshotSent has not told yet. There is one at most for each
// group that has a replica there, for Raft waits to be told before it sends the next.
type failures struct {
	mu   sync.Mutex
	list []failure
}

type failure struct {
	group seglog.GroupID
	to    seglog.ReplicaID
}

func (f *failures) add(group seglog.GroupID, to seglog.ReplicaID) {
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

func newPeer(t *Transport, is Peer) *peer {
	p := &peer{t: t, id: is.ID, address: is.Address, disk: is.Disk, slots: make(chan struct{}, callsMax)}
	p.changed.L = &p.mu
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
	errOtherProcess = errors.New("another process of the node has connected")
	errTwoProcesses = errors.New("two processes of the node run")
	errReplaced     = errors.New("the node has opened this connection anew")
)

// attach makes a connection one of the peer's, or says why it must not be. What is left of another process of the node is
// ended first, and Down is told of it, so that nothing of it comes any more.
func (p *peer) attach(c *connection) *refusal {
	p.mu.Lock()
	defer p.mu.Unlock()
	at := &p.attached[c.direction()][c.channel]
	for {
		if p.t.stopped() {
			return stopping
		}
		if wrong := p.object(c.process, c.turn); wrong != nil {
			return wrong
		}
		if *at == nil && (p.number == 0 || p.place.process == c.process) {
			break
		}
		if p.place.process != c.process {
			p.cut(errOtherProcess)
		} else {
			(*at).close(errReplaced)
		}
		p.changed.Wait()
	}
	*at = c
	p.place.take(c.process)
	p.place.ran = max(p.place.ran, c.echoed.Load())
	p.number++
	if !c.dialed {
		for _, retry := range p.retries {
			select {
			case retry <- struct{}{}:
			default:
			}
		}
		return nil
	}
	p.out[c.channel].Store(c)
	if p.out[control].Load() != nil && p.out[data].Load() != nil {
		p.t.log.info("connected to the node", "node", p.id, "address", p.address, "process", c.process)
		p.t.config.Handler.Up(p.id)
	}
	return nil
}

// admit attaches an accepted connection and tells the dialer whether it was.
func (p *peer) admit(c *connection) error {
	if wrong := p.attach(c); wrong != nil {
		return refuse(c.nc, wrong)
	}
	if err := writeFrame(c.nc, kindBegin, nil, nil); err != nil {
		c.close(err) // and run, which is next, ends it
	}
	return nil
}

// detach takes off a connection that has ended and from which nothing comes any more.
func (p *peer) detach(c *connection) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lastRan()
	p.attached[c.direction()][c.channel] = nil
	if c.dialed {
		p.out[c.channel].Store(nil)
	}
	p.number--
	if !p.t.stopped() {
		p.t.log.info("lost a connection of the node", "node", p.id, "connection", c.channel.String(), "dialed", c.dialed,
			"process", c.process, "reason", cause(c.reason))
		if p.number == 0 {
			p.t.log.warn("the node is gone: no connection to it is left", "node", p.id, "process", c.process)
			p.t.config.Handler.Down(p.id)
		}
	}
	p.changed.Broadcast()
}

// cut ends all connections. p.mu is held.
func (p *peer) cut(reason error) {
	for _, both := range p.attached {
		for _, c := range both {
			if c != nil {
				c.close(reason)
			}
		}
	}
}

// tick looks after the connections, and tells what was dropped.
func (p *peer) tick(now int64) {
	p.watch(now)
	for _, f := range p.failures.take() {
		p.t.config.Handler.SnapshotSent(f.group, f.to, false)
	}
	if p.dropped.Swap(false) {
		p.t.config.Handler.Unreachable(p.id)
	}
}

func (p *peer) watch(now int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, both := range p.attached {
		for _, c := range both {
			if c == nil || c.closed() {
				continue
			}
			if err := c.watch(now); err != nil {
				p.cut(err)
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

// keepDialing keeps one of the two connections to the node open until the transport stops.
func (p *peer) keepDialing(ch channel) {
	for wait := waitMin; ; wait = min(2*wait, waitMax) {
		c, err := p.dial(ch)
		if err == nil {
			if wrong := p.attach(c); wrong != nil {
				c.close(wrong) // it hears of it when it is dialed again
			} else {
				c.run()
				wait = waitMin
			}
		} else if !p.t.stopped() {
			p.tellFailure(err)
		}
		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
		case <-p.retries[ch]:
			wait = waitMin
		case <-p.t.ctx.Done():
			timer.Stop()
			return
		}
		timer.Stop()
	}
}

// tellFailure writes a line for a person, unless waiting mends it.
func (p *peer) tellFailure(err error) {
	var r *refusal
	switch {
	case !errors.As(err, &r):
		p.t.log.info("cannot connect to a node; it is tried again and again", "node", p.id, "address", p.address, "error", cause(err))
	case r.code == endThere:
		p.t.log.fail("told a process of a node to end", "node", p.id, "address", p.address, "reason", r.text)
	case r.code != comeAgain:
		p.t.log.warn("this node and another one refuse each other; it is tried again and again",
			"node", p.id, "address", p.address, "reason", r.text)
	}
}

// cause is what is wrong without the addresses and ports, which are other ones each time and so would make a line in the
// log a new one.
func cause(err error) error {
	if op := (*net.OpError)(nil); errors.As(err, &op) {
		return op.Err
	}
	return err
}

// dial opens one connection and shakes hands.
func (p *peer) dial(ch channel) (*connection, error) {
	ctx, cancel := context.WithTimeout(p.t.ctx, handshakeMax)
	defer cancel()
	nc, err := p.t.config.Dial(ctx, p.address)
	if err != nil {
		return nil, err
	}
	free := context.AfterFunc(ctx, func() { nc.Close() })
	c, err := p.shake(nc, ch)
	if _, told := errors.AsType[*refusal](err); !free() && !told {
		err = errSlow
	}
	if err != nil {
		nc.Close()
		return nil, err
	}
	return c, nil
}

// shake is the dialer's part of the handshake.
func (p *peer) shake(nc net.Conn, ch channel) (*connection, error) {
	own := &p.t.config
	h := hello{versionMin, versionMax, ch, own.Cluster, own.Self, own.Disk, p.id, p.t.process}
	began := p.moment()
	if _, err := nc.Write(appendFrame([]byte(magic), kindHello, h.append(nil), nil)); err != nil {
		return nil, err
	}
	in := newFrameReader(nc, readAhead)
	in.expect = kindSet(kindAccept, kindRefuse)
	f, err := in.next()
	if err != nil {
		return nil, err
	}
	if f.kind == kindRefuse {
		r := parseRefusal(f.head)
		if r.code == endThere {
			r.code = mend // who says so has not said yet who it is
		}
		return nil, r
	}
	a, err := parseAccept(f.head)
	if err != nil {
		return nil, err
	}
	wrong := p.judgeAnswer(a)
	if wrong == nil {
		wrong = p.objects(a.process, began.turn)
	}
	if wrong != nil {
		return nil, refuse(nc, wrong)
	}
	if err := p.begin(nc, in); err != nil {
		return nil, err
	}
	return newConnection(p, nc, in, ch, true, a.process, began), nil
}

// begin says that the dialer is content, and waits for the other side to have taken the connection in.
func (p *peer) begin(nc net.Conn, in *frameReader) error {
	if err := writeFrame(nc, kindBegin, nil, nil); err != nil {
		return err
	}
	in.expect = kindSet(kindBegin, kindRefuse)
	f, err := in.next()
	if err != nil || f.kind == kindBegin {
		return err
	}
	return p.refusedHere(parseRefusal(f.head))
}

// refusedHere obeys the refusal of this process by the node, which has said who it is.
func (p *peer) refusedHere(r *refusal) error {
	if r.code == endThere {
		p.t.outdone(p.id, r)
	}
	return r
}
