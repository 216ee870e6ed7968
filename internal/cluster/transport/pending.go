package transport

import (
	"net"
	"slices"
)

// handshakesMax limits the accepted connections in each stage before the end of their handshake.
// The oldest is closed to admit a new one, so they cannot lock out a peer, whose handshake takes
// milliseconds.
const handshakesMax = 64

// The stages of an accepted connection. Each has its own limit, so that a flood of silent
// connections cannot close one whose handshake takes several round trips.
const (
	silent  = iota // nothing has arrived
	talking        // its first byte has arrived
	stages
)

// admit puts a connection into a stage, closing the oldest one there if there are too many. It
// returns false if the listener is closing, or has closed the connection.
func (l *Listener) admit(nc net.Conn, stage int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if stage != silent && !l.unregister(nc) || l.closing {
		return false
	}
	list := &l.handshakes[stage]
	if len(*list) >= handshakesMax {
		(*list)[0].Close()
		*list = slices.Delete(*list, 0, 1)
		l.log.warn("too many pending peer handshakes; closed the oldest connection", "max", handshakesMax)
	}
	*list = append(*list, nc)
	return true
}

// endHandshake unregisters a connection. It returns false if the connection was already
// unregistered or the listener is closing.
func (l *Listener) endHandshake(nc net.Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.unregister(nc) && !l.closing
}

// unregister reports whether it has removed a connection from its stage. l.mu must be held.
func (l *Listener) unregister(nc net.Conn) bool {
	for stage, list := range l.handshakes {
		if at := slices.Index(list, nc); at >= 0 {
			l.handshakes[stage] = slices.Delete(list, at, at+1)
			return true
		}
	}
	return false
}

// closeHandshakes closes the connections that are in their handshake. l.mu must be held.
func (l *Listener) closeHandshakes() {
	for _, nc := range slices.Concat(l.handshakes[:]...) {
		nc.Close()
	}
}
