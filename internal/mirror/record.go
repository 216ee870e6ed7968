package mirror

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// faultBytesMax keeps a checkpoint below the default of offset.metadata.max.bytes, even if JSON
// escapes every byte.
const faultBytesMax = 600

const tombstoneWarning = "tombstones may be missing: the mirror has lagged by more than delete.retention.ms"

// storedCheckpoint is a partition's offset in the adminapi.CheckpointGroup. It is zero if there is
// none.
type storedCheckpoint struct {
	adminapi.Checkpoint
	offset batch.Offset
}

// isBetween reports whether the checkpoint is later than a time. One from the future, by a copier
// with a wrong clock, is not.
func (s storedCheckpoint) isBetween(after, now time.Time) bool {
	return s.Time > after.UnixMilli() && s.Time <= now.UnixMilli()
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
	offsets := make(commits)
	for _, t := range c.survey.topics {
		for _, at := range t.partitions() {
			p, tracked := state.partitions[at]
			if !tracked {
				continue
			}

			next := c.advance(stored[at], &p, done, fault)
			if next.Warning == "" && t.mayLackTombstones(stored[at], p.sourceEnd, now) {
				next.Warning = tombstoneWarning
				c.cfg.Logger.Warn("mirror has lagged by more than delete.retention.ms; tombstones may be missing", "topic", at.Topic, "partition", at.Partition)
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

// advance returns a partition's next checkpoint. It leaves a better one of another copier alone.
func (c *checkpointer) advance(s storedCheckpoint, p *partition, done *completed, fault error) storedCheckpoint {
	now := c.cfg.Now()
	if done != nil {
		if end, covered := done.ends[p.at]; covered && !s.isBetween(done.time, now) {
			s.offset = end.Value.offset
			s.Time = done.time.UnixMilli()
			s.Fault = ""
			s.Waiting = false
			s.Diverged = 0
		}
		return s
	}

	own, _ := c.status()
	byOtherCopier := s.Time != own.Checkpoint.UnixMilli()
	recent := s.isBetween(now.Add(-3*c.cfg.Interval), now)
	if byOtherCopier && recent {
		return s
	}

	if p.diverged > 0 {
		s.Diverged = int64(p.diverged)
	}
	if isObstacle(p.fault) {
		fault = stoppedError(p)
	}

	text := fault.Error()
	s.Fault = strings.ToValidUTF8(text[:min(len(text), faultBytesMax)], "")
	s.Waiting = is[waiting](fault) && p.end >= s.offset // else a restore has lost records of the checkpoint
	return s
}

// mayLackTombstones reports whether the source may have removed a tombstone that it got after a
// checkpoint. The warning is never withdrawn, because catching up does not bring the tombstone
// back.
func (t *topic) mayLackTombstones(s storedCheckpoint, sourceEnd batch.Offset, now time.Time) bool {
	retention, err := strconv.ParseInt(t.settings["delete.retention.ms"], 10, 64)
	lag := now.UnixMilli() - max(s.Time, t.mirror.Created)
	return isCompacted(t.settings) && err == nil && sourceEnd > s.offset && lag > retention
}
