package mirror

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Rewind takes a group back to its settled offset in one partition. Its mirror has a later checkpoint
// than those of another copier may have, which can lack what the group has written since. A share group
// also goes back to its start offset if its mirror has lost records that it had got.
type Rewind struct {
	Group     string    `json:"group"`
	Topic     string    `json:"topic"`
	Partition int32     `json:"partition"`
	From      int64     `json:"from"` // the offset that was copied last; for a share group, the one after its last delivery
	To        int64     `json:"to"`   // the offset at which the group continues
	Time      time.Time `json:"time"` // when the group had that offset on the source

	share bool
}

// planRewinds finds the groups that may be ahead of their output. It lists those without settled
// offsets as differences. others are the mirrors that are not promoted.
func (r *Report) planRewinds(state inspection, others []*topic) {
	bySource := make(map[string][]*topic)
	for _, t := range slices.Concat(state.topics, others) {
		bySource[t.mirror.Source.Cluster] = append(bySource[t.mirror.Source.Cluster], t)
	}
	oldest := make(map[string]int64) // by the name of each mirror of a source
	for _, mirrors := range bySource {
		checkpoint := oldestCheckpoint(mirrors, state.stored)
		for _, t := range mirrors {
			oldest[t.name] = checkpoint
		}
	}

	split := slices.ContainsFunc(partitionsOfTopics(state.topics), func(at topicPartition) bool { return state.stored[at].Settled != nil })
	if state.storedErr != nil || split && state.groupsErr != nil {
		r.differ(adminapi.OffsetsDiffer, "a coordinator does not respond, so its groups cannot be rewound: "+
			"if several copiers share the source's topics, a group may be ahead of its output")
	}

	for _, name := range slices.Sorted(maps.Keys(state.offsets)) {
		offsets := state.offsets[name].Value
		for _, at := range slices.SortedFunc(maps.Keys(offsets), topicPartition.Compare) {
			s, copied := state.stored[at], offsets[at]
			rewind := Rewind{Group: name, Topic: at.Topic, Partition: at.Partition, From: int64(copied.reach()), share: state.groups.isShare(name)}

			// A copier that has died before it met the other has settled nothing.
			unsettled := s.Settled != nil || oldest[at.Topic] > 0 && s.Time > oldest[at.Topic]
			var known bool
			if s.Settled != nil {
				rewind.To, known = s.Settled.Groups[name]
				rewind.To = min(rewind.To, int64(copied.offset))
				rewind.Time = time.UnixMilli(s.Settled.Time).UTC()
			}

			// A share group would skip the new records that reuse the lost offsets of its deliveries.
			if end := state.logs.ends.Known(at); !known && end != nil && copied.offset <= end.offset && copied.reach() > end.offset {
				rewind.To, known = int64(copied.offset), true
				rewind.Time = time.UnixMilli(s.Time).UTC()
			}

			// A consumer that is below the log start offset may jump to the end.
			if start := state.logs.starts.Known(at); known && start != nil && rewind.To < min(rewind.From, int64(start.offset)) {
				r.listAsAhead([]Rewind{rewind}, "The mirror no longer has all records that it would have to read again.")
				rewind.To = int64(start.offset)
			}

			switch {
			case known && rewind.To < rewind.From:
				r.Rewinds = append(r.Rewinds, rewind)
			case !known && unsettled && rewind.From > 0:
				r.listAsAhead([]Rewind{rewind}, "No earlier offsets are known: if it writes to those topics, reset it to before the oldest checkpoint.")
			}
		}
	}
}

// listAsAhead adds a difference for each group and topic of some rewinds that do not happen.
func (r *Report) listAsAhead(rewinds []Rewind, advice string) {
	for _, rewind := range rewinds {
		r.differ(adminapi.OffsetsDiffer, "group %q may be ahead in %s of its output to the topics of another copier. %s", rewind.Group, rewind.Topic, advice)
	}
}

// rewind returns the rewinds that have succeeded. A group that fails, for example because it has
// members, does not keep the mirrors from being promoted.
func (f *forcedPromoter) rewind(ctx context.Context, topics []*topic, rewinds []Rewind) (done []Rewind, _ error) {
	if len(rewinds) == 0 {
		return nil, nil
	}

	// A sealed mirror accepts no offsets.
	sealed := slices.DeleteFunc(slices.Clone(topics), func(t *topic) bool { return !t.sealed() })
	if err := f.setState(ctx, sealed, adminapi.MirrorCopying); err != nil {
		return nil, err
	}

	byGroup := make(map[string][]Rewind)
	for _, r := range rewinds {
		byGroup[r.Group] = append(byGroup[r.Group], r)
	}
	groups := slices.Sorted(maps.Keys(byGroup))
	errs := make([]error, len(groups))
	inParallel(len(groups), func(i int) { errs[i] = f.quick.rewindGroup(ctx, byGroup[groups[i]]) })

	for i, group := range groups {
		if errs[i] != nil {
			f.cfg.Logger.Warn("failed to rewind a group", "group", group, "error", errs[i])
			continue
		}
		done = append(done, byGroup[group]...)
	}
	return done, nil
}

// rewindGroup drops the offsets' metadata and a share group's deliveries, which describe later offsets.
func (c *cluster) rewindGroup(ctx context.Context, rewinds []Rewind) error {
	offsets := make(commits, len(rewinds))
	for _, r := range rewinds {
		offsets[topicPartition{Topic: r.Topic, Partition: r.Partition}] = commit{offset: batch.Offset(r.To)}
	}

	if rewinds[0].share {
		return c.setStartOffsets(ctx, rewinds[0].Group, offsets)
	}
	return c.commit(ctx, rewinds[0].Group, offsets)
}

// mergeRewinds returns the later rewinds, after the earlier ones of other groups or partitions.
func mergeRewinds(earlier, later []Rewind) []Rewind {
	replaced := func(a Rewind) bool {
		return slices.ContainsFunc(later, func(b Rewind) bool { return a.Group == b.Group && a.Topic == b.Topic && a.Partition == b.Partition })
	}
	return append(slices.DeleteFunc(earlier, replaced), later...)
}
