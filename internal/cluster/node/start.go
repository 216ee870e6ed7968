package node

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/eventlog"
	"github.com/oncemq/oncemq/internal/cluster/identityrules"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/cluster/producerlimit"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
	"github.com/oncemq/oncemq/internal/storage/pacing"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Open starts a node on cfg.Dir, creating the directory if necessary. It returns when every
// partition whose only replica is local is ready, or offline because it is corrupt; the log and the
// replica's Status then give the reason. In a multi-node cluster, the first start waits for all
// founding voters and later starts wait for a majority.
//
// A replica with other voters is only running by then. Its partition accepts batches once some
// replica has won an election and applied the first entry of its term, at which point raftgroup
// calls StateMachine.StartServing.
func Open(ctx context.Context, env Env, cfg Config) (*Node, error) {
	n := newNode(env, cfg)

	// A peer may reject the data directory at any step, which ends the start with that reason.
	// Close copes with a node of which only some parts exist.
	if err := n.expulsion.during(ctx, n.startParts); err != nil {
		return nil, errors.Join(n.withRepairAdvice(datadir.Classify(err)), n.Close())
	}

	// The replicas have avoided leadership so far. Now the peers may return it.
	n.ready.Store(true)
	n.announceStatus()
	return n, nil
}

// newNode creates the parts that need neither the disk nor the network.
func newNode(env Env, cfg Config) *Node {
	var n *Node
	pacer := pacing.New(pacing.Config{Now: monotonic.Now, After: time.After, NearlyFull: func() bool { return n.nearlyFull() }})

	reads := vfs.WatchReads(env.FS)
	freer := pacing.NewFreer(pacing.FreerConfig{
		FS:        reads,
		Pacer:     pacer,
		UnitBytes: cfg.FreeUnitBytes,
		FilesMax:  freeingFilesMax(cfg.OpenFiles),
		Fatal:     env.Fatal,
	})
	env.FS = freer
	if cfg.OpenFiles > 0 {
		env.FS = vfs.LimitOpenFiles(env.FS, cfg.OpenFiles)
	}

	cfg.PartitionsMax = cmp.Or(cfg.PartitionsMax, cfg.Settings.PartitionsPerNode)
	if cfg.Calls == nil {
		cfg.Calls = leadercall.NewHub()
	}

	n = &Node{
		env:    env,
		cfg:    cfg,
		events: eventlog.New(env.Logger),
		dir: &datadir.Dir{
			FS:             env.FS,
			Path:           cfg.Dir,
			Boot:           env.Boot,
			SegmentBytes:   cfg.Settings.SegmentBytes,
			SegmentEntries: cfg.Settings.SegmentEntries,
			Pacer:          pacer,
			Freer:          freer,
			Creator:        raftlog.Creator{After: afterFunc},
		},
		reads:              readHealth{watch: reads},
		cluster:            cluster{started: monotonic.Now()},
		expulsion:          expulsion{machine: identityrules.Machine{Dir: cfg.Dir}},
		pending:            pendingPartitions{assigned: map[partitionRange]*pendingRange{}},
		jobs:               workqueue.Queue{Limit: backgroundWorkers},
		retentionRequested: make(chan struct{}, 1),
		producers:          producerlimit.Counter{Limit: int64(cfg.Settings.ProducersPerNode)},
	}
	n.effective.Store(new(cfg.Settings.With(settings.EarlierBrokerDefaults()))) // until the metadata has a version
	n.keys.init(cfg.Settings.KeyMemoryBytes, cfg.Memory, cfg.DecompressLarge)
	n.keys.letters = n.newDeadLetters()
	return n
}

// startParts takes the steps of a start. Close undoes them in reverse.
func (n *Node) startParts(ctx context.Context) error {
	// The directory says which node of which cluster this is. An empty one first founds or joins a
	// cluster.
	if err := n.openStorage(ctx); err != nil {
		return err
	}

	// The parts must exist before the peers and the metadata group call them. Their tasks run until
	// Close, because ctx limits only the start.
	n.running, n.stop = context.WithCancel(context.WithoutCancel(ctx))
	n.initPartitions()
	n.initUpkeep()
	if err := n.findStoredGroups(); err != nil {
		return err
	}
	n.run(n.space.Run)

	// The directory may be an old copy that has forgotten votes. Only the peers can tell, so they
	// get the chance to reject it before any replica runs.
	if err := n.joinPeers(ctx); err != nil {
		return err
	}

	// This follows the peers' verdict, because it changes the directory and raises the state file's
	// sequence, by which they recognize an old copy.
	if err := n.prepareLogs(ctx); err != nil {
		return err
	}

	// The metadata says which partitions belong here. Applying it queues them in the
	// localreplicas.Manager.
	if err := n.openMetadata(ctx); err != nil {
		return err
	}

	// The directory is now known to have a format of this release, so the reserve may be written to
	// it. The registration takes a write, so the way out of a full disk cannot wait for it.
	n.space.EnableReserve()
	n.run(n.rescuer.Run)

	// Opening a partition may find it corrupt, which the peers and the next start must learn.
	n.run(n.faults.RunReports)
	n.run(n.faults.RunSaves)
	if err := n.openPartitions(ctx); err != nil {
		return err
	}

	n.startUpkeep()
	return n.finishRecovery()
}

// openStorage locks the data directory, and opens its identity and its state file.
func (n *Node) openStorage(ctx context.Context) error {
	if err := n.openDirectory(); err != nil {
		return err
	}

	// Opening the state file may write. On a full disk, the monitor then releases the reserve.
	n.initSpace()
	if err := n.retryWithSpace(ctx, func() error { return n.openState(ctx) }); err != nil {
		return err
	}
	n.recovered.Store(n.dir.SameBoot)

	events := raftlog.Events{Fatal: n.env.Fatal, Full: n.space.ReportFull}
	n.flushers = raftlog.NewFlushers(flusherCount, n.dir.State, events)
	n.flushers.SetPacer(n.dir.Pacer)
	n.flushers.EnableDirect(seglog.DirectConfig{
		MemoryBytes: n.cfg.Memory.DirectWrites(),
		MayReserve:  func(bytes int64) bool { return n.space.SpendAbove(bytes, n.space.Margin()) },
	})
	return nil
}

// initPartitions creates the tables of the local replicas and of all leaders, which are empty.
func (n *Node) initPartitions() {
	n.partitionLimit = localreplicas.NewLimit(n.cfg.PartitionsMax)
	n.members = localreplicas.NewMembers(n.cfg.Memory.Backlog())
	n.leaders = leadertable.New(n.dir.State.Node().Node)
	n.events.Leaders.Init(n.NodeID(), n.Up, n.members.Scheduler.Starting)
	n.localReplicas = localreplicas.New(n.NodeID(), n.dir.Identity.Admitted(), n.partitionLimit, n.members)
}

// initUpkeep creates the parts that work on the local replicas in the background. The metadata group
// and the connections do not exist yet, so the parts reach them through methods of the node.
func (n *Node) initUpkeep() {
	n.initRepair()
	n.initMoves()
	n.cleaning = n.newCleaner()
	n.removal = n.newRemover()
	n.rescuer = n.newRescuer()
	n.backups = n.newBackupSource()
}

// prepareLogs does what must precede the opening of any Raft group.
func (n *Node) prepareLogs(ctx context.Context) error {
	// After a crash, the newest appends of a log may be only in the WAL.
	if err := n.retryWithSpace(ctx, n.replayWAL); err != nil {
		return err
	}

	// A recovery that an operator has ordered changes the metadata log, which must be complete and
	// closed for that.
	if err := n.settleOrder(ctx); err != nil {
		return err
	}

	// The replay has removed the old WAL. The new one must be set up before a replica gets its
	// writer.
	return n.enableWAL()
}

// openPartitions registers the node, and returns once each local replica is open or offline.
//
// Existing replicas open first. Creating replicas and finishing deletions must wait until the
// View shows everything that was committed before this start; see endMetadataReplay.
func (n *Node) openPartitions(ctx context.Context) error {
	n.localReplicas.Start()

	// A single node has that View already, because no other node can have committed anything.
	if !n.cluster.multiNode() {
		if err := n.endMetadataReplay(); err != nil {
			return err
		}
	}

	// The replicas and the registration may use every format up to metadata.VersionMin.
	if err := n.settleVersion(ctx); err != nil {
		return err
	}

	// The replicas open while the registration waits for a majority.
	n.tasks.Go(n.runLocalReplicas)
	if err := n.register(ctx); err != nil {
		return err
	}

	// What the metadata group applies from now on is news, and worth a line in the log.
	n.events.Metadata.Live.Store(true)
	n.warnAboutSettings()

	// A member of a cluster has applied its own registration, and with it all earlier entries.
	if n.cluster.multiNode() {
		if err := n.announceStart(ctx); err != nil {
			return err
		}
		if err := n.endMetadataReplay(); err != nil {
			return err
		}
	}

	return n.localReplicas.AwaitAllOpen(ctx)
}

// startUpkeep starts the background work that needs current metadata and the opened replicas.
func (n *Node) startUpkeep() {
	n.startMoveTasks()
	n.startRepair()
	n.tasks.Go(n.runMaintenance)
	n.run(n.eraser().Run)
	n.tasks.Go(n.watchReads)

	if n.cluster.multiNode() {
		n.repeat(eventlog.CheckInterval, nil, n.events.Leaders.Check)
		n.tasks.Go(n.followNodeState)
	}

	n.repeat(n.cfg.Settings.RetentionInterval, n.retentionRequested, n.applyRetention)
	n.repeat(n.cfg.Settings.ProducerExpiryInterval, nil, n.expireProducers)

	n.measureDisk()
	n.repeat(diskspace.ForecastInterval, nil, n.measureDisk)
}

// finishRecovery records that all logs were read back since the machine booted, so that later
// starts treat an invalid log tail as after a process crash and not a power loss. It does nothing
// while a replica is postponed (it is called again after the retry) or a log was unreadable. A
// corrupt log counts as read.
func (n *Node) finishRecovery() error {
	if n.recovered.Load() || n.unreadable.Load() || n.localReplicas.HasPostponed() {
		return nil
	}

	err := n.dir.State.FinishRecovery()
	if datadir.IsDiskFull(err) {
		n.space.ReportFull(err)
		return nil
	}
	n.recovered.Store(err == nil)
	return err
}

// mustFinishRecovery is finishRecovery for background work, and ends the node if that fails.
func (n *Node) mustFinishRecovery() {
	if err := n.finishRecovery(); err != nil {
		n.env.Fatal(err)
	}
}
