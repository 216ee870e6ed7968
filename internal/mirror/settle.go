package mirror

import (
	"math"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// One checkpoint keeps a group from being ahead of its output only among the topics of one copier.
// Suppose that a service reads "orders" and writes "payments", and that the copier of "payments" dies
// first. The other goes on to copy offsets whose payments the standby will never have.
//
// So if other copiers have other topics of the source, a checkpoint also has the offsets of an earlier
// one, whose time all those copiers have passed. These offsets are settled, and a forced promotion
// rewinds the groups to them. No copier waits for another.

// settle returns a function that updates the settled offsets of a partition. It keeps one checkpoint
// in memory until the other mirrors have passed it.
func (c *checkpointer) settle(done *completed, stored map[topicPartition]storedCheckpoint) func(topicPartition, *adminapi.SettledOffsets) *adminapi.SettledOffsets {
	horizon := oldestCheckpoint(c.survey.others, stored)
	alone := horizon == math.MaxInt64

	// The margin is for the copiers' clocks.
	var passed *completed
	if u := c.unsettled; u != nil && (alone || u.groupsRead.Add(c.cfg.Interval).UnixMilli() <= horizon) {
		passed, c.unsettled = u, nil
	}
	if c.unsettled == nil && !alone {
		c.unsettled = done
	}

	return func(at topicPartition, before *adminapi.SettledOffsets) *adminapi.SettledOffsets {
		switch {
		case alone && done != nil:
			upstream, _ := done.upstreamOf(at)
			return upstream.Settled
		case alone:
			return before
		case passed != nil:
			return passed.settledIn(at)
		case before == nil:
			return &adminapi.SettledOffsets{}
		}
		return before
	}
}

// settledRecordsKept is how long a mirror keeps the records from its settled offsets on. Without a
// limit, a copier that was stopped for good would fill the disk.
const settledRecordsKept = time.Hour

// earliestRewind returns the lowest offset of a partition to which a forced promotion would rewind one
// of the groups, or math.MaxInt64.
func (c *checkpointer) earliestRewind(k *cut, at topicPartition, groups []groupChange) batch.Offset {
	earliest := batch.Offset(math.MaxInt64)
	settled := k.stored[at].Settled
	if settled == nil || c.cfg.Now().Sub(time.UnixMilli(settled.Time)) > settledRecordsKept {
		return earliest
	}

	for _, g := range groups {
		if offset, ok := settled.Groups[g.group]; ok && batch.Offset(offset) < g.wanted[at].offset {
			earliest = min(earliest, batch.Offset(offset))
		}
	}
	return earliest
}

// settledIn returns the offsets in a partition. In a chain, they are settled only if the source's are.
func (done *completed) settledIn(at topicPartition) *adminapi.SettledOffsets {
	if upstream, _ := done.upstreamOf(at); upstream.Settled != nil {
		return upstream.Settled
	}

	settled := &adminapi.SettledOffsets{Time: done.timeOf(at), Groups: make(map[string]int64)}
	for _, g := range done.groups {
		if committed, ok := g.wanted[at]; ok {
			settled.Groups[g.group] = int64(committed.offset)
		}
	}
	return settled
}

// oldestCheckpoint returns the earliest time in the checkpoints of mirrors, which is 0 if a partition
// has none. It leaves out the topics that the source has deleted, and is math.MaxInt64 without others.
func oldestCheckpoint(mirrors []*topic, stored map[topicPartition]storedCheckpoint) int64 {
	oldest := int64(math.MaxInt64)
	for _, at := range partitionsOfTopics(mirrors) {
		if !stored[at].Deleted {
			oldest = min(oldest, stored[at].Time)
		}
	}
	return oldest
}
