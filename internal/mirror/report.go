package mirror

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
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
	// Rewinds are those that a forced promotion plans, or has done.
	Rewinds []Rewind `json:"rewinds,omitempty"`
	// Differences say what an application would miss. A forced promotion has those that the last
	// checkpoints know, and a planned one those that were accepted.
	Differences []adminapi.Difference `json:"differences,omitempty"`
	// Warnings say what the topics may lack, or what could not be found out.
	Warnings []string `json:"warnings,omitempty"`
	// Resumed means that an earlier promotion had sealed all these mirrors.
	Resumed bool `json:"resumed,omitempty"`

	checkpoints        map[string]int64 // of each topic, as in adminapi.MirrorPromotion
	keysComplete       map[string]*bool // likewise
	unknownCheckpoints bool
}

// PartitionEnd has the log start offset and the end of one partition of a mirror.
type PartitionEnd struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Start     int64  `json:"start"` // the log start offset, or -1 if a forced promotion cannot read it
	End       int64  `json:"end"`   // the offset of the next record, or -1 likewise
}

// GroupBelowStart is a committed offset whose record the mirror does not have.
type GroupBelowStart struct {
	Group     string `json:"group"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"` // the group's committed offset
	Start     int64  `json:"start"`  // the partition's log start offset
}

// report describes mirrors from what the destination knows. It names what it could not find out, so
// that a partition or a coordinator without a leader does not prevent a forced promotion.
func (p *promoter) report(state inspection) Report {
	r := Report{Groups: []string{}, Resumed: p.resumed, checkpoints: make(map[string]int64), keysComplete: make(map[string]*bool)}
	r.addEnds(state)
	r.addCheckpoints(state, p.cfg.Now())
	if p.Force { // a planned promotion has compared everything itself
		r.addStoredDifferences(state)
		r.addLostRanges(state)
		r.addForgottenKeys(state)
		r.judgeStoredKeys(state)
	}
	r.addGroups(state)
	r.addKeyWindows(state, p.cfg.Now())
	r.addRetention(state)
	return r
}

// warn adds a warning, unless the report has it.
func (r *Report) warn(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(r.Warnings, text) {
		r.Warnings = append(r.Warnings, text)
	}
}

// differ adds a difference, unless the report has it.
func (r *Report) differ(kind adminapi.DifferenceKind, format string, args ...any) {
	if d := (adminapi.Difference{Kind: kind, Text: fmt.Sprintf(format, args...)}); !slices.Contains(r.Differences, d) {
		r.Differences = append(r.Differences, d)
	}
}

func (r *Report) addEnds(state inspection) {
	offsetIn := func(offsets positions, at topicPartition) int64 {
		if known := offsets.Known(at); known != nil {
			return int64(known.offset)
		}
		return -1
	}

	for _, at := range partitionsOfTopics(state.topics) {
		row := PartitionEnd{Topic: at.Topic, Partition: at.Partition, Start: offsetIn(state.logs.starts, at), End: offsetIn(state.logs.ends, at)}
		r.Partitions = append(r.Partitions, row)
		if row.End < 0 {
			r.differ(adminapi.RecordsDiffer, "%v is unavailable, so its end is unknown and it may lack records of its checkpoint: %v",
				at, cmp.Or(state.logs.ends[at].Err, state.logs.err))
		}
	}
}

func (r *Report) addCheckpoints(state inspection, now time.Time) {
	if state.storedErr != nil {
		r.warn("the checkpoints are unknown, so the topics cannot remember from when to resend: %v", state.storedErr)
		r.unknownCheckpoints = true
		return
	}

	var times, deleted []int64
	for _, t := range state.topics {
		oldest, gone := int64(math.MaxInt64), t.deleted
		for _, at := range t.partitions() {
			s := state.stored[at]
			oldest = min(oldest, r.trustedTime(at, s, state.logs, now))
			gone = gone || s.Deleted
			if s.Time > 0 && !s.Compared {
				r.warn("%s", adminapi.NotComparedWarning)
			}
			if s.Warning != "" {
				r.warn("mirror %s: %s", at.Topic, s.Warning)
			}
		}

		if oldest == 0 && slices.ContainsFunc(slices.Collect(maps.Keys(state.groups)), state.groups.isShare) {
			r.differ(adminapi.OffsetsDiffer, "mirror %s lacks a checkpoint, so share groups may have no start offset there: "+
				"reset those that read it and start at the latest offset, or they skip its records", t.name)
		}

		r.checkpoints[t.name] = oldest
		if gone {
			r.warn("the source has deleted topic %s, whose mirror is promoted too", t.name)
			deleted = append(deleted, oldest)
		} else {
			times = append(times, oldest)
		}
	}

	// Nobody resends to a topic that was deleted.
	if len(times) == 0 {
		times = deleted
	}
	if oldest := slices.Min(times); oldest > 0 {
		r.Checkpoint = time.UnixMilli(oldest).UTC()
	}
}

// clockErrorMax is by how much a checkpoint may be in the future. The manual's resend begins that long
// before the checkpoint.
const clockErrorMax = time.Minute

// trustedTime returns the time of a checkpoint, or 0 if the mirror may not have all its records.
func (r *Report) trustedTime(at topicPartition, s storedCheckpoint, logs mirrorLogs, now time.Time) int64 {
	switch end := logs.ends.Known(at); {
	case end != nil && s.offset > end.offset:
		r.warn("mirror %s has lost records of its last checkpoint", at.Topic)
		return 0
	case s.Time > now.Add(clockErrorMax).UnixMilli():
		r.warn("the checkpoint of mirror %s is in the future, at %s: the clock of its copier or of this machine is wrong",
			at.Topic, time.UnixMilli(s.Time).UTC().Format(time.RFC3339))
		return 0
	}
	return s.Time
}

func (r *Report) addStoredDifferences(state inspection) {
	var fault string
	for _, at := range partitionsOfTopics(state.topics) {
		s := state.stored[at]
		for _, d := range s.Differences {
			r.differ(d.Kind, "%s", d.Text)
		}
		if s.Omitted > 0 {
			r.warn("mirror %s has more differences than its checkpoint can list", at.Topic)
		}
		if !s.Deleted {
			fault = cmp.Or(fault, s.Fault)
		}
	}

	if fault != "" {
		r.warn("the checkpoint was held back: %s", fault)
	}
}

func (r *Report) addGroups(state inspection) {
	for _, name := range slices.Sorted(maps.Keys(state.offsets)) {
		offsets := state.offsets[name].Value
		if len(offsets) > 0 {
			r.Groups = append(r.Groups, name)
		}

		for _, at := range slices.SortedFunc(maps.Keys(offsets), topicPartition.Compare) {
			offset := offsets[at].offset
			if start := state.logs.starts.Known(at); start != nil && offset < start.offset {
				r.BelowStart = append(r.BelowStart, GroupBelowStart{
					Group:     name,
					Topic:     at.Topic,
					Partition: at.Partition,
					Offset:    int64(offset),
					Start:     int64(start.offset),
				})
			}
			if end := state.logs.ends.Known(at); end != nil && offsets[at].reach() > end.offset {
				r.warn("group %q is beyond the end of mirror %s: reset its offsets before it starts", name, at.Topic)
			}
		}
	}

	if state.groupsErr != nil {
		r.warn("some groups are unknown: %v", state.groupsErr)
	}
}

// addRetention names the mirrors that begin to delete records after their promotion. They have the
// effective values of their source, and few users have chosen Kafka's default of 7 days.
func (r *Report) addRetention(state inspection) {
	var limited []string
	for _, t := range state.topics {
		values := state.configs[t.name].Value
		unlimited := values["retention.ms"] == "-1" && values["retention.bytes"] == "-1"
		if !unlimited && strings.Contains(values["cleanup.policy"], "delete") {
			limited = append(limited, t.name)
		}
	}

	if len(limited) > 0 {
		r.warn("once promoted, these topics delete old records even if nobody has processed them: %s; to keep the records, run "+
			"`oncemq topic alter TOPIC --config retention.ms=-1 --config retention.bytes=-1` after the promotion", strings.Join(limited, ", "))
	}
}

// addKeyWindows warns of idempotency keys whose windows have started at the copy, which is later than
// on the source.
func (r *Report) addKeyWindows(state inspection, now time.Time) {
	var young []string
	for _, t := range state.topics {
		if err := state.configs[t.name].Err; err != nil {
			r.warn("some settings are unknown: %v", adminclient.Simplify(err))
			continue
		}

		keys := settings.TopicKeys(state.configs[t.name].Value)
		if keys.By != settings.KeyByNone && now.Sub(time.UnixMilli(t.mirror.Created)) < keys.Window {
			young = append(young, t.name)
		}
	}

	if len(young) > 0 {
		r.warn("these mirrors are younger than their %s, and may remember keys for longer than the source did: %s; that matters only if a new record reuses a key",
			settings.KeyWindowSetting, strings.Join(young, ", "))
	}
}
