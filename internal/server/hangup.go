package server

import (
	"net"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/server/request"
)

// callWatch ends the waits of a request whose client has hung up, or that keeps other requests
// waiting for memory. Nothing reads the socket while a handler runs, so the reaper probes the
// sockets of requests that have run for a whole tick.
//
// TCP does not tell a client that is gone from one that closed only its sending side. A hang-up
// therefore does not close the connection: the handler responds early, and the requests that the
// client sent before it hung up are still served. callWatch is safe for concurrent use.
type callWatch struct {
	mu      sync.Mutex
	since   int64         // tick at which the running request started; 0 if there is none
	aborted chan struct{} // Call.Aborted; reused until it is closed
	reads   bool          // the running request reads logs
	final   bool          // the connection is closed

	holdings request.Holdings // of the running request
}

// begin records the start of a request and returns its Call.Aborted.
func (w *callWatch) begin(now int64, reads bool) <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.since, w.reads = now, reads
	if !w.final && closed(w.aborted) {
		w.aborted = make(chan struct{})
	}
	return w.aborted
}

// end records that the handler has returned.
func (w *callWatch) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.since = 0
	w.holdings.Clear()
}

// probe ends the waits of a request that has run for a whole tick, if the client of nc has hung up.
// It also ends them if the request must give way, and reports that. Call it once per tick.
func (w *callWatch) probe(nc net.Conn, now int64) (preempted bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.since == 0 || closed(w.aborted) {
		return false
	}
	if preempted = w.holdings.Tick(); preempted || now-w.since > 1 && hungUp(nc) {
		close(w.aborted)
	}
	return preempted
}

// stuckReading ends the waits of a request that reads logs and has run for a whole tick. It reports
// whether they had ended before, so that the request can only be waiting for the disk or for memory.
func (w *callWatch) stuckReading(now int64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.since == 0 || !w.reads || now-w.since <= 1 {
		return false
	}
	if closed(w.aborted) {
		return true
	}
	close(w.aborted)
	return false
}

// close ends the waits of the running request and of all later ones.
func (w *callWatch) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.final = true
	if !closed(w.aborted) {
		close(w.aborted)
	}
}

// HungUp implements request.Call.Peer.
func (c *connection) HungUp() bool { return hungUp(c.nc) }

// hungUp reports whether the client has closed or reset the connection, even if unread requests
// precede the close. It does not block.
func hungUp(nc net.Conn) bool {
	if wrapper, ok := nc.(interface{ NetConn() net.Conn }); ok {
		return hungUp(wrapper.NetConn())
	}
	socket, ok := nc.(syscall.Conn)
	if !ok {
		// An in-memory pipe rejects deadlines once either end is closed.
		return nc.SetWriteDeadline(time.Time{}) != nil
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return false
	}
	var events int16
	err = raw.Control(func(fd uintptr) {
		fds := []unix.PollFd{{Fd: int32(fd), Events: pollHangUp}}
		if n, err := unix.Poll(fds, 0); err == nil && n > 0 {
			events = fds[0].Revents
		}
	})
	return err == nil && events&(pollHangUp|unix.POLLHUP|unix.POLLERR) != 0
}
