package node

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/backupsource"
	"github.com/oncemq/oncemq/internal/cluster/cleaning"
	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/eventlog"
	"github.com/oncemq/oncemq/internal/cluster/leadership"
	"github.com/oncemq/oncemq/internal/cluster/leadertable"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/cluster/producerids"
	"github.com/oncemq/oncemq/internal/cluster/producerlimit"
	"github.com/oncemq/oncemq/internal/cluster/reclaim"
	"github.com/oncemq/oncemq/internal/cluster/relay"
	"github.com/oncemq/oncemq/internal/cluster/repair"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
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
	// booted. unreadable is set if the disk kept a log from opening.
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
	partitionLimit *localreplicas.Limit

	// The local replicas, and the background work on them.
	localReplicas *localreplicas.Manager
	members       *localreplicas.Members
	removal       *reclaim.Remover
	rescuer       *reclaim.Rescuer
	moves         moveParts
	faults        *repair.Faults
	repair        repairParts
	jobs          workqueue.Queue
	cleaning      *cleaning.Cleaner
	keys          keyWork
	backups       *backupsource.Source

	// Leadership.
	leaders  *leadertable.Table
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

// run starts a task that ends with its context, and for which Close waits.
func (n *Node) run(task func(context.Context)) { n.tasks.Go(func() { task(n.running) }) }

// repeat runs a task at an interval and whenever trigger is signaled, until the node is closed.
func (n *Node) repeat(interval time.Duration, trigger <-chan struct{}, task func()) {
	n.run(func(ctx context.Context) { workqueue.Repeat(ctx, interval, trigger, task) })
}

// resume retries postponed work, most of which failed because the disk was full.
func (n *Node) resume() {
	if !n.ready.Load() {
		return // still starting
	}
	n.localReplicas.Resume()
	n.removal.Resume()
	n.mustFinishRecovery()
}

// Close stops the node after storing and acknowledging all accepted batches. Close the client
// listener first, and call Drain before that.
func (n *Node) Close() error {
	n.ready.Store(false)
	var errs []error

	// A job that removes many files must not prolong the stop by freeing them in steps.
	n.dir.Freer.Stop()

	// The tasks end first, so that none opens a replica while the replicas are closed.
	if n.stop != nil { // nil if Open has failed early
		n.stop()
		n.cleaning.Close()
		n.keys.letters.Close()
		n.tasks.Wait()
		errs = append(errs, n.localReplicas.CloseAll())
	}

	// The metadata group outlasts the partitions, which consult it for their last batches.
	n.metadataOpen.Store(false)
	if n.metadata != nil {
		errs = append(errs, n.metadata.Close())
	}

	// A closing replica still uses ticks, connections, jobs and flushers. These can stop only now.
	errs = append(errs, n.leavePeers())
	n.keys.close()
	n.jobs.Close()
	if n.flushers != nil {
		n.flushers.Close()
	}

	// The lock is released after the last write.
	errs = append(errs, n.dir.Close())
	n.dir.Freer.Wait()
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
func (n *Node) Leaders() *leadertable.Table { return n.leaders }
