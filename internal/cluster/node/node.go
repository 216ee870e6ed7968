package node

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/backupsource"
	"github.com/oncemq/oncemq/internal/cluster/cleaning"
	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/eventlog"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/leaders"
	"github.com/oncemq/oncemq/internal/cluster/leadership"
	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/cluster/placer"
	"github.com/oncemq/oncemq/internal/cluster/producerids"
	"github.com/oncemq/oncemq/internal/cluster/producerlimit"
	"github.com/oncemq/oncemq/internal/cluster/reclaim"
	"github.com/oncemq/oncemq/internal/cluster/relay"
	"github.com/oncemq/oncemq/internal/cluster/repair"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/wal"
)

// flusherCount is the number of concurrent writes and fsyncs. The WAL's frames share these
// flushers, and leave at least 16 to the Raft groups. The file system merges parallel fsyncs.
const flusherCount = 16 + wal.MaxFramesInFlight

// firstNode is the ID of a standalone node.
const firstNode = 1

// Node is a running node. Its methods are safe for concurrent use.
type Node struct {
	env       Env
	cfg       Config
	effective atomic.Pointer[settings.Values] // see Node.settings
	// events is Env.Logger for the replica loops and the transport, which must not wait for it.
	events *eventlog.Log

	// The disk.
	dir      *datadir.Dir
	flushers *raftlog.Flushers
	space    *diskspace.Monitor
	reads    readHealth
	// recovered is set once the state file records that all logs were read back since the machine
	// booted. unreadable is set if a log could not be read.
	recovered, unreadable atomic.Bool

	// The other nodes.
	cluster   cluster
	roster    peers.Roster
	peerFile  *peers.File
	peers     peers.Statuses
	relay     relay.Relay
	expulsion expulsion
	streams   atomic.Pointer[transport.StreamHandler] // see ServeStreams

	// The metadata and the topics.
	metadata       *controller.Controller
	metadataOpen   atomic.Bool // set while the metadata group can serve peers
	client         *metaclient.Client
	producerIDs    *producerids.Issuer
	deletions      recentDeletions
	pending        pendingPartitions
	partitionLimit *placer.Limit

	// The local replicas, and the background work on them.
	placer   *placer.Placer
	members  *placer.Members
	removal  *reclaim.Remover
	rescuer  *reclaim.Rescuer
	moves    moveParts
	faults   *repair.Faults
	repair   repairParts
	jobs     workqueue.Queue
	cleaning *cleaning.Cleaner
	keys     keyWork
	backups  *backupsource.Source

	// Leadership.
	leaders  *leaders.Table
	balancer leadership.Balancer
	leading  leaderParts
	draining atomic.Bool // set by Drain
	drained  atomic.Bool // by an operator; see followNodeState

	// retentionRequested triggers a retention check before the next regular one. Its capacity is 1.
	retentionRequested chan struct{}
	// producers counts the producers in the state of all local partitions.
	producers producerlimit.Counter
	// resignations counts by cause how often a local leader has resigned.
	resignations [raftgroup.Stalls]atomic.Int64

	ready atomic.Bool // set between Open and Close
	// running is canceled by Close, which then waits for tasks.
	running context.Context
	stop    context.CancelFunc
	tasks   sync.WaitGroup
	// ticking ends when stopTicks is closed, after the last replica.
	ticking   sync.WaitGroup
	stopTicks chan struct{}
}

// Open starts a node on cfg.Dir, creating the directory if necessary. It returns when every
// partition whose only replica is local is ready, or offline because it is corrupt; the log and the
// replica's Status then give the reason. In a multi-node cluster, the first start waits for all
// founding voters and later starts wait for a majority.
func Open(ctx context.Context, env Env, cfg Config) (*Node, error) {
	reads := vfs.WatchReads(env.FS)
	env.FS = reads
	if cfg.OpenFiles > 0 {
		env.FS = vfs.LimitOpenFiles(env.FS, cfg.OpenFiles)
	}
	cfg.PartitionsMax = cmp.Or(cfg.PartitionsMax, cfg.Settings.PartitionsPerNode)
	if cfg.Calls == nil {
		cfg.Calls = leadercall.NewHub()
	}
	n := &Node{
		env: env, cfg: cfg, pending: pendingPartitions{assigned: map[partitionRange]*pendingRange{}},
		retentionRequested: make(chan struct{}, 1), reads: readHealth{watch: reads},
	}
	n.dir = &datadir.Dir{
		FS: env.FS, Path: cfg.Dir, Boot: env.Boot,
		SegmentBytes: cfg.Settings.SegmentBytes, SegmentEntries: cfg.Settings.SegmentEntries,
	}
	n.cluster.started = monotonic.Now()
	n.expulsion.machine.Dir = cfg.Dir
	n.events = eventlog.New(env.Logger)
	n.producers.Limit = int64(cfg.Settings.ProducersPerNode)
	n.effective.Store(&cfg.Settings)
	n.keys.init(cfg.Settings.KeyMemoryBytes, cfg.Memory, cfg.DecompressLarge)
	n.keys.letters = n.newDeadLetters()
	if err := n.expulsion.during(ctx, n.startParts); err != nil {
		return nil, errors.Join(n.withRepairAdvice(datadir.Classify(err)), n.Close())
	}
	n.ready.Store(true)
	n.announceStatus()
	return n, nil
}

func (n *Node) startParts(ctx context.Context) error {
	if err := n.openDirectory(); err != nil {
		return err
	}
	n.initSpace()
	if err := n.retryWithSpace(ctx, func() error { return n.openState(ctx) }); err != nil {
		return err
	}
	n.recovered.Store(n.dir.SameBoot)
	n.flushers = raftlog.NewFlushers(flusherCount, n.dir.State, raftlog.Events{Fatal: n.env.Fatal, Full: n.space.ReportFull})
	n.running, n.stop = context.WithCancel(context.WithoutCancel(ctx))
	n.jobs.Limit = backgroundWorkers
	n.initPartitions()
	n.initUpkeep()
	if err := n.findStoredGroups(); err != nil {
		return err
	}
	n.tasks.Go(func() { n.space.Run(n.running) })
	if n.cluster.multiNode() {
		if err := n.joinPeers(ctx); err != nil {
			return err
		}
	} else {
		n.client = n.newClient(nil)
		n.initPeerParts()
		n.connectLeaderCalls()
	}
	// after the peers' verdict, because the replay changes the directory and its state sequence
	if err := n.retryWithSpace(ctx, n.replayWAL); err != nil {
		return err
	}
	if err := n.settleOrder(ctx); err != nil {
		return err
	}
	if err := n.enableWAL(); err != nil {
		return err
	}
	if err := n.openMetadata(ctx); err != nil {
		return err
	}
	n.space.EnableReserve()
	n.run(n.rescuer.Run)
	n.run(n.faults.RunReports)
	n.run(n.faults.RunSaves)
	if err := n.openPartitions(ctx); err != nil {
		return err
	}
	if err := n.placer.AwaitAllOpen(ctx); err != nil {
		return err
	}
	n.startMoveTasks()
	n.startRepair()
	n.tasks.Go(n.runMaintenance)
	n.run(n.eraser().Run)
	n.tasks.Go(n.watchReads)
	if n.cluster.multiNode() {
		n.tasks.Go(func() { workqueue.Repeat(n.running, eventlog.CheckInterval, nil, n.events.Leaders.Check) })
		n.tasks.Go(n.followNodeState)
	}
	n.tasks.Go(func() {
		workqueue.Repeat(n.running, n.cfg.Settings.RetentionInterval, n.retentionRequested, n.applyRetention)
	})
	n.tasks.Go(func() { workqueue.Repeat(n.running, n.cfg.Settings.ProducerExpiryInterval, nil, n.expireProducers) })
	return n.finishRecovery()
}

// openPartitions starts the placer and registers the node. Unfinished deletions can resume only
// when the View shows all earlier ones: a single node has it as soon as the metadata group is open,
// a cluster member once it has applied its own registration.
func (n *Node) openPartitions(ctx context.Context) error {
	n.placer.Start()
	if !n.cluster.multiNode() {
		if err := n.resumeDeletions(); err != nil {
			return err
		}
	}
	n.tasks.Go(n.runPlacer)
	if err := n.register(ctx); err != nil {
		return err
	}
	n.events.Metadata.Live.Store(true)
	n.warnAboutSettings()
	if !n.cluster.multiNode() {
		return nil
	}
	if err := n.announceStart(ctx); err != nil {
		return err
	}
	return n.resumeDeletions()
}

func (n *Node) initPartitions() {
	n.partitionLimit = placer.NewLimit(n.cfg.PartitionsMax)
	n.members = placer.NewMembers(n.cfg.Memory.Backlog())
	n.leaders = leaders.New(n.dir.State.Node().Node)
	n.events.Leaders.Init(n.NodeID(), n.Up, n.members.Scheduler.Starting)
	n.placer = placer.New(n.NodeID(), n.dir.Identity.Admitted(), n.partitionLimit, n.members)
	n.dir.Creator.After = afterFunc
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

// run starts a task that ends with its context, and for which Close waits.
func (n *Node) run(task func(context.Context)) { n.tasks.Go(func() { task(n.running) }) }

// finishRecovery records that all logs were read back since the machine booted, so that later
// starts treat an invalid log tail as after a process crash and not a power loss. It does nothing
// while a replica is postponed (it is called again after the retry) or a log was unreadable. A
// corrupt log counts as read.
func (n *Node) finishRecovery() error {
	if n.recovered.Load() || n.unreadable.Load() || n.placer.HasPostponed() {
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

// resume retries postponed work, most of which failed because the disk was full.
func (n *Node) resume() {
	if !n.ready.Load() {
		return // still starting
	}
	n.placer.Resume()
	n.removal.Resume()
	n.mustFinishRecovery()
}

// mustFinishRecovery is finishRecovery for background work, and ends the node if that fails.
func (n *Node) mustFinishRecovery() {
	if err := n.finishRecovery(); err != nil {
		n.env.Fatal(err)
	}
}

// Close stops the node after storing and acknowledging all accepted batches. Close the client
// listener first, and call Drain before that.
func (n *Node) Close() error {
	n.ready.Store(false)
	var errs []error
	if n.stop != nil {
		n.stop()
		n.cleaning.Close()
		n.keys.letters.Close()
		n.tasks.Wait()
		errs = append(errs, n.placer.CloseAll())
	}
	n.metadataOpen.Store(false)
	if n.metadata != nil {
		errs = append(errs, n.metadata.Close())
	}
	errs = append(errs, n.leavePeers())
	n.keys.close()
	n.jobs.Close() // after the replicas, which wait for their jobs
	if n.flushers != nil {
		n.flushers.Close()
	}
	errs = append(errs, n.dir.Close())
	n.events.Close()
	return errors.Join(errs...)
}

// NodeID returns this node's broker.id, which is at least 1.
func (n *Node) NodeID() int32 { return n.dir.NodeID() }

// ClusterID returns the cluster ID as Kafka prints it: 22 characters of URL-safe base64.
func (n *Node) ClusterID() string { return n.dir.ClusterID() }

// backgroundWorkers is the number of concurrent jobs that no request waits for. They write
// snapshots and remove the files of deleted topics, in parallel with the flushers. A replica queues
// at most two jobs, and the removal one. The next start finds the work of those that Close drops.
const backgroundWorkers = 4

// Events returns the operator log, which does not block and summarizes bursts.
func (n *Node) Events() *slog.Logger { return n.events.Logger }

// Leaders returns what this node knows about the leaders and the faulty replicas of all partitions.
func (n *Node) Leaders() *leaders.Table { return n.leaders }
