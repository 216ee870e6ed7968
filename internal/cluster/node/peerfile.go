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
	node *Node

	mu     iolock.Mutex
	saved  datadir.PeersRecord
	failed bool // the last write failed, and that was logged
}

// load reads the peers file. It returns an empty record if the file is unusable.
func (f *peerFile) load() datadir.PeersRecord {
	r, err := f.node.dir.ReadPeers()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.node.env.Logger.Warn("ignoring unreadable peers file", "file", f.node.dir.PeersPath(), "error", err)
	}
	f.saved = r
	return r
}

// run saves the peers whenever they change, until the node is closed.
func (f *peerFile) run() {
	silentSince := map[transport.NodeID]time.Time{}
	save := func() { f.save(silentSince) }
	workqueue.Repeat(f.node.running, peersSaveInterval, f.node.roster.changed, save)
	save()
}

// save writes the peers file if it is out of date. A full disk's space is left to the logs.
func (f *peerFile) save(silentSince map[transport.NodeID]time.Time) {
	if f.node.space.Full() || f.node.expulsion.cause() != nil {
		return
	}
	listed := f.node.roster.listedPeers()
	f.update(func(r *datadir.PeersRecord) {
		var peers []datadir.PeerRecord
		for _, p := range listed {
			record := datadir.PeerRecord{
				ID: p.ID, Address: p.Address, Disk: p.Disk, Admitted: p.Admitted, Removed: p.Removed,
				Durable: p.Durable, Process: p.Process, GoneAt: r.Peer(p.ID).GoneAt,
			}
			record.GoneAt = f.goneAt(record, silentSince)
			peers = append(peers, record)
		}
		r.Peers = peers
	})
}

// goneAt returns the new GoneAt of a peer. A peer is gone once neither this node nor those that it
// reaches have been connected to it for standing.PeerWait. Only a node with a majority can tell.
// Otherwise each restart would stop a cluster of three for that long while one machine is dead.
func (f *peerFile) goneAt(p datadir.PeerRecord, silentSince map[transport.NodeID]time.Time) int64 {
	if _, relayed := f.node.relay.via(p.ID); relayed || p.Removed || f.node.Up(int32(p.ID)) {
		delete(silentSince, p.ID)
		return 0
	}
	if !f.node.client.LeaseValid() {
		delete(silentSince, p.ID)
		return p.GoneAt
	}
	if silentSince[p.ID].IsZero() {
		silentSince[p.ID] = monotonic.Now()
	}
	if now := f.node.env.Clock.Now(); p.WasGone(now) || monotonic.Since(silentSince[p.ID]) >= standing.PeerWait {
		return now.UnixMilli()
	}
	return 0
}

// update writes a change of the peers file. A failure is only logged.
func (f *peerFile) update(change func(*datadir.PeersRecord)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	next := f.saved
	change(&next)
	if slices.Equal(next.Peers, f.saved.Peers) && next.Restored == f.saved.Restored {
		return
	}
	err := f.node.dir.WritePeers(next)
	if err == nil {
		f.saved = next
	} else if !f.failed {
		f.node.env.Logger.Warn("failed to write peers file", "file", f.node.dir.PeersPath(), "error", err)
	}
	f.failed = err != nil
}
