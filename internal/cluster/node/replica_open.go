package node

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/moverules"
	"github.com/oncemq/oncemq/internal/cluster/moves"
	"github.com/oncemq/oncemq/internal/cluster/repair"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// runLocalReplicas opens and closes queued replicas until the node is closed.
func (n *Node) runLocalReplicas() {
	n.localReplicas.Run(n.running, localreplicas.WorkerConfig{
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
func (n *Node) reportUnopened(o localreplicas.Opening, err error) {
	if datadir.IsUnreadable(err) {
		n.unreadable.Store(true)
	}

	identity := n.dir.GroupConfig(o.Slot.Group(), o.Slot.Topic().ID, o.Slot.Index()).Identity
	identity.Replica = o.Replica
	n.faults.Add(repair.NewSuspect(identity, nil, o.Logger))
}

// openPartition opens a partition's log and starts its replica.
func (n *Node) openPartition(o localreplicas.Opening) (*partition.Replica, error) {
	topic := o.Topic
	if !dedupe.SupportsRules(topic.Rules) { // a newer version created the topic
		return nil, fmt.Errorf("create partition with rules version %d: %w", topic.Rules, dedupe.ErrUnknownRules)
	}

	logConfig := n.dir.PartitionConfig(topic, o.Slot.Index())
	logConfig.Identity.Replica = o.Replica
	logConfig.Isolated = true
	if n.cluster.multiNode() { // a standalone node has no votes to keep its reserve for
		logConfig.Gate = n.space
	}
	log, err := n.openPartitionLog(o.Slot, logConfig, o.Logger)
	if err != nil {
		return nil, logConfig.Blame(err)
	}

	r, err := n.startReplica(o, logConfig.Identity, log)
	if err != nil {
		return nil, errors.Join(logConfig.Blame(err), log.Close())
	}

	// From here on the replica gets the messages of its Raft group.
	if n.cluster.multiNode() {
		n.members.Add(o.Slot.Group(), o.Replica, r)
	}
	return r, nil
}

// startReplica connects an open log to the node. The replica owns the log unless this fails.
func (n *Node) startReplica(o localreplicas.Opening, identity seglog.Identity, log *raftlog.Log) (*partition.Replica, error) {
	id := o.Slot.ID()

	// The replica's goroutine must not wait for the logger, so it logs through n.events.
	events := n.events.With("topic", o.Topic.Name, "partition", id.Partition)
	leaderLog := n.events.Leaders.Track(identity.Group, o.Slot.Placement, events, func() bool {
		r, ok := n.Partition(id.Topic, id.Partition)
		return ok && r.Status().Offline == nil
	})

	group := n.newGroupHost(identity.Group, o.Logger, leaderLog)
	group.suspect = new(repair.NewSuspect(identity, log, o.Logger))
	base := n.newPartitionHost(o.Slot, group, events)

	// The coordinators' topics go on below the disk's low-water mark.
	var host partition.Host = base
	if metadata.IsCoordinatorTopic(o.Topic.Name) {
		host = offsetsHost{base}
	}

	cfg := n.replicaConfig(log, o.Replica, o.Slot.Placement(), events)
	cfg.Scheduler = &n.members.Scheduler
	cfg.Throttle = n.moves.throttle.For(id)
	guard := &moves.CopyGuard{
		Space:   n.space,
		Gate:    n.moves.copies,
		Slot:    o.Slot,
		ID:      o.Replica,
		Replica: base.partition.Load,
	}
	guard.Install(&cfg)

	r, err := partition.Open(o.Replica, cfg, host, o.Settings)
	if err != nil {
		return nil, err
	}
	base.setPartition(r)
	return r, nil
}

// openGroup opens a Raft group's log, creating it if necessary. It never opens or creates a replica
// that is older than the one in the state file.
func (n *Node) openGroup(cfg raftlog.Config, logger *slog.Logger) (*raftlog.Log, error) {
	// The state file decides whether the replica exists, and not its directory. A replica that has
	// lost its files may have acknowledged entries, so it must not begin again with an empty log.
	known, _ := n.dir.State.Group(cfg.Identity.Group)
	if known.Live && known.Replica == cfg.Identity.Replica {
		return n.openExistingGroup(cfg, logger)
	}
	if !moverules.MayCreate(cfg.Identity.Replica, known.Replica, known.Live) {
		return nil, fmt.Errorf("%w: the state file records the replica in %s as removed", datadir.ErrCorrupt, cfg.Dir)
	}

	log, err := n.createGroup(cfg)
	n.repair.logs.Opened(cfg, logger, log, err)
	if err == nil {
		n.faults.Watch(repair.NewSuspect(cfg.Identity, log, logger))
	}
	return log, err
}

func (n *Node) openExistingGroup(cfg raftlog.Config, logger *slog.Logger) (*raftlog.Log, error) {
	log, report, err := n.repair.logs.OpenVerified(n.running, cfg)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w: replica is in the state file but its files are missing: %w", datadir.ErrCorrupt, err)
	}

	// The repair also needs to know of a log that has failed to open.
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
	for _, name := range r.UnwrittenIndexes {
		logger.Warn("disk fails on an index file; holding the index in memory; check this disk", "file", name)
	}

	file := func(first raftid.Index) string { return filepath.Join(cfg.Dir, fmt.Sprintf("%020d.base", first)) }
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
func (n *Node) replicaConfig(
	log *raftlog.Log, id raftid.Replica, p metadata.Placement, logger *slog.Logger,
) raftgroup.Config {
	cfg := raftgroup.Config{
		Log:        log,
		Flushers:   n.flushers,
		Clock:      n.env.Clock,
		Logger:     logger,
		Conditions: n.conditions,
		ClaimSpace: func(bytes int) bool { return n.space.Claim(int64(bytes)) },
		SpendSpace: func(bytes int) bool { return n.space.Spend(int64(bytes)) },
	}

	if n.cluster.multiNode() {
		cfg.Peers = n.cluster.transport
		cfg.After = afterFunc
		cfg.Preferred = p.Wanted[0] == id && slices.Contains(p.Voters, id)
		cfg.CatchUp = n.cluster.catchUp
		cfg.Go = func(read func()) { go read() }
		cfg.Backlog = &n.members.Backlog
	}
	return cfg
}

func afterFunc(d time.Duration, f func()) { time.AfterFunc(d, f) }

// Partition returns the local replica of a partition. ok is false if there is none or it is not
// open yet.
func (n *Node) Partition(topic [16]byte, partition int32) (p *partition.Replica, ok bool) {
	return n.localReplicas.Replica(topic, partition)
}
