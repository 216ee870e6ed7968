package metadata

import (
	"fmt"
	"maps"
	"slices"
)

// Bounds of what is set. What the settings mean is not known here: whoever proposes a command has checked them.
const (
	// SettingsMax is the number of settings that a topic, a node or all nodes together may have.
	SettingsMax = 256

	settingNameMax  = 128 // in bytes
	settingValueMax = 1024
)

// Settings are texts by the names of settings, as somebody has set them. They never change.
type Settings map[string]string

// Change is a change of settings. All of it is made at once, on what there is when the command is applied: of two changes
// that are made at the same time neither undoes what only the other one has named.
type Change struct {
	// Replace: nothing stays that is not in Set.
	Replace bool     `json:"replace,omitempty"`
	Set     Settings `json:"set,omitempty"`
	// Unset are names that have no value any more. None of them is in Set.
	Unset []string `json:"unset,omitempty"`
}

// On returns what the change makes of settings. The error is an ErrInvalidSetting.
func (c Change) Apply(old Settings) (Settings, error) {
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
		return fmt.Errorf("%w: %d settings, allowed are %d", ErrInvalidSetting, len(s), SettingsMax)
	}
	for _, name := range slices.Sorted(maps.Keys(s)) { // so that all nodes name the same one
		value := s[name]
		if name == "" || len(name) > settingNameMax || len(value) > settingValueMax || firstUnprintable(name+value) >= 0 {
			return fmt.Errorf("%w: %.150q=%.150q, allowed are %d and %d printable characters of ASCII",
				ErrInvalidSetting, name, value, settingNameMax, settingValueMax)
		}
	}
	return nil
}

// AllNodes stands for all nodes where a command names one.
const AllNodes = 0

// Settings returns what is set for a node alone, or for AllNodes.
func (v *View) Settings(node int32) Settings { return v.settings[node] }

func (s *State) applyAlterTopic(c *AlterTopic) (*Topic, error) {
	topic, err := s.view.find(c.Name, c.ID)
	if err != nil {
		return nil, err
	}
	changed := *topic
	if changed.Settings, err = c.Change.Apply(topic.Settings); err != nil {
		return nil, fmt.Errorf("topic %q: %w", c.Name, err)
	}
	s.view = s.view.without(topic).with(&changed)
	return &changed, nil
}

func (s *State) applyAlterNodes(c *AlterNodes) error {
	if c.Node != AllNodes && !s.isRegistered(c.Node) {
		return fmt.Errorf("%w: node %d is not known", ErrInvalidNode, c.Node)
	}
	changed, err := c.Change.Apply(s.view.settings[c.Node])
	if err != nil {
		return err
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
	return nil
}
