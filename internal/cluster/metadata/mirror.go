package metadata

import (
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// Hidden settings make a topic a mirror. Only its creation sets mirrorSourceNote, and only its
// promotion removes it. So a node whose view has no such note is right, however stale that view is.
const (
	mirrorSourceNote     = "mirror:source"     // the topic ID in hexadecimal, "@" and the cluster ID
	mirrorCreatedNote    = "mirror:created"    // in Unix milliseconds
	mirrorOverriddenNote = "mirror:overridden" // names, separated by commas
	// mirrorSealNote is the settings revision of the seal, which tells it from an earlier seal.
	mirrorSealNote = "mirror:sealed"
)

// ErrMirror rejects a write that the topic's adminapi.MirrorState or its handover forbids.
var ErrMirror = errors.New("write rejected")

// MirrorNotes returns the hidden settings of a new mirror. created is in Unix milliseconds.
func MirrorNotes(m adminapi.NewMirror, created int64) Settings {
	notes := Settings{
		mirrorSourceNote:  hex.EncodeToString(m.Source.Topic[:]) + "@" + m.Source.Cluster,
		mirrorCreatedNote: strconv.FormatInt(created, 10),
	}
	if len(m.Overridden) > 0 {
		notes[mirrorOverriddenNote] = strings.Join(m.Overridden, ",")
	}
	return notes
}

// IsMirror reports whether the topic is a mirror, sealed or not.
func (t *Topic) IsMirror() bool { return t.Settings[mirrorSourceNote] != "" }

// LearnsKeys reports whether a topic can learn idempotency keys from its stored records.
func (v *View) LearnsKeys(t *Topic) bool { return t.IsMirror() && v.Version() >= Version5 }

// MirrorState returns adminapi.MirrorPromoted for every topic that is no mirror.
func (t *Topic) MirrorState() adminapi.MirrorState {
	switch {
	case !t.IsMirror():
		return adminapi.MirrorPromoted
	case t.Settings[mirrorSealNote] != "":
		return adminapi.MirrorSealed
	default:
		return adminapi.MirrorCopying
	}
}

// Mirror describes a topic that is a mirror.
func (t *Topic) Mirror() adminapi.Mirror {
	m := adminapi.Mirror{Topic: t.Name, ID: t.ID, Partitions: int32(len(t.Partitions)), State: t.MirrorState()}

	// MirrorNotes has written the values, so they parse.
	m.Source = parseMirrorSource(t.Settings[mirrorSourceNote])
	m.Created, _ = strconv.ParseInt(t.Settings[mirrorCreatedNote], 10, 64)

	if names := t.Settings[mirrorOverriddenNote]; names != "" {
		m.Overridden = strings.Split(names, ",")
	}
	return m
}

// parseMirrorSource decodes the value of a mirrorSourceNote.
func parseMirrorSource(note string) adminapi.MirrorSource {
	topic, cluster, _ := strings.Cut(note, "@")
	id, _ := hex.DecodeString(topic)

	source := adminapi.MirrorSource{Cluster: cluster}
	copy(source.Topic[:], id)
	return source
}

// CheckWriter returns an error that wraps ErrMirror unless the copier, or else another client, may
// write to the topic.
func (t *Topic) CheckWriter(copier bool) error {
	switch state := t.MirrorState(); {
	case state == adminapi.MirrorSealed:
		return fmt.Errorf("%w: topic %q is a mirror that is being promoted; if that was interrupted, "+
			"run `oncemq mirror promote` again", ErrMirror, t.Name)
	case state == adminapi.MirrorCopying && !copier:
		return fmt.Errorf("%w: topic %q is a mirror, and is read-only until `oncemq mirror promote`", ErrMirror, t.Name)
	case state == adminapi.MirrorPromoted && copier:
		return fmt.Errorf("%w: topic %q is not a mirror, and the client ID %s can change only mirrors",
			ErrMirror, t.Name, adminapi.CopierClientID)
	}
	return nil
}

// MirrorCondition returns the Change.If that holds while the topic stays in its MirrorState.
func (t *Topic) MirrorCondition() Settings {
	return Settings{mirrorSourceNote: t.Settings[mirrorSourceNote], mirrorSealNote: t.Settings[mirrorSealNote]}
}

// OverrideChange returns the change that adds names to a mirror's overridden settings.
func (t *Topic) OverrideChange(names []string) Change {
	names = slices.Concat(t.Mirror().Overridden, names)
	slices.Sort(names)

	condition := t.MirrorCondition()
	condition[mirrorOverriddenNote] = t.Settings[mirrorOverriddenNote]
	return Change{If: condition, Set: Settings{mirrorOverriddenNote: strings.Join(slices.Compact(names), ",")}}
}

// MirrorChange returns the change that takes a mirror from its current state to another. With
// adminapi.MirrorPromoted the topic remembers nothing; see PromotionChange.
func (t *Topic) MirrorChange(to adminapi.MirrorState) Change {
	change := Change{If: t.MirrorCondition()}
	switch to {
	case adminapi.MirrorCopying:
		change.Unset = []string{mirrorSealNote}
	case adminapi.MirrorSealed:
		change.Set = Settings{mirrorSealNote: strconv.FormatUint(t.SettingsRevision+1, 10)}
	case adminapi.MirrorPromoted:
		change.Unset = []string{mirrorSourceNote, mirrorCreatedNote, mirrorOverriddenNote, mirrorSealNote}
	}
	return change
}
