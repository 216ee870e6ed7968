package server

import (
	"errors"
	"math/bits"
	"net"
	"runtime"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/sys/rawsock"
)

// A produce request normally passes through five goroutines, and waking them costs more than a small
// request and a fast disk together. So the reader keeps small calls for unreplicated partitions: it
// runs their turns, reads on until the socket is empty, writes one WAL frame, and responds. Before it
// waits for the client or for earlier calls, it hands the calls over to the writer goroutine and the
// frame to the flushers. inlineWatch does the same for a reader that waits for anything else.

const (
	// inlineBytes limits the size of an inline request, and inlineCallsMax how many share a frame.
	inlineBytes, inlineCallsMax = 32 << 10, 16
	// inlineTime is the longest that a reader should not read. A slower frame counts as a miss.
	inlineTime = time.Millisecond
	// After inlineMissesMax misses in a row, the number of requests between attempts doubles, up to
	// inlineRetryMax.
	inlineMissesMax, inlineRetryMax = 8, 512
	// A reader yields after inlineYield frames. If it always finds a request it never blocks, and the Go
	// runtime might poll the other connections only every 10 ms.
	inlineYield = 8
	// inlineWatchInterval is half the longest time for which a stuck reader delays its calls.
	inlineWatchInterval = 10 * time.Millisecond
)

// inlineCalls are the produce calls that a connection's reader has not queued for the writer
// goroutine. They are behind all those that it has.
type inlineCalls struct {
	frame raftlog.DeferredFrame

	// Owned by the reader.
	active bool // the connection is in inlineWatch.readers
	kept   int  // calls since active was set
	waited bool // the first of them waited for the writer goroutine
	misses uint // attempts and requests since the reader last completed its calls in time
	frames uint // calls of frame.Write
	out    produceWriter

	// Guarded by inlineWatch.mu.
	calls   []*produceCall
	writing bool // the reader is in frame.Write, and may be replaced
	reader  int  // how often it has been replaced
}

// keepInline reports whether the reader keeps a call, before its batches are submitted.
func (c *connection) keepInline(call *produceCall) bool {
	in := &c.inline
	if _, tcp := c.nc.(*net.TCPConn); !tcp || call.replicated || call.size > inlineBytes || call.meter != nil {
		return false
	}
	if !in.active {
		in.misses++
		due := in.misses <= inlineMissesMax || bits.OnesCount(in.misses) == 1 || in.misses%inlineRetryMax == 0
		if !due || !c.awaitProducesBriefly() {
			return false
		}
	}
	if !c.group.inline.add(c, call) {
		return false
	}
	in.active, in.kept, c.raw.NoWait = true, in.kept+1, true
	return true
}

// awaitProducesBriefly reports whether the writer goroutine finishes its calls within inlineTime.
// Without the wait, a client that pipelines would never return to inline calls.
func (c *connection) awaitProducesBriefly() bool {
	for len(c.freed) > 0 {
		c.free(<-c.freed)
	}
	c.inline.waited = c.outstanding.calls > 0
	if !c.inline.waited {
		return true
	}
	timer := time.NewTimer(inlineTime)
	defer timer.Stop()
	for c.outstanding.calls > 0 {
		select {
		case o := <-c.freed:
			c.free(o)
		case <-timer.C:
			return false
		}
	}
	return true
}

// completeInline runs between requests. Unless another has arrived, it makes the inline calls
// durable and responds to them. It returns false if another goroutine has become the reader
// meanwhile; the caller must then leave the connection alone.
func (c *connection) completeInline() (reading bool) {
	in, watch := &c.inline, &c.group.inline
	if !in.active {
		return true
	}
	if in.kept < inlineCallsMax {
		if _, err := c.in.Peek(1); !errors.Is(err, rawsock.ErrWouldBlock) {
			return true // after an error, readHead fails too
		}
	}
	start := c.server.Now()
	reader, ok := watch.beginWrite(c)
	if !ok {
		c.handOver()
		return true
	}
	in.frame.Write()
	if !watch.endWrite(c, reader) {
		return false
	}
	free := in.kept == 1 && !in.waited
	calls := c.endInline()
	for in.out.c = c; len(calls) > 0 && calls[0].takeCompletion(); calls = calls[1:] {
		in.out.finish(calls[0], true)
	}
	in.out.flush()
	switch {
	case c.server.Now().Sub(start) > inlineTime:
	case len(calls) == 0:
		in.misses = 0
	case free: // a busy WAL is no reason to back off from attempts that delay nothing
		in.misses--
	}
	c.queueCalls(calls)
	in.frames++
	if in.frames%inlineYield == 0 {
		runtime.Gosched()
	}
	return true
}

// handOver leaves the inline calls, if any, to the flushers and the writer goroutine. The reader
// calls it before it waits.
func (c *connection) handOver() {
	if c.inline.active {
		c.inline.frame.Start()
		c.queueCalls(c.endInline())
	}
}

// endInline returns the inline calls, of which the caller must pass a suffix to queueCalls.
func (c *connection) endInline() []*produceCall {
	in := &c.inline
	c.group.inline.remove(c)
	in.active, in.kept, c.raw.NoWait = false, 0, false
	return in.calls
}

// queueCalls queues the given inline calls for the writer goroutine, and forgets all others.
func (c *connection) queueCalls(calls []*produceCall) {
	for _, call := range calls {
		c.queue <- call
	}
	clear(c.inline.calls)
	c.inline.calls = c.inline.calls[:0]
}

// inlineWatch frees the inline calls of readers that wait for memory, for metadata or for a slow
// disk, so that they are stored or time out as usual. One timer serves all connections, because
// setting a timer wakes a thread. The zero value is ready, and safe for concurrent use.
type inlineWatch struct {
	mu      sync.Mutex
	readers map[*connection]bool // true once the timer has seen the connection
	armed   bool
	used    bool // since the timer was set
}

// add adds a call to those of c, unless the earlier ones have been handed over.
func (w *inlineWatch) add(c *connection, call *produceCall) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	in := &c.inline
	if in.active && len(in.calls) == 0 {
		return false
	}
	if w.readers == nil {
		w.readers = make(map[*connection]bool)
	}
	in.calls, w.used = append(in.calls, call), true
	if !in.active {
		w.readers[c] = false
	}
	if !w.armed {
		w.armed = true
		time.AfterFunc(inlineWatchInterval, w.check)
	}
	return true
}

// remove gives the inline calls of c back to its reader.
func (w *inlineWatch) remove(c *connection) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.readers, c)
}

// beginWrite makes the reader of c replaceable, unless its calls have been handed over.
func (w *inlineWatch) beginWrite(c *connection) (reader int, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	c.inline.writing = len(c.inline.calls) > 0
	return c.inline.reader, c.inline.writing
}

// endWrite reports whether the caller is still the reader of c.
func (w *inlineWatch) endWrite(c *connection, reader int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if c.inline.reader != reader {
		return false
	}
	c.inline.writing = false
	return true
}

// check hands over the calls of the readers that have kept them since the previous check, and
// replaces those that are writing a frame.
func (w *inlineWatch) check() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for c, seen := range w.readers {
		in := &c.inline
		w.readers[c] = true
		if !seen {
			continue
		}
		in.frame.Start()
		c.queueCalls(in.calls)
		if in.writing {
			in.writing, in.reader = false, in.reader+1
			go c.read()
		}
	}
	w.armed, w.used = w.used || len(w.readers) > 0, false
	if w.armed {
		time.AfterFunc(inlineWatchInterval, w.check)
	}
}
