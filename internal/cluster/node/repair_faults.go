package node

import (
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/leaders"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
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
	// verifyInterval is how often corrupt segments are read again, besides after each patch.
	verifyInterval = time.Minute
)

// faultTracker tracks the local replicas that are not intact. Three tasks work on it, so that a
// slow disk does not delay the report and a long repair does not delay the marker.
type faultTracker struct {
	node *Node

	mu sync.Mutex
	// suspects are the replicas that have had a fault since the node started. Healthy replicas cost
	// nothing.
	suspects map[seglog.GroupID]suspect
	// informed are the peers that have the current faults.
	informed map[transport.NodeID]bool

	report, save, repair chan struct{} // trigger the tasks; capacity 1

	// Written by reportFaults, with mu held.
	current leaders.Faults
	resent  time.Time // when all peers were last due to be informed
	// Owned by saveCorruption: the logs whose failed save was logged.
	unsaved map[seglog.GroupID]bool
}

// suspect is a replica that has or had a fault.
type suspect struct {
	id seglog.Identity
	// log and prefix are nil if it failed to open.
	log    *seglog.Log
	prefix *prefix.Store
	logger *slog.Logger
}

func newSuspect(id seglog.Identity, log *raftlog.Log, logger *slog.Logger) suspect {
	return suspect{id, log.Segments(), log.Prefix(), logger}
}

func (f *faultTracker) init() {
	f.suspects, f.informed, f.unsaved = map[seglog.GroupID]suspect{}, map[transport.NodeID]bool{}, map[seglog.GroupID]bool{}
	f.report, f.save, f.repair = make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1)
}

// add starts or continues to track a replica whose state may have changed. It does not block.
func (f *faultTracker) add(s suspect) {
	f.mu.Lock()
	if f.suspects[s.id.Group].id.Replica <= s.id.Replica { // not a late report of a replaced replica
		f.suspects[s.id.Group] = s
	}
	f.mu.Unlock()
	workqueue.Signal(f.report)
	workqueue.Signal(f.save)
	workqueue.Signal(f.repair)
}

// watch tracks a newly opened log from its first corruption on.
func (f *faultTracker) watch(s suspect) {
	s.log.OnCorruptionChange(func() { f.add(s) })
	if f.has(s.id.Group) { // it has a marker, or replaces a log that was closed
		f.add(s)
	}
}

// has reports whether a replica is a suspect.
func (f *faultTracker) has(g seglog.GroupID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, known := f.suspects[g]
	return known
}

func (f *faultTracker) all() []suspect {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Collect(maps.Values(f.suspects))
}

// corrupt returns the number of corrupt replicas as of the last report.
func (f *faultTracker) corrupt() (count int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, fault := range f.current {
		if fault&leaders.Corrupt != 0 {
			count++
		}
	}
	return count
}

// peerUp makes the next report inform a peer that has connected.
func (f *faultTracker) peerUp(peer transport.NodeID) {
	f.mu.Lock()
	delete(f.informed, peer)
	f.mu.Unlock()
	workqueue.Signal(f.report)
}

// start runs the tasks of n.faults until the node is closed, except for the repair.
func (f *faultTracker) start() {
	f.node.tasks.Go(func() { f.repeatWhileSuspect(f.report, f.reportFaults) })
	f.node.tasks.Go(func() {
		f.repeatWhileSuspect(f.save, f.saveCorruption)
		f.saveCorruption()
	})
}

// repeatWhileSuspect runs a task whenever trigger is signaled, and every faultInterval while there
// are suspects, until the node is closed.
func (f *faultTracker) repeatWhileSuspect(trigger <-chan struct{}, task func()) {
	for {
		var due <-chan time.Time
		if len(f.all()) > 0 {
			due = time.After(faultInterval)
		}
		select {
		case <-f.node.running.Done():
			return
		case <-due:
		case <-trigger:
		}
		task()
	}
}

// reportFaults logs changes of the local replicas' faults, and passes them to the leader table and
// the peers.
func (f *faultTracker) reportFaults() {
	n := f.node
	found := leaders.Faults{}
	for _, s := range f.all() {
		group, id := s.id.Group, partitionOf(s.id)
		if group != metadataGroup && n.placer.ReplicaID(id) != s.id.Replica {
			f.mu.Lock()
			if f.suspects[group].id == s.id { // deleted, moved away or replaced
				delete(f.suspects, group)
			}
			f.mu.Unlock()
			continue
		}
		fault := f.faultOf(group, id)
		if fault != 0 {
			found[group] = fault
		}
		s.logChange(f.current[group], fault)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if !maps.Equal(found, f.current) || len(found) > 0 && monotonic.Now().Sub(f.resent) >= faultResendInterval {
		f.current, f.resent = found, monotonic.Now()
		clear(f.informed)
		n.leaders.SetFaults(uint32(n.NodeID()), found)
	}
	for _, p := range n.Peers() {
		if !f.informed[p.ID] && n.cluster.transport.Connected(p.ID) {
			f.informed[p.ID] = n.cluster.transport.Notify(p.ID, peercall.NotifyFaults, found.AppendTo(nil))
		}
	}
}

// logChange logs that a running replica has become corrupt or intact. An offline one has logged its
// reason.
func (s suspect) logChange(before, now leaders.Fault) {
	if before == leaders.Corrupt && now == 0 {
		s.logger.Info("corrupt segments are deleted or intact again; replica may lead")
	}
	if before == leaders.Corrupt || now != leaders.Corrupt || s.log == nil {
		return
	}
	if corrupt := s.log.CorruptSegments(); len(corrupt) > 0 {
		s.logger.Warn("replica has a corrupt segment and leads only if no other can",
			"file", corrupt[0].File, "position", corrupt[0].Position, "segments", len(corrupt))
	}
	if corrupt := s.prefix.Corruption(); isCorruptRun(corrupt) {
		s.logger.Warn("replica has a corrupt key run and leads only if no other can", "file", corrupt.File, "position", corrupt.Position)
	} else if corrupt != nil {
		s.logger.Warn("replica has a corrupt prefix file and leads only if no other can", "file", corrupt.File, "position", corrupt.Position)
	}
}

// receiveFaults applies a peer's peercall.NotifyFaults message.
func (f *faultTracker) receiveFaults(from uint32, body []byte) {
	faults, err := leaders.ParseFaults(body)
	if err != nil {
		f.node.events.Warn("ignoring list of faulty replicas in an unknown format", "peer", from, "error", err)
		return
	}
	f.node.leaders.SetFaults(from, faults)
}

// saveCorruption writes the corruption markers that have changed. A replica whose marker cannot be
// written still avoids leadership until the node stops.
func (f *faultTracker) saveCorruption() {
	for _, s := range f.all() {
		if s.log == nil {
			continue
		}
		switch err := s.log.SaveCorrupt(); {
		case err == nil:
			delete(f.unsaved, s.id.Group)
		case f.unsaved[s.id.Group]:
		case errors.Is(err, vfs.ErrSync):
			f.unsaved[s.id.Group] = true
			f.node.env.Fatal(err)
		default:
			f.unsaved[s.id.Group] = true
			s.logger.Warn("failed to save corruption marker; retrying", "error", err)
		}
	}
}

// faultOf returns the verdict on the health of this node's replica of a Raft group. No other code
// judges a replica. The planner and rebuilds read the verdicts from the leader table.
// Admission, verification and recovery must not act on old ones, and ask for them.
func (f *faultTracker) faultOf(group seglog.GroupID, id metadata.PartitionID) (fault leaders.Fault) {
	if s := f.node.repair.logs.get(group); s != nil && s.log != nil && s.log.Corrupt() {
		fault = leaders.Corrupt
	}
	if id == metadata.MetadataGroup {
		return fault
	}
	p, open := f.node.Partition(id.Topic, id.Partition)
	if !open {
		return fault | leaders.Incomplete
	}
	switch status := p.Status(); {
	case datadir.IsCorruption(status.Offline) || datadir.IsUnreadable(status.Offline):
		fault |= leaders.Offline | leaders.Corrupt
	case status.Offline != nil:
		fault |= leaders.Offline
	case status.LostEntries:
		fault |= leaders.Incomplete
	}
	return fault
}
