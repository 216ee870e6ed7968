package node

import (
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/standing"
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
	// GoneAt is when this node last found the peer gone, in milliseconds since 1970; see Node.goneAt.
	GoneAt int64 `json:"gone_at,omitempty"`
}

// peer returns the record of a peer, or the zero value.
func (r peersRecord) peer(id transport.NodeID) peerRecord {
	if at := slices.IndexFunc(r.Peers, func(p peerRecord) bool { return p.ID == id }); at >= 0 {
		return r.Peers[at]
	}
	return peerRecord{}
}

// wasGone reports whether the peer was found gone shortly before now.
func (p peerRecord) wasGone(now time.Time) bool {
	return p.GoneAt != 0 && now.Sub(time.UnixMilli(p.GoneAt)).Abs() < standing.GoneMemory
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
	r, err := n.readOwnPeers()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.env.Logger.Warn("ignoring unreadable peers file", "file", n.peersPath(), "error", err)
	}
	n.peerFile.saved = r
	return r
}

// readOwnPeers returns a record without peers if the file is unreadable, or of another cluster or disk.
func (n *Node) readOwnPeers() (peersRecord, error) {
	empty := peersRecord{Cluster: n.clusterID(), Disk: n.cluster.identity.Disk()}
	r, err := readPeers(n.env.FS, n.peersPath())
	if err != nil || r.Cluster != empty.Cluster || r.Disk != empty.Disk {
		return empty, err
	}
	return r, nil
}

func readPeers(fsys vfs.FS, name string) (r peersRecord, err error) {
	err = readChecked(fsys, name, peersBytesMax, &r)
	return r, err
}

// keepPeers saves the peers whenever they change, until the node is closed.
func (n *Node) keepPeers() {
	silentSince := map[transport.NodeID]time.Time{}
	save := func() { n.savePeers(silentSince) }
	workqueue.Repeat(n.running, peersSaveInterval, n.roster.changed, save)
	save()
}

// savePeers writes the peers file if it is out of date. A full disk's space is left to the logs.
func (n *Node) savePeers(silentSince map[transport.NodeID]time.Time) {
	if n.space.Full() || n.expulsion.cause() != nil {
		return
	}
	listed := n.listedPeers()
	n.updatePeerFile(func(r *peersRecord) {
		var peers []peerRecord
		for _, p := range listed {
			record := peerRecord{p.ID, p.Address, p.Disk, p.Admitted, p.Removed, p.Durable, p.Process, r.peer(p.ID).GoneAt}
			record.GoneAt = n.goneAt(record, silentSince)
			peers = append(peers, record)
		}
		r.Peers = peers
	})
}

// goneAt returns the new GoneAt of a peer. A peer is gone once neither this node nor those that it
// reaches have been connected to it for standing.PeerWait. Only a node with a majority can tell.
// Otherwise each restart would stop a cluster of three for that long while one machine is dead.
func (n *Node) goneAt(p peerRecord, silentSince map[transport.NodeID]time.Time) int64 {
	if _, relayed := n.relayFor(p.ID); relayed || p.Removed || n.Up(int32(p.ID)) {
		delete(silentSince, p.ID)
		return 0
	}
	if !n.MetadataCurrent() {
		delete(silentSince, p.ID)
		return p.GoneAt
	}
	if silentSince[p.ID].IsZero() {
		silentSince[p.ID] = monotonic.Now()
	}
	if now := n.env.Clock.Now(); p.wasGone(now) || monotonic.Since(silentSince[p.ID]) >= standing.PeerWait {
		return now.UnixMilli()
	}
	return 0
}

// updatePeerFile writes a change of the peers file. A failure is only logged.
func (n *Node) updatePeerFile(change func(*peersRecord)) {
	f := &n.peerFile
	f.mu.Lock()
	defer f.mu.Unlock()
	next := f.saved
	change(&next)
	if slices.Equal(next.Peers, f.saved.Peers) && next.Restored == f.saved.Restored {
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
