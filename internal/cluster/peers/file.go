package peers

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/identityrules"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// SaveInterval is how often the peers file is rewritten if only state sequences have changed.
const SaveInterval = 10 * time.Second

// FileConfig has what a File records. All fields are required.
type FileConfig struct {
	Dir    *datadir.Dir
	Now    func() time.Time
	Logger *slog.Logger
	// Listed is Roster.Listed.
	Listed func() []transport.Peer
	// Reachable reports whether this node or one of its peers is connected to a node.
	Reachable func(node int32) bool
	// HasMajority reports whether this node is in touch with a majority of the metadata group.
	HasMajority func() bool
	// MaySave reports whether Run may write to the directory now.
	MaySave func() bool
}

// File keeps the peers file up to date.
type File struct {
	cfg         FileConfig
	changed     chan struct{}                  // triggers Run; capacity 1
	silentSince map[transport.NodeID]time.Time // owned by Run

	mu     iolock.Mutex
	saved  datadir.PeersRecord
	failed bool // the last write failed, and that was logged
}

// OpenFile reads the peers file. The record is empty if the file is missing or unusable.
func OpenFile(cfg FileConfig) (*File, datadir.PeersRecord) {
	saved, err := cfg.Dir.ReadPeers()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		cfg.Logger.Warn("ignoring unreadable peers file", "file", cfg.Dir.PeersPath(), "error", err)
	}

	return &File{
		cfg:         cfg,
		changed:     make(chan struct{}, 1),
		silentSince: make(map[transport.NodeID]time.Time),
		saved:       saved,
	}, saved
}

// Wake makes Run look for changes now. It does not block.
func (f *File) Wake() { workqueue.Signal(f.changed) }

// MarkRestored records that the data directory is an old copy, so that later starts refuse it even
// if they reach no peer.
func (f *File) MarkRestored() {
	f.update(func(r *datadir.PeersRecord) { r.Restored = true })
}

// Run saves the peers whenever they change, and a last time when ctx ends.
func (f *File) Run(ctx context.Context) {
	workqueue.Repeat(ctx, SaveInterval, f.changed, f.save)
	f.save()
}

// save writes the peers file if it is out of date.
func (f *File) save() {
	if !f.cfg.MaySave() {
		return
	}

	listed := f.cfg.Listed()
	f.update(func(r *datadir.PeersRecord) {
		var peers []datadir.PeerRecord
		for _, p := range listed {
			record := datadir.PeerRecord{
				ID:       p.ID,
				Address:  p.Address,
				Disk:     p.Disk,
				Admitted: p.Admitted,
				Removed:  p.Removed,
				Durable:  p.Durable,
				Process:  p.Process,
				GoneAt:   r.Peer(p.ID).GoneAt,
			}
			record.GoneAt = f.goneAt(record)
			peers = append(peers, record)
		}
		r.Peers = peers
	})
}

// goneAt returns the new GoneAt of a peer. A peer is gone once neither this node nor those that it
// reaches have been connected to it for identityrules.PeerWait. Only a node with a majority can
// tell. Otherwise each restart would stop a cluster of three for that long while one machine is
// dead.
func (f *File) goneAt(p datadir.PeerRecord) int64 {
	if p.Removed || f.cfg.Reachable(int32(p.ID)) {
		delete(f.silentSince, p.ID)
		return 0
	}
	if !f.cfg.HasMajority() {
		delete(f.silentSince, p.ID)
		return p.GoneAt
	}

	if f.silentSince[p.ID].IsZero() {
		f.silentSince[p.ID] = monotonic.Now()
	}
	if now := f.cfg.Now(); p.WasGone(now) || monotonic.Since(f.silentSince[p.ID]) >= identityrules.PeerWait {
		return now.UnixMilli()
	}
	return 0
}

// update writes a change of the peers file. A failure is only logged.
func (f *File) update(change func(*datadir.PeersRecord)) {
	f.mu.Lock()
	defer f.mu.Unlock()

	next := f.saved
	change(&next)
	if slices.Equal(next.Peers, f.saved.Peers) && next.Restored == f.saved.Restored {
		return
	}

	err := f.cfg.Dir.WritePeers(next)
	if err == nil {
		f.saved = next
	} else if !f.failed {
		f.cfg.Logger.Warn("failed to write peers file", "file", f.cfg.Dir.PeersPath(), "error", err)
	}
	f.failed = err != nil
}
