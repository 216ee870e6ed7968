package repair

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// faultInterval is how often suspect replicas are looked at, and failed notifications and saves
	// are repeated.
	faultInterval = time.Second
	// faultResendInterval is how often peers get unchanged faults. A peer drops them when it takes
	// this node for down, which this node may not notice.
	faultResendInterval = 10 * time.Second
)

// FaultsConfig is what Faults needs. All fields are required.
type FaultsConfig struct {
	Self     int32
	Logs     *Logs
	Replicas Replicas
	// Leaders gets the faults of this node and of its peers.
	Leaders *leadertable.Table
	Peers   func() []transport.Peer
	// Notify sends a message to Faults.Receive on a peer, and reports whether it could. It must not
	// block.
	Notify func(peer transport.NodeID, body []byte) bool
	// Wake wakes a sleeping Raft group.
	Wake   func(raftid.Group)
	Logger *slog.Logger
	// Fatal is called after a failed fsync.
	Fatal func(error)
}

// Faults tracks the local replicas that are not intact. Three tasks work on it: RunReports,
// RunSaves and the Repairer. So a slow disk does not delay the report, and a long repair does not
// delay the corruption mark. Its methods are safe for concurrent use.
type Faults struct {
	cfg FaultsConfig

	mu sync.Mutex
	// suspects are the replicas that have had a fault since the node started. Healthy replicas cost
	// nothing.
	suspects map[raftid.Group]Suspect
	// informed are the peers that have the current faults.
	informed map[transport.NodeID]bool

	report, save, repair chan struct{} // trigger the tasks; capacity 1

	// Written by RunReports, with mu held.
	current leadertable.Faults
	resent  time.Time // when all peers were last due to be informed
	// Owned by RunSaves: the logs whose failed save was logged.
	unsaved map[raftid.Group]bool
}

// Suspect is a replica that may have a fault.
type Suspect struct {
	id     seglog.Identity
	log    *seglog.Log
	prefix *prefix.Store
	logger *slog.Logger
}

// NewSuspect describes a replica. log is nil if it has failed to open.
func NewSuspect(id seglog.Identity, log *raftlog.Log, logger *slog.Logger) Suspect {
	if log == nil {
		return Suspect{id: id, logger: logger}
	}
	return Suspect{id: id, log: log.Segments(), prefix: log.Prefix(), logger: logger}
}

// NewFaults returns a tracker without suspects.
func NewFaults(cfg FaultsConfig) *Faults {
	return &Faults{
		cfg:      cfg,
		suspects: map[raftid.Group]Suspect{},
		informed: map[transport.NodeID]bool{},
		unsaved:  map[raftid.Group]bool{},
		report:   make(chan struct{}, 1),
		save:     make(chan struct{}, 1),
		repair:   make(chan struct{}, 1),
	}
}

// Add starts or continues to track a replica whose state may have changed. It does not block.
func (f *Faults) Add(s Suspect) {
	f.mu.Lock()
	if f.suspects[s.id.Group].id.Replica <= s.id.Replica { // not a late report of a replaced replica
		f.suspects[s.id.Group] = s
	}
	f.mu.Unlock()

	workqueue.Signal(f.report)
	workqueue.Signal(f.save)
	workqueue.Signal(f.repair)
}

// AddCorrupt is like Add for a replica that is known to be corrupt. If it leads, it then transfers
// its leadership.
func (f *Faults) AddCorrupt(s Suspect) {
	f.Add(s)
	f.wake(s.id.Group)
}

// wake lets a corrupt leader that sleeps transfer its leadership.
func (f *Faults) wake(g raftid.Group) { f.cfg.Wake(g) }

// Watch tracks a newly opened log from its first corruption on.
func (f *Faults) Watch(s Suspect) {
	s.log.OnCorruptionChange(func() { f.Add(s) })
	s.prefix.OnCorruption(func() { f.AddCorrupt(s) })
	if f.Has(s.id.Group) { // it has a corruption mark, or replaces a log that was closed
		f.Add(s)
	}
}

// Has reports whether a Raft group's replica is a suspect.
func (f *Faults) Has(g raftid.Group) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, known := f.suspects[g]
	return known
}

func (f *Faults) all() []Suspect {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Collect(maps.Values(f.suspects))
}

// forget drops a suspect, unless its successor has become one.
func (f *Faults) forget(s Suspect) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.suspects[s.id.Group].id == s.id {
		delete(f.suspects, s.id.Group)
	}
}

// Corrupt returns the number of corrupt replicas as of the last report.
func (f *Faults) Corrupt() (count int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, fault := range f.current {
		if fault&leadertable.Corrupt != 0 {
			count++
		}
	}
	return count
}

// Of returns the verdict on the health of this node's replica of a Raft group. No other code
// judges a replica. Package moveplan and rebuilds read the verdicts from the leader table.
// Admission, verification and recovery must not act on old ones, and ask for them.
func (f *Faults) Of(group raftid.Group, id metadata.PartitionID) (fault leadertable.Fault) {
	if log := f.cfg.Logs.Log(group); log != nil && log.Corrupt() {
		fault = leadertable.Corrupt
	}
	if id == metadata.MetadataGroup {
		return fault
	}

	switch status, open := f.cfg.Replicas.Status(id); {
	case !open:
		fault |= leadertable.Incomplete
	case needsRepair(status.Offline):
		fault |= leadertable.Offline | leadertable.Corrupt
	case status.Offline != nil:
		fault |= leadertable.Offline
	case status.LostEntries:
		fault |= leadertable.Incomplete
	}
	return fault
}

// Recheck triggers a report, for example because a replica has left. It does not block.
func (f *Faults) Recheck() { workqueue.Signal(f.report) }

// PeerUp has the faults sent to a peer that has connected. It does not block.
func (f *Faults) PeerUp(peer transport.NodeID) {
	f.mu.Lock()
	delete(f.informed, peer)
	f.mu.Unlock()
	f.Recheck()
}

// Receive applies a peer's list of faults.
func (f *Faults) Receive(from uint32, body []byte) {
	faults, err := leadertable.ParseFaults(body)
	if err != nil {
		f.cfg.Logger.Warn("ignoring list of faulty replicas in an unknown format", "peer", from, "error", err)
		return
	}
	f.cfg.Leaders.SetFaults(from, faults)
}

// RunReports logs the changes of the local replicas' faults, and passes them to the leader table
// and the peers, until ctx ends.
func (f *Faults) RunReports(ctx context.Context) {
	f.repeatWhileSuspect(ctx, f.report, func() { f.publish(f.judgeSuspects()) })
}

// RunSaves writes the corruption marks as they change, and a last time when ctx ends.
func (f *Faults) RunSaves(ctx context.Context) {
	f.repeatWhileSuspect(ctx, f.save, f.saveMarks)
	f.saveMarks()
}

// repeatWhileSuspect runs a task whenever trigger is signaled, and every faultInterval while there
// are suspects, until ctx ends.
func (f *Faults) repeatWhileSuspect(ctx context.Context, trigger <-chan struct{}, task func()) {
	for {
		var due <-chan time.Time
		if len(f.all()) > 0 {
			due = time.After(faultInterval)
		}

		select {
		case <-ctx.Done():
			return
		case <-due:
		case <-trigger:
		}
		task()
	}
}

// judgeSuspects returns the faults of the suspects, and logs those that have changed.
func (f *Faults) judgeSuspects() leadertable.Faults {
	found := leadertable.Faults{}
	for _, s := range f.all() {
		group := s.id.Group
		id := partitionOf(s.id)
		if group != datadir.MetadataGroup && f.cfg.Replicas.ReplicaID(id) != s.id.Replica {
			f.forget(s) // it was deleted, moved away or replaced
			continue
		}

		fault := f.Of(group, id)
		if fault != 0 {
			found[group] = fault
		}
		s.logChange(f.current[group], fault)
	}
	return found
}

// publish passes the faults to the leader table, and to the peers that do not have them.
func (f *Faults) publish(found leadertable.Faults) {
	f.mu.Lock()
	defer f.mu.Unlock()

	resendDue := len(found) > 0 && monotonic.Since(f.resent) >= faultResendInterval
	if !maps.Equal(found, f.current) || resendDue {
		f.current = found
		f.resent = monotonic.Now()
		clear(f.informed)
		f.cfg.Leaders.SetFaults(uint32(f.cfg.Self), found)
	}

	for _, p := range f.cfg.Peers() {
		if !f.informed[p.ID] {
			f.informed[p.ID] = f.cfg.Notify(p.ID, found.AppendTo(nil))
		}
	}
}

// logChange logs that a running replica has become corrupt or intact. An offline one has logged its
// reason.
func (s Suspect) logChange(before, now leadertable.Fault) {
	if before == leadertable.Corrupt && now == 0 {
		s.logger.Info("corrupt segments are deleted or intact again; replica may lead")
	}
	if before == leadertable.Corrupt || now != leadertable.Corrupt || s.log == nil {
		return
	}

	if corrupt := s.log.CorruptSegments(); len(corrupt) > 0 {
		s.logger.Warn("replica has a corrupt segment and leads only if no other can",
			"file", corrupt[0].File, "position", corrupt[0].Position, "segments", len(corrupt))
	}

	switch corrupt := s.prefix.Corruption(); {
	case isCorruptRun(corrupt):
		s.logger.Warn("replica has a corrupt key run and leads only if no other can",
			"file", corrupt.File, "position", corrupt.Position)
	case corrupt != nil:
		s.logger.Warn("replica has a corrupt prefix file and leads only if no other can",
			"file", corrupt.File, "position", corrupt.Position)
	}
}

// saveMarks writes the corruption marks that have changed. A replica whose mark cannot be written
// still avoids leadership until the node stops.
func (f *Faults) saveMarks() {
	for _, s := range f.all() {
		if s.log == nil {
			continue
		}

		switch err := s.log.SaveCorrupt(); {
		case err == nil:
			delete(f.unsaved, s.id.Group)
		case f.unsaved[s.id.Group]: // the failure has been reported
		case errors.Is(err, vfs.ErrSync):
			f.unsaved[s.id.Group] = true
			f.cfg.Fatal(err)
		default:
			f.unsaved[s.id.Group] = true
			s.logger.Warn("failed to save corruption marker; retrying", "error", err)
		}
	}
}
