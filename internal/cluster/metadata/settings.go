package metadata

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// Limits on settings. This package does not interpret settings; the proposer validates them.
const (
	// SettingsMax is the maximum number of settings of a topic, a node or AllNodes.
	SettingsMax = 256

	settingNameMax  = 128 // in bytes
	settingValueMax = 1024
)

// Settings maps setting names to their values as they were set. A Settings is never modified.
type Settings map[string]string

// Change is an atomic update of the settings that exist when its command is applied. Concurrent
// changes of different names do not undo each other.
type Change struct {
	// Replace removes all settings that are not in Set.
	Replace bool     `json:"replace,omitempty"`
	Set     Settings `json:"set,omitempty"`
	// Unset lists the settings to remove. None of them is in Set.
	Unset []string `json:"unset,omitempty"`
	// If holds the values of other settings against which the change was validated, "" for one that
	// was not set. The change fails if they differ. It needs Version2.
	If Settings `json:"if,omitempty"`
}

// Apply returns the settings that result from the change. The error wraps ErrInvalidSetting.
func (c Change) Apply(old Settings) (Settings, error) {
	for _, name := range slices.Sorted(maps.Keys(c.If)) {
		if old[name] != c.If[name] {
			return nil, fmt.Errorf("%w: %.150s was changed meanwhile: check it and try again", ErrInvalidSetting, name)
		}
	}
	changed := Settings{}
	if !c.Replace {
		maps.Copy(changed, old)
	}
	for _, name := range c.Unset {
		delete(changed, name)
	}
	maps.Copy(changed, c.Set)
	if len(changed) == 0 {
		return nil, nil
	}
	return changed, changed.check()
}

func (s Settings) check() error {
	if len(s) > SettingsMax {
		return fmt.Errorf("%w: %d settings, must be at most %d", ErrInvalidSetting, len(s), SettingsMax)
	}
	for _, name := range slices.Sorted(maps.Keys(s)) {
		// sorted, so that all nodes report the same one
		value := s[name]
		if name == "" || len(name) > settingNameMax || len(value) > settingValueMax || firstUnprintable(name+value) >= 0 {
			return fmt.Errorf("%w: %.150q=%.150q, name and value must be at most %d and %d printable ASCII characters",
				ErrInvalidSetting, name, value, settingNameMax, settingValueMax)
		}
	}
	return nil
}

// AllNodes is the node ID of the cluster-wide broker settings.
const AllNodes = 0

// Settings returns the dynamic settings of one node or of AllNodes, without inherited values.
func (v *View) Settings(node int32) Settings { return v.settings[node] }

// EffectiveSettings applies the dynamic broker settings of a node to those it was started with.
func (v *View) EffectiveSettings(static settings.Values, node int32) settings.Values {
	return static.With(v.Version().BrokerDefaults()).With(v.Settings(AllNodes)).With(v.Settings(node))
}

// AlterTopic changes the settings of the topic with this name and ID. It is rejected with
// ErrUnknownTopic if there is none.
type AlterTopic struct {
	Name   string `json:"name"`
	ID     ID     `json:"id"`
	Change Change `json:"change"`
}

func (c *AlterTopic) apply(s *State) Result {
	topic, err := s.view.find(c.Name, c.ID)
	if err != nil {
		return Result{Rejected: err}
	}
	changed := *topic
	if changed.Settings, err = c.Change.Apply(topic.Settings); err != nil {
		return Result{Rejected: fmt.Errorf("topic %q: %w", c.Name, err)}
	}
	changed.Settings = s.view.WithTopicDefaults(changed.Settings)
	if s.view.Version() >= Version2 {
		changed.SettingsRevision++
	}
	s.view = s.view.without(topic).with(&changed)
	return Result{Topic: &changed}
}

// revisionJump exceeds the changes of a topic's settings that a recovery or a backup can miss.
const revisionJump = 1 << 32

// skipSettingsRevisions makes the settings of all topics newer than any in their partitions' logs.
// It returns the topics.
func (s *State) skipSettingsRevisions() []*Topic {
	topics := s.view.All()
	for i, t := range topics {
		changed := *t
		changed.SettingsRevision += revisionJump
		s.view, topics[i] = s.view.without(t).with(&changed), &changed
	}
	return topics
}

// AlterNodes changes the broker settings of a registered node, or of AllNodes.
type AlterNodes struct {
	Node   int32  `json:"node"`
	Change Change `json:"change"`
}

func (c *AlterNodes) apply(s *State) Result {
	if c.Node != AllNodes && !s.isRegistered(c.Node) {
		return Result{Rejected: fmt.Errorf("%w: node %d is not registered", ErrInvalidNode, c.Node)}
	}
	changed, err := c.Change.Apply(s.view.settings[c.Node])
	if err != nil {
		return Result{Rejected: err}
	}
	next := *s.view
	next.settings = maps.Clone(next.settings)
	if changed == nil {
		delete(next.settings, c.Node)
	} else {
		if next.settings == nil {
			next.settings = map[int32]Settings{}
		}
		next.settings[c.Node] = changed
	}
	s.view = &next
	return Result{Nodes: s.view}
}

// Limits on the consumer groups that have settings.
const (
	ConfiguredGroupsMax = 10_000
	// ExtraGroupsMax more groups fit from Version5. Package admin keeps them for principals with few.
	ExtraGroupsMax       = 625
	configuredGroupIDMax = 1024 // in bytes
)

// GroupCapacity returns how many groups can have settings at the view's cluster version.
func (v *View) GroupCapacity() int {
	if v.Version() < Version5 {
		return ConfiguredGroupsMax
	}
	return ConfiguredGroupsMax + ExtraGroupsMax
}

// AlterGroup changes the settings of a consumer group. As in Kafka, the group need not exist, and
// its settings outlive it. It is rejected with ErrInvalidSetting.
type AlterGroup struct {
	Group  string `json:"group"` // must pass CheckConfiguredGroup, since JSON holds only UTF-8
	Change Change `json:"change"`
}

// configuredGroup is a consumer group that has settings.
type configuredGroup struct {
	ID       string   `json:"id"`
	Settings Settings `json:"settings"`
}

// CheckConfiguredGroup returns an error that wraps ErrInvalidSetting if a consumer group with this
// ID cannot have settings.
func CheckConfiguredGroup(id string) error {
	if id == "" || len(id) > configuredGroupIDMax || !utf8.ValidString(id) {
		return fmt.Errorf("%w: the ID of a group with configs must be 1 to %d bytes of UTF-8", ErrInvalidSetting, configuredGroupIDMax)
	}
	return nil
}

// GroupSettings returns a consumer group's overrides of the broker settings, or nil.
func (v *View) GroupSettings(id string) Settings {
	if p, found := v.findGroup(id); found {
		return v.groups.at(p).Settings
	}
	return nil
}

// ConfiguredGroups returns the sorted IDs of the consumer groups that have settings. The caller
// owns the slice.
func (v *View) ConfiguredGroups() []string {
	var ids []string
	for _, g := range v.groups.all() {
		ids = append(ids, g.ID)
	}
	return ids
}

func (v *View) findGroup(id string) (position, bool) {
	return v.groups.find(func(g configuredGroup) int { return strings.Compare(g.ID, id) })
}

func (c *AlterGroup) apply(s *State) Result {
	if err := CheckConfiguredGroup(c.Group); err != nil {
		return Result{Rejected: err}
	}
	changed, err := c.Change.Apply(s.view.GroupSettings(c.Group))
	if err != nil {
		return Result{Rejected: err}
	}
	next := *s.view
	if p, found := next.findGroup(c.Group); found {
		next.groups = next.groups.removed(p)
	}
	if changed != nil {
		if next.groups.len() >= next.GroupCapacity() {
			return Result{Rejected: fmt.Errorf("%w: at most %d groups can have configs; delete those of unused groups", ErrInvalidSetting, next.GroupCapacity())}
		}
		p, _ := next.findGroup(c.Group)
		next.groups = next.groups.inserted(p, configuredGroup{c.Group, changed})
	}
	s.view = &next
	return Result{}
}

// addGroups validates a snapshot's group settings, and adds them to a view that is not published
// yet.
func (v *View) addGroups(groups []configuredGroup) error {
	if len(groups) > 0 && v.Version() < Version2 {
		return ErrNotFinalized
	}
	if len(groups) > v.GroupCapacity() {
		return fmt.Errorf("too many consumer groups with settings: %d", len(groups))
	}
	for i, g := range groups {
		if CheckConfiguredGroup(g.ID) != nil || len(g.Settings) == 0 || i > 0 && g.ID <= groups[i-1].ID {
			return fmt.Errorf("invalid entry of %d settings for consumer group %.100q", len(g.Settings), g.ID)
		}
		if err := g.Settings.check(); err != nil {
			return err
		}
	}
	v.groups = newIndex(groups)
	return nil
}
