package sasl

import (
	"context"
	"net/netip"
	"sync"

	"github.com/oncemq/oncemq/internal/security"
)

// source is the clients that share a place in the queue for hashing.
type source struct {
	network netip.Prefix // an address, or an IPv6 /64
	renewal bool         // they have logged in before
}

func sourceOf(address netip.Addr, renewal bool) source {
	return source{security.Network(address), renewal}
}

// hashing limits the passwords that are hashed at once. Sources take turns, so that a flood of wrong
// passwords delays only its own. It is safe for concurrent use.
type hashing struct {
	slots chan struct{}

	mu    sync.Mutex
	lines map[source]*line
}

// line is the logins of one source. Those that hold one of its places wait for a slot, or have one.
type line struct {
	places chan struct{}
	logins int
}

func newHashing(slots int) *hashing {
	return &hashing{slots: make(chan struct{}, slots), lines: make(map[source]*line)}
}

// run calls hash in the turn of from. If ctx ends first, it returns the cause.
func (h *hashing) run(ctx context.Context, from source, hash func()) error {
	l := h.join(from)
	defer h.leave(from, l)
	for _, limit := range []chan struct{}{l.places, h.slots} {
		select {
		case limit <- struct{}{}:
			defer func() { <-limit }()
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	hash()
	return nil
}

func (h *hashing) join(from source) *line {
	h.mu.Lock()
	defer h.mu.Unlock()
	l := h.lines[from]
	if l == nil {
		l = &line{places: make(chan struct{}, cap(h.slots))}
		h.lines[from] = l
	}
	l.logins++
	return l
}

func (h *hashing) leave(from source, l *line) {
	h.mu.Lock()
	defer h.mu.Unlock()
	l.logins--
	if l.logins == 0 {
		delete(h.lines, from)
	}
}
