package transport

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/standing"
)

// AddressMax limits a peer address, in bytes. It is above the longest host name with a port.
const AddressMax = 300

// introduction ends a hello or accept of peer protocol 2. It is zero for protocol 1.
type introduction struct {
	requires uint16 // the sender's Transport.RequireProtocol
	admitted uint32 // of the sender's disk
	// opened and durable are the sender's state sequence at its start and now (sequence.go).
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

// introduction reads an introduction. The address must be printable ASCII, since it is logged,
// stored and dialed.
func (f *fields) introduction() introduction {
	i := introduction{requires: f.u16(), admitted: f.u32(), opened: Sequence(f.u64()), durable: Sequence(f.u64())}
	address := f.span(int(f.u16()))
	f.bad = f.bad || len(address) > AddressMax
	for _, b := range address {
		f.bad = f.bad || b <= ' ' || b > '~'
	}
	i.address = string(address)
	return i
}

// introduce returns this node's introduction.
func (t *Transport) introduce() introduction {
	own := &t.config
	return introduction{t.requires(), own.Admitted, own.Sequence, Sequence(t.durable.Load()), own.Address}
}

// remote is the process at the other end of a connection, as it described itself.
type remote struct {
	version uint16 // the protocol of the connection
	disk    [16]byte
	process uint64
	introduction
}

// The reasons for which a peer rejects this node's data directory for good; see Config.Expelled.
var (
	ErrRetired  = standing.ErrRetired
	ErrRemoved  = standing.ErrRemoved
	ErrRestored = standing.ErrRestored
)

// expulsions are the verdicts of standing.Judge that are final, by their code.
var expulsions = map[rejectionCode]error{rejectRetired: ErrRetired, rejectRemoved: ErrRemoved, rejectRestored: ErrRestored}

// expulsion returns the error for a rejection that is final, or nil.
func (r *rejection) expulsion() error { return expulsions[r.code] }

// judge returns the reason why the data directory of a process cannot be the peer's, or nil.
func (p *peer) judge(r remote) *rejection {
	k := p.known.Load()
	known := standing.Directory{Disk: k.Disk, Admitted: k.Admitted, Removed: k.Removed, Process: k.Process}
	if r.version >= Protocol2 {
		known.Sequence = uint64(k.Durable)
	}
	claimed := standing.Directory{Disk: r.disk, Admitted: max(r.admitted, firstAdmission), Sequence: uint64(r.opened), Process: r.process}
	reason, verdict := standing.Judge(uint32(p.id), known, claimed)
	if verdict == nil {
		return nil
	}
	for code, final := range expulsions {
		if errors.Is(verdict, final) {
			return &rejection{code, reason}
		}
	}
	return &rejection{rejectMismatch, reason}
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
	verdict := p.judge(r)
	if verdict != nil && verdict.code != rejectRestored { // a second process may only look restored
		return verdict
	}
	if known := *p.known.Load(); r.admitted > known.Admitted {
		p.merge(Peer{ID: p.id, Address: r.address, Disk: r.disk, Admitted: r.admitted})
	}
	if rej := p.checkFence(r.process, generation); rej != nil {
		return rej
	}
	return verdict
}

// lockAndCheck is check for a process that is not attached yet.
func (p *peer) lockAndCheck(r remote, generation int64) *rejection {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.check(r, generation)
}

// expel stops the transport because a peer has rejected this node's data directory.
func (t *Transport) expel(by NodeID, why *rejection) {
	t.run(func() {
		t.endOnce(func() {
			t.end()
			if t.config.Expelled != nil {
				t.config.Expelled(fmt.Errorf("%w, according to node %d: %s", why.expulsion(), by, why.text))
			}
		})
	})
}
