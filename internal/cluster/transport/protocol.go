package transport

// The peer protocol versions. Two nodes use the highest that both support. Each cluster version has
// the protocol version with its number, by which finalized nodes keep older releases out.
const (
	versionMin = 5
	versionMax = 6
)

// versionWithoutIntroduction is the only protocol version whose hello has no introduction.
const versionWithoutIntroduction = 1

// OldReleaseAdvice completes "node N runs" for a peer that supports no version from versionMin on.
const OldReleaseAdvice = "a release before 0.5.0, which cannot run beside this one: " +
	"stop all nodes and upgrade them together, or upgrade them to 0.5.0 first"

// PeerRequiresMore reports whether a node required a newer protocol version when it connected than
// this node requires now. It does not block.
func (t *Transport) PeerRequiresMore(node NodeID) bool {
	return t.requires() < versionMax && t.PeerRequires(node) > t.requires()
}

// PeerRequires returns the protocol version that a node required when it connected, up to the highest
// that this node supports, or 0 if it is not connected. It does not block.
func (t *Transport) PeerRequires(node NodeID) uint16 {
	if p := t.peer(node); p != nil {
		if attached := p.current.Load(); attached != nil {
			return min(attached.requires, versionMax)
		}
	}
	return 0
}

// RequireProtocol disconnects and rejects the peers that do not support a version. Later handshakes
// announce it, and peers take it as the cluster version to which this node is finalized. The version
// never falls. The Handler must not call RequireProtocol.
func (t *Transport) RequireProtocol(version uint16) {
	t.setMu.Lock()
	defer t.setMu.Unlock()

	t.required.Store(uint32(max(version, t.requires())))

	for _, p := range t.peers.Load().list {
		p.mu.Lock()
		if attached := p.current.Load(); attached != nil {
			if rej := t.checkProtocol(p.id, attached.version); rej != nil {
				p.closeAll(rej)
			}
		}
		p.mu.Unlock()
	}
}

// checkProtocol rejects a node whose protocol version is older than required.
func (t *Transport) checkProtocol(node NodeID, version uint16) *rejection {
	if version >= t.requires() {
		return nil
	}
	return rejectf("node %d does not support cluster version %d, to which node %d is finalized: upgrade oncemq on node %[1]d",
		node, t.requires(), t.config.Self)
}

func (t *Transport) requires() uint16 { return uint16(t.required.Load()) }
