package adminapi

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/kafka/lostrange"
)

const (
	// checkpointBytesMax is the default of offset.metadata.max.bytes.
	checkpointBytesMax = 4096
	// textBytesMax limits a fault and a difference. One such text fits a checkpoint even if JSON
	// escapes every byte.
	textBytesMax = 600
	// differencesMax limits the differences that a checkpoint lists, because each partition repeats
	// those that concern all topics.
	differencesMax = 8
)

// NotComparedWarning is for a Checkpoint that has a Time, but is not Compared.
const NotComparedWarning = "the checkpoint is from a copier that copies no share groups or group configs, and reports no differences: upgrade it"

// ErrCheckpointsNeeded rejects the deletion of the CheckpointGroup, or of a mirror's offsets in it.
var ErrCheckpointsNeeded = errors.New("the group " + CheckpointGroup + " holds the checkpoints of the mirrors, which a failover needs; " +
	"it can be deleted once every mirror is promoted or deleted")

// Checkpoint is the metadata of a partition's offset in the CheckpointGroup. Its times are in Unix
// milliseconds.
type Checkpoint struct {
	// Time is 0 before the first checkpoint. The mirror has every record that the source had
	// acknowledged with acks=all and committed by then.
	Time int64 `json:"time"`
	// Read, unless 0, is when the copier read the source. It is set only if the source's topic is
	// itself a mirror, whose own checkpoint limits Time.
	Read int64 `json:"read,omitempty"`
	// Fault says why Time does not advance.
	Fault string `json:"fault,omitempty"`
	// Waiting means that Fault is only a backlog or an open transaction, which end by themselves.
	Waiting bool `json:"waiting,omitempty"`
	// Warning says what the mirror may lack although it is being copied, or has beyond its source.
	Warning string `json:"warning,omitempty"`
	// Diverged, unless 0, is an offset below which a copier has found that the source differs. The
	// finding holds until the source has the mirror's last record below that offset.
	Diverged int64 `json:"diverged,omitempty"`
	// Deleted means that the source has deleted the topic, so an old Time misses nothing.
	Deleted bool `json:"deleted,omitempty"`

	// Missed and Passed are parts of the source's lost range, and end with it. Missed covers the records
	// that were never copied, and Passed those that the mirror has and a group may have skipped.
	Missed lostrange.Range `json:"missed,omitzero"`
	Passed lostrange.Range `json:"passed,omitzero"`

	// Compared is false in a stored checkpoint whose copier did not look for differences.
	Compared bool `json:"compared,omitempty"`
	// ACLs means that the copier was told to copy ACLs and quotas.
	ACLs bool `json:"acls,omitempty"`
	// Copier is the principal of that copier on the destination. Its own ACLs and quotas differ from
	// the source's on purpose.
	Copier string `json:"copier,omitempty"`
	// OwnRights and OwnGroups list the ACLs and quotas, and the groups with configs, that the copier knows
	// to be the destination's own. Package mirror/origin defines their form. Nil means unknown.
	OwnRights *string `json:"own_rights,omitempty"`
	OwnGroups *string `json:"own_groups,omitempty"`
	// Differences are those of the copier's last comparison that concern this topic or all topics.
	// Omitted counts those for which the checkpoint has no room.
	Differences []Difference `json:"differences,omitempty"`
	Omitted     int          `json:"omitted,omitempty"`
	// Settled is nil unless other copiers have other topics of the same source.
	Settled *SettledOffsets `json:"settled,omitempty"`
}

// SettledOffsets are the offsets that groups had in one partition at a time that the checkpoints of
// all mirrors of the source have reached. The mirrors have all output that the groups had written by
// then.
type SettledOffsets struct {
	// Time is 0 if no such offsets are known yet.
	Time int64 `json:"time,omitempty"`
	// Groups lacks those that had no offset then, or for which the checkpoint has no room.
	Groups map[string]int64 `json:"groups,omitempty"`
}

// Difference is something that an application would miss on a mirror.
type Difference struct {
	Kind DifferenceKind `json:"kind"` // "records", "keys", "offsets", "settings" or "rights"
	Text string         `json:"text"` // what is missing, and what to do
}

// String returns the kind and the text.
func (d Difference) String() string { return string(d.Kind) + ": " + d.Text }

// DifferenceKind says what a Difference is about.
type DifferenceKind string

// The values of DifferenceKind.
const (
	RecordsDiffer  DifferenceKind = "records"
	KeysDiffer     DifferenceKind = "keys"     // idempotency keys
	OffsetsDiffer  DifferenceKind = "offsets"  // of consumer groups and share groups
	SettingsDiffer DifferenceKind = "settings" // of topics and groups
	RightsDiffer   DifferenceKind = "rights"   // ACLs and quotas
)

// ReadTime returns when the copier read the source for this checkpoint.
func (c Checkpoint) ReadTime() int64 { return cmp.Or(c.Read, c.Time) }

// Encode returns the metadata of a committed offset. It shortens long texts. To stay within the limit
// on metadata, it then omits differences down to the first, settled offsets, the other
// differences, and what is the destination's own.
func (c Checkpoint) Encode() string {
	c.Fault = shorten(c.Fault)
	total := len(c.Differences) + c.Omitted
	c.Differences = slices.Clone(c.Differences[:min(len(c.Differences), differencesMax)])
	for i := range c.Differences {
		c.Differences[i].Text = shorten(c.Differences[i].Text)
	}

	for {
		c.Omitted = total - len(c.Differences)
		encoded, _ := json.Marshal(c) // numbers and strings cannot fail
		hasOffsets := c.Settled != nil && len(c.Settled.Groups) > 0

		switch {
		case len(encoded) <= checkpointBytesMax:
			return string(encoded)
		case hasOffsets && len(c.Differences) <= 1:
			c.Settled = c.Settled.shortened()
		case len(c.Differences) > 0:
			c.Differences = c.Differences[:len(c.Differences)-1]
		case c.OwnRights != nil || c.OwnGroups != nil:
			c.OwnRights, c.OwnGroups = nil, nil
		default:
			return string(encoded)
		}
	}
}

// shortened returns a copy without the last eighth of the groups by name, or at least without one.
func (s *SettledOffsets) shortened() *SettledOffsets {
	names := slices.Sorted(maps.Keys(s.Groups))
	kept := &SettledOffsets{Time: s.Time, Groups: make(map[string]int64)}
	for _, name := range names[:len(names)*7/8] {
		kept.Groups[name] = s.Groups[name]
	}
	return kept
}

func shorten(text string) string {
	return strings.ToValidUTF8(text[:min(len(text), textBytesMax)], "")
}

// ParseCheckpoint decodes the result of Checkpoint.Encode.
func ParseCheckpoint(metadata string) (c Checkpoint, err error) {
	if err := json.Unmarshal([]byte(metadata), &c); err != nil {
		return c, fmt.Errorf("invalid checkpoint of a mirror: %w", err)
	}
	return c, nil
}
