package transport

import (
	"context"
	"errors"
	"net"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/identityrules"
	"github.com/oncemq/oncemq/internal/sys/rawsock"
)

// keepDialing keeps one of the two dialed connections open until the peer is forgotten or the
// transport stops.
func (p *peer) keepDialing(ch channel) {
	for wait, attempt := backoffMin, 0; ; wait = delay.NextBackoff(wait, backoffMin, backoffMax) {
		attempt++
		if !p.known.Load().Removed && p.connect(ch, p.addressFor(attempt-1)) {
			wait = backoffMin
			attempt = 0
		}

		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
		case <-p.retries[ch]:
			wait = backoffMin
		case <-p.ctx.Done():
			timer.Stop()
			return
		}
		timer.Stop()
	}
}

// connect dials a connection and serves it until it closes. It reports whether it was attached.
func (p *peer) connect(ch channel, address string) bool {
	began := p.t.ticks.Load()
	c, err := p.dial(ch, address)

	mismatch, _ := errors.AsType[*TLSError](err)
	p.tlsMismatch.Store(mismatch)
	p.recordAnswer(ch, address, err, p.t.ticks.Load()-began)

	if err != nil && p.ctx.Err() == nil {
		p.logDialFailure(address, err)

		// After a rejection or a TLS mismatch a node has responded, so its name does resolve.
		if _, rejected := errors.AsType[*rejection](err); !rejected && mismatch == nil {
			c = p.dialSource(ch, resolvedAddress(err))
		}
	}
	if c == nil {
		return false
	}
	if rej := p.attach(c); rej != nil {
		c.close(rej) // the peer gets the rejection on the next dial
		return false
	}

	c.run()
	return true
}

// logDialFailure logs a failed dial, unless it was a retriable rejection.
func (p *peer) logDialFailure(address string, err error) {
	var r *rejection
	switch _, mismatch := errors.AsType[*TLSError](err); {
	case mismatch:
		p.t.log.warn("peer TLS settings do not match; retrying", "peer", p.id, "address", address, "reason", err)
	case !errors.As(err, &r):
		attrs := []any{"peer", p.id, "address", address, "error", cause(err)}
		if resolved := resolvedAddress(err); resolved != "" && resolved != address {
			attrs = append(attrs, "resolved", resolved)
		}

		p.t.log.info("failed to connect to peer; retrying", attrs...)
	case r.code == rejectFenced:
		p.t.log.fail("fenced a duplicate peer process", "peer", p.id, "address", address, "reason", r.text)
	case r.code != rejectRetry && r.code != rejectBlank:
		p.t.log.warn("peer handshake rejected; retrying",
			"peer", p.id, "address", address, "reason", r.text)
	}
}

// cause strips addresses from a network error. Ports change on each attempt and would defeat log
// rate limiting.
func cause(err error) error {
	if op := (*net.OpError)(nil); errors.As(err, &op) {
		return op.Err
	}
	return err
}

// dial opens a connection and runs the handshake.
func (p *peer) dial(ch channel, address string) (*connection, error) {
	ctx, cancel := context.WithTimeout(p.ctx, handshakeTimeout)
	defer cancel()
	nc, err := p.t.config.Dial(ctx, address)
	if err != nil {
		return nil, err
	}

	// Only closing the socket interrupts a handshake. A rejection that has arrived says more than
	// the timeout, so it is kept.
	free := context.AfterFunc(ctx, func() { nc.Close() })
	c, err := p.handshake(nc, ch)
	timedOut := !free()
	if _, rejected := errors.AsType[*rejection](err); timedOut && !rejected {
		err = errHandshakeTimeout
	}
	if err != nil {
		nc.Close()
		return nil, err
	}

	c.dialedAddress = address
	return c, nil
}

// handshake runs the dialer's side of the handshake.
func (p *peer) handshake(nc net.Conn, ch channel) (*connection, error) {
	began := p.moment()
	in := newFrameReader(rawsock.NewReader(nc), readAhead)
	a, err := p.t.greet(nc, in, ch, p.id)
	if err != nil {
		return nil, err
	}

	rej := p.t.validateAccept(a, p.id)
	if rej == nil {
		rej = p.lockAndCheck(a.remote(), began.generation)
	}
	if rej != nil {
		_ = reject(nc, rej.asOpinion())
		return nil, rej
	}

	if err := p.begin(nc, in); err != nil {
		return nil, err
	}
	return newConnection(p, nc, in, ch, true, a.remote(), began), nil
}

// begin sends begin and waits for the acceptor to attach the connection.
func (p *peer) begin(nc net.Conn, in *frameReader) error {
	if err := writeFrame(nc, kindBegin, nil, nil); err != nil {
		return err
	}

	in.expect = kindSet(kindBegin, kindReject)
	f, err := in.next()
	if err != nil || f.kind == kindBegin {
		return err
	}

	// This is the only place where a verdict counts: the acceptor is at the peer's address, and has
	// passed this node's own check.
	r := parseRejection(f.head)
	if r.expulsion() != nil {
		p.t.expel(p.id, r)
	}
	return r
}

// refusalTicks is how soon a dial must fail to show that no process is at the address: 1 s. One to a
// paused process or machine fails later.
const refusalTicks = 10

// Answer returns the outcome of the dials to a peer. A peer that rejects this node for good stays
// silent, and Config.Expelled is called instead. It does not block.
func (t *Transport) Answer(node NodeID) identityrules.Answer {
	if p := t.peer(node); p != nil && !p.known.Load().Removed {
		return identityrules.Answer(p.answer.Load())
	}
	return identityrules.Absent
}

// Answered returns a channel for one receiver, which is signaled when an Answer may have changed.
func (t *Transport) Answered() <-chan struct{} { return t.answered }

// isUnreachable reports whether a dial failed before it reached the peer's host, as it does on a machine
// whose network is still starting. A name that does not exist has no such host.
func isUnreachable(err error) bool {
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		return !dns.IsNotFound
	}
	return errors.Is(err, syscall.ENETUNREACH) || errors.Is(err, syscall.ENETDOWN) ||
		errors.Is(err, syscall.EHOSTUNREACH) || errors.Is(err, syscall.EADDRNOTAVAIL)
}

// recordAnswer records the result of a dial that took the given number of ticks. A prompt
// failure counts only when the next dial confirms it, because a connection to a paused peer can break
// at any moment.
func (p *peer) recordAnswer(ch channel, address string, err error, ticks int64) {
	answer := identityrules.Absent
	r, rejected := errors.AsType[*rejection](err)
	switch {
	case err == nil:
		answer = identityrules.Accepted
	case p.t.stopped() || address != p.address(): // a failure at another address says nothing
		return
	case rejected && r.code == rejectRetry, !rejected && ticks > refusalTicks, isUnreachable(err):
		answer = identityrules.Silent
	}

	confirmed := p.refused[ch]
	p.refused[ch] = answer == identityrules.Absent && !rejected
	if p.refused[ch] && !confirmed {
		return
	}

	// Accepted is final, and the dialer of the other channel may store it at any moment.
	for {
		before := p.answer.Load()
		if before == uint32(identityrules.Accepted) || p.answer.CompareAndSwap(before, uint32(answer)) {
			break
		}
	}

	workqueue.Signal(p.t.answered)
}
