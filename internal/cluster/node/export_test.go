package node

import (
	"context"
	"log/slog"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/admission"
	"github.com/oncemq/oncemq/internal/cluster/cleaning"
	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/leadership"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/producerids"
	"github.com/oncemq/oncemq/internal/cluster/producerlimit"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// Package nodetest imports this package, so the tests that use it are in package node_test. This
// file has the internals that they need.

const (
	BarrierDelay       = barrierDelay
	ElectAttempts      = electAttempts
	FlusherCount       = flusherCount
	KeyMergeStepBytes  = keyMergeStepBytes
	ReadCheckInterval  = readCheckInterval
	ReadProbation      = readProbation
	ReadRecovery       = readRecovery
	ReadTimeout        = readTimeout
	RetryInterval      = retryInterval
	TickInterval       = tickInterval
	WaitingForFounders = waitingForFounders
	WaitingForSpace    = waitingForSpace
	WaitingForVoters   = waitingForVoters
)

var (
	CheckClusterLimit     = (*Node).checkClusterLimit
	CountNodes            = countNodes
	ErrKeySettingsPending = errKeySettingsPending
	PartitionSettings     = partitionSettings
	Planned               = planned
)

// Parts are the fields of a Node that tests inspect or disturb.
type Parts struct {
	Dir           *datadir.Dir
	Flushers      *raftlog.Flushers
	Space         *diskspace.Monitor
	Transport     *transport.Transport
	Controller    *controller.Controller
	ProducerIDs   *producerids.Issuer
	LocalReplicas *localreplicas.Manager
	Members       *localreplicas.Members
	Limit         *localreplicas.Limit
	Cleaner       *cleaning.Cleaner
	Balancer      *leadership.Balancer
	Producers     *producerlimit.Counter
	Ready         *atomic.Bool
	Draining      *atomic.Bool
}

func (n *Node) Parts() Parts {
	return Parts{
		Dir:           n.dir,
		Flushers:      n.flushers,
		Space:         n.space,
		Transport:     n.cluster.transport,
		Controller:    n.metadata,
		ProducerIDs:   n.producerIDs,
		LocalReplicas: n.localReplicas,
		Members:       n.members,
		Limit:         n.partitionLimit,
		Cleaner:       n.cleaning,
		Balancer:      &n.balancer,
		Producers:     &n.producers,
		Ready:         &n.ready,
		Draining:      &n.draining,
	}
}

// Peers and leadership.

func (n *Node) PeerCalled(ctx context.Context, from transport.NodeID, method uint8, body []byte) ([]byte, error) {
	return n.peerCalled(ctx, from, method, body)
}

func (n *Node) NewClient(t metaclient.Transport) *metaclient.Client { return n.newClient(t) }

func (n *Node) FinalizeIdentity(version metadata.Version) error { return n.finalizeIdentity(version) }

func (n *Node) Transfer(group raftid.Group, to int32) error { return n.transfer(group, to) }

func (n *Node) NewAdmitter() *admission.Admitter { return n.newAdmitter() }

// The steps of creating topics and partitions.

func (n *Node) Rules() uint16 { return newestRules(n.Topics()) }

func (n *Node) AwaitFounders(ctx context.Context, t NewTopic) error { return n.awaitFounders(ctx, t) }

func (n *Node) PlanTopic(t NewTopic) (*metadata.CreateTopic, error) { return n.planTopic(t) }

func (n *Node) PlanPartitions(t *metadata.Topic, count int32, assignment [][]int32) (*metadata.AddPartitions, error) {
	return n.planPartitions(t, count, assignment)
}

func (n *Node) ProposePartitions(ctx context.Context, id metadata.ID, partitions [][]int32, c metadata.Command) error {
	return n.proposePartitions(ctx, id, partitions, c)
}

func (n *Node) CountLocal(partitions [][]int32) int { return n.countLocal(partitions) }

func (n *Node) PendingRanges() int { return len(n.pending.assigned) }

func (n *Node) RemovePending(topic string, first int) { n.pending.remove(topic, first) }

// The local replicas, and the background work on them.

func (n *Node) MetadataStale(group raftid.Group) bool {
	h := metadataHost{group: group, metadata: n.metadata, client: n.client, multiNode: n.cluster.multiNode()}
	return h.MetadataStale()
}

func (n *Node) KeyMergePause() func() error {
	return (&keyHost{space: n.space, pacer: n.dir.Pacer, running: n.running}).KeyMergePause()
}

func (n *Node) OpenGroup(cfg raftlog.Config, logger *slog.Logger) (*raftlog.Log, error) {
	return n.openGroup(cfg, logger)
}

func (n *Node) ReopenReplica(slot localreplicas.Slot, p *partition.Replica) {
	n.rescuer.Reopen(slot, p)
}

func (n *Node) StoredLog(group raftid.Group) *raftlog.Log { return n.repair.logs.Log(group) }

func (n *Node) RequestRebuild(id metadata.PartitionID, why error) { n.repair.rebuilds.Request(id, why) }

func (n *Node) RebuildReason(id metadata.PartitionID) error { return n.repair.rebuilds.Reason(id) }

func (n *Node) ErasePartitions() { n.eraser().ErasePartitions(n.running) }

func (n *Node) ApplyRetention() { n.applyRetention() }

// AwaitRemoval waits until no removal is queued or running.
func (n *Node) AwaitRemoval() {
	for {
		if !n.removal.Busy() {
			return
		}

		done := make(chan struct{})
		n.jobs.Add(func() { close(done) })
		<-done
	}
}
