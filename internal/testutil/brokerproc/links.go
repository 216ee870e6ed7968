package brokerproc

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/tools/bench/finetimer"
)

// Condition is the fault applied to one direction of a link. The zero value is a healthy link.
type Condition struct {
	// Cut blocks all traffic, like a network that drops every packet: connections stay open, and
	// data and closes are delivered only after the link heals.
	Cut bool
	// Delay is the added latency. On its own, it does not limit the throughput.
	Delay time.Duration
	// BytesPerSecond limits the throughput of each connection; 0 means unlimited.
	BytesPerSecond int
	// PacketBytesMax, unless 0, loses larger packets, like an MTU black hole. TCP retransmits them
	// in vain, so a connection stalls at its first larger write until the condition ends, while
	// connections with only small writes pass. Small writes that the proxy reads together count as
	// one. It must be below 32 KiB.
	PacketBytesMax int
	// LargeWindow lets a connection have 128 MiB in flight instead of 2 MiB, as large TCP buffers
	// do. Delay then does not limit its rate.
	LargeWindow bool
}

// blocks reports whether a packet of the given size cannot pass.
func (c Condition) blocks(bytes int) bool {
	return c.Cut || c.PacketBytesMax > 0 && bytes > c.PacketBytesMax
}

// Traffic counts what has happened on one direction of a link.
type Traffic struct {
	// Bytes is the number of bytes delivered.
	Bytes int64
	// Stalls is the number of times that a connection stalled at a lost large packet.
	Stalls int64
}

const (
	// linkChunkBytes and linkChunks limit the data buffered per connection and direction.
	linkChunkBytes, linkChunks = 32 << 10, 64
	// linkChunksInFlight replaces linkChunks with Condition.LargeWindow.
	linkChunksInFlight = 4096
	// linkDialTimeout limits the time to connect to a local node.
	linkDialTimeout = 5 * time.Second
)

// Links is a set of proxies, one per peer listener, that can cut or slow traffic from any node to
// any other. The source node of a connection is the process that owns its remote socket.
type Links struct {
	origin    func(net.Conn) (node int, err error)
	listeners []net.Listener
	targets   []string
	stop      context.CancelFunc
	ctx       context.Context
	running   sync.WaitGroup

	mu         sync.Mutex
	conditions map[direction]Condition
	traffic    map[direction]Traffic
	changed    chan struct{} // closed and replaced when a condition changes
	open       map[net.Conn]direction
}

// direction is one direction of the link between two nodes.
type direction struct{ from, to int }

func (w direction) reverse() direction { return direction{from: w.to, to: w.from} }

// NewLinks starts a proxy for each target, one HOST:PORT per node. processes returns the current
// process IDs of the nodes in the same order; IDs of exited processes are ignored. Cluster creates
// its own Links, so NewLinks is for other servers. The caller must call Close.
func NewLinks(targets []string, processes func() []int) (*Links, error) {
	return newLinks(targets, func(conn net.Conn) (int, error) { return owner(conn, processes()) })
}

// newLinks starts a proxy for each target HOST:PORT. origin maps a connection to its source node.
func newLinks(targets []string, origin func(net.Conn) (int, error)) (*Links, error) {
	ctx, stop := context.WithCancel(context.Background())
	l := &Links{
		origin: origin, targets: targets, ctx: ctx, stop: stop,
		conditions: make(map[direction]Condition), changed: make(chan struct{}), open: make(map[net.Conn]direction),
		traffic: make(map[direction]Traffic),
	}
	for range targets {
		addr, err := FreeAddr()
		if err != nil {
			return nil, errors.Join(err, l.Close())
		}
		listener, err := net.Listen("tcp", addr)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("listen for proxy: %w", err), l.Close())
		}
		l.listeners = append(l.listeners, listener)
	}
	for to, listener := range l.listeners {
		l.running.Go(func() { l.accept(listener, to) })
	}
	return l, nil
}

// Addr returns the HOST:PORT of a node's proxy.
func (l *Links) Addr(node int) string { return l.listeners[node].Addr().String() }

// Set applies a condition to the traffic from one node to another.
func (l *Links) Set(from, to int, c Condition) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conditions[direction{from, to}] = c
	close(l.changed)
	l.changed = make(chan struct{})
}

// Traffic returns the totals of the traffic from one node to another.
func (l *Links) Traffic(from, to int) Traffic {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.traffic[direction{from, to}]
}

func (l *Links) count(w direction, bytes, stalls int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.traffic[w] = Traffic{Bytes: l.traffic[w].Bytes + bytes, Stalls: l.traffic[w].Stalls + stalls}
}

// Isolate partitions a node from all others, in both directions.
func (l *Links) Isolate(node int) {
	for other := range l.targets {
		if other != node {
			l.Set(node, other, Condition{Cut: true})
			l.Set(other, node, Condition{Cut: true})
		}
	}
}

// Slow applies a condition to all traffic to a node.
func (l *Links) Slow(node int, c Condition) {
	for other := range l.targets {
		if other != node {
			l.Set(other, node, c)
		}
	}
}

// Heal removes all faults from the traffic to and from a node.
func (l *Links) Heal(node int) {
	for other := range l.targets {
		if other != node {
			l.Set(node, other, Condition{})
			l.Set(other, node, Condition{})
		}
	}
}

// Reset closes all connections to and from a node. Data in flight is lost.
func (l *Links) Reset(node int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for conn, w := range l.open {
		if w.from == node || w.to == node {
			_ = conn.Close()
		}
	}
}

// Close closes all connections and listeners.
func (l *Links) Close() error {
	l.stop()
	var errs []error
	for _, listener := range l.listeners {
		errs = append(errs, listener.Close())
	}
	l.mu.Lock()
	for conn := range l.open {
		_ = conn.Close()
	}
	l.mu.Unlock()
	l.running.Wait()
	return errors.Join(errs...)
}

func (l *Links) accept(listener net.Listener, to int) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return // closed
		}
		l.running.Go(func() { l.serve(conn, to) })
	}
}

// track registers conn and returns true. After Close it closes conn and returns false.
func (l *Links) track(conn net.Conn, w direction) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() != nil {
		_ = conn.Close()
		return false
	}
	l.open[conn] = w
	return true
}

func (l *Links) release(conns ...net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, conn := range conns {
		_ = conn.Close()
		delete(l.open, conn)
	}
}

// serve proxies one connection until it closes.
func (l *Links) serve(conn net.Conn, to int) {
	from, err := l.origin(conn)
	if err != nil {
		_ = conn.Close() // the source process has exited or is not a node
		return
	}
	w := direction{from, to}
	if !l.track(conn, w) {
		return
	}
	defer l.release(conn)
	if l.await(w, 0) != nil || l.await(w.reverse(), 0) != nil {
		return
	}
	target, err := (&net.Dialer{Timeout: linkDialTimeout}).DialContext(l.ctx, "tcp", l.targets[to])
	if err != nil || !l.track(target, w) {
		return
	}
	defer l.release(target)
	var copying sync.WaitGroup
	copying.Go(func() { l.forward(conn, target, w) })
	copying.Go(func() { l.forward(target, conn, w.reverse()) })
	copying.Wait()
}

// await waits until a direction passes a packet of the given size. It fails after Close.
func (l *Links) await(w direction, bytes int) error {
	for stalled := false; ; {
		l.mu.Lock()
		condition, changed := l.conditions[w], l.changed
		l.mu.Unlock()
		if !condition.blocks(bytes) {
			return nil
		}
		if !condition.Cut && !stalled {
			stalled = true
			l.count(w, 0, 1)
		}
		select {
		case <-changed:
		case <-l.ctx.Done():
			return l.ctx.Err()
		}
	}
}

func (l *Links) condition(w direction) Condition {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.conditions[w]
}

// chunk is the result of one read, with its time.
type chunk struct {
	at       time.Time
	buffer   *[linkChunkBytes]byte
	bytes    int
	buffered bool // counts against linkChunks
}

var chunkBuffers = sync.Pool{New: func() any { return new([linkChunkBytes]byte) }}

// forward copies bytes from one connection to another until either fails, then closes both;
// half-closed connections are not supported.
func (l *Links) forward(from, to net.Conn, w direction) {
	chunks, buffered := make(chan chunk, linkChunksInFlight), make(chan struct{}, linkChunks)
	abandoned := make(chan struct{}) // closed when chunks is no longer drained
	var reading sync.WaitGroup
	reading.Go(func() {
		defer close(chunks)
		for {
			buffer := chunkBuffers.Get().(*[linkChunkBytes]byte)
			n, err := from.Read(buffer[:])
			if err != nil {
				return
			}
			c := chunk{at: time.Now(), buffer: buffer, bytes: n, buffered: !l.condition(w).LargeWindow}
			if c.buffered && !enqueue(buffered, struct{}{}, abandoned) || !enqueue(chunks, c, abandoned) {
				return
			}
		}
	})
	if timer, err := finetimer.New(l.ctx); err == nil {
		defer timer.Close()
		for c := range chunks {
			if c.buffered {
				<-buffered
			}
			if l.deliver(c, to, w, timer) != nil {
				break
			}
			chunkBuffers.Put(c.buffer)
		}
	}
	_ = l.await(w, 0) // a cut link delays the close too
	close(abandoned)
	_, _ = from.Close(), to.Close()
	reading.Wait()
}

// enqueue waits for room in a queue. It returns false if abandoned is closed first.
func enqueue[T any](queue chan<- T, value T, abandoned <-chan struct{}) bool {
	select {
	case queue <- value:
		return true
	case <-abandoned:
		return false
	}
}

// deliver writes one chunk when it is due.
func (l *Links) deliver(c chunk, to io.Writer, w direction, timer *finetimer.Timer) error {
	condition := l.condition(w)
	if err := timer.SleepUntil(c.at.Add(condition.Delay)); err != nil {
		return err
	}
	if err := l.await(w, c.bytes); err != nil {
		return err
	}
	if _, err := to.Write(c.buffer[:c.bytes]); err != nil {
		return fmt.Errorf("write to node: %w", err)
	}
	l.count(w, int64(c.bytes), 0)
	if rate := condition.BytesPerSecond; rate > 0 {
		return timer.SleepUntil(time.Now().Add(time.Duration(c.bytes) * time.Second / time.Duration(rate)))
	}
	return nil
}
