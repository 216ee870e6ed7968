package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metaclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/producerids"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

const metadataGroup = datadir.MetadataGroup

// openMetadata starts the local replica of the metadata group. In a cluster its View may be old
// until the node has registered.
func (n *Node) openMetadata(ctx context.Context) error {
	cfg := n.dir.MetadataConfig()
	logger := n.env.Logger.With("raft_group", "raft0")

	// The node cannot run without this log, so the peers patch any corruption before it goes on.
	var log *raftlog.Log
	err := n.retryWithSpace(ctx, func() (err error) {
		open := func() (*raftlog.Log, error) { return n.openGroup(cfg, logger) }
		log, err = n.repair.patcher.OpenMetadata(ctx, open, n.reportWaiting)
		return err
	})
	if err != nil {
		return err
	}

	// After a power loss this puts the replicas in doubt: they may have lost entries, and vote by
	// stricter rules (raftgroup/election_doubt.go). So it must precede the first replica that runs.
	// It comes no earlier, so that a start that finds the metadata corrupt records no new run.
	if err := n.dir.State.BeginRun(n.cluster.multiNode()); err != nil {
		return errors.Join(err, log.Close())
	}

	id := cfg.Identity.Replica
	n.metadata, err = controller.Open(id, n.metadataReplicaConfig(log, id, logger), n.metadataListener(log))
	if err != nil {
		return errors.Join(err, log.Close())
	}
	n.client.SetReplica(n.metadata)
	n.producerIDs = producerids.New(producerids.Config{
		Metadata: n.client,
		Register: n.registerProcess,
		Random:   n.env.Random,
		Logger:   n.env.Logger,
		Running:  n.running,
		Tasks:    &n.tasks,
	})

	// The transport's goroutines read the fields above only once they see metadataOpen.
	if n.cluster.multiNode() {
		n.members.Add(metadataGroup, id, n.metadata)
		n.metadataOpen.Store(true)
		n.announceStatus()
		n.tasks.Go(func() { n.client.RenewLease(n.env.Logger, n.ready.Load) })
	}
	return n.metadata.WaitOpen(ctx)
}

func (n *Node) metadataReplicaConfig(log *raftlog.Log, id raftid.Replica, logger *slog.Logger) raftgroup.Config {
	cfg := n.replicaConfig(log, id, n.dir.FoundingPlacement(), n.events.With("raft_group", "raft0"))

	placement := func() metadata.Placement { return *n.moves.quorum.Load() }
	leaderLog := n.events.Leaders.Track(metadataGroup, placement, n.events.Logger, n.metadataOpen.Load)
	cfg.Host = n.newGroupHost(metadataGroup, logger, leaderLog)

	if n.cluster.multiNode() {
		cfg.Peers = &n.relay
		cfg.DiskLow = n.space.Full

		// The metadata group never waits for the partitions, so it shares no budget with them.
		cfg.CatchUp = nil
		cfg.Backlog = nil
	}
	return cfg
}

func (n *Node) newClient(t metaclient.Transport) *metaclient.Client {
	return metaclient.New(metaclient.Config{
		Self:      transport.NodeID(n.NodeID()),
		Transport: t,
		Peers:     n.Peers,
		Running:   n.running,
		Tasks:     &n.tasks,
	})
}

// metadataListener returns the callbacks of the metadata group, whose log is log.
func (n *Node) metadataListener(log *raftlog.Log) controller.Listener {
	return controller.Listener{
		Topic: func(t *metadata.Topic) {
			n.events.Metadata.TopicChanged(t)
			n.moves.announce(log.AppliedIndex())
			n.balanceIfReordered(t) // while the localreplicas.Manager still has the previous topic
			n.topicChanged(t)
		},
		Deleted: func(t *metadata.Topic) {
			n.events.Metadata.TopicDeleted(t)
			n.removal.RecordDeletion(log.AppliedIndex())
			n.moves.announce(log.AppliedIndex())
			n.topicDeleted(t)
		},
		Nodes: func(view *metadata.View) {
			n.events.Metadata.BrokersChanged(view)
			n.applyBrokerSettings(view)
		},
		Membership: func(view *metadata.View) {
			n.applyBrokerSettings(view) // the cluster version decides their defaults
			n.quorumChanged(view)
			n.nodesChanged(view)
			n.moves.announce(log.AppliedIndex())
		},
		Snapshot: n.deletions.recordSnapshot,
	}
}

// register registers this process and acquires its producer ID block. It waits for a majority.
func (n *Node) register(ctx context.Context) error {
	stopLogging := n.logWhileWaiting(new(atomic.Pointer[peersNotReady]))
	defer stopLogging()

	// Renew calls registerProcess. One command registers the node and allocates its block.
	if err := n.producerIDs.Renew(ctx); err != nil {
		return err
	}

	if err := repeatWhileUnknown(ctx, n.noteFirstStart); err != nil {
		return err
	}

	// The peers must respect this node's retention settings even while it is down.
	return repeatWhileUnknown(ctx, n.noteStaticSettings)
}

// createCluster commits the first command of the metadata. If several nodes race to do that, one
// wins and all continue.
func (n *Node) createCluster(ctx context.Context) error {
	first, err := n.randomFirstBlock()
	if err != nil {
		return err
	}

	command := &metadata.CreateCluster{ID: n.dir.State.Node().Cluster, FirstProducerIDBlock: first}
	result, err := n.client.Propose(ctx, command)
	if err == nil && !errors.Is(result.Rejected, metadata.ErrClusterExists) {
		err = result.Rejected
	}
	if err != nil {
		return fmt.Errorf("bootstrap cluster: %w", err)
	}
	return nil
}

// randomFirstBlock returns a uniformly random block from 1 to FirstProducerIDBlockMax, so that a
// cluster recreated at the same address does not reuse its predecessor's producer IDs.
func (n *Node) randomFirstBlock() (uint32, error) {
	for {
		var b [4]byte
		if _, err := io.ReadFull(n.env.Random, b[:]); err != nil {
			return 0, fmt.Errorf("generate first producer ID block: %w", err)
		}
		if number := binary.BigEndian.Uint32(b[:]) & metadata.FirstProducerIDBlockMax; number > 0 {
			return number, nil
		}
	}
}

// registerProcess is producerids.Config.Register.
func (n *Node) registerProcess(ctx context.Context) (block uint32, _ error) {
	start := metadata.RegisterNode{
		Node:      n.NodeID(),
		Host:      n.cfg.Host,
		Port:      n.cfg.Port,
		Rack:      n.cfg.Rack,
		Listeners: n.cfg.Listeners,
	}
	if _, err := io.ReadFull(n.env.Random, start.Nonce[:]); err != nil {
		return 0, fmt.Errorf("generate nonce: %w", err)
	}
	copy(start.Nonce[:], n.dir.ForkNoncePrefix())

	result, err := n.client.Propose(ctx, &start)
	if err = errors.Join(err, result.Rejected); err != nil {
		return 0, fmt.Errorf("acquire producer ID block: %w", err)
	}
	return result.ProducerIDBlock, nil
}

// Brokers returns the nodes of the cluster. In a fork it omits those that have registered only in
// the original, because their addresses would lead clients there.
func (n *Node) Brokers() []metadata.Broker {
	brokers := n.metadata.View().Brokers()
	if n.dir.ForkNoncePrefix() == nil {
		return brokers
	}
	return slices.DeleteFunc(slices.Clone(brokers), n.dir.IsOfOriginal)
}

// Topics returns this node's current view of the metadata.
func (n *Node) Topics() *metadata.View { return n.metadata.View() }

// Metadata returns the node's client of the metadata group.
func (n *Node) Metadata() *metaclient.Client { return n.client }

// Refresh is metaclient.Client.Confirm, for the server and the group coordinator.
func (n *Node) Refresh(ctx context.Context) error { return n.client.Confirm(ctx) }

// ProducerIDFor is producerids.Issuer.For, for the server.
func (n *Node) ProducerIDFor(ctx context.Context, p security.Principal) (batch.ProducerID, error) {
	return n.producerIDs.For(ctx, p)
}

// Execute commits a command that needs nothing more from the node, and returns once Topics shows
// it. Errors are the command's rejection, those of Controller.Propose, and ctx's, after which the
// command may still take effect.
func (n *Node) Execute(ctx context.Context, command metadata.Command) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return n.client.Execute(ctx, command)
}
