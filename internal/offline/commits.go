package offline

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
)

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

var errOffsetsCorrupt = errors.New("is corrupt too, so committed offsets cannot be clamped: run accept-loss on it first")

// planClamps adds the affected groups of one partition of __consumer_offsets to the plans. It
// reports whether that partition could be read, and has no other replica.
func (d *directory) planClamps(plans []*DiscardPlan, offsets *metadata.Topic, index int32) (complete bool, _ error) {
	cfg, writable := d.logConfig(offsets, index), d.HoldsOnlyReplica(offsets, index)
	if _, exists := d.State.Group(cfg.Identity.Group); !exists { // on other nodes, or still empty
		return writable, nil
	}
	found := offlinelog.Inspect(cfg)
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
	if err := offlinelog.ReadBatches(cfg, replayCommits(commits, found.LogStart)); err != nil {
		return false, fmt.Errorf("read %s/%d: %w", offsets.Name, index, err)
	}
	commits.IncludeAdded(maps.Keys(byPartition))
	for _, p := range commits.Partitions() {
		byPartition[p].addClamps(commits.Of(p), offsetsWrite{topic: offsets, partition: index}, writable)
	}
	return writable, nil
}

// addClamps adds the groups whose commits are outside the kept records. write has no batches yet.
func (plan *DiscardPlan) addClamps(commits *store.Commits, write offsetsWrite, writable bool) {
	p, kept := plan.Partition, plan.Partition.Loss.Kept()
	// A group below the old log start was out of range before, and is left to auto.offset.reset.
	for _, c := range clampsOf(commits, p.Loss.Head.First, kept) {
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

// clampsOf leaves out the checkpoint of a mirror. Only an offset beyond the end shows that its time
// claims records which the mirror has lost.
func clampsOf(commits *store.Commits, ignoreBelow batch.Offset, kept offlinelog.OffsetRange) []store.Clamp {
	clamps := commits.Clamp(int64(ignoreBelow), int64(kept.First), int64(kept.Next))
	return slices.DeleteFunc(clamps, func(c store.Clamp) bool { return c.Group == adminapi.CheckpointGroup })
}

func (d *directory) clampOffsets(plan DiscardPlan) error {
	for _, w := range plan.clamps {
		if err := offlinelog.AppendBatches(d.logConfig(w.topic, w.partition), w.batches); err != nil {
			return fmt.Errorf("clamp committed offsets in %s/%d: %w", w.topic.Name, w.partition, err)
		}
	}
	return nil
}

// replayCommits returns a function that reads the batches of __consumer_offsets from logStart on,
// as a coordinator would.
func replayCommits(commits *store.CommitSet, logStart batch.Offset) func([]byte, batch.Header) error {
	return func(b []byte, h batch.Header) error {
		if h.NextOffset() <= logStart || h.Codec() != 0 {
			return nil
		}
		for r, err := range record.All(b[batch.HeaderSize:], h) {
			if err == nil {
				commits.Replay(store.Record{Key: r.Key, Value: r.Value})
			}
		}
		return nil
	}
}

// CommitsBeyond is the survey.CommitFinder of a running node. Like a stopped node, a partition of
// __consumer_offsets that has no majority has no coordinator to ask.
func CommitsBeyond(view *metadata.View, ends []survey.PartitionEnd, read survey.BatchReader) (beyond []adminapi.CommitBeyond, _ error) {
	byPartition := map[store.Partition]survey.PartitionEnd{}
	for _, end := range ends {
		if t, ok := view.ByID(end.Topic); ok {
			byPartition[store.Partition{Topic: t.Name, Index: end.Partition}] = end
		}
	}
	commits := store.NewCommitSet(func(p store.Partition) ([16]byte, bool) {
		end, asked := byPartition[p]
		return end.Topic, asked
	})
	if err := read(replayCommits(commits, math.MinInt64)); err != nil {
		return nil, err
	}
	for _, p := range commits.Partitions() {
		for _, c := range clampsOf(commits.Of(p), 0, offlinelog.OffsetRange{Next: byPartition[p].Next}) {
			beyond = append(beyond, adminapi.CommitBeyond{Group: c.Group, Topic: p.Topic, Partition: p.Index, Committed: c.From, NextOffset: c.To})
		}
	}
	return beyond[:min(len(beyond), adminapi.ListedMax)], nil
}
