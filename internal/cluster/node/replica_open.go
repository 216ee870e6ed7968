package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/reconciler"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// placerWorker carries out the placer's jobs. It holds a slot's lock while it changes that slot.
type placerWorker struct{ node *Node }

// runPlacer opens and closes queued replicas until the node is closed.
func (n *Node) runPlacer() {
	stopped := context.AfterFunc(n.running, n.placer.close)
	defer stopped()
	w := placerWorker{n}
	var workers sync.WaitGroup
	creating := make(chan struct{}, placerCreations)
	for range placerWorkers {
		workers.Go(func() {
			for {
				j, ok := n.placer.next()
				if !ok {
					return
				}
				switch {
				case j.kind == closeAndDelete:
					w.deleteReplica(j)
				case n.dir.State.HasReplica(j.group()):
					w.openReplica(j)
				default:
					creating <- struct{}{}
					workers.Go(func() {
						defer func() { <-creating }()
						w.openReplica(j)
					})
				}
			}
		})
	}
	workers.Wait()
}

// errHeld means that a job waits for the end of the replay.
var errHeld = errors.New("job is held")

// openReplica runs a job other than closeAndDelete. An error fails the start, or is fatal after it.
func (w placerWorker) openReplica(j job) {
	n := w.node
	err := w.openSlot(j)
	if errors.Is(err, errHeld) {
		return
	}
	if err != nil {
		err = fmt.Errorf("open %s/%d: %w", j.topic.topic.Name, j.partition, err)
		j.topic.failure.CompareAndSwap(nil, &err)
		if n.ready.Load() && n.running.Err() == nil {
			n.env.Fatal(err)
		}
	}
	if j.kind == openRetry {
		n.placer.retryDone()
		if err := n.finishRecovery(); err != nil {
			n.env.Fatal(err)
		}
		return
	}
	if j.kind == openFirst && j.topic.remaining.Add(-1) == 0 {
		close(j.topic.done)
	}
}

// openSlot fills a slot and waits until its replica is ready or offline. It returns only errors
// that are fatal for the node, so that one failed partition does not affect the others.
func (w placerWorker) openSlot(j job) error {
	s := j.topic.slot(j.partition)
	logger := w.node.env.Logger.With("topic", j.topic.topic.Name, "partition", j.partition)
	p, err := w.fillSlot(s, j, logger)
	if p == nil || err != nil {
		return err
	}
	if err := p.WaitOpen(w.node.running); datadir.IsNewer(err) {
		return err
	}
	return nil // an offline replica has logged the reason itself
}

// fillSlot opens the wanted replica in place of any other, stores it in the slot and returns it. It
// returns nil if there is none. If only this partition is affected by a failure, it stores an
// offline placeholder and returns nil.
//
// While old metadata is replayed, only existing replicas are opened. A missing one may have been
// moved away or deleted by a later entry, and must be neither created nor reported as corrupt.
func (w placerWorker) fillSlot(s *slot, j job, logger *slog.Logger) (*partition.Replica, error) {
	n := w.node
	s.busy.Lock()
	defer s.busy.Unlock()
	if j.topic.deleted.Load() {
		return nil, nil
	}
	id := n.placer.wanted(j)
	w.closeForForcing(j, id, logger)
	if p := s.replica.Load(); p != nil && s.id.Load() == uint64(id) && (j.kind != openRetry || !s.waiting.Load()) {
		return p, nil // another job was first
	}
	if recorded, _ := n.dir.State.Group(j.group()); (recorded.Replica != id || !n.dir.State.HasReplica(j.group())) && n.placer.hold(j) {
		return nil, errHeld
	}
	s.waiting.Store(false)
	err := w.vacate(j, id, logger)
	switch {
	case err != nil && (errors.Is(err, errTopicDeleted) || n.running.Err() != nil):
		return nil, nil
	case id == 0:
		return nil, w.leaveSlot(j, err, logger)
	}
	var p *partition.Replica
	settings := j.topic.settings.Load()
	if err == nil {
		p, err = w.openPartition(j, id, settings, logger)
	}
	switch {
	case err == nil:
		s.replica.Store(p)
		if j.topic.settings.Load() != settings { // changed while the slot was still empty
			p.ApplyConfig(j.topic.settings.Load)
		}
		return p, nil
	case datadir.IsCorruption(err) || datadir.IsUnreadable(err):
		logger.Error("partition is corrupt and stays offline unless other replicas repair it; see `oncemq check-data`",
			"error", err)
		if datadir.IsUnreadable(err) {
			n.unreadable.Store(true)
		}
	case datadir.IsDiskFull(err):
		logger.Error("disk full; partition is offline until space is freed", "error", err)
		n.space.ReportFull(err)
		n.placer.postpone(j)
		err = fmt.Errorf("%w: %w", partition.ErrDiskFull, err)
	case n.ready.Load() && !datadir.IsNewer(err) && !errors.Is(err, vfs.ErrSync):
		// The replica has acknowledged nothing yet, so a retry is safe.
		logger.Error("failed to open partition; it is offline and will be retried", "error", err)
		n.placer.postpone(j)
	default:
		return nil, err
	}
	recorded, _ := n.dir.State.Group(j.group())
	s.replica.Store(partition.OpenOffline(batch.Term(recorded.Term), err))
	identity := n.dir.GroupConfig(j.group(), j.topic.topic.ID, j.partition).Identity
	identity.Replica = id
	n.faults.add(suspect{id: identity, logger: logger})
	return nil, nil
}

func (w placerWorker) openPartition(j job, id seglog.ReplicaID, settings *partition.Settings, logger *slog.Logger) (*partition.Replica, error) {
	n := w.node
	t := j.topic.topic
	if !dedupe.SupportsRules(t.Rules) { // a newer version created the topic
		return nil, fmt.Errorf("create partition with rules version %d: %w", t.Rules, dedupe.ErrUnknownRules)
	}
	cfg := n.dir.PartitionConfig(t, j.partition)
	cfg.Identity.Replica = id
	if n.cluster.multiNode() { // a standalone node has no votes to keep its reserve for
		cfg.Gate = n.space
	}
	log, err := w.openForced(j, cfg, logger)
	if err != nil {
		return nil, err
	}
	placement := func() metadata.Placement { return j.topic.partition(j.partition).Placement() }
	events := n.events.With("topic", t.Name, "partition", j.partition)
	leaderLog := n.events.Leaders.Track(cfg.Identity.Group, placement, events, func() bool {
		p, ok := n.Partition(t.ID, j.partition)
		return ok && p.Status().Offline == nil
	})
	base := n.newHost(cfg.Identity.Group, logger, leaderLog)
	base.replica, base.placement = new(newSuspect(cfg.Identity, log, logger)), placement
	base.events, base.slot, base.id = events, j.slot(), j.id()
	var host partition.Host = base
	if metadata.IsCoordinatorTopic(t.Name) {
		host = offsetsHost{base}
	}
	replica := n.replicaConfig(log, id, placement(), events)
	base.guardCopies(&replica, id)
	replica.Scheduler = &n.members.scheduler
	replica.Throttle = n.learnerThrottle(metadata.PartitionID{Topic: t.ID, Partition: j.partition})
	p, err := partition.Open(cfg.Identity.Replica, replica, host, settings)
	if err != nil {
		return nil, errors.Join(err, log.Close())
	}
	base.setPartition(p)
	if n.cluster.multiNode() {
		n.members.add(cfg.Identity.Group, cfg.Identity.Replica, p)
	}
	return p, nil
}

// openGroup opens a Raft group's log, creating it if necessary. It never opens or creates a replica
// that is older than the one in the state file.
func (n *Node) openGroup(cfg raftlog.Config, logger *slog.Logger) (*raftlog.Log, error) {
	switch known, _ := n.dir.State.Group(cfg.Identity.Group); {
	case known.Live && known.Replica == cfg.Identity.Replica:
	case !reconciler.MayCreate(cfg.Identity.Replica, known.Replica, known.Live):
		return nil, fmt.Errorf("%w: the state file records the replica in %s as removed", datadir.ErrCorrupt, cfg.Dir)
	default:
		log, err := n.createGroup(cfg)
		n.repair.logs.opened(cfg, logger, log, err)
		if err == nil {
			n.faults.watch(newSuspect(cfg.Identity, log, logger))
		}
		return log, err
	}
	log, report, err := n.repair.openVerified(cfg)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w: replica is in the state file but its files are missing: %w", datadir.ErrCorrupt, err)
	}
	n.repair.logs.opened(cfg, logger, log, err)
	if err != nil {
		return nil, err
	}
	if report.CompletedIndex != "" { // as for every partition after a crash, so it is summarized
		n.events.Info("added missing entries to index", "file", report.CompletedIndex)
	}
	logRecovery(cfg, log, report, logger)
	n.faults.watch(newSuspect(cfg.Identity, log, logger))
	if log.LacksStart(false) {
		logger.Error("first segment has no snapshot, so the replica can be neither backed up nor copied; " +
			"if it is the only one, stop the broker and run `oncemq accept-loss`, which then loses no records")
		n.repair.logs.setBadSnapshot(n.repair.logs.get(cfg.Identity.Group), log.Segments().FirstIndex(), true)
		n.faults.add(newSuspect(cfg.Identity, log, logger))
	}
	return log, nil
}

// logRecovery logs one line for each file that opening a Raft group has repaired or will repair.
func logRecovery(cfg raftlog.Config, log *raftlog.Log, r raftlog.Report, logger *slog.Logger) {
	if r.TruncatedBytes > 0 {
		logger.Warn("truncated torn tail of log", "bytes", r.TruncatedBytes, "saved_as", r.QuarantineFile)
	}
	for _, name := range r.RebuiltIndexes {
		logger.Warn("rebuilding missing or invalid index", "file", name)
	}
	file := func(first seglog.Index) string { return filepath.Join(cfg.Dir, fmt.Sprintf("%020d.base", first)) }
	bad := map[string]bool{}
	for _, corruption := range r.CorruptSnapshots {
		name := corruption.Path
		if name == cfg.Dir {
			name = file(cfg.InitialSnapshot.Index + 1) // no snapshot at all: name the initial one
		}
		logger.Warn("rebuilding corrupt or missing snapshot", "file", name, "error", corruption.Detail)
		bad[name] = true
	}
	for _, first := range log.MissingSnapshots() {
		if name := file(first); !bad[name] {
			logger.Info("writing missing snapshot", "file", name)
		}
	}
}

// replicaConfig returns the configuration of the local replica of a Raft group.
func (n *Node) replicaConfig(log *raftlog.Log, id seglog.ReplicaID, p metadata.Placement, logger *slog.Logger) raftgroup.Config {
	cfg := raftgroup.Config{
		Log: log, Flushers: n.flushers, Clock: n.env.Clock, Logger: logger,
		Conditions: n.conditions,
		ClaimSpace: func(bytes int) bool { return n.space.Claim(int64(bytes)) },
		SpendSpace: func(bytes int) bool { return n.space.Spend(int64(bytes)) },
	}
	if n.cluster.multiNode() {
		cfg.Peers, cfg.After = n.cluster.transport, afterFunc
		cfg.Preferred = p.Wanted[0] == id && slices.Contains(p.Voters, id)
		cfg.CatchUp, cfg.Go = n.cluster.catchUp, func(read func()) { go read() }
		cfg.Backlog = &n.members.backlog
	}
	return cfg
}

func afterFunc(d time.Duration, f func()) { time.AfterFunc(d, f) }

// Partition returns the local replica of a partition. ok is false if there is none or it is not
// open yet.
func (n *Node) Partition(topic [16]byte, partition int32) (p *partition.Replica, ok bool) {
	t, ok := n.placer.find(topic, partition)
	if !ok {
		return nil, false
	}
	p = t.slot(partition).replica.Load()
	return p, p != nil
}
