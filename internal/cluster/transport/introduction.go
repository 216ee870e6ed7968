package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/base/fields"
	"github.com/oncemq/oncemq/internal/cluster/identityrules"
)

// AddressMax limits a peer address, in bytes. It is above the longest host name with a port.
const AddressMax = 300

// introduction ends a hello or accept.
type introduction struct {
	requires uint16 // the sender's Transport.RequireProtocol
	admitted uint32 // of the sender's disk
	// opened and durable are the sender's state sequence at its start and now (see Sequence).
	opened, durable Sequence
	address         string // of the sender's peer listener
}

func (i introduction) append(dst []byte) []byte {
	order := binary.BigEndian
	dst = order.AppendUint16(dst, i.requires)
	dst = order.AppendUint32(dst, i.admitted)
	dst = order.AppendUint64(dst, uint64(i.opened))
	dst = order.AppendUint64(dst, uint64(i.durable))
	dst = order.AppendUint16(dst, uint16(len(i.address)))
	return append(dst, i.address...)
}

// readIntroduction reads an introduction. The address must be printable ASCII, since it is logged,
// stored and dialed.
func readIntroduction(f *fields.Reader) introduction {
	i := introduction{requires: f.Uint16(), admitted: f.Uint32(), opened: Sequence(f.Uint64()), durable: Sequence(f.Uint64())}
	address := f.Span(int(f.Uint16()))
	f.Require(len(address) <= AddressMax)
	for _, b := range address {
		f.Require(b > ' ' && b <= '~')
	}
	i.address = string(address)
	return i
}

// introduce returns this node's introduction.
func (t *Transport) introduce() introduction {
	own := &t.config
	return introduction{
		requires: t.requires(),
		admitted: own.Admitted,
		opened:   own.Sequence,
		durable:  Sequence(t.durable.Load()),
		address:  own.Address,
	}
}

// remote is the process at the other end of a connection, as it described itself.
type remote struct {
	version uint16 // the protocol of the connection
	disk    [16]byte
	process uint64
	introduction
}

// expulsions are the verdicts of package identityrules that are final, by their code.
var expulsions = map[rejectionCode]error{
	rejectFenced: identityrules.ErrSuperseded, rejectRetired: identityrules.ErrRetired,
	rejectRemoved: identityrules.ErrRemoved, rejectRestored: identityrules.ErrRestored,
}

// expulsion returns the error for a rejection that is final, or nil.
func (r *rejection) expulsion() error { return expulsions[r.code] }

// rejectionFor encodes a verdict, which may be nil.
func rejectionFor(reason string, verdict error) *rejection {
	switch {
	case verdict == nil:
		return nil
	case errors.Is(verdict, identityrules.ErrOccupied):
		return &rejection{rejectRetry, reason}
	}

	for code, final := range expulsions {
		if errors.Is(verdict, final) {
			return &rejection{code, reason}
		}
	}
	return &rejection{rejectMismatch, reason}
}

// directories returns the peer's data directory as it is known, and as a process claims it to be.
func (p *peer) directories(r remote) (known, claimed identityrules.Directory) {
	k := p.known.Load()
	known = identityrules.Directory{
		Disk:     k.Disk,
		Admitted: k.Admitted,
		Removed:  k.Removed,
		Sequence: uint64(k.Durable),
		Process:  k.Process,
	}
	claimed = identityrules.Directory{
		Disk:     r.disk,
		Admitted: max(r.admitted, firstAdmission),
		Sequence: uint64(r.opened),
		Process:  r.process,
	}
	return known, claimed
}

// judge returns the reason why the data directory of a process cannot be the peer's, or nil.
func (p *peer) judge(r remote) *rejection {
	known, claimed := p.directories(r)
	return rejectionFor(identityrules.Judge(uint32(p.id), known, claimed))
}

// moment is the fence generation and tick at which a handshake starts.
type moment struct{ generation, tick int64 }

func (p *peer) moment() moment {
	p.mu.Lock()
	defer p.mu.Unlock()
	return moment{p.fence.Generation(), p.t.ticks.Load()}
}

// noteEchoes tells the fence when the attached process was last alive. p.mu must be held.
func (p *peer) noteEchoes() {
	for _, both := range p.attached {
		if c := both[control]; c != nil {
			p.fence.NoteAlive(time.Duration(c.echoed.Load()) * tickInterval)
		}
	}
}

// check returns the reason to reject a process that continued a handshake started in the given
// fence generation, or nil. p.mu must be held.
func (p *peer) check(r remote, generation int64) *rejection {
	if p.ctx.Err() != nil {
		return stopping
	}
	if rej := p.t.checkProtocol(p.id, r.version); rej != nil {
		return rej
	}

	known, claimed := p.directories(r)
	if claimed.Admitted > known.Admitted {
		p.merge(Peer{ID: p.id, Address: r.address, Disk: r.disk, Admitted: r.admitted})
	}

	p.noteEchoes()
	admitted := p.fence.Process()
	rej := rejectionFor(p.fence.Judge(identityrules.Claim{
		Node:       uint32(p.id),
		Known:      known,
		Claimed:    claimed,
		Generation: generation,
		Now:        time.Duration(p.t.ticks.Load()) * tickInterval,
		Connected:  p.connections > 0,
	}))
	if p.fence.Process() != admitted {
		p.closeAll(errTwoProcesses)
	}
	return rej
}

// lockAndCheck is check for a process that is not attached yet.
func (p *peer) lockAndCheck(r remote, generation int64) *rejection {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.check(r, generation)
}

// expel stops the transport because a peer has rejected this process for good. A later call only
// waits for the first.
func (t *Transport) expel(by NodeID, why *rejection) {
	t.run(func() {
		t.ending.Lock()
		defer t.ending.Unlock()
		if t.ended {
			return
		}

		t.ended = true
		t.end()
		if t.config.Expelled != nil {
			t.config.Expelled(fmt.Errorf("%w, according to node %d: %s", why.expulsion(), by, why.text))
		}
	})
}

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
		known.Process = r.process
		known.Durable = durable
		p.known.Store(&known)
	}
}
