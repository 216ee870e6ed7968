package mirror

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// Report describes the mirrors of a promotion.
type Report struct {
	// Partitions are ordered by topic and partition. The ends are final once the mirrors are
	// sealed.
	Partitions []PartitionEnd `json:"partitions"`
	// Checkpoint is the time of the oldest checkpoint, and absent if a partition has none.
	Checkpoint time.Time `json:"checkpoint,omitzero"`
	// Groups are the selected groups that have offsets in the mirrors.
	Groups []string `json:"groups"`
	// BelowStart has the committed offsets whose records the mirrors do not have.
	BelowStart []GroupBelowStart `json:"below_start,omitempty"`
	// Warnings say what the topics may lack, or what could not be found out.
	Warnings []string `json:"warnings,omitempty"`
	// Resumed means that an earlier promotion had sealed all these mirrors.
	Resumed bool `json:"resumed,omitempty"`
}

// PartitionEnd has the log start offset and the end of one partition of a mirror.
type PartitionEnd struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Start     int64  `json:"start"` // the log start offset
	End       int64  `json:"end"`   // the offset of the next record
}

// GroupBelowStart is a committed offset whose record the mirror does not have.
type GroupBelowStart struct {
	Group     string `json:"group"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"` // the group's committed offset
	Start     int64  `json:"start"`  // the partition's log start offset
}

// report describes mirrors from what the destination knows. It fails only without their ends, so
// that a coordinator that is down does not prevent a forced promotion.
func (p *promoter) report(ctx context.Context, topics []*topic) (Report, error) {
	partitions := partitionsOfTopics(topics)
	logs := p.destination.readLogs(ctx, partitions)
	if logs.err != nil {
		return Report{}, logs.err
	}

	r := Report{Groups: []string{}, Resumed: p.resumed}
	for _, at := range partitions {
		r.Partitions = append(r.Partitions, PartitionEnd{
			Topic:     at.Topic,
			Partition: at.Partition,
			Start:     int64(logs.starts[at].Value.offset),
			End:       int64(logs.ends[at].Value.offset),
		})
	}

	p.reportCheckpoints(ctx, &r, topics, logs)
	p.reportGroups(ctx, &r, logs)
	p.reportKeys(ctx, &r, topics)
	return r, nil
}

// warn adds a warning, unless the report has it.
func (r *Report) warn(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(r.Warnings, text) {
		r.Warnings = append(r.Warnings, text)
	}
}

func (p *promoter) reportCheckpoints(ctx context.Context, r *Report, topics []*topic, logs mirrorLogs) {
	stored, err := p.destination.checkpoints(ctx)
	if err != nil {
		r.warn("the checkpoints are unknown: %v", err)
		return
	}

	var times []int64
	var fault string
	for _, at := range partitionsOfTopics(topics) {
		s := stored[at]
		if s.offset > logs.ends[at].Value.offset {
			r.warn("mirror %s has lost records of its last checkpoint", at.Topic)
			s.Time = 0
		}
		if s.Warning != "" {
			r.warn("mirror %s: %s", at.Topic, s.Warning)
		}
		times = append(times, s.Time)
		fault = cmp.Or(fault, s.Fault)
	}

	if oldest := slices.Min(times); oldest > 0 {
		r.Checkpoint = time.UnixMilli(oldest).UTC()
	}
	if fault != "" && p.Force { // a planned promotion has compared everything itself
		r.warn("the checkpoint was held back: %s", fault)
	}
}

func (p *promoter) reportGroups(ctx context.Context, r *Report, logs mirrorLogs) {
	listed, err := p.destination.listGroups(ctx, p.cfg.Selection)
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(listed)), listed.isShare)
	offsets := p.destination.committed(ctx, names, false)

	for _, name := range names {
		err = cmp.Or(err, offsets[name].Err)
		copied := false
		for _, at := range slices.SortedFunc(maps.Keys(offsets[name].Value), comparePartitions) {
			if logs.ends.Known(at) == nil {
				continue
			}
			copied = true

			offset := offsets[name].Value[at].offset
			start := logs.starts[at].Value.offset
			if offset < start {
				r.BelowStart = append(r.BelowStart, GroupBelowStart{
					Group:     name,
					Topic:     at.Topic,
					Partition: at.Partition,
					Offset:    int64(offset),
					Start:     int64(start),
				})
			}
			if offset > logs.ends[at].Value.offset {
				r.warn("group %q is beyond the end of mirror %s: reset its offsets before it starts", name, at.Topic)
			}
		}
		if copied {
			r.Groups = append(r.Groups, name)
		}
	}

	if err != nil {
		r.warn("some groups are unknown: %v", err)
	}
}

// reportKeys warns of idempotency keys whose windows have started at the copy, which is later than
// on the source.
func (p *promoter) reportKeys(ctx context.Context, r *Report, topics []*topic) {
	var names []string
	for _, t := range topics {
		names = append(names, t.name)
	}
	described := p.destination.configs(ctx, names)

	for _, t := range topics {
		if err := described[t.name].Err; err != nil {
			r.warn("some settings are unknown: %v", p.destination.failed("read settings on", err))
			continue
		}

		keys := settings.TopicKeys(described[t.name].Value)
		age := p.cfg.Now().Sub(time.UnixMilli(t.mirror.Created))
		if keys.By != settings.KeyByNone && age < keys.Window {
			r.warn("mirror %s is younger than its %s, so it may remember idempotency keys for longer than the source did; "+
				"that matters only if producers reuse keys", t.name, settings.KeyWindowSetting)
		}
	}
}
