package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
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
	// ErrRetired means that another data directory has replaced this one.
	ErrRetired = errors.New("data directory was replaced")
	// ErrRemoved means that this node was removed from the cluster.
	ErrRemoved = errors.New("node was removed from the cluster")
	// ErrRestored means that the data directory is older than the peer has seen it.
	ErrRestored = errors.New("data directory was restored from an older copy")
)

// expulsion returns the error for a rejection that is final, or nil.
func (r *rejection) expulsion() error {
	switch r.code {
	case rejectRetired:
		return ErrRetired
	case rejectRemoved:
		return ErrRemoved
	case rejectRestored:
		return ErrRestored
	default:
		return nil
	}
}

// checkDisk returns the reason why a process cannot be the peer, or nil. Of two disks of a node,
// the one admitted later counts, even if this node's metadata does not show it yet.
func (p *peer) checkDisk(r remote) *rejection {
	known, self := p.known.Load(), p.t.config.Self
	switch admitted := max(r.admitted, firstAdmission); {
	case admitted > known.Admitted:
		return nil
	case known.Removed:
		return &rejection{rejectRemoved, fmt.Sprintf("node %d was decommissioned", p.id)}
	case r.disk == known.Disk:
		return nil
	case admitted < known.Admitted:
		return &rejection{rejectRetired, fmt.Sprintf("node %d has disk id %x, which disk %x has replaced", p.id, r.disk, known.Disk)}
	}
	return rejectf("node %d has disk id %x, but node %d expects %x: "+
		"a node id must not be reused with a different data directory", p.id, r.disk, self, known.Disk)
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
	if rej := p.checkDisk(r); rej != nil {
		return rej
	}
	if known := *p.known.Load(); r.admitted > known.Admitted {
		p.merge(Peer{ID: p.id, Address: r.address, Disk: r.disk, Admitted: r.admitted})
	}
	if rej := p.checkFence(r.process, generation); rej != nil {
		return rej
	}
	return p.checkSequence(r)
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
			t.expelled.Add(1)
			defer t.expelled.Done()
			t.end()
			if t.config.Expelled != nil {
				t.config.Expelled(fmt.Errorf("%w, according to node %d: %s", why.expulsion(), by, why.text))
			}
		})
	})
}
