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

// PeerRequiresMore reports whether a node required a newer protocol version when it connected than
// this node requires now. It does not block.
func (t *Transport) PeerRequiresMore(node NodeID) bool {
	if t.requires() >= versionMax {
		return false
	}
	p := t.peer(node)
	if p == nil {
		return false
	}
	attached := p.current.Load()
	return attached != nil && attached.requires > t.requires()
}

// RequireProtocol raises the version that later handshakes announce as required. Peers take
// Protocol2 to mean that this node is finalized. It rejects no peer, since all of them support that
// version. The Handler must not call RequireProtocol.
func (t *Transport) RequireProtocol(version uint16) {
	t.setMu.Lock()
	defer t.setMu.Unlock()
	t.required.Store(uint32(max(version, t.requires())))
}

func (t *Transport) requires() uint16 { return uint16(t.required.Load()) }
