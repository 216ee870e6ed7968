package node

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/lossrules"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// DiscardPlan describes what DiscardCorrupt does to a partition and its consumer groups.
type DiscardPlan struct {
	Partition GroupInspection
	// Groups are the consumer groups whose committed offset is outside the kept records, by name.
	Groups []AffectedGroup
	// GroupsComplete reports that this node holds the only replica of every partition of
	// __consumer_offsets and could read it. Otherwise Groups may be incomplete or outdated.
	GroupsComplete bool

	clamps []offsetsWrite
}

// AffectedGroup is a consumer group that would skip records unless its committed offset moves.
type AffectedGroup struct {
	Name              string
	Committed, Resume batch.Offset
	// Clamped reports that DiscardCorrupt commits Resume. It cannot if the group's partition of
	// __consumer_offsets is replicated; the operator must then reset the offset.
	Clamped bool
}

// offsetsWrite is the batches to append to one partition of __consumer_offsets.
type offsetsWrite struct {
	topic     *metadata.Topic
	partition int32
	batches   [][]byte
}

// DiscardCorrupt removes the corruption from a partition with one replica; see
// raftlog.DiscardCorrupt. It passes the plan to confirm, and executes that plan if confirm returns
// nil. The directory stays locked in between. It uses only env.FS and env.Boot.
//
// It changes nothing if the partition does not exist (metadata.ErrUnknownTopic), is not corrupt,
// has several replicas or cannot be repaired, or if the metadata or the write-ahead log is corrupt
// (ErrCorrupt). After any other error or a crash, repeat the call unless Inspect finds the partition
// intact. Its plan then includes what the interrupted call has given up.
func DiscardCorrupt(env Env, dir, topic string, partition int32, confirm func(DiscardPlan) error) (DiscardPlan, error) {
	return DiscardAndReport(env, dir, topic, partition, confirm, func(DiscardPlan) error { return nil })
}

// DiscardAndReport is DiscardCorrupt, and passes the executed plan to report. The repair counts as
// interrupted until that has succeeded, because the operator may have to reset consumer groups.
func DiscardAndReport(env Env, dir, topic string, partition int32, confirm, report func(DiscardPlan) error) (DiscardPlan, error) {
	n := &Node{env: env, cfg: Config{Dir: dir}}
	plan, err := n.discardCorrupt(topic, partition, confirm, report)
	if n.state != nil {
		err = errors.Join(err, n.state.Close())
	}
	if n.lock != nil {
		err = errors.Join(err, n.lock.Close())
	}
	if err != nil {
		return plan, fmt.Errorf("%s/%d in %s: %w", topic, partition, dir, classify(err))
	}
	return plan, nil
}

func (n *Node) discardCorrupt(name string, partition int32, confirm, report func(DiscardPlan) error) (DiscardPlan, error) {
	view, err := n.lockAndReadMetadata()
	if err != nil {
		return DiscardPlan{}, err
	}
	topic, ok := view.ByName(name)
	if !ok || partition < 0 || int(partition) >= len(topic.Partitions) {
		return DiscardPlan{}, metadata.ErrUnknownTopic
	}
	plan, err := n.planDiscard(view, topic, partition)
	if err == nil {
		err = confirm(plan)
	}
	if err != nil {
		return plan, err
	}
	if err := n.openStateOffline(); err != nil {
		return plan, err
	}
	// The offsets go first: once the log is repaired, a repeated call finds nothing left to do.
	if err := n.clampOffsets(plan); err != nil {
		return plan, err
	}
	return plan, n.discardEntries(topic, plan.Partition, func() error { return report(plan) })
}

func (n *Node) clampOffsets(plan DiscardPlan) error {
	for _, w := range plan.clamps {
		if err := raftlog.AppendBatches(n.offlineConfig(w.topic, w.partition), w.batches); err != nil {
			return fmt.Errorf("clamp committed offsets in %s/%d: %w", w.topic.Name, w.partition, err)
		}
	}
	return nil
}

func (n *Node) discardEntries(topic *metadata.Topic, p GroupInspection, report func() error) error {
	return raftlog.DiscardCorrupt(n.offlineConfig(topic, p.Partition), lossrules.Rules{Version: topic.Rules}, p.wholeLoss, report)
}

// lockAndReadMetadata locks the directory and returns its metadata without changing anything else.
// The logs then read as they would after the replay of the write-ahead log.
func (n *Node) lockAndReadMetadata() (*metadata.View, error) {
	view, err := n.lockAndReadTopics()
	if err != nil {
		return nil, err
	}
	if _, err = n.state.PreviewWAL(); isCorruption(err) {
		err = fmt.Errorf("%w; %s", err, n.corruptWALAdvice())
	}
	return view, err
}

// lockAndReadTopics is lockAndReadMetadata without the write-ahead log, which holds no metadata.
func (n *Node) lockAndReadTopics() (*metadata.View, error) {
	err := n.lockExisting()
	if err == nil && n.lock == nil {
		n.lock, err = n.takeLock()
	}
	if err != nil {
		return nil, err
	}
	state, report, err := raftlog.ReadState(n.env.FS, n.cfg.Dir, n.env.Boot)
	if err != nil {
		return nil, err
	}
	n.setState(state, report.SameBoot)
	if err := n.readIdentity(); err != nil {
		return nil, err
	}
	// readTopics stops silently at corruption, and would return outdated metadata.
	if err := raftlog.Inspect(n.metadataConfig()).Err; err != nil {
		return nil, fmt.Errorf("read the metadata: %w", err)
	}
	return n.readTopics()
}

func (n *Node) planDiscard(view *metadata.View, topic *metadata.Topic, partition int32) (DiscardPlan, error) {
	if !n.holdsOnlyReplica(topic, partition) {
		return DiscardPlan{}, fmt.Errorf("the partition may have replicas on other nodes: %s", n.adviseOnReplicated(topic, partition))
	}
	plan := DiscardPlan{Partition: n.inspectPartition(topic, partition)}
	switch p := plan.Partition; {
	case !p.Salvageable && p.Opens && len(p.Findings) == 0:
		return plan, errors.New("the partition is not corrupt")
	case !p.Salvageable:
		return plan, fmt.Errorf("the partition cannot be repaired: %s; %s", cmp.Or(p.OpenError, "it is corrupt"), cmp.Or(p.Advice, "see `oncemq check-data`"))
	}
	offsets, ok := view.ByName(metadata.OffsetsTopic)
	if !ok || offsets.ID == topic.ID {
		// In a cluster, the topic may have been created while this node was down.
		plan.GroupsComplete = ok || !n.cluster.identity.MultiNode()
		return plan, nil
	}
	plan.GroupsComplete = true
	for index := range int32(len(offsets.Partitions)) {
		complete, err := n.planClamps([]*DiscardPlan{&plan}, offsets, index)
		if err != nil {
			return plan, err
		}
		plan.GroupsComplete = plan.GroupsComplete && complete
	}
	return plan, nil
}

// offlineConfig is partitionConfig for the tools that work on a stopped node.
func (n *Node) offlineConfig(t *metadata.Topic, partition int32) raftlog.Config {
	cfg, placement := n.partitionConfig(t, partition), t.Partitions[partition].Placement()
	recorded, _ := n.state.Group(cfg.Identity.Group)
	cfg.Alone = n.holdsOnlyReplica(t, partition) && placement.Voters[0] == cfg.Identity.Replica
	cfg.ForceDue = placement.Forced.Replica == cfg.Identity.Replica && !isForced(placement.Forced, batch.Term(recorded.Term))
	return cfg
}

var errOffsetsCorrupt = errors.New("is corrupt too, so committed offsets cannot be clamped: run accept-loss on it first")

// planClamps adds the affected groups of one partition of __consumer_offsets to the plans. It reports
// whether that partition could be read, and has no other replica.
func (n *Node) planClamps(plans []*DiscardPlan, offsets *metadata.Topic, index int32) (complete bool, _ error) {
	cfg, writable := n.offlineConfig(offsets, index), n.holdsOnlyReplica(offsets, index)
	if _, exists := n.state.Group(cfg.Identity.Group); !exists { // on other nodes, or still empty
		return writable, nil
	}
	found := raftlog.Inspect(cfg)
	if found.Salvageable {
		return false, fmt.Errorf("%s/%d %w", offsets.Name, index, errOffsetsCorrupt)
	}
	if found.Err != nil || len(found.Log.Findings) > 0 || !writable && found.PendingIntent != "" {
		return false, nil
	}
	byPartition := map[store.Partition]*DiscardPlan{}
	for _, plan := range plans {
		byPartition[store.Partition{Topic: plan.Partition.Topic, Index: plan.Partition.Partition}] = plan
	}
	commits := store.NewCommitSet(func(p store.Partition) (topicID [16]byte, planned bool) {
		if byPartition[p] == nil {
			return topicID, false
		}
		return byPartition[p].Partition.TopicID, true
	})
	if err := replayCommits(cfg, found.LogStart, commits); err != nil {
		return false, fmt.Errorf("read %s/%d: %w", offsets.Name, index, err)
	}
	for _, p := range commits.Partitions() {
		byPartition[p].addClamps(commits.Of(p), offsetsWrite{topic: offsets, partition: index}, writable)
	}
	return writable, nil
}

// addClamps adds the groups whose commits are outside the kept records. write has no batches yet.
func (plan *DiscardPlan) addClamps(commits *store.Commits, write offsetsWrite, writable bool) {
	p, kept := plan.Partition, plan.Partition.Loss.Kept()
	// A group below the old log start was out of range before, and is left to auto.offset.reset.
	for _, c := range commits.Clamp(int64(p.Loss.Head.First), int64(kept.First), int64(kept.Next)) {
		plan.Groups = append(plan.Groups, AffectedGroup{c.Group, batch.Offset(c.From), batch.Offset(c.To), writable})
		b := record.Append(make([]byte, batch.HeaderSize), 0, c.Record.Key, c.Record.Value)
		batch.PutHeader(b, 1, c.Committed)
		write.batches = append(write.batches, b)
	}
	slices.SortFunc(plan.Groups, func(a, b AffectedGroup) int { return cmp.Compare(a.Name, b.Name) })
	if writable && len(write.batches) > 0 {
		plan.clamps = append(plan.clamps, write)
	}
}

// replayCommits reads a partition of __consumer_offsets as its coordinator would.
func replayCommits(cfg raftlog.Config, logStart batch.Offset, commits *store.CommitSet) error {
	return raftlog.ReadBatches(cfg, func(b []byte, h batch.Header) error {
		if h.NextOffset() <= logStart || h.Codec() != 0 {
			return nil
		}
		for r, err := range record.All(b[batch.HeaderSize:], h) {
			if err == nil {
				commits.Replay(store.Record{Key: r.Key, Value: r.Value})
			}
		}
		return nil
	})
}
