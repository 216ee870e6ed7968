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
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// place opens and closes queued replicas until the node is closed.
func (n *Node) runPlacer() {
	stopped := context.AfterFunc(n.running, n.placer.close)
	defer stopped()
	var workers sync.WaitGroup
	for range placerWorkers {
		workers.Go(func() {
			for {
				j, ok := n.placer.next()
				if !ok {
					return
				}
				if j.kind == closeAndDelete {
					n.deleteReplica(j)
				} else {
					n.openReplica(j)
				}
			}
		})
	}
	workers.Wait()
}

// beginReplica makes and opens one replica. A failure at the start ends the start; later it ends the process.
//
// While old metadata is replayed, only existing replicas are opened. A missing one may belong to a
// topic that a later entry deletes, and must be neither created nor reported as corrupt.
func (n *Node) openReplica(j job) {
	group := seglog.GroupID(j.topic.topic.Partitions[j.partition].Group)
	if !n.state.HasReplica(group) && n.placer.hold(j) {
		return
	}
	err := n.openSlot(j)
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
	if j.topic.remaining.Add(-1) == 0 {
		close(j.topic.done)
	}
}

// openSlot fills a slot, and waits until the replica in it is ready or offline. The error is one with which the node cannot go
// on; from one that concerns this partition alone the others are not to suffer.
func (n *Node) openSlot(j job) error {
	s := j.topic.slot(j.partition)
	logger := n.env.Logger.With("topic", j.topic.topic.Name, "partition", j.partition)
	p, err := n.fillSlot(s, j, logger)
	if p == nil || err != nil {
		return err
	}
	if err := p.WaitOpen(n.running); isNewer(err) {
		return err
	}
	return nil // if it is offline, the replica itself has said why
}

// fill puts into the slot what there is for it: a replica, which is returned, or one that is offline from the beginning.
func (n *Node) fillSlot(s *slot, j job, logger *slog.Logger) (*partition.Replica, error) {
	s.busy.Lock()
	defer s.busy.Unlock()
	if j.topic.deleted.Load() {
		return nil, nil
	}
	settings := j.topic.settings.Load()
	p, err := n.openPartition(j, settings, logger)
	switch {
	case err == nil:
		s.replica.Store(p)
		if j.topic.settings.Load() != settings { // changed before anybody else could tell the replica
			p.ApplyConfig(j.topic.settings.Load)
		}
		return p, nil
	case isCorruption(err) || isUnreadable(err):
		logger.Error("the partition is damaged and stays offline; `oncemq check-data` tells what is lost without its damaged part", "error", err)
		if isUnreadable(err) {
			n.unreadable.Store(true)
		}
	case isDiskFull(err):
		logger.Error("no room on the disk for the partition: it is offline until there is some", "error", err)
		n.space.ReportFull(err)
		n.placer.postpone(j)
		err = fmt.Errorf("%w: %w", partition.ErrDiskFull, err)
	case n.ready.Load() && !isNewer(err) && !errors.Is(err, seglog.ErrSync):
		// Nothing in it was answered yet, so nothing is in doubt.
		logger.Error("the partition cannot be opened at the moment: it is offline, and is tried again", "error", err)
		n.placer.postpone(j)
	default:
		return nil, err
	}
	recorded, _ := n.state.Group(seglog.GroupID(j.topic.topic.Partitions[j.partition].Group))
	s.replica.Store(partition.OpenOffline(batch.Term(recorded.Term), err))
	return nil, nil
}

// isUnreadable says whether the disk could not read a file back: the damage that the disk itself has noticed.
func isUnreadable(err error) bool {
	bad, ok := errors.AsType[*fs.PathError](err)
	return ok && bad.Op == "read" && errors.Is(bad, syscall.EIO)
}

func (n *Node) openPartition(j job, settings *partition.Settings, logger *slog.Logger) (*partition.Replica, error) {
	t := j.topic.topic
	if !dedupe.SupportsRules(t.Rules) { // a newer version created the topic
		return nil, fmt.Errorf("begin with rules %d: %w", t.Rules, dedupe.ErrUnknownRules)
	}
	cfg := n.partitionConfig(t, j.partition)
	log, err := n.openGroup(cfg, logger)
	if err != nil {
		return nil, err
	}
	nodes := t.Partitions[j.partition].Replicas
	replicaConfig := n.replicaConfig(log, nodes, logger)
	p, err := partition.Open(cfg.Identity.Replica, replicaConfig, n.newHost(cfg.Identity.Group, logger), settings)
	if err != nil {
		return nil, errors.Join(err, log.Close())
	}
	if len(nodes) > 1 {
		n.members.add(cfg.Identity.Group, p)
	}
	return p, nil
}

// openGroup opens a group, which is made when there is none.
func (n *Node) openGroup(cfg raftlog.Config, logger *slog.Logger) (*raftlog.Log, error) {
	switch known, exists := n.state.Group(cfg.Identity.Group); {
	case exists && !known.Live:
		return nil, fmt.Errorf("%w: the state file says that the replica in %s was removed", ErrCorrupt, cfg.Dir)
	case !exists:
		if err := raftlog.CreateGroup(cfg, *cfg.InitialSnapshot); err != nil {
			return nil, err
		}
	}
	log, report, err := raftlog.OpenGroup(cfg)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w: the state file has a record of it: %w", ErrCorrupt, err)
	}
	if err != nil {
		return nil, err
	}
	logRecovery(cfg, log, report, logger)
	return log, nil
}

// reportOpening tells what opening a group has put right, or is going to: each file in a line.
func logRecovery(cfg raftlog.Config, log *raftlog.Log, r raftlog.Report, logger *slog.Logger) {
	if r.TruncatedBytes > 0 {
		logger.Warn("cut a torn end off the log", "bytes", r.TruncatedBytes, "saved_as", r.QuarantineFile)
	}
	for _, name := range r.RebuiltIndexes {
		logger.Warn("an index was missing or wrong and is made anew", "file", name)
	}
	file := func(first seglog.Index) string { return filepath.Join(cfg.Dir, fmt.Sprintf("%020d.base", first)) }
	bad := map[string]bool{}
	for _, corruption := range r.CorruptSnapshots {
		name := corruption.Path
		if name == cfg.Dir {
			name = file(cfg.InitialSnapshot.Index + 1) // there is none at all: this one is missed
		}
		logger.Warn("a base snapshot is damaged or missing and is made anew", "file", name, "error", corruption.Detail)
		bad[name] = true
	}
	for _, first := range log.MissingSnapshots() {
		if name := file(first); !bad[name] {
			logger.Info("a base snapshot is missing and is made", "file", name)
		}
	}
}

// birth is the base snapshot that a group begins with; voters are its replicas, ascending, and body is the state in it. It
// follows from what raft0 knows, that of raft0 from who founded the cluster: all replicas have the same.
func initialSnapshot(id seglog.Identity, voters []uint64, body []byte) *raftlog.Snapshot {
	return &raftlog.Snapshot{
		Cluster: id.Cluster, Group: id.Group,
		Index: 1, Term: 1,
		Members: raftlog.Members{Voters: voters},
		Body:    body,
	}
}

// metadataConfig is the configuration of raft0.
func (n *Node) metadataConfig() raftlog.Config {
	cfg := n.groupConfig(metadataGroup, [16]byte{}, -1)
	cfg.InitialSnapshot = initialSnapshot(cfg.Identity, votersOn(n.metadataVoters()), metadata.New().AppendTo(nil))
	return cfg
}

// governors are the nodes that have a replica of raft0.
func (n *Node) metadataVoters() []int32 {
	if n.cluster.founders == nil {
		return []int32{n.NodeID()}
	}
	return n.cluster.founders
}

// votersOn are the replicas of a group on nodes, ascending.
func votersOn(nodes []int32) []uint64 {
	voters := make([]uint64, len(nodes))
	for i, node := range nodes {
		voters[i] = uint64(replicaOn(node))
	}
	slices.Sort(voters)
	return voters
}

// partitionConfig is the configuration of a partition's group.
func (n *Node) partitionConfig(t *metadata.Topic, partition int32) raftlog.Config {
	cfg := n.groupConfig(seglog.GroupID(t.Partitions[partition].Group), t.ID, partition)
	cfg.InitialSnapshot = initialSnapshot(cfg.Identity, votersOn(t.Partitions[partition].Replicas), dedupe.New(t.Rules, t.ExpiryFloor).AppendTo(nil))
	return cfg
}

// replicaConfig is the configuration of a replica of a group on nodes, the preferred leader first.
func (n *Node) replicaConfig(log *raftlog.Log, nodes []int32, logger *slog.Logger) raftgroup.Config {
	cfg := raftgroup.Config{
		Log: log, Flushers: n.flushers, Clock: n.env.Clock, Logger: logger,
	}
	if len(nodes) > 1 {
		cfg.Peers, cfg.Preferred, cfg.After = n.cluster.transport, nodes[0] == n.NodeID(), afterFunc
	}
	return cfg
}

func afterFunc(d time.Duration, f func()) { time.AfterFunc(d, f) }

// Partition returns the replica of a partition; ok is false when there is no such partition or it is not open yet.
func (n *Node) Partition(topic [16]byte, partition int32) (p *partition.Replica, ok bool) {
	t, ok := n.placer.find(topic, partition)
	if !ok {
		return nil, false
	}
	p = t.slot(partition).replica.Load()
	return p, p != nil
}
