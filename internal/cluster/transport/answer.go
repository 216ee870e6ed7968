package transport

import (
	"errors"
	"net"
	"syscall"

	"github.com/oncemq/oncemq/internal/cluster/standing"
)

// refusalTicks is how soon a dial must fail to show that no process is at the address: 1 s. One to a
// paused process or machine fails later.
const refusalTicks = 10

// Answer returns the outcome of the dials to a peer. A peer that rejects this node for good stays
// silent, and Config.Expelled is called instead. It does not block.
func (t *Transport) Answer(node NodeID) standing.Answer {
	if p := t.peer(node); p != nil && !p.known.Load().Removed {
		return standing.Answer(p.answer.Load())
	}
	return standing.Absent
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
	answer := standing.Absent
	r, rejected := errors.AsType[*rejection](err)
	switch {
	case err == nil:
		answer = standing.Accepted
	case p.t.stopped() || address != p.address(): // a failure at another address says nothing
		return
	case rejected && r.code == rejectRetry, !rejected && ticks > refusalTicks, isUnreachable(err):
		answer = standing.Silent
	}
	confirmed := p.refused[ch]
	p.refused[ch] = answer == standing.Absent && !rejected
	if p.refused[ch] && !confirmed {
		return
	}
	for {
		before := p.answer.Load()
		if before == uint32(standing.Accepted) || p.answer.CompareAndSwap(before, uint32(answer)) {
			break
		}
	}
	select {
	case p.t.answered <- struct{}{}:
	default:
	}
}
