package node

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// The peers file carries what a node has learned about its peers over a restart: their disks,
// addresses and state sequences. It is best effort. A node without it starts from its identity and
// seeds, and cannot recognize a peer that was restored while this node was down.

const (
	peersName = "peers"
	// peersBytesMax is above the size for metadata.NodesMax nodes with the longest addresses.
	peersBytesMax = 4 << 20
	// peersSaveInterval is how often the file is rewritten if only state sequences have changed.
	peersSaveInterval = 10 * time.Second
)

// peersRecord is the content of the peers file. Unknown fields are ignored.
type peersRecord struct {
	// Cluster and Disk are this node's. The file is ignored if either differs.
	Cluster metadata.ID  `json:"cluster"`
	Disk    metadata.ID  `json:"disk"`
	Peers   []peerRecord `json:"peers"`
	// Restored is set once a peer has found this directory restored from an older copy. The node
	// must not start again: that peer may be down then, and the others may not know.
	Restored bool `json:"restored,omitempty"`
}

// peerRecord is a stored transport.Peer.
type peerRecord struct {
	ID       transport.NodeID   `json:"id"`
	Address  string             `json:"address"`
	Disk     metadata.ID        `json:"disk"`
	Admitted uint32             `json:"admitted"`
	Removed  bool               `json:"removed,omitempty"`
	Durable  transport.Sequence `json:"sequence,omitempty"`
	Process  uint64             `json:"process,omitempty"`
}

func (r peersRecord) peers() (peers []transport.Peer) {
	for _, p := range r.Peers {
		peers = append(peers, transport.Peer{
			ID: p.ID, Address: p.Address, Disk: p.Disk, Admitted: p.Admitted, Removed: p.Removed, Durable: p.Durable, Process: p.Process,
		})
	}
	return peers
}

// peerFile is the state of the peers file.
type peerFile struct {
	mu     iolock.Mutex
	saved  peersRecord
	failed bool // the last write failed, and that was logged
}

func (n *Node) peersPath() string { return filepath.Join(n.cfg.Dir, peersName) }

// loadPeers reads the peers file. It returns an empty record if the file is unusable.
func (n *Node) loadPeers() peersRecord {
	empty := peersRecord{Cluster: n.clusterID(), Disk: n.cluster.identity.Disk()}
	r, err := readPeers(n.env.FS, n.peersPath())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.env.Logger.Warn("ignoring unreadable peers file", "file", n.peersPath(), "error", err)
	}
	if err != nil || r.Cluster != empty.Cluster || r.Disk != empty.Disk {
		r = empty
	}
	n.peerFile.saved = r
	return r
}

func readPeers(fsys vfs.FS, name string) (r peersRecord, err error) {
	err = readChecked(fsys, name, peersBytesMax, &r)
	return r, err
}

// keepPeers saves the peers whenever they change, until the node is closed.
func (n *Node) keepPeers() {
	n.repeat(peersSaveInterval, n.roster.changed, n.savePeers)
	n.savePeers()
}

// savePeers writes the peers file if it is out of date. A full disk's space is left to the logs.
func (n *Node) savePeers() {
	if n.space.Full() || n.expulsion.cause() != nil {
		return
	}
	var peers []peerRecord
	for _, p := range n.listedPeers() {
		peers = append(peers, peerRecord{p.ID, p.Address, p.Disk, p.Admitted, p.Removed, p.Durable, p.Process})
	}
	n.updatePeerFile(func(r *peersRecord) { r.Peers = peers })
}

// updatePeerFile writes a change of the peers file. A failure is only logged.
func (n *Node) updatePeerFile(change func(*peersRecord)) {
	f := &n.peerFile
	f.mu.Lock()
	defer f.mu.Unlock()
	next := f.saved
	if change(&next); slices.Equal(next.Peers, f.saved.Peers) && next.Restored == f.saved.Restored {
		return
	}
	err := writeChecked(n.env.FS, n.peersPath(), next)
	if err == nil {
		f.saved = next
	} else if !f.failed {
		n.env.Logger.Warn("failed to write peers file", "file", n.peersPath(), "error", err)
	}
	f.failed = err != nil
}
