package node

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/oncemq/oncemq/internal/cluster/controller"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// raft0 is the group that holds the cluster's metadata.
const metadataGroup = 0

// ErrNotReady: the node has no start number at the moment, so it cannot give out a producer id; it is on its way.
var ErrNotReady = errors.New("no producer ids available yet")

func (n *Node) openMetadata(ctx context.Context) error {
	cfg := n.metadataConfig()
	logger := n.env.Logger.With("group", "raft0")
	var log *raftlog.Log
	err := n.retryWithReserve(func() (err error) {
		log, err = n.openGroup(cfg, logger)
		return err
	})
	if err != nil {
		return err
	}
	deleted := func(t *metadata.Topic) {
		n.removal.recordDeletion(log.AppliedIndex())
		n.topicDeleted(t)
	}
	replicaConfig := n.replicaConfig(log, n.metadataVoters(), logger)
	replicaConfig.Host = n.newHost(metadataGroup, logger)
	if n.cluster.multiNode() {
		replicaConfig.Peers = metadataPeers{n}
	}
	n.metadata, err = controller.Open(cfg.Identity.Replica, replicaConfig,
		controller.Listener{Topic: n.topicChanged, Deleted: deleted, Nodes: n.applyBrokerSettings, Snapshot: n.deletions.recordSnapshot})
	if err != nil {
		return errors.Join(err, log.Close())
	}
	if n.cluster.multiNode() {
		n.members.add(metadataGroup, n.metadata)
		n.metadataOpen.Store(true)
		n.tasks.Go(n.renewLease)
	}
	return n.metadata.WaitOpen(ctx)
}

// startRun gets this run's start number, and founds the cluster first, if it is new. Of several nodes that do so at the same
// time one does, and all may go on. In a cluster of several it waits for a majority.
func (n *Node) register(ctx context.Context) error {
	defer n.logWhileWaiting()()
	for {
		err := n.acquireProducerIDBlock(ctx)
		if !errors.Is(err, metadata.ErrNoCluster) {
			return err
		}
		first, err := n.randomFirstBlock()
		if err != nil {
			return err
		}
		result, err := n.propose(ctx, &metadata.CreateCluster{ID: n.state.Node().Cluster, FirstProducerIDBlock: first})
		if err == nil && !errors.Is(result.Rejected, metadata.ErrClusterExists) {
			err = result.Rejected
		}
		if err != nil {
			return fmt.Errorf("found the cluster: %w", err)
		}
	}
}

// drawFirstStartNumber draws from 1 to FirstStartNumberMax, evenly: a cluster that is made again in the same place must
// not give out the ids of the one before.
func (n *Node) randomFirstBlock() (uint32, error) {
	for {
		var b [4]byte
		if _, err := io.ReadFull(n.env.Random, b[:]); err != nil {
			return 0, fmt.Errorf("draw the first start number: %w", err)
		}
		if number := binary.BigEndian.Uint32(b[:]) & metadata.FirstProducerIDBlockMax; number > 0 {
			return number, nil
		}
	}
}

func (n *Node) acquireProducerIDBlock(ctx context.Context) error {
	start := metadata.RegisterNode{Node: n.NodeID(), Host: n.cfg.Host, Port: n.cfg.Port, Rack: n.cfg.Rack}
	if _, err := io.ReadFull(n.env.Random, start.Nonce[:]); err != nil {
		return fmt.Errorf("draw a nonce: %w", err)
	}
	result, err := n.propose(ctx, &start)
	if err = errors.Join(err, result.Rejected); err != nil {
		return fmt.Errorf("get a start number: %w", err)
	}
	n.ids.Use(result.ProducerIDBlock)
	return nil
}

// NextProducerID returns an id that was never given out before and never will be again, from memory. ErrNotReady means
// that four thousand million ids are used up and a new start number is on its way.
func (n *Node) NextProducerID() (batch.ProducerID, error) {
	if id, ok := n.ids.Next(); ok {
		return id, nil
	}
	if n.renewing.CompareAndSwap(false, true) {
		n.tasks.Go(func() {
			defer n.renewing.Store(false)
			if err := n.acquireProducerIDBlock(n.running); err != nil {
				n.env.Logger.Error("no producer ids left", "error", err)
			}
		})
	}
	return -1, ErrNotReady
}

// Brokers returns the nodes of the cluster.
func (n *Node) Brokers() []metadata.Broker { return n.metadata.View().Brokers() }

// Up reports whether a node of the cluster is up, as far as this one sees: it is connected to it, or is it.
func (n *Node) Up(node int32) bool {
	return node == n.NodeID() || n.cluster.multiNode() && n.cluster.transport.Connected(transport.NodeID(node))
}

// Space returns how many bytes can still be written on the disk of the data directory, and how many it has in all.
func (n *Node) Space() (free, total int64, err error) { return n.env.FS.Space(n.cfg.Dir) }

// Topics returns the topics of the cluster as they are now.
func (n *Node) Topics() *metadata.View { return n.metadata.View() }
