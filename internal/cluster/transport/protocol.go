package transport

// The peer protocol versions. Two nodes use the highest that both support.
const (
	// Protocol1 is the protocol of release 0.1.0.
	Protocol1 = 1
	// Protocol2 adds an introduction to the handshake.
	Protocol2 = 2

	versionMin = Protocol2
	versionMax = Protocol2
)

// FirstReleaseAdvice completes "node N runs" for a peer that is too old.
const FirstReleaseAdvice = "release 0.1.0, which cannot run beside this release: " +
	"upgrade all nodes to 0.2.0 first, or stop all nodes and upgrade them together"

// Protocol returns the protocol version in use with a node, or 0 if it has no connection. It is set
// before the node's first message is delivered and before Handler.Up. It does not block.
func (t *Transport) Protocol(node NodeID) uint16 { return t.attachedAs(node).version }

// PeerRequires returns the protocol version that a node required when it last connected, or 0 if it
// has no connection or uses Protocol1. It does not block.
func (t *Transport) PeerRequires(node NodeID) uint16 { return t.attachedAs(node).requires }

// PeerRequiresMore reports whether a node required a newer protocol version when it connected than
// this node requires now. It does not block.
func (t *Transport) PeerRequiresMore(node NodeID) bool {
	return t.requires() < versionMax && t.PeerRequires(node) > t.requires()
}

func (t *Transport) attachedAs(node NodeID) remote {
	if p := t.peer(node); p != nil {
		if r := p.current.Load(); r != nil {
			return *r
		}
	}
	return remote{}
}

// RequireProtocol disconnects the peers that use an older protocol version, and rejects them from
// now on. The required version never decreases. The Handler must not call RequireProtocol.
func (t *Transport) RequireProtocol(version uint16) {
	t.setMu.Lock()
	defer t.setMu.Unlock()
	t.required.Store(uint32(max(version, t.requires())))
}

func (t *Transport) requires() uint16 { return uint16(t.required.Load()) }
