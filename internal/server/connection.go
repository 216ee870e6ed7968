package server

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/request"
)

const (
	// readAhead is the size of a connection's read buffer. A frame head and a small request come with one system
	// call; of a large frame at most this much passes through the buffer, and the rest goes straight into the frame.
	// (Measured with requests of 200 bytes: 1.1 us of 21 saved by it, and a third when they are pipelined; with 64 KiB,
	// no difference, up to 4 KiB of read-ahead.)
	readAhead = 1 << 10
	// firstStep bounds the memory taken for a frame before more of it than that has arrived.
	firstStep = 1<<20 + 1<<14 // the class of 1 MiB, whole
)

// ending is why a connection ends.
type closeReason struct {
	err  error
	mode closeMode
}

type closeMode uint8

const (
	closeLogged closeMode = iota // cut at once, with a line in the log
	closeQuiet                   // cut at once
	closeDrain                   // no further request is read; what is outstanding is answered
)

func (e closeReason) Error() string { return e.err.Error() }
func (e closeReason) Unwrap() error { return e.err }

func logged(err error) closeReason { return closeReason{err, closeLogged} }
func quiet(err error) closeReason  { return closeReason{err, closeQuiet} }
func drain(err error) closeReason  { return closeReason{err, closeDrain} }

var (
	errServerStopping = errors.New("the server stops")
	errClientClosed   = errors.New("the client has closed the connection")
	// errOutcome: whether a batch is stored is not known, and only a closed connection says so.
	errOutcomeUnknown = errors.New("the outcome of a produce is not known")
)

// connection is one client connection. Its fields belong to the goroutine of run, except where they say otherwise.
type connection struct {
	server   *Server
	nc       net.Conn
	ctx      context.Context // of handlers
	stopping <-chan struct{}
	in       *bufio.Reader
	length   [wire.LengthSize]byte
	head     [wire.PrefixSize]byte
	prefix   wire.Prefix
	out      []byte // used again for each response that is not large
	ticks    *atomic.Int64

	// The produces that are not answered yet, see produce_writer.go. queue is nil until the first.
	queue          chan *produceCall
	freed          chan outstanding
	outstanding    outstanding
	written        chan struct{} // closed when the writing goroutine has ended
	seenPartitions map[partitionKey]int

	// Of any goroutine: abort.
	activity    connActivity
	once        sync.Once
	aborted     chan struct{} // closed by abort, after ending is set
	closeReason closeReason
}

func newConnection(s *Server, g *connections, nc net.Conn, ctx context.Context, stopping <-chan struct{}) *connection {
	return &connection{
		server: s, nc: nc, ctx: ctx, stopping: stopping, ticks: &g.ticks,
		in:             bufio.NewReaderSize(nc, readAhead),
		seenPartitions: make(map[partitionKey]int),
		aborted:        make(chan struct{}),
	}
}

// run serves the connection until its end.
func (c *connection) run() {
	e := c.read()
	if e.mode != closeDrain {
		c.abort(e)
	}
	if c.queue != nil {
		close(c.queue)
		<-c.written
	}
	c.abort(quiet(e))
	level, what := slog.LevelDebug, []any{"remote", c.nc.RemoteAddr().String(), "reason", c.closeReason.err}
	if c.closeReason.mode == closeLogged {
		if unsaid, now := c.server.closeLog.Due(c.server.Now()); now {
			level = slog.LevelWarn
			if unsaid > 0 {
				what = append(what, "similar", unsaid)
			}
		}
	}
	c.server.Log.Log(c.ctx, level, "connection closed", what...)
}

// abort closes the connection at once. The first reason holds. It may be called from any goroutine.
func (c *connection) abort(e closeReason) {
	c.once.Do(func() {
		c.closeReason = e
		close(c.aborted)
		c.nc.Close()
	})
}

// stopReading makes the connection end after the request that it has begun. It may be called from any goroutine, when
// stopping is closed.
func (c *connection) stopReading() {
	c.nc.SetReadDeadline(time.Unix(1, 0))
}

// read carries out requests until there are no more, and says why.
func (c *connection) read() closeReason {
	for {
		size, err := c.readHead()
		if err == nil {
			err = c.serveRequest(size)
		}
		if e := (closeReason{}); errors.As(err, &e) {
			return e
		}
		if errors.Is(err, request.ErrAborted) {
			return quiet(err)
		}
		if err != nil {
			return logged(err)
		}
	}
}

func closed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// readHead reads the length and the prefix of the next request, and returns how many bytes follow them.
func (c *connection) readHead() (int, error) {
	c.activity.idleSince.Store(c.ticks.Load())
	err := c.fill(c.length[:], false)
	if c.activity.idleSince.Swap(0) == idleClosed {
		return 0, quiet(errIdle) // even if a request has come meanwhile: nothing of it is carried out
	}
	if err != nil {
		return 0, err
	}
	length, err := wire.ParseLength(c.length, c.server.Config.RequestBytesMax)
	if err != nil {
		return 0, err
	}
	c.startRead(nil)
	defer c.endRead()
	if err := c.fill(c.head[:], true); err != nil {
		return 0, err
	}
	c.prefix = wire.ParsePrefix(c.head)
	return length - wire.PrefixSize, c.prefix.CheckFrame(length)
}

// await says that the rest of a request is waited for, for which memory of b is held.
func (c *connection) startRead(b *memlimit.Budget) {
	c.activity.budget.Store(b)
	c.activity.readingSince.Store(c.ticks.Load())
}

func (c *connection) endRead() {
	c.activity.readingSince.Store(0)
}

// fill reads len(b) bytes. begun tells whether they are in the middle of a frame.
func (c *connection) fill(b []byte, begun bool) error {
	have, marked := 0, 0
	for have < len(b) {
		n, err := c.in.Read(b[have:])
		have += n
		if err != nil && have < len(b) {
			return c.readFailure(err, begun || have > 0)
		}
		if begun && have-marked >= readProgressBytes {
			marked = have
			c.activity.readingSince.Store(c.ticks.Load())
		}
	}
	return nil
}

// readFailure says what a failed read means. begun tells whether it was in the middle of a frame.
func (c *connection) readFailure(err error, begun bool) error {
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded) && closed(c.stopping):
		return drain(errServerStopping)
	case begun:
		if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		return fmt.Errorf("request is cut off: %w", err)
	case err == io.EOF:
		return drain(errClientClosed)
	default:
		return quiet(err)
	}
}

// readFrame reads what follows the head of a request, with room taken as it arrives: a client that announces much
// and sends little costs firstStep bytes, for which lent is. It takes over lent; the frame has a loan for all of it.
func (c *connection) readFrame(size int, mem memlimit.Reservation) (*request.Frame, error) {
	f := c.server.Frames.Get(min(size, firstStep))
	f.Mem = mem
	for have := 0; ; {
		n := min(size, len(f.Buf))
		c.startRead(f.Mem.Budget())
		err := c.fill(f.Buf[have:n], true)
		c.endRead()
		if have = n; err == nil && have < size {
			err = c.grow(&f, size, have)
		}
		if err != nil {
			f.Release()
			return nil, err
		}
		if have == size {
			return f, nil
		}
	}
}

// grow puts a larger frame in the place of one that is full. Where only its beginning is lent it waits until the
// whole is, so that nothing else has to be waited for until it is complete.
func (c *connection) grow(f **request.Frame, size, have int) error {
	full, mem := *f, (*f).Mem
	if mem.Budget() != &c.server.Budgets.ProduceLargeStart {
		full.Mem = memlimit.Reservation{}
	} else {
		var err error
		if mem, err = c.reserveMemory(&c.server.Budgets.ProduceLarge, request.BufferSize(size)); err != nil {
			return err
		}
	}
	*f = c.server.Frames.Get(min(size, 2*have))
	(*f).Mem = mem
	copy((*f).Buf, full.Buf[:have])
	full.Release()
	return nil
}

// borrow borrows bytes for a request, of which nothing must be done when it fails.
func (c *connection) reserveMemory(b *memlimit.Budget, bytes int) (memlimit.Reservation, error) {
	mem, ok := b.Reserve(int64(bytes), c.aborted, c.stopping)
	if !ok {
		return memlimit.Reservation{}, drain(errServerStopping) // or the connection is closed, for a reason of its own
	}
	return mem, nil
}

// request carries out the request whose head was read. An error that is no ending closes the connection with a line in
// the log.
func (c *connection) serveRequest(size int) error {
	a, ok := c.server.api(c.prefix.Key)
	supported := ok && c.prefix.Version >= a.min && c.prefix.Version <= a.max
	if !supported && (c.prefix.Key != wire.KeyApiVersions || c.prefix.Version < 0) {
		return fmt.Errorf("%s version %d is not supported, %d to %d are", c.prefix.Key, c.prefix.Version, a.min, a.max)
	}
	if a.handle == nil {
		return c.produce(size)
	}
	c.awaitProduces()
	from := &c.server.Budgets.Requests
	if size > request.SmallRequestBytesMax {
		from = &c.server.Budgets.Assignments
	}
	mem, err := c.reserveMemory(from, request.BufferSize(size)-request.UnmeteredBytes)
	if err != nil {
		return err
	}
	f, err := c.readFrame(size, mem)
	if err != nil {
		return err
	}
	begun := c.server.Now()
	err = c.execute(a, supported, f, size)
	c.server.Metrics.ObserveRequest(a.key, c.server.Now().Sub(begun))
	return err
}

// carryOut carries out a request that is no produce, and writes the answer. It takes over the frame.
func (c *connection) execute(a api, supported bool, f *request.Frame, size int) error {
	call := request.Call{
		Env: c.server.Env, Ctx: c.ctx, Stopping: c.stopping, Aborted: c.aborted,
		Prefix: c.prefix, RemoteAddr: c.nc.RemoteAddr(), Frame: f, Out: c.out[:0], Plain: c.plain(),
	}
	defer call.Release()
	var err error
	if !supported {
		f.Release()
		err = unsupportedApiVersions(&call, a)
	} else if call.ClientID, call.Body, err = c.prefix.ParseHeader(f.Buf[:size]); err != nil {
		f.Release()
	} else {
		err = a.handle(&call)
	}
	if err == nil {
		call.DecodedMem.Release()
		err = c.sendSpliced(call.Out, call.Splices)
	}
	if call.OutFrame == nil && cap(call.Out) <= request.KeptBufferBytes {
		c.out = call.Out[:0]
	}
	return err
}

// send writes b, in pieces: so a client that takes an answer slowly is told from one that does not take it.
func (c *connection) send(b []byte) error {
	defer c.activity.writingSince.Store(0)
	for len(b) > 0 {
		c.activity.writingSince.Store(c.ticks.Load())
		n, err := c.nc.Write(b[:min(len(b), writeProgressBytes)])
		if err != nil {
			return quiet(err)
		}
		b = b[n:]
	}
	return nil
}
