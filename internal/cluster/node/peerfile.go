package node

import (
	"errors"
	"io/fs"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/standing"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// peersSaveInterval is how often the peers file is rewritten if only state sequences have changed.
const peersSaveInterval = 10 * time.Second

// peerFile is the state of the peers file.
type peerFile struct {
	mu     iolock.Mutex
	saved  datadir.PeersRecord
	failed bool // the last write failed, and that was logged
}

// loadPeers reads the peers file. It returns an empty record if the file is unusable.
func (n *Node) loadPeers() datadir.PeersRecord {
	r, err := n.dir.ReadPeers()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.env.Logger.Warn("ignoring unreadable peers file", "file", n.dir.PeersPath(), "error", err)
	}
	n.peerFile.saved = r
	return r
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
	n.updatePeerFile(func(r *datadir.PeersRecord) {
		var peers []datadir.PeerRecord
		for _, p := range listed {
			record := datadir.PeerRecord{
				ID: p.ID, Address: p.Address, Disk: p.Disk, Admitted: p.Admitted, Removed: p.Removed,
				Durable: p.Durable, Process: p.Process, GoneAt: r.Peer(p.ID).GoneAt,
			}
			record.GoneAt = n.goneAt(record, silentSince)
			peers = append(peers, record)
		}
		r.Peers = peers
	})
}

// goneAt returns the new GoneAt of a peer. A peer is gone once neither this node nor those that it
// reaches have been connected to it for standing.PeerWait. Only a node with a majority can tell.
// Otherwise each restart would stop a cluster of three for that long while one machine is dead.
func (n *Node) goneAt(p datadir.PeerRecord, silentSince map[transport.NodeID]time.Time) int64 {
	if _, relayed := n.relayFor(p.ID); relayed || p.Removed || n.Up(int32(p.ID)) {
		delete(silentSince, p.ID)
		return 0
	}
	if !n.client.LeaseValid() {
		delete(silentSince, p.ID)
		return p.GoneAt
	}
	if silentSince[p.ID].IsZero() {
		silentSince[p.ID] = monotonic.Now()
	}
	if now := n.env.Clock.Now(); p.WasGone(now) || monotonic.Since(silentSince[p.ID]) >= standing.PeerWait {
		return now.UnixMilli()
	}
	return 0
}

// updatePeerFile writes a change of the peers file. A failure is only logged.
func (n *Node) updatePeerFile(change func(*datadir.PeersRecord)) {
	f := &n.peerFile
	f.mu.Lock()
	defer f.mu.Unlock()
	next := f.saved
	change(&next)
	if slices.Equal(next.Peers, f.saved.Peers) && next.Restored == f.saved.Restored {
		return
	}
	err := n.dir.WritePeers(next)
	if err == nil {
		f.saved = next
	} else if !f.failed {
		n.env.Logger.Warn("failed to write peers file", "file", n.dir.PeersPath(), "error", err)
	}
	f.failed = err != nil
}
