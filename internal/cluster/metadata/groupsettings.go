package metadata

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// Limits on the consumer groups that have settings.
const (
	ConfiguredGroupsMax  = 10_000
	configuredGroupIDMax = 1024 // in bytes
)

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
		if next.groups.len() >= ConfiguredGroupsMax {
			return Result{Rejected: fmt.Errorf("%w: at most %d groups can have configs; delete those of unused groups", ErrInvalidSetting, ConfiguredGroupsMax)}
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
	if len(groups) > ConfiguredGroupsMax {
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
