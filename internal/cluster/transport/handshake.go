package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
)

// The supported peer protocol versions. Two nodes use the highest that both support.
const (
	versionMin = 1
	versionMax = 1
)

// channel distinguishes the two connections that a node dials to each peer.
type channel uint8

const (
	control channel = iota // small and urgent
	data                   // entries and snapshots
	channels
)

func (c channel) String() string { return [...]string{"control", "data"}[c&1] }

// hello is the dialer's first frame.
type hello struct {
	versionMin, versionMax uint16
	channel                channel
	cluster                [16]byte
	from                   NodeID
	disk                   [16]byte // of from
	to                     NodeID
	process                uint64 // the dialer's random process ID
}

func (h hello) append(dst []byte) []byte {
	order := binary.BigEndian
	dst = order.AppendUint16(dst, h.versionMin)
	dst = order.AppendUint16(dst, h.versionMax)
	dst = append(dst, byte(h.channel))
	dst = append(dst, h.cluster[:]...)
	dst = order.AppendUint32(dst, uint32(h.from))
	dst = append(dst, h.disk[:]...)
	dst = order.AppendUint32(dst, uint32(h.to))
	return order.AppendUint64(dst, h.process)
}

var errHandshake = errors.New("malformed handshake")

// parseHello decodes a hello. It ignores trailing fields, so that a later version gets a version
// mismatch instead of a framing error.
func parseHello(head []byte) (h hello, err error) {
	f := fields{src: head}
	h.versionMin, h.versionMax = f.u16(), f.u16()
	h.channel = channel(f.u8())
	h.cluster = f.id()
	h.from = NodeID(f.u32())
	h.disk = f.id()
	h.to = NodeID(f.u32())
	h.process = f.u64()
	if f.bad {
		return hello{}, errHandshake
	}
	return h, nil
}

// accept is the acceptor's response to a valid hello.
type accept struct {
	version uint16
	cluster [16]byte
	node    NodeID
	disk    [16]byte
	process uint64
}

func (a accept) append(dst []byte) []byte {
	order := binary.BigEndian
	dst = order.AppendUint16(dst, a.version)
	dst = append(dst, a.cluster[:]...)
	dst = order.AppendUint32(dst, uint32(a.node))
	dst = append(dst, a.disk[:]...)
	return order.AppendUint64(dst, a.process)
}

func parseAccept(head []byte) (a accept, err error) {
	f := fields{src: head}
	a.version = f.u16()
	a.cluster = f.id()
	a.node = NodeID(f.u32())
	a.disk = f.id()
	a.process = f.u64()
	if f.bad {
		return accept{}, errHandshake
	}
	return a, nil
}

// rejection is the reason why a node rejects a peer. Its text is only logged, never parsed.
type rejection struct {
	code rejectionCode
	text string
}

// rejectionCode says how to handle a rejection. Unknown codes are treated as rejectMismatch.
type rejectionCode uint8

const (
	rejectMismatch rejectionCode = iota // the nodes do not belong together; an operator must act
	rejectRetry                         // the node is not ready yet
	rejectFenced                        // the rejected process must exit; see fence.go
)

// rejectionTextMax limits the text of a rejection, in bytes.
const rejectionTextMax = kib

func (r *rejection) Error() string { return r.text }

func (r *rejection) append(dst []byte) []byte {
	return append(append(dst, byte(r.code)), r.text[:min(len(r.text), rejectionTextMax)]...)
}

func parseRejection(head []byte) *rejection {
	f := fields{src: head}
	code := rejectionCode(f.u8())
	return &rejection{code, string(f.src[:min(len(f.src), rejectionTextMax)])}
}

func rejectf(format string, args ...any) *rejection {
	return &rejection{text: fmt.Sprintf(format, args...)}
}

var (
	notBootstrapped = &rejection{rejectRetry, "this node has not joined a cluster yet"}
	stopping        = &rejection{rejectRetry, "this node is shutting down"}
)

// validateHello returns the protocol version to use, or the reason to reject the dialer.
func (t *Transport) validateHello(h hello) (version uint16, rej *rejection) {
	version = min(h.versionMax, versionMax)
	p := t.peers[h.from]
	switch {
	case version < max(h.versionMin, versionMin):
		return 0, rejectf("node %d supports peer protocol versions %d to %d, node %d supports %d to %d",
			h.from, h.versionMin, h.versionMax, t.config.Self, versionMin, versionMax)
	case h.cluster != t.config.Cluster:
		return 0, rejectf("node %d belongs to cluster %x, node %d to cluster %x", h.from, h.cluster, t.config.Self, t.config.Cluster)
	case h.to != t.config.Self:
		return 0, rejectf("node %d dialed node %d, but this is node %d", h.from, h.to, t.config.Self)
	case p == nil:
		return 0, rejectf("node %d is not known to node %d", h.from, t.config.Self)
	case h.disk != p.disk:
		return 0, rejectf("node %d has disk id %x, but node %d expects %x: "+
			"a node id must not be reused with a different data directory", h.from, h.disk, t.config.Self, p.disk)
	case h.channel >= channels:
		return 0, rejectf("node %d requested channel %d, but there are only %d", h.from, h.channel, channels)
	}
	return version, nil
}

// validateAccept returns the reason to reject the acceptor, or nil.
func (p *peer) validateAccept(a accept) *rejection {
	own := &p.t.config
	switch {
	case a.version < versionMin || a.version > versionMax:
		return rejectf("node %d chose peer protocol version %d, node %d supports %d to %d",
			a.node, a.version, own.Self, versionMin, versionMax)
	case a.cluster != own.Cluster:
		return rejectf("node %d belongs to cluster %x, node %d to cluster %x", a.node, a.cluster, own.Self, own.Cluster)
	case a.node != p.id:
		return rejectf("node %d dialed node %d, but node %d responded", own.Self, p.id, a.node)
	case a.disk != p.disk:
		return rejectf("node %d has disk id %x, but node %d expects %x: "+
			"a node id must not be reused with a different data directory", a.node, a.disk, own.Self, p.disk)
	}
	return nil
}

func writeFrame(nc net.Conn, k kind, head, payload []byte) error {
	_, err := nc.Write(appendFrame(nil, k, head, payload))
	return err
}
