package faultproxy

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync"
)

// Holder delays single requests of one client until after the client has abandoned their
// connections, as a stalled network path or load balancer does. It holds one request at a time, and
// is safe for concurrent use.
type Holder struct {
	proxy *Proxy

	mu      sync.Mutex
	armed   bool
	key     int16 // of the request to hold
	hang    bool
	held    *link
	request []byte
}

// NewHolder returns a Holder that holds nothing yet.
func (p *Proxy) NewHolder() *Holder { return &Holder{proxy: p} }

// Dial is Proxy.Dial for the connections whose requests the Holder may hold.
func (h *Holder) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return h.proxy.dial(ctx, network, address, h)
}

// HoldNext holds the next request with an API key, even while faults are paused. The client's side
// of that connection is closed at once, or with hang stays silent until the client closes it. The
// broker's side stays open. HoldNext has no effect while a request is held.
func (h *Holder) HoldNext(key int16, hang bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.held == nil {
		h.armed, h.key, h.hang = true, key, hang
	}
}

// Release delivers the held request, and waits until the broker has responded or closed the
// connection, or until ctx ends. It returns the request's API key. ok is false if no request was
// held, or if its connection to the broker has ended meanwhile.
func (h *Holder) Release(ctx context.Context) (key int16, ok bool) {
	h.mu.Lock()
	l, request, key := h.held, h.request, h.key
	h.held, h.request = nil, nil
	h.mu.Unlock()
	if l == nil {
		return 0, false
	}
	defer context.AfterFunc(ctx, l.closeBoth)()
	_, err := l.broker.Write(request)
	if err != nil {
		l.closeBoth()
	}
	<-l.ended // relayResponses fails to deliver the response
	return key, err == nil
}

// hold reports whether the request is the one to hold. If so, it returns once the link has ended.
func (h *Holder) hold(l *link, request []byte) bool {
	if h == nil || len(request) < lengthSize+2 {
		return false
	}
	h.mu.Lock()
	hit, hang := h.armed && h.key == int16(binary.BigEndian.Uint16(request[lengthSize:])), h.hang
	if hit {
		h.armed, h.held, h.request = false, l, request
	}
	h.mu.Unlock()
	if !hit {
		return false
	}
	if hang {
		_, _ = io.Copy(io.Discard, l.client)
	}
	_ = l.client.Close()
	<-l.ended
	return true
}
