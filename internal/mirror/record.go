package mirror

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

const tombstoneWarning = "tombstones may be missing: the mirror has lagged by more than delete.retention.ms"

// storedCheckpoint is a partition's offset in the adminapi.CheckpointGroup. It is zero if there is
// none.
type storedCheckpoint struct {
	adminapi.Checkpoint
	offset batch.Offset
}

func (s storedCheckpoint) lacksTombstones() bool {
	return strings.HasPrefix(s.Warning, tombstoneWarning)
}

// isBetween reports whether the checkpoint was read later than a time. One from the future, by a
// copier with a wrong clock, was not.
func (s storedCheckpoint) isBetween(after, now time.Time) bool {
	return s.ReadTime() > after.UnixMilli() && s.ReadTime() <= now.UnixMilli()
}

func (c *cluster) checkpoints(ctx context.Context) (map[topicPartition]storedCheckpoint, error) {
	offsets := c.committed(ctx, []string{adminapi.CheckpointGroup}, false)[adminapi.CheckpointGroup]

	stored := make(map[topicPartition]storedCheckpoint, len(offsets.Value))
	for at, committed := range offsets.Value {
		if checkpoint, err := adminapi.ParseCheckpoint(committed.metadata); err == nil {
			stored[at] = storedCheckpoint{Checkpoint: checkpoint, offset: committed.offset}
		}
	}
	return stored, offsets.Err
}

// record commits the checkpoints: those of done, or else the earlier ones with a fault. It returns
// the warnings of the partitions.
func (c *checkpointer) record(ctx context.Context, done *completed, fault error) (map[topicPartition]string, error) {
	state := c.flow.snapshot()
	if len(state.partitions) == 0 {
		return nil, nil
	}
	stored, err := c.destination.checkpoints(ctx)
	if err != nil {
		return nil, err
	}

	now := c.cfg.Now()
	warnings := make(map[topicPartition]string)
	settled := c.settle(done, stored)
	offsets := make(commits)
	for _, t := range c.survey.topics {
		differences := c.differencesOf(t)
		for _, at := range t.partitions() {
			p, tracked := state.partitions[at]
			if !tracked {
				continue
			}

			next := stored[at]
			superseded := c.isSuperseded(next, done)
			if !superseded {
				next = advance(next, t, &p, done, fault)
				next.ACLs = c.cfg.ACLs
				next.Copier = cmp.Or(c.comparer.rights.Principal(), next.Copier)
				next.OwnRights = c.comparer.rights.NextOwn(next.OwnRights)
				next.OwnGroups = c.comparer.groupConfigs.NextOwn(next.OwnGroups)
				next.Settled = settled(at, next.Settled)
				if c.compared {
					next.Compared = true
					next.Differences = differences
					next.Omitted = 0
				}
				if c.compared && !t.deleted && (c.keysFailed || t.err != nil) {
					next.Checkpoint = keepKeyDifferences(next.Checkpoint, stored[at].Checkpoint)
				}
			}

			if !next.lacksTombstones() && t.mayLackTombstones(stored[at], p.sourceEnd, now) {
				next.Warning = tombstoneWarning
				c.cfg.Logger.Warn("mirror has lagged by more than delete.retention.ms; tombstones may be missing", "topic", at.Topic, "partition", at.Partition)
			}
			if !superseded {
				next = c.losses.storeIn(next, at)
			}
			if next.Warning != "" {
				warnings[at] = next.Warning
			}
			if next.offset != stored[at].offset || next.Encode() != stored[at].Encode() {
				offsets[at] = commit{offset: next.offset, metadata: next.Encode()}
			}
		}
	}
	return warnings, c.destination.commit(ctx, adminapi.CheckpointGroup, offsets)
}

// differencesOf returns those that concern a topic, its own first.
func (c *checkpointer) differencesOf(t *topic) (list []adminapi.Difference) {
	for _, name := range []string{t.name, ""} {
		for _, d := range c.differences {
			if d.Topic == name {
				list = append(list, d.Difference)
			}
		}
	}
	return list
}

// keepKeyDifferences returns next with the differences in keys of the previous checkpoint. A source that
// is failing cannot be compared, and the failover that follows must still know what the mirror lacks.
func keepKeyDifferences(next, previous adminapi.Checkpoint) adminapi.Checkpoint {
	kept := slices.DeleteFunc(slices.Clone(previous.Differences), func(d adminapi.Difference) bool {
		return !isAboutKeys(d) || slices.Contains(next.Differences, d)
	})
	next.Differences = append(kept, next.Differences...)
	next.Omitted = min(previous.Omitted, 1) // an omitted one may be about keys
	return next
}

// isSuperseded reports whether another copier has stored a better checkpoint than done, or, without
// done, a recent one.
func (c *checkpointer) isSuperseded(s storedCheckpoint, done *completed) bool {
	now := c.cfg.Now()
	if done != nil {
		return s.isBetween(done.time, now)
	}

	byOtherCopier := s.ReadTime() != c.lastRead.UnixMilli()
	return byOtherCopier && s.isBetween(now.Add(-3*c.cfg.Interval), now)
}

// advance returns a partition's checkpoint with the time of done, or else with a fault.
func advance(s storedCheckpoint, t *topic, p *partition, done *completed, fault error) storedCheckpoint {
	if t.deleted || s.Read == 0 || done != nil { // else it is the finding of the source's own copier
		s.Deleted = t.deleted
	}

	switch {
	case t.deleted:
		s.Fault = "the source has deleted the topic, or has lost it: promote the mirror to keep its records, or else delete it"
		s.Waiting = false

	case done == nil:
		if p.diverged > 0 {
			s.Diverged = int64(p.diverged)
		}
		if isObstacle(p.fault) {
			fault = stoppedError(p)
		}
		s.Fault = fault.Error()
		s.Waiting = is[waiting](fault) && p.end >= s.offset // else a restore has lost records of the checkpoint

	case done.ends.Known(p.at) != nil:
		s.offset = done.ends[p.at].Value.offset
		s.Time = done.timeOf(p.at)
		s.Read = 0
		s.Fault = ""
		s.Waiting = false
		s.Diverged = 0

		if upstream, chained := done.upstreamOf(p.at); chained {
			s.Checkpoint = followUpstream(s.Checkpoint, upstream, done.time)
		}
	}
	return s
}

// followUpstream returns a checkpoint that was read from a source which is itself a mirror.
func followUpstream(c, upstream adminapi.Checkpoint, read time.Time) adminapi.Checkpoint {
	c.Read = read.UnixMilli()
	c.Deleted = upstream.Deleted

	switch {
	case upstream.Fault != "":
		c.Fault = "on the source, which is itself a mirror: " + upstream.Fault
		c.Waiting = upstream.Waiting
	case read.Sub(time.UnixMilli(upstream.Time)) > 3*DefaultInterval:
		c.Fault = "the source is itself a mirror, whose copier is behind or is not running"
		c.Waiting = true
	}
	return c
}

// mayLackTombstones reports whether the source may have removed a tombstone that it got after a
// checkpoint. The warning is never withdrawn, because catching up does not bring the tombstone
// back.
func (t *topic) mayLackTombstones(s storedCheckpoint, sourceEnd batch.Offset, now time.Time) bool {
	retention, err := strconv.ParseInt(t.settings["delete.retention.ms"], 10, 64)
	lag := now.UnixMilli() - max(s.Time, t.mirror.Created)
	return isCompacted(t.settings) && err == nil && sourceEnd > s.offset && lag > retention
}
