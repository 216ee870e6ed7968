package transport

import "encoding/binary"

// A data directory that is put back to an older state has lost votes and acknowledged entries. To
// detect that, each node tells its peers how far its state file is durable, and they remember it. A
// later process that found less at its start is rejected. A crash or power loss keeps whatever was
// durable, so neither can cause that.

// Sequence is a position in a node's state file. It increases for the lifetime of a data directory.
type Sequence uint64

// notifySequence is a notification kind that the transport keeps for itself. Its body is the
// sender's durable Sequence as u64.
const notifySequence = 16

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
