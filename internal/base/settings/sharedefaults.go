package settings

import "maps"

// ShareDefaults says which defaults a share group has got at its creation. Its coordinator stores that
// with the group, so it ends with the group, unlike the group's settings in the metadata.
type ShareDefaults uint8

const (
	// EarlierShareDefaults are those of a group that was created below cluster version 6.
	EarlierShareDefaults ShareDefaults = iota
	// CurrentShareDefaults are those of the tables.
	CurrentShareDefaults
)

// deadLetterNotes limit the attempts of a group with a dead-letter topic, where a record that fails is
// not lost.
var deadLetterNotes = map[string]string{defaultPrefix + ShareDeliveriesSetting: "5"}

var earlierGroupNotes = func() map[string]string {
	notes := map[string]string{}
	for _, s := range groups {
		for _, d := range earlierDefaults {
			if d.KeptBy == KeptByShareGroups && (d.Name == s.Name || d.Name == s.Fallback) {
				notes[defaultPrefix+s.Name] = d.Value
			}
		}
	}
	return notes
}()

// Note returns a group's stored settings with the notes that give it these defaults. The result must
// not be modified.
func (d ShareDefaults) Note(stored map[string]string) map[string]string {
	notes := earlierGroupNotes
	if d == CurrentShareDefaults {
		if topic, _ := loadValue(stored, DeadLetterTopicSetting); topic == "" {
			return stored
		}
		notes = deadLetterNotes
	}

	noted := maps.Clone(notes)
	maps.Copy(noted, stored)
	return noted
}

// DependsOnShareDefaults reports whether the default of a group setting depends on the group's age.
func (s Setting) DependsOnShareDefaults() bool {
	_, noted := earlierGroupNotes[defaultPrefix+s.Name]
	return noted
}

// PredatesVersion6 reports whether a topic with these stored settings was created below that cluster
// version.
func PredatesVersion6(stored map[string]string) bool {
	_, noted := stored[defaultPrefix+SequenceReuseSetting]
	return noted
}
