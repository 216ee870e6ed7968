package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/monotonic"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/eventlog"
	"github.com/oncemq/oncemq/internal/cluster/leaders"
	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/producerids"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// flusherCount is the number of Raft groups that are written and fsynced concurrently. The file
// system merges parallel fsyncs.
const flusherCount = 16

// firstNode is the ID of a standalone node.
const firstNode = 1

// Env holds a node's external dependencies.
type Env struct {
	FS     vfs.FS
	Clock  raftgroup.Clock
	Random io.Reader // cryptographically secure
	Logger *slog.Logger
	// Dial connects to another node. nil means TCP.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// Boot is the machine's boot ID.
	Boot [16]byte
	// Fatal is called after a failed write or fsync, which leaves the disk contents unknown, or
	// with ErrSuperseded or ErrRejected. The process must then exit. Fatal may be called repeatedly
	// and concurrently.
	Fatal func(error)
}

// Config is a node's static configuration. Fields without a stated default are required.
type Config struct {
	// Dir is the data directory.
	Dir string
	// ClusterID, if set, is the cluster that Dir must already belong to, formatted like
	// Node.ClusterID. Open fails with ErrNoCluster or ErrWrongCluster otherwise. With Join, Dir may
	// be empty, and the node joins only this cluster.
	ClusterID string
	// Host and Port are the address advertised to clients.
	Host string
	Port int32
	// Listeners is metadata.Broker.Listeners, and may be empty. With any, NeedsVersion2 must be set.
	Listeners []metadata.Listener
	// NeedsVersion2, if set, names a part of the broker's configuration that needs cluster version
	// 2. Open then fails with metadata.ErrNotFinalized at version 1.
	NeedsVersion2 string

	// Founders are the peer addresses of the founding voters, the same on all of them. Join are
	// peer addresses of an existing cluster. With neither, an empty Dir becomes a single-node
	// cluster. See bootstrap.IdentityConfig.
	Founders, Join []string
	// NodeID, unless 0, is the ID that this node must have, take or replace.
	NodeID int32
	// Version1 makes a new cluster start at cluster version 1. It is for tests of the upgrade.
	Version1 bool
	// NewAddresses promises that no other cluster has a node at the founders' addresses, so they need
	// not listen for one before they create theirs.
	NewAddresses bool
	// PeerAddress is the address at which peers reach PeerListener.
	PeerAddress string
	// PeerListener accepts connections from peers, and the node closes it. Only a single node runs
	// without one.
	PeerListener net.Listener
	// PeerTLS secures the connections to and from peers. nil means plaintext.
	PeerTLS *transport.TLS
	// OnWaiting, if set, is called about once a second while Open waits for other nodes, with a
	// line that names them, and with "" when the wait ends. It must not block.
	OnWaiting func(reason string)
	// Rack is broker.rack, and may be empty. A partition's replicas are spread over racks.
	Rack string

	// PartitionsMax is the number of local replicas beyond which this node creates no topics. 0
	// means partition.max.per.node. A limit below the existing replicas does not prevent a start.
	PartitionsMax int
	// OpenFiles limits the open files of the data directory, not counting those currently in use;
	// see vfs.LimitOpenFiles. 0 means no limit.
	OpenFiles int

	// FindCommits reads committed offsets for the report of a recovery.
	FindCommits survey.CommitFinder
	// Settings are the static broker settings, which dynamic settings override.
	Settings settings.Values
}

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
	roster    roster
	peerFile  peerFile
	peers     peerStatuses
	relay     relay
	expulsion expulsion
	streams   atomic.Pointer[transport.StreamHandler] // see ServeStreams

	// The metadata and the topics.
	metadata       *controller.Controller
	metadataOpen   atomic.Bool // set while the metadata group can serve peers
	client         *metaclient.Client
	producerIDs    *producerids.Issuer
	deletions      recentDeletions
	pending        pendingPartitions
	partitionLimit partitionLimit

	// The local replicas, and the background work on them.
	placer     placer
	members    memberSet
	removal    removal
	moves      moves
	faults     faultTracker
	repair     repairer
	jobs       workqueue.Queue
	cleaning   cleaning
	keys       keyWork
	backupPins backupPins

	// Leadership.
	leaders       *leaders.Table
	balancer      balancer
	transferCalls chan struct{} // holds a token for each peercall.Transfer in flight
	draining      atomic.Bool   // set by Drain
	drained       atomic.Bool   // by an operator; see followNodeState

	// retentionRequested triggers a retention check before the next regular one. Its capacity is 1.
	retentionRequested chan struct{}
	// producerExpirationMin is the time.Duration that all nodes last agreed on.
	producerExpirationMin atomic.Int64
	// producers is the number of producers in the state of all local partitions; see host.
	producers atomic.Int64

	// Counters for Stats.
	expired, evicted, reopened atomic.Int64
	resignations               [raftgroup.Stalls]atomic.Int64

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
	n := &Node{
		env: env, cfg: cfg, pending: pendingPartitions{assigned: map[partitionRange]*pendingRange{}},
		retentionRequested: make(chan struct{}, 1), reads: readHealth{watch: reads},
		transferCalls: make(chan struct{}, transferCallsMax),
	}
	n.dir = &datadir.Dir{
		FS: env.FS, Path: cfg.Dir, Boot: env.Boot,
		SegmentBytes: cfg.Settings.SegmentBytes, SegmentEntries: cfg.Settings.SegmentEntries,
	}
	n.cluster.started = monotonic.Now()
	n.expulsion.machine.Dir = cfg.Dir
	n.events = eventlog.New(env.Logger)
	n.connectParts()
	n.effective.Store(&cfg.Settings)
	n.cleaning.init(n.settings)
	n.keys.init(cfg.Settings.KeyMemoryBytes)
	if err := n.expulsion.during(ctx, n.open); err != nil {
		return nil, errors.Join(n.withRepairAdvice(datadir.Classify(err)), n.Close())
	}
	n.ready.Store(true)
	n.announceStatus()
	return n, nil
}

// connectParts gives the parts that call each other their way back to the node.
func (n *Node) connectParts() {
	n.roster.node, n.peerFile.node, n.peers.node, n.relay.node = n, n, n, n
	n.faults.node, n.repair.node, n.moves.rebuilds.node, n.moves.verifier.node = n, n, n, n
	n.balancer.node, n.removal.node, n.cleaning.node = n, n, n
}

func (n *Node) open(ctx context.Context) error {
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
	n.tasks.Go(n.runRescue)
	n.faults.start()
	if err := n.openPartitions(ctx); err != nil {
		return err
	}
	if err := n.placer.awaitAllOpen(ctx); err != nil {
		return err
	}
	n.startMoveTasks()
	n.repair.start()
	n.tasks.Go(n.runMaintenance)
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
	n.placer.start()
	if !n.cluster.multiNode() {
		if err := n.removal.resumeDeletions(); err != nil {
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
	return n.removal.resumeDeletions()
}

func (n *Node) initPartitions() {
	n.partitionLimit.init(n.cfg.PartitionsMax)
	n.members.init()
	n.leaders = leaders.New(n.dir.State.Node().Node)
	n.events.Leaders.Init(n.NodeID(), n.Up, n.members.scheduler.Starting)
	n.balancer.init()
	n.faults.init()
	n.moves.init(n.dir.FoundingPlacement())
	n.placer.init(n.NodeID(), n.dir.Identity.Admitted(), &n.partitionLimit)
}

// finishRecovery records that all logs were read back since the machine booted, so that later
// starts treat an invalid log tail as after a process crash and not a power loss. It does nothing
// while a replica is postponed (it is called again after the retry) or a log was unreadable. A
// corrupt log counts as read.
func (n *Node) finishRecovery() error {
	if n.recovered.Load() || n.unreadable.Load() || n.placer.hasPostponed() {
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
	n.placer.resume()
	n.removal.resume()
	if err := n.finishRecovery(); err != nil {
		n.env.Fatal(err)
	}
}

func (n *Node) initSpace() {
	n.space = diskspace.New(diskspace.Config{
		FS: n.env.FS, Dir: n.cfg.Dir, Now: n.env.Clock.Now, Logger: n.env.Logger,
		LowWaterBytes: n.cfg.Settings.DiskLowWaterBytes, ReserveBytes: n.cfg.Settings.DiskReserveBytes,
		Parked: func() int {
			if n.flushers == nil {
				return 0 // still starting
			}
			return n.flushers.Parked()
		},
		Retry: func() { n.flushers.Retry() },
		OnFull: func() {
			if n.ready.Load() {
				workqueue.Signal(n.retentionRequested) // expired records may free space
			}
		},
		OnRecovered: n.resume,
	})
}

func (n *Node) openDirectory() error {
	if err := n.checkClusterID(); err != nil {
		return err
	}
	if err := n.env.FS.MkdirAll(n.cfg.Dir); err != nil {
		return fmt.Errorf("create data directory: %w", err)
	}
	if err := n.dir.Lock(); err != nil {
		return fmt.Errorf("lock data directory %s: %w", n.cfg.Dir, err)
	}
	return n.dir.CheckResetFinished()
}

// openState opens the state file, or creates it at the first start. Raft group directories without
// a state file mean that the file and its votes were lost, which is corruption.
func (n *Node) openState(ctx context.Context) error {
	if err := n.openIdentity(ctx); err != nil {
		return err
	}
	truncated, err := n.dir.OpenState()
	if err == nil {
		if truncated > 0 {
			n.env.Logger.Info("truncated torn tail of state file", "bytes", truncated)
		}
		return n.verifyIdentityOrClose()
	}
	if !errors.Is(err, statefile.ErrNotExist) {
		return err
	}
	groups, err := n.env.FS.List(n.dir.GroupsDir())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("list Raft group directories: %w", err)
	}
	if len(groups) > 0 {
		return fmt.Errorf("%w: %s contains Raft groups, but %s has no state file", datadir.ErrCorrupt, n.dir.GroupsDir(), n.cfg.Dir)
	}
	return n.createState(ctx)
}

// createState bootstraps a new node and creates its state file, after making the parent directories
// durable.
func (n *Node) createState(ctx context.Context) error {
	if err := n.env.FS.MkdirAll(n.dir.GroupsDir()); err != nil {
		return fmt.Errorf("create Raft groups directory: %w", err)
	}
	if err := vfs.SyncDirAndParents(n.env.FS, n.cfg.Dir); err != nil {
		return err
	}
	identity, err := n.newIdentity(ctx)
	if err != nil {
		return err
	}
	if err := n.dir.CreateState(identity); err != nil {
		return err
	}
	n.logFirstStart()
	return n.verifyIdentityOrClose()
}

// Close stops the node after storing and acknowledging all accepted batches. Close the client
// listener first, and call Drain before that.
func (n *Node) Close() error {
	n.ready.Store(false)
	var errs []error
	if n.stop != nil {
		n.stop()
		n.cleaning.pool.Close()
		n.tasks.Wait()
		errs = append(errs, n.placer.closeAll())
	}
	n.metadataOpen.Store(false)
	if n.metadata != nil {
		errs = append(errs, n.metadata.Close())
	}
	errs = append(errs, n.leavePeers())
	n.keys.wait()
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

// backgroundWorkers is the number of concurrent jobs that no request waits for. They write snapshots
// and remove the files of deleted topics, in parallel with the flushers. A replica queues at most two
// jobs, and the removal one. The next start finds the work of those that Close drops.
const backgroundWorkers = 4

// Events returns the operator log, which does not block and summarizes bursts.
func (n *Node) Events() *slog.Logger { return n.events.Logger }

// Leaders returns what this node knows about the leaders and the faulty replicas of all partitions.
func (n *Node) Leaders() *leaders.Table { return n.leaders }
