package metadata

import (
	"strconv"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// Hidden settings hold what a promoted topic remembers. The change that ends the mirror sets them, and
// nothing changes them afterward. A node keeps and ignores one that it does not know, so they need no
// cluster version.
const (
	promotedSourceNote     = "promoted:source"        // as mirrorSourceNote
	promotedTimeNote       = "promoted:time"          // in Unix milliseconds
	promotedCheckpointNote = "promoted:checkpoint"    // in Unix milliseconds; absent if unknown
	promotedForcedNote     = "promoted:forced"        // "true" or "false"; absent if unknown
	promotedKeysNote       = "promoted:keys-complete" // likewise
)

// PromotionChange returns the change that promotes a sealed mirror, which then remembers its source
// and the Time, Checkpoint, Forced and KeysComplete of p.
func (t *Topic) PromotionChange(p adminapi.Promotion) Change {
	change := t.MirrorChange(adminapi.MirrorPromoted)
	change.Set = Settings{
		promotedSourceNote: t.Settings[mirrorSourceNote],
		promotedTimeNote:   strconv.FormatInt(p.Time, 10),
	}

	if p.Checkpoint > 0 {
		change.Set[promotedCheckpointNote] = strconv.FormatInt(p.Checkpoint, 10)
	}
	if p.Forced != nil {
		change.Set[promotedForcedNote] = strconv.FormatBool(*p.Forced)
	}
	if p.KeysComplete != nil {
		change.Set[promotedKeysNote] = strconv.FormatBool(*p.KeysComplete)
	}
	return change
}

// Promotion returns what the topic remembers of its promotion, if anything.
func (t *Topic) Promotion() (p adminapi.Promotion, promoted bool) {
	source := t.Settings[promotedSourceNote]
	if source == "" {
		return p, false
	}

	// PromotionChange has written the values, so those that are present parse.
	p = adminapi.Promotion{Topic: t.Name, ID: t.ID, Source: parseMirrorSource(source)}
	p.Time, _ = strconv.ParseInt(t.Settings[promotedTimeNote], 10, 64)
	p.Checkpoint, _ = strconv.ParseInt(t.Settings[promotedCheckpointNote], 10, 64)
	if forced, err := strconv.ParseBool(t.Settings[promotedForcedNote]); err == nil {
		p.Forced = &forced
	}
	if complete, err := strconv.ParseBool(t.Settings[promotedKeysNote]); err == nil {
		p.KeysComplete = &complete
	}
	return p, true
}
