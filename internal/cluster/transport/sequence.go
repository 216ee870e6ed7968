package transport

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"
)

// A data directory that is put back to an older state has lost votes and acknowledged entries. To
// detect that, each node tells its peers how far its state file is durable, and they remember it. A
// later process that found less at its start is rejected. A crash or power loss keeps whatever was
// durable, so neither can cause that.

// Sequence is a position in a node's state file. It increases for the lifetime of a data directory.
type Sequence uint64

const (
	// notifySequence is a notification kind that the transport keeps for itself. Its body is the
	// sender's durable Sequence as u64. Release 0.1.0 ignores it.
	notifySequence = 16
	// verdictTimeout limits AwaitVerdicts.
	verdictTimeout = 2 * time.Second
)

// SetDurable tells the peers that this node's state file is durable up to sequence. It must not be
// called concurrently, or with a lower sequence than before.
func (t *Transport) SetDurable(sequence Sequence) {
	if t.durable.Swap(uint64(sequence)) == uint64(sequence) {
		return
	}
	for _, p := range t.peers.Load().list {
		p.sendSequence()
	}
}

func (p *peer) sendSequence() {
	if durable := p.t.durable.Load(); durable > 0 {
		p.t.Notify(p.id, notifySequence, binary.BigEndian.AppendUint64(nil, durable))
	}
}

func (c *connection) receiveSequence(body []byte) {
	if len(body) < 8 {
		return
	}
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	c.p.noteSequence(c.remote, Sequence(binary.BigEndian.Uint64(body)))
}

// noteSequence records a sequence that an attached process has made durable. p.mu must be held.
func (p *peer) noteSequence(r remote, durable Sequence) {
	if known := *p.known.Load(); r.disk == known.Disk && durable > known.Durable {
		known.Process, known.Durable = r.process, durable
		p.known.Store(&known)
	}
}

// checkSequence rejects a process that started with less than an earlier one had made durable.
func (p *peer) checkSequence(r remote) *rejection {
	known := p.known.Load()
	if r.version < Protocol2 || r.process == known.Process || r.opened >= known.Durable {
		return nil
	}
	return &rejection{rejectRestored, fmt.Sprintf("node %d started at state sequence %d, but had reached %d before",
		p.id, r.opened, known.Durable)}
}

// AwaitVerdicts returns once every peer has admitted this node or could not be reached, once
// Config.Expelled has returned, or after 2 s without a verdict. A node that waits for it before it
// votes cannot form a majority with a peer that remembers nothing while a reachable one knows better.
func (t *Transport) AwaitVerdicts(ctx context.Context) {
	defer func() {
		if t.stopped() { // an expulsion ends the dials before it is reported
			t.expelled.Wait()
		}
	}()
	timeout := time.NewTimer(verdictTimeout)
	defer timeout.Stop()
	for _, p := range t.peers.Load().list {
		select {
		case <-p.asked:
		case <-p.ctx.Done():
		case <-timeout.C:
			return
		case <-ctx.Done():
			return
		}
	}
}
