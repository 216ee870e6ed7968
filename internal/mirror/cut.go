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
	stored, storedErr := c.destination.checkpoints(ctx)
	if storedErr == nil {
		c.flow.adoptDivergences(stored)
	} else {
		k.starts = nil
	}

	k.survey = c.survey
	k.partitions = copiedPartitions(k.survey)
	k.ends = c.source.offsets(ctx, source, k.partitions, adminclient.LogEnd)
	k.serial = c.flow.snapshot().serial
	c.flow.endStaleStreams(k.ends)

	incomplete, settingsErr := topicErrors(k.survey)
	k.incomplete = cmp.Or(incomplete, firstError(k.partitions, k.ends), storedErr)
	k.fault = cmp.Or(settingsErr, k.groups.err, k.groups.destinationErr, c.runHook(ctx))
	return k, nil
}

// copiedPartitions returns the partitions of the mirrors that can follow their source.
func copiedPartitions(s *survey) []topicPartition {
	return partitionsOfTopics(slices.DeleteFunc(slices.Clone(s.topics), func(t *topic) bool { return t.replaced || t.sealed() }))
}

// topicErrors returns why the records of some topic are not copied, and why only the settings of
// some other are not.
func topicErrors(s *survey) (records, settings error) {
	var recordErrs, settingErrs []error
	for _, t := range s.topics {
		err := t.err
		if err == nil && t.sealed() {
			err = errors.New("its mirror is sealed for a promotion")
		}
		if err == nil {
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

func (c *checkpointer) runHook(ctx context.Context) error {
	// A mirror that cannot be created may have the name of a topic that the user cannot see.
	unknown := slices.ContainsFunc(c.survey.topics, func(t *topic) bool { return t.create != nil })
	taken := slices.ContainsFunc(c.survey.topics, func(t *topic) bool { return t.taken || t.sealed() })
	if c.cfg.OnCheckpoint == nil || unknown && !taken {
		return nil
	}
	return c.cfg.OnCheckpoint(ctx, taken)
}

// copyTopics copies new topics, partitions and settings, and sets c.survey. A topic that is still
// outdated afterward has an error.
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
			c.cfg.Logger.Info("mirror updated", "topic", t.name,
				"partitions", max(t.grow, t.mirror.Partitions), "settings", slices.Sorted(maps.Keys(t.changes)))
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
