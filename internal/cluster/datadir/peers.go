package datadir

import (
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/identityrules"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// The peers file carries what a node has learned about its peers over a restart: their disks,
// addresses and state sequences. It is best effort. A node without it starts from its identity and
// seeds, and cannot recognize a peer that was restored while this node was down.

const (
	peersName = "peers"
	// peersBytesMax is above the size for metadata.NodesMax nodes with the longest addresses.
	peersBytesMax = 4 << 20
)

// PeersRecord is the content of the peers file. Unknown fields are ignored.
type PeersRecord struct {
	// Cluster and Disk are this node's. The file is ignored if either differs.
	Cluster metadata.ID  `json:"cluster"`
	Disk    metadata.ID  `json:"disk"`
	Peers   []PeerRecord `json:"peers"`
	// Restored is set once a peer has found this directory restored from an older copy. The node
	// must not start again: that peer may be down then, and the others may not know.
	Restored bool `json:"restored,omitempty"`
}

// PeerRecord is a stored transport.Peer.
type PeerRecord struct {
	ID       transport.NodeID   `json:"id"`
	Address  string             `json:"address"`
	Disk     metadata.ID        `json:"disk"`
	Admitted uint32             `json:"admitted"`
	Removed  bool               `json:"removed,omitempty"`
	Durable  transport.Sequence `json:"sequence,omitempty"`
	Process  uint64             `json:"process,omitempty"`
	// GoneAt is when this node last found the peer gone, in milliseconds since 1970.
	GoneAt int64 `json:"gone_at,omitempty"`
}

// Peer returns the record of a peer, or the zero value.
func (r PeersRecord) Peer(id transport.NodeID) PeerRecord {
	if at := slices.IndexFunc(r.Peers, func(p PeerRecord) bool { return p.ID == id }); at >= 0 {
		return r.Peers[at]
	}
	return PeerRecord{}
}

// WasGone reports whether the peer was found gone shortly before now.
func (p PeerRecord) WasGone(now time.Time) bool {
	return p.GoneAt != 0 && now.Sub(time.UnixMilli(p.GoneAt)).Abs() < identityrules.GoneMemory
}

// ForTransport returns the peers with which a transport starts.
func (r PeersRecord) ForTransport() (peers []transport.Peer) {
	for _, p := range r.Peers {
		peers = append(peers, transport.Peer{
			ID:       p.ID,
			Address:  p.Address,
			Disk:     p.Disk,
			Admitted: p.Admitted,
			Removed:  p.Removed,
			Durable:  p.Durable,
			Process:  p.Process,
		})
	}
	return peers
}

// PeersPath returns the path of the peers file.
func (d *Dir) PeersPath() string { return filepath.Join(d.Path, peersName) }

// ReadPeers returns a record without peers if the file is unreadable, or of another cluster or
// disk.
func (d *Dir) ReadPeers() (PeersRecord, error) {
	empty := PeersRecord{Cluster: d.Cluster(), Disk: d.Identity.Disk()}
	var r PeersRecord
	err := readChecked(d.FS, d.PeersPath(), peersBytesMax, &r)
	if err != nil || r.Cluster != empty.Cluster || r.Disk != empty.Disk {
		return empty, err
	}
	return r, nil
}

// WritePeers replaces the peers file atomically. A power loss may bring back the previous one.
func (d *Dir) WritePeers(r PeersRecord) error { return writeChecked(d.FS, d.PeersPath(), r) }

// HasLostIdentity reports whether the directory has a peers file but no identity. It would
// otherwise pass for that of a single node at version 1, and the operator would be told to change
// the flags.
func (d *Dir) HasLostIdentity() bool {
	if names, _ := d.FS.List(d.Path); !slices.Contains(names, peersName) {
		return false
	}
	stored, err := bootstrap.ReadIdentity(d.FS, d.Path)
	return err == nil && !stored.Bootstrapped()
}

// CheckIdentity fails if the identity file is missing, although the metadata is not that of a single
// node at cluster version 1.
func (d *Dir) CheckIdentity(view *metadata.View) error {
	if !d.Identity.Bootstrapped() && (view.Version() > metadata.Version1 || len(view.Brokers()) > 1) {
		return d.ErrIdentityLost()
	}
	return nil
}

// ErrIdentityLost returns the error for a directory that has lost its identity file.
func (d *Dir) ErrIdentityLost() error {
	return fmt.Errorf("%w: %s has lost its identity file", ErrCorrupt, d.Path)
}
