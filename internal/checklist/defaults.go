package checklist

import (
	"fmt"
	"strings"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

// SafeDefaultsVersion is the cluster version at which settings.EarlierDefaults end.
const SafeDefaultsVersion = int16(metadata.Version6)

// change is a setting of a topic or group whose default was kept when the cluster was finalized.
type change struct{ name, kept, current string }

// checkEarlierDefaults names the topics and share groups that keep defaults from before the cluster
// version that made them safe. Until then all do, and checkClusterVersion says so.
func checkEarlierDefaults(v *verdict, s *Snapshot) {
	const risk = "It is older than the safe defaults, and keeps those of its time so that its clients go on working."
	const fix = "Read in the changelog what the new defaults reject or skip, and set them once the clients are ready. " +
		"To keep an earlier value on purpose, set that instead."

	if v.incomplete(s.ClusterErr) {
		v.Scope = "nothing"
		return
	}
	if s.Version < SafeDefaultsVersion {
		v.skip(fmt.Sprint("the cluster version is below ", SafeDefaultsVersion))
		return
	}

	for _, t := range v.topics(s, "topic", func(t *Topic) bool { return t.IsOrdinary() && v.knows(t.subject(), t.Configs.Err) }) {
		switch changes := t.keptDefaults(); {
		case len(changes) == 0:
		case t.Mirror != nil: // the copier would undo a change
			v.add(t.subject(), advice{risk, "Change the source's topic, whose values the mirror takes."}, "", describeKept(changes))
		default:
			v.add(t.subject(), advice{risk, fix}, v.command("topic alter", t.Name, configFlags(changes)...), describeKept(changes))
		}
	}

	v.incomplete(s.GroupsErrs...)
	examined := 0
	for i := range s.Groups {
		g := &s.Groups[i]
		if !v.knows(g.subject(), g.Configs.Err) {
			continue
		}
		examined++

		if changes := g.keptDefaults(); len(changes) > 0 {
			v.add(g.subject(), advice{risk, fix}, v.command("group alter", g.Name, configFlags(changes)...), describeKept(changes))
		}
	}
	v.Scope += " and " + count(examined, "share group")
}

func (t *Topic) keptDefaults() (changes []change) {
	source := map[string]string{settings.KeyBySetting: t.Configs.Values[settings.KeyBySetting]}
	for _, d := range settings.EarlierDefaults() {
		if d.KeptBy == settings.KeptByTopics || d.KeptBy == settings.KeptByTopicsWithKeys && t.HasKeys() {
			s, _ := settings.Topic(d.Name)
			changes = t.Configs.appendIfKept(changes, change{d.Name, d.Value, s.TopicDefault(source)})
		}
	}
	return changes
}

func (g *Group) keptDefaults() (changes []change) {
	for _, d := range settings.EarlierDefaults() {
		// A group with a dead-letter topic has the same limit at every version.
		name := strings.TrimPrefix(d.Name, "group.")
		if d.KeptBy == settings.KeptByShareGroups && (name != settings.ShareDeliveriesSetting || g.DeadLetterTopic() == "") {
			s, _ := settings.Group(name)
			changes = g.Configs.appendIfKept(changes, change{name, d.Value, s.Default})
		}
	}
	return changes
}

func (c Configs) appendIfKept(changes []change, candidate change) []change {
	if c.Default[candidate.name] && c.Values[candidate.name] == candidate.kept && candidate.kept != candidate.current {
		return append(changes, candidate)
	}
	return changes
}

func describeKept(changes []change) string {
	kept := make([]string, len(changes))
	for i, c := range changes {
		kept[i] = c.name + "=" + c.kept
	}
	return "it keeps " + strings.Join(kept, ", ")
}

func configFlags(changes []change) (flags []string) {
	for _, c := range changes {
		flags = append(flags, "--config", c.name+"="+c.current)
	}
	return flags
}
