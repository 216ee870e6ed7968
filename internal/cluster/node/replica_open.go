package node

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/moves"
	"github.com/oncemq/oncemq/internal/cluster/placer"
	"github.com/oncemq/oncemq/internal/cluster/reconciler"
	"github.com/oncemq/oncemq/internal/cluster/repair"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// runPlacer opens and closes queued replicas until the node is closed.
func (n *Node) runPlacer() {
	n.placer.Run(n.running, placer.WorkerConfig{
		State:      n.dir.State,
		Logger:     n.env.Logger,
		Open:       n.openPartition,
		HandOver:   n.leading.transfers.HandOver,
		Retire:     n.retireFiles,
		Remove:     n.removal.Add,
		OnOffline:  n.reportUnopened,
		OnLeft:     n.faults.Recheck,
		OnRetried:  n.mustFinishRecovery,
		OnDiskFull: n.space.ReportFull,
		Ready:      n.ready.Load,
		Fatal:      n.env.Fatal,
	})
}

// reportUnopened makes the fault of a replica that failed to open known to the peers and to the
// repair.
func (n *Node) reportUnopened(o placer.Opening, err error) {
	if datadir.IsUnreadable(err) {
		n.unreadable.Store(true)
	}

	identity := n.dir.GroupConfig(o.Slot.Group(), o.Slot.Topic().ID, o.Slot.Index()).Identity
	identity.Replica = o.Replica
	n.faults.Add(repair.NewSuspect(identity, nil, o.Logger))
}

func (n *Node) openPartition(o placer.Opening) (*partition.Replica, error) {
	t, id, logger := o.Topic, o.Replica, o.Logger
	if !dedupe.SupportsRules(t.Rules) { // a newer version created the topic
		return nil, fmt.Errorf("create partition with rules version %d: %w", t.Rules, dedupe.ErrUnknownRules)
	}
	cfg := n.dir.PartitionConfig(t, o.Slot.Index())
	cfg.Identity.Replica = id
	if n.cluster.multiNode() { // a standalone node has no votes to keep its reserve for
		cfg.Gate = n.space
	}
	log, err := n.openForced(o.Slot, cfg, logger)
	if err != nil {
		return nil, err
	}
	placement := o.Slot.Placement
	events := n.events.With("topic", t.Name, "partition", o.Slot.Index())
	leaderLog := n.events.Leaders.Track(cfg.Identity.Group, placement, events, func() bool {
		p, ok := n.Partition(t.ID, o.Slot.Index())
		return ok && p.Status().Offline == nil
	})
	base := n.newHost(cfg.Identity.Group, logger, leaderLog)
	base.replica, base.placement = new(repair.NewSuspect(cfg.Identity, log, logger)), placement
	base.events, base.slot, base.id = events, o.Slot, o.Slot.ID()
	var host partition.Host = base
	if metadata.IsCoordinatorTopic(t.Name) {
		host = offsetsHost{base}
	}
	replica := n.replicaConfig(log, id, placement(), events)
	guard := &moves.CopyGuard{Space: n.space, Gate: n.moves.copies, Slot: o.Slot, ID: id, Replica: base.partition.Load}
	guard.Install(&replica)
	replica.Scheduler = &n.members.Scheduler
	replica.Throttle = n.moves.throttle.For(metadata.PartitionID{Topic: t.ID, Partition: o.Slot.Index()})
	p, err := partition.Open(cfg.Identity.Replica, replica, host, o.Settings)
	if err != nil {
		return nil, errors.Join(err, log.Close())
	}
	base.setPartition(p)
	if n.cluster.multiNode() {
		n.members.Add(cfg.Identity.Group, cfg.Identity.Replica, p)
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
		n.repair.logs.Opened(cfg, logger, log, err)
		if err == nil {
			n.faults.Watch(repair.NewSuspect(cfg.Identity, log, logger))
		}
		return log, err
	}
	log, report, err := n.repair.logs.OpenVerified(n.running, cfg)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w: replica is in the state file but its files are missing: %w", datadir.ErrCorrupt, err)
	}
	n.repair.logs.Opened(cfg, logger, log, err)
	if err != nil {
		return nil, err
	}
	if report.CompletedIndex != "" { // as for every partition after a crash, so it is summarized
		n.events.Info("added missing entries to index", "file", report.CompletedIndex)
	}
	logRecovery(cfg, log, report, logger)
	n.faults.Watch(repair.NewSuspect(cfg.Identity, log, logger))
	if log.LacksStart(false) {
		logger.Error("first segment has no snapshot, so the replica can be neither backed up nor copied; " +
			"if it is the only one, stop the broker and run `oncemq accept-loss`, which then loses no records")
		n.repair.logs.MarkBadSnapshot(cfg.Identity.Group, log.Segments().FirstIndex())
		n.faults.Add(repair.NewSuspect(cfg.Identity, log, logger))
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
		cfg.Backlog = &n.members.Backlog
	}
	return cfg
}

func afterFunc(d time.Duration, f func()) { time.AfterFunc(d, f) }

// Partition returns the local replica of a partition. ok is false if there is none or it is not
// open yet.
func (n *Node) Partition(topic [16]byte, partition int32) (p *partition.Replica, ok bool) {
	return n.placer.Replica(topic, partition)
}
