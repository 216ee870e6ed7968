package transport

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"net"

	"github.com/oncemq/oncemq/internal/base/fields"
)

// anyNode is the addressee of a hello that only asks which node listens (see probeSeed).
const anyNode NodeID = 0

// channel distinguishes the two connections that a node dials to each peer.
type channel uint8

const (
	control channel = iota // small and urgent
	data                   // entries and snapshots
	channels
)

// streamChannel is the channel in the hello of a stream (stream.go).
const streamChannel channel = 128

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
	introduction                  // zero at versionWithoutIntroduction
}

func (h hello) remote() remote {
	return remote{
		version:      min(h.versionMax, versionMax),
		disk:         h.disk,
		process:      h.process,
		introduction: h.introduction,
	}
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
	dst = order.AppendUint64(dst, h.process)
	return h.introduction.append(dst)
}

var errHandshake = errors.New("malformed handshake")

// parseHello decodes a hello. It ignores trailing fields, so that a later version gets a version
// mismatch instead of a framing error.
func parseHello(head []byte) (h hello, err error) {
	f := fields.NewReader(head)
	h.versionMin = f.Uint16()
	h.versionMax = f.Uint16()
	h.channel = channel(f.Uint8())
	h.cluster = f.Uuid()
	h.from = NodeID(f.Uint32())
	h.disk = f.Uuid()
	h.to = NodeID(f.Uint32())
	h.process = f.Uint64()
	if h.versionMax != versionWithoutIntroduction {
		h.introduction = readIntroduction(f)
	}
	if !f.Ok() {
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
	introduction
}

func (a accept) remote() remote {
	return remote{version: a.version, disk: a.disk, process: a.process, introduction: a.introduction}
}

func (a accept) append(dst []byte) []byte {
	order := binary.BigEndian
	dst = order.AppendUint16(dst, a.version)
	dst = append(dst, a.cluster[:]...)
	dst = order.AppendUint32(dst, uint32(a.node))
	dst = append(dst, a.disk[:]...)
	dst = order.AppendUint64(dst, a.process)
	return a.introduction.append(dst)
}

func parseAccept(head []byte) (a accept, err error) {
	f := fields.NewReader(head)
	a.version = f.Uint16()
	a.cluster = f.Uuid()
	a.node = NodeID(f.Uint32())
	a.disk = f.Uuid()
	a.process = f.Uint64()
	a.introduction = readIntroduction(f)
	if !f.Ok() {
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
	rejectMismatch  rejectionCode = iota // the nodes do not belong together; an operator must act
	rejectRetry                          // the node is not ready yet
	rejectFenced                         // the rejected process must exit: identityrules.ErrSuperseded
	rejectRetired                        // likewise: ErrRetired
	rejectRemoved                        // likewise: ErrRemoved
	rejectRestored                       // likewise: ErrRestored
	rejectPlaintext                      // the acceptor requires TLS
	rejectBlank                          // like rejectRetry, from a node with an empty data directory
)

// rejectionTextMax limits the text of a rejection, in bytes.
const rejectionTextMax = kib

func (r *rejection) Error() string { return r.text }

func (r *rejection) append(dst []byte) []byte {
	return append(append(dst, byte(r.code)), r.text[:min(len(r.text), rejectionTextMax)]...)
}

func parseRejection(head []byte) *rejection {
	f := fields.NewReader(head)
	code := rejectionCode(f.Uint8())
	return &rejection{code, string(f.Src[:min(len(f.Src), rejectionTextMax)])}
}

// parseFirstRejection returns the error for a rejection of a hello or query.
func parseFirstRejection(head []byte) error {
	r := parseRejection(head)
	if r.code == rejectPlaintext {
		return ErrTLSRequired
	}
	if r.code != rejectRetry && r.code != rejectBlank {
		r.code = rejectMismatch // an unidentified acceptor may not stop this process
	}
	return r
}

// asOpinion returns the rejection that a dialer sends for r. It stops no process, because the
// acceptor has not checked the dialer.
func (r *rejection) asOpinion() *rejection {
	if r.code == rejectRetry {
		return r
	}
	return &rejection{rejectMismatch, r.text}
}

func rejectf(format string, args ...any) *rejection {
	return &rejection{text: fmt.Sprintf(format, args...)}
}

var (
	notBootstrapped = &rejection{rejectBlank, "this node has not joined a cluster yet"}
	notStarted      = &rejection{rejectRetry, "this node is starting"}
	stopping        = &rejection{rejectRetry, "this node is shutting down"}
)

// validateHello returns the peer that sent a hello, which is nil for a hello to anyNode, or the
// reason to reject it.
func (t *Transport) validateHello(h hello) (*peer, *rejection) {
	r := h.remote()
	switch {
	case h.versionMax < versionMin:
		return nil, rejectf("node %d runs %s", h.from, OldReleaseAdvice)
	case h.versionMin > versionMax:
		return nil, rejectf("node %d supports peer protocol versions %d to %d, node %d supports %d to %d",
			h.from, h.versionMin, h.versionMax, t.config.Self, versionMin, versionMax)
	case h.cluster != t.config.Cluster:
		return nil, t.rejectForeign(h.from, h.cluster)
	case h.to == anyNode:
		return nil, nil
	case h.to != t.config.Self:
		return nil, rejectf("node %d dialed node %d, but this is node %d", h.from, h.to, t.config.Self)
	case h.channel >= channels && (h.channel != streamChannel || t.config.Streams == nil):
		return nil, rejectf("node %d requested channel %d, but there are only %d", h.from, h.channel, channels)
	}

	p, rej := t.meet(h.from, r)
	if rej == nil {
		rej = t.checkProtocol(h.from, r.version)
	}
	if rej != nil {
		return nil, rej
	}

	// An expulsion is sent only after the accept, once the dialer knows who sends it.
	if rej := p.judge(r); rej != nil && rej.expulsion() == nil {
		return nil, rej
	}
	return p, nil
}

// rejectForeign rejects a node of another cluster. It prints the IDs as --cluster-id takes them.
func (t *Transport) rejectForeign(node NodeID, cluster [16]byte) *rejection {
	format := base64.RawURLEncoding.EncodeToString
	return rejectf("node %d belongs to cluster %s, node %d to cluster %s",
		node, format(cluster[:]), t.config.Self, format(t.config.Cluster[:]))
}

// validateAccept returns the reason to reject the acceptor of a connection to a node, or nil.
func (t *Transport) validateAccept(a accept, node NodeID) *rejection {
	own := &t.config
	switch {
	case a.version < versionMin || a.version > versionMax:
		return rejectf("node %d chose peer protocol version %d, node %d supports %d to %d",
			a.node, a.version, own.Self, versionMin, versionMax)
	case a.cluster != own.Cluster:
		return t.rejectForeign(a.node, a.cluster)
	case a.node != node:
		return rejectf("node %d dialed node %d, but node %d responded", own.Self, node, a.node)
	}
	return nil
}

// greet sends a hello and returns the accept.
func (t *Transport) greet(nc net.Conn, in *frameReader, ch channel, to NodeID) (accept, error) {
	own := &t.config
	h := hello{
		versionMin:   versionMin,
		versionMax:   versionMax,
		channel:      ch,
		cluster:      own.Cluster,
		from:         own.Self,
		disk:         own.Disk,
		to:           to,
		process:      t.process,
		introduction: t.introduce(),
	}
	if _, err := nc.Write(appendFrame([]byte(magic), kindHello, h.append(nil), nil)); err != nil {
		return accept{}, err
	}
	in.expect = kindSet(kindAccept, kindReject)
	f, err := in.next()
	if err != nil {
		return accept{}, err
	}
	if f.kind == kindReject {
		return accept{}, parseFirstRejection(f.head)
	}
	return parseAccept(f.head)
}

func writeFrame(nc net.Conn, k kind, head, payload []byte) error {
	_, err := nc.Write(appendFrame(nil, k, head, payload))
	return err
}
