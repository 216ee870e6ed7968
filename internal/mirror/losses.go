package mirror

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/lostrange"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/mirror/difference"
	"github.com/oncemq/oncemq/internal/mirror/mirrorrules"
)

// This file compares the records that an operator has given up on either cluster.
//
// Suppose that accept-loss takes the source's log start offset from 0 to 713. A mirror that had reached
// offset 1,000 keeps the only copy of those records, until retention or DeleteRecords passes them on
// the source. An application misses nothing there, so that is a warning. A mirror that had only reached
// offset 500 has missed the offsets 500 to 712, which is a difference.

// partitionLoss is what one partition has lost on both clusters.
type partitionLoss struct {
	source, mirror adminclient.Removed
	// kept is the part of the source's lost range in which the mirror has records.
	kept lostrange.Range
	// missed and passed are as in adminapi.Checkpoint.
	missed, passed lostrange.Range
}

// losses has the partitions that could be compared.
type losses map[topicPartition]*partitionLoss

// compareLosses returns an error unless it could compare all partitions.
func (c clusters) compareLosses(ctx context.Context, s subject) (losses, []difference.Difference, error) {
	partitions := partitionsOfTopics(slices.DeleteFunc(slices.Clone(s.topics), func(t *topic) bool { return t.replaced }))

	// The mirrors come first, because a copier may trim them beyond what the source had earlier.
	onMirror := c.destination.removed(ctx, partitions)
	onSource := c.source.removed(ctx, partitions)
	affected := slices.DeleteFunc(slices.Clone(partitions), func(at topicPartition) bool { return onSource[at].Value.Lost.Empty() })
	recordEnds := c.destination.recordEnds(ctx, affected, func(at topicPartition) lostrange.Range { return onSource[at].Value.Lost })

	compared := make(losses, len(partitions))
	var found []difference.Difference
	var firstErr error
	for _, at := range partitions {
		l := &partitionLoss{missed: s.stored[at].Missed}
		if err := cmp.Or(onSource[at].Err, onMirror[at].Err, recordEnds[at].Err); err != nil {
			firstErr = cmp.Or(firstErr, fmt.Errorf("%v: %w", at, err))
		} else {
			l = newPartitionLoss(onSource[at].Value, onMirror[at].Value, recordEnds[at].Value, s.stored[at])
			compared[at] = l
		}
		found = append(found, l.differences(at)...)
	}
	return compared, found, firstErr
}

// newPartitionLoss takes the offset after the mirror's last record in the source's lost range, or 0.
func newPartitionLoss(source, mirror adminclient.Removed, recordEnd batch.Offset, s storedCheckpoint) *partitionLoss {
	l := &partitionLoss{
		source: source,
		mirror: mirror,
		kept:   source.Lost.From(mirror.LogStart).Below(recordEnd),
		missed: s.Missed.Within(source.Lost),
		passed: s.Passed.Within(source.Lost),
	}

	// The mirror has all records below its checkpoint. Once that has passed the loss, a filler for lost
	// records looks like one for markers, so the checkpoint remembers the finding. A mirror without a
	// checkpoint has promised nothing, and may be newer than the loss.
	hasCheckpoint := s.Time > 0 || s.offset > 0
	if hasCheckpoint && recordEnd < source.Lost.Next {
		l.missed = l.missed.Hull(source.Lost.From(s.offset))
	}
	return l
}

// lacking returns the offsets that the mirror has lost and the source has not deleted. Before cluster
// version 5, only the mirror's log start offset shows a loss.
func (l *partitionLoss) lacking() lostrange.Range {
	return l.mirror.Lost.From(l.source.DeletedBelow()).Hull(lostrange.Of(l.source.LogStart, l.mirror.LogStart))
}

func (l *partitionLoss) differences(at topicPartition) (found []difference.Difference) {
	if lacking := l.lacking(); !lacking.Empty() {
		found = append(found, difference.Difference{Difference: adminclient.LostByMirror(at, lacking), Topic: at.Topic})
	}
	if !l.missed.Empty() {
		found = append(found, difference.New(adminapi.RecordsDiffer, at.Topic,
			"%v: the source has given up the offsets %v before all of them were copied: resend those records", at, l.missed))
	}
	return found
}

// trimmed returns the log start offset that a mirror is to have while its source has start.
func (l losses) trimmed(at topicPartition, start batch.Offset) batch.Offset {
	if loss := l[at]; loss != nil {
		return loss.source.Lost.DeletedBelow(start)
	}
	return start
}

// predate reports whether a stream has skipped records since the comparison. The source may have given
// them up meanwhile, which only the next comparison can find, and only before the checkpoint passes them.
func (l losses) predate(before map[topicPartition]partition, now snapshot) bool {
	for at, loss := range l {
		if now.partitions[at].skipped > max(before[at].skipped, loss.source.LogStart) {
			return true
		}
	}
	return false
}

// notePassed says which groups are about to be moved past records that only the mirror has. They are
// moved nevertheless, or a promotion would repeat all that they have processed since.
func (l losses) notePassed(groups []groupChange, logger *slog.Logger) {
	for _, g := range groups {
		for _, at := range slices.SortedFunc(maps.Keys(g.current), topicPartition.Compare) {
			loss := l[at]
			if loss == nil || g.err != nil {
				continue
			}

			unread := loss.kept.From(g.current[at].offset)
			if !unread.Empty() && g.wanted[at].offset >= loss.source.Lost.Next {
				loss.passed = loss.passed.Hull(unread)
				logger.Warn("group moves past records that only the mirror has", "group", g.group,
					"topic", at.Topic, "partition", at.Partition, "first_offset", unread.First, "last_offset", unread.Next-1)
			}
		}
	}
}

// storeIn returns a partition's checkpoint with the findings. One that was not compared keeps its own.
func (l losses) storeIn(s storedCheckpoint, at topicPartition) storedCheckpoint {
	loss := l[at]
	if loss == nil {
		return s
	}
	s.Missed = loss.missed
	s.Passed = loss.passed.Hull(s.Passed.Within(loss.source.Lost)) // another copier may have moved a group

	var warnings []string
	if s.lacksTombstones() {
		warnings = append(warnings, tombstoneWarning)
	}
	if !loss.kept.Empty() {
		warnings = append(warnings, fmt.Sprintf("the source has given up records in the offsets %v of partition %d, which the mirror keeps", loss.kept, at.Partition))
	}
	if !s.Passed.Empty() {
		warnings = append(warnings, fmt.Sprintf("some groups may have skipped the offsets %v on both clusters, and the copier's log names them", s.Passed))
	}
	s.Warning = strings.Join(warnings, "; ")
	return s
}

// addLostRanges lists what the mirrors have given up, since no copier may have compared them after that.
func (r *Report) addLostRanges(state inspection) {
	for _, at := range partitionsOfTopics(state.topics) {
		switch removed := state.removed[at]; {
		case removed.Err != nil && state.logs.ends.Known(at) != nil: // an unavailable partition is listed already
			r.warn("mirror %s may have given up records: %v", at.Topic, removed.Err)
		case !removed.Value.Lost.Empty():
			d := adminclient.LostByMirror(at, removed.Value.Lost)
			r.differ(d.Kind, "%s", d.Text)
		}
	}
}

type removals = adminclient.Results[topicPartition, adminclient.Removed]

func (c *cluster) removed(ctx context.Context, partitions []topicPartition) removals {
	results := c.LookupLeaders(ctx, c.now, partitions).Removed(ctx, partitions)
	for at, r := range results {
		r.Err = c.failed("list offsets on", r.Err)
		results[at] = r
	}
	return results
}

// recordEnds returns the offset after the last record that each partition has in a range, or 0.
func (c *cluster) recordEnds(ctx context.Context, partitions []topicPartition, in func(topicPartition) lostrange.Range) adminclient.Results[topicPartition, batch.Offset] {
	if len(partitions) == 0 {
		return nil
	}
	results := make(adminclient.Results[topicPartition, batch.Offset], len(partitions))
	logs := c.readLogs(ctx, partitions)
	decompressor := record.NewDecompressor(record.WindowMax)

	byLeader := make(map[int32][]*scan)
	for _, at := range partitions {
		l, err := logs.metadata.leader(at)
		if err = cmp.Or(logs.err, err); err != nil {
			results[at] = adminclient.Result[batch.Offset]{Err: err}
			continue
		}

		stored := in(at).From(logs.starts[at].Value.offset).Below(logs.ends[at].Value.offset)
		tail := mirrorrules.NewTail(stored.First, stored.Next, decompressor)
		from := read{At: at, TopicID: logs.metadata.topics[at.Topic].id, Epoch: l.epoch, BytesMax: lastBatchBytes}
		byLeader[l.node] = append(byLeader[l.node], &scan{reader: tail, read: from, done: func(err error) {
			results[at] = adminclient.Result[batch.Offset]{Value: tail.Last() + 1, Err: err}
		}})
	}

	for node, scans := range byLeader {
		c.scan(ctx, node, scans)
	}
	return results
}

// lastBatchBytes limits the first fetch of recordEnds, which usually needs one batch.
const lastBatchBytes = 64 << 10
