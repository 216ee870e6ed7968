package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// cut is the state of the source that one checkpoint copies. Its offsets were read in this order:
// the log start offsets, the committed offsets, the high watermarks. So its groups are neither
// behind deleted records that they had read, nor ahead of their input and output.
type cut struct {
	time       time.Time
	survey     *survey
	partitions []topicPartition // of all mirrors that are being copied
	starts     positions        // may lack some
	groups     sourceGroups
	ends       positions // those with an error are unknown
	serial     uint64    // of the flow, after ends were read

	groupsRead time.Time // when the last committed offset was read
	comparison comparison
	upstream   map[string]adminclient.Mirror // as in subject
	copied     map[topicPartition]partition  // the flow's state before ends were read
	stored     map[topicPartition]storedCheckpoint
	storedErr  error

	// incomplete says why some records of the source may not be covered. No offset is copied then,
	// because its group could be ahead of them.
	incomplete error
	// fault says what else was not copied.
	fault error
}

// follows reports whether a mirror is known to be a copy of the log that the cut has seen, or of a
// later one. A stream may not have noticed yet that a new leader has truncated that log.
func (k *cut) follows(p *partition) bool {
	end, listed := k.ends[p.at]
	sameMirror := listed && k.survey.mirrorOf(p.at.Topic).ID == p.mirror.ID
	if !sameMirror || end.Err != nil || !p.verified {
		return false
	}

	sameEpoch := p.epoch == end.Value.epoch
	checkedLater := p.serial > k.serial
	return sameEpoch || checkedLater
}

func (k *cut) reachedBy(p *partition) bool { return k.follows(p) && p.end >= k.ends[p.at].Value.offset }

// reachable reports whether the source still has all of the cut, as far as a later cut shows.
func (k *cut) reachable(later *cut) bool {
	return !slices.ContainsFunc(k.partitions, func(at topicPartition) bool {
		end, listed := later.ends[at]
		lost := end.Err == nil && end.Value.offset < k.ends[at].Value.offset
		if !listed || lost {
			return true
		}
		return later.survey.mirrorOf(at.Topic).ID != k.survey.mirrorOf(at.Topic).ID
	})
}

// upstreamOf returns the source's own checkpoint of a partition, if the topic is a mirror there too.
func (k *cut) upstreamOf(at topicPartition) (_ adminapi.Checkpoint, chained bool) {
	m, chained := k.upstream[at.Topic]
	if int(at.Partition) >= len(m.Checkpoints) {
		return adminapi.Checkpoint{}, chained
	}
	return m.Checkpoints[at.Partition].Checkpoint, true
}

// timeOf returns the time of a partition's checkpoint in Unix milliseconds. In a chain of clusters,
// the source lacks what its own copier has not brought yet.
func (k *cut) timeOf(at topicPartition) int64 {
	if upstream, chained := k.upstreamOf(at); chained {
		return min(k.time.UnixMilli(), upstream.Time)
	}
	return k.time.UnixMilli()
}

// oldestTime returns the earliest timeOf, or the zero time if a partition has none.
func (k *cut) oldestTime() time.Time {
	oldest := k.time
	for _, at := range k.partitions {
		upstream, _ := k.upstreamOf(at)
		switch t := k.timeOf(at); {
		case upstream.Deleted:
		case t == 0:
			return time.Time{}
		case t < oldest.UnixMilli():
			oldest = time.UnixMilli(t)
		}
	}
	return oldest
}

var errNothingSelected = errors.New("no topic of the source is selected: check the pattern for topics, and the right to describe them")

// takeCut does the first two steps of a checkpoint.
func (c *checkpointer) takeCut(ctx context.Context) (*cut, error) {
	k := &cut{time: c.cfg.Now()}

	// The topics come first as well, so that their records are copied even while a coordinator is
	// slow.
	if err := c.copyTopics(ctx); err != nil {
		return nil, err
	}
	if len(c.survey.topics) == 0 {
		return nil, errNothingSelected
	}

	first := c.survey
	k.starts = c.source.offsets(ctx, first.source, copiedPartitions(first), adminclient.LogStart)
	k.groups = c.readGroups(ctx, c.cfg.Selection, false)
	k.groupsRead = c.cfg.Now()

	// A group may have written to a topic or partition that is newer than the first survey.
	source, err := c.source.metadata(ctx)
	if err == nil && !first.covers(source, c.cfg.Selection) {
		err = c.copyTopics(ctx)
		source = c.survey.source
		k.starts = nil
	}
	if err != nil {
		return nil, err
	}

	// A divergence may be known only to the stored checkpoints. Without them, neither offsets nor
	// log start offsets are copied.
	k.stored, k.storedErr = c.destination.checkpoints(ctx)
	if k.storedErr == nil {
		c.flow.adoptDivergences(k.stored)
	}

	k.survey = c.survey
	k.partitions = copiedPartitions(k.survey)
	upstream, upstreamErr := c.source.mirrorsByName(ctx, k.survey)
	k.upstream = upstream
	k.comparison = c.comparer.compare(ctx, subject{
		survey: k.survey, groups: k.groups, upstream: upstream, stored: k.stored, storedErr: k.storedErr, withACLs: c.cfg.ACLs,
	})

	k.copied = c.flow.snapshot().partitions
	k.ends = c.source.offsets(ctx, source, k.partitions, adminclient.LogEnd)
	k.serial = c.flow.snapshot().serial
	c.flow.endStaleStreams(k.ends)

	incomplete, settingsErr := topicErrors(k.survey)
	k.incomplete = cmp.Or(incomplete, firstError(k.partitions, k.ends), k.storedErr, k.comparison.errs[adminapi.RecordsDiffer])
	k.fault = cmp.Or(settingsErr, k.groups.err, k.groups.destinationErr, upstreamErr, k.comparison.err())
	return k, nil
}

// copiedPartitions returns the partitions of the mirrors that can follow their source.
func copiedPartitions(s *survey) []topicPartition {
	return partitionsOfTopics(slices.DeleteFunc(slices.Clone(s.topics), func(t *topic) bool { return t.replaced || t.sealed() }))
}

// topicErrors returns why the records of some topic are not copied, and why only the settings of
// some other are not. A deleted topic has no records left that a group could be ahead of.
func topicErrors(s *survey) (records, settings error) {
	var recordErrs, settingErrs []error
	for _, t := range s.topics {
		err := t.err
		if err == nil && t.sealed() {
			err = errors.New("its mirror is sealed for a promotion")
		}
		if err == nil || t.deleted {
			continue
		}

		err = fmt.Errorf("topic %s: %w", t.name, err)
		noUsableMirror := t.mirror == nil || t.replaced || t.sealed()
		mayLackPartitions := t.grow > 0 || s.source.topics[t.name].err != nil
		if noUsableMirror || mayLackPartitions {
			recordErrs = append(recordErrs, err)
		} else {
			settingErrs = append(settingErrs, err)
		}
	}
	return summarize(recordErrs, "topic"), summarize(settingErrs, "topic")
}

// summarize returns the first error, and counts the others.
func summarize(errs []error, subject string) error {
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	if len(errs) <= 1 {
		return cmp.Or(errs...)
	}
	return fmt.Errorf("%w (and %s)", errs[0], humanize.Count(int64(len(errs)-1), "other "+subject))
}

// copyTopics copies new topics and partitions, and sets c.survey. A topic that is still outdated
// afterward has an error.
func (c *checkpointer) copyTopics(ctx context.Context) error {
	failures := make(map[string]error)
	for updates := 0; ; updates++ {
		s, err := c.clusters.survey(ctx, c.cfg, c.cfg.Selection.Topic, c.survey)
		if err != nil {
			return err
		}

		// Records are copied even if the checkpoints' coordinator is down.
		var stored map[topicPartition]storedCheckpoint
		if slices.ContainsFunc(s.topics, c.isNew) {
			stored, _ = c.destination.checkpoints(ctx)
		}

		c.survey = s
		c.flow.track(s.topics, stored)
		c.logTopicErrors(s)

		// A topic can also be outdated because the source has changed since the last survey.
		var outdated []*topic
		for _, t := range s.topics {
			switch {
			case !t.outdated() || t.sealed():
			case failures[t.name] != nil:
				t.err = cmp.Or(t.err, failures[t.name])
			case updates == updatesMax:
				t.err = cmp.Or(t.err, errors.New("its mirror is not up to date yet"))
			default:
				outdated = append(outdated, t)
			}
		}
		if len(outdated) == 0 {
			return nil
		}
		maps.Copy(failures, c.updateTopics(ctx, outdated))
	}
}

// isNew reports whether the flow does not track a mirror yet.
func (c *checkpointer) isNew(t *topic) bool {
	before := c.survey.mirrorOf(t.name)
	return t.mirror != nil && (before == nil || before.State != t.mirror.State)
}

// updatesMax limits how often one checkpoint updates the topics.
const updatesMax = 3

func (c *checkpointer) updateTopics(ctx context.Context, topics []*topic) map[string]error {
	errs := make([]error, len(topics))
	inParallel(len(topics), func(i int) { errs[i] = c.destination.update(ctx, topics[i]) })

	failures := make(map[string]error)
	for i, t := range topics {
		switch {
		case errs[i] != nil:
			failures[t.name] = errs[i]
		case t.create != nil:
			c.cfg.Logger.Info("mirror created", "topic", t.name, "partitions", t.create.Partitions)
		default:
			c.cfg.Logger.Info("mirror updated", "topic", t.name, "partitions", t.grow)
		}
	}
	return failures
}

// logTopicErrors logs each topic's obstacle once, because a checkpoint's fault names only the
// first.
func (c *checkpointer) logTopicErrors(s *survey) {
	obstacles := make(map[string]string)
	for _, t := range s.topics {
		if !isObstacle(t.err) {
			continue
		}
		obstacles[t.name] = t.err.Error()
		if c.obstacles[t.name] != obstacles[t.name] {
			c.cfg.Logger.Error("cannot copy topic", "topic", t.name, "error", t.err)
		}
	}
	c.obstacles = obstacles
}
