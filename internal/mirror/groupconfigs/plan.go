package groupconfigs

import (
	"fmt"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// letterSettings are the settings that can have an owner.
var letterSettings = []string{settings.DeadLetterTopicSetting, settings.DeadLetterCopySetting}

// configs is what a cluster says about a group. The zero value stands for a group without configs.
type configs struct {
	own   map[string]string // what is set on the group, with the notes of the owners
	known map[string]bool   // the settings that the cluster has
	// inherited has the values that the group would have without its own.
	inherited map[string]string
}

// adoptInherited makes some of the values that a share group inherits on the source its own: those whose
// defaults depend on the cluster and the group's age, and differ on the destination.
func (c configs) adoptInherited(destination configs) {
	// The default delivery limit follows the dead-letter topic, which has to be copied first.
	lettersDiffer := (c.own[settings.DeadLetterTopicSetting] == "") != (destination.own[settings.DeadLetterTopicSetting] == "")

	for _, s := range settings.Groups() {
		if !s.DependsOnShareDefaults() || s.Name == settings.ShareDeliveriesSetting && lettersDiffer {
			continue
		}

		_, set := c.own[s.Name]
		value, known := c.inherited[s.Name]
		other, described := destination.inherited[s.Name]
		if !set && known && described && value != other {
			c.own[s.Name] = value
		}
	}
}

// change is applied as a whole, or not at all.
type change struct {
	set   map[string]string
	reset []string
}

func merge(changes []change) change {
	all := change{set: make(map[string]string)}
	for _, ch := range changes {
		maps.Copy(all.set, ch.set)
		all.reset = append(all.reset, ch.reset...)
	}
	return all
}

// plan makes a group's configs on the destination equal to the source's.
type plan struct {
	changes []change
	names   []string // of the settings that differ
	invalid []error  // for the source's values that no OnceMQ accepts
}

func newPlan(wanted, current configs) (p plan) {
	var letters []change
	lettersDiffer := false

	for _, s := range settings.Groups() {
		if !wanted.known[s.Name] {
			continue
		}

		ch, err := changeOf(s, wanted.own)
		if err != nil {
			p.invalid = append(p.invalid, err)
			continue
		}
		unequal := ch.alters(current.own)
		if unequal {
			p.names = append(p.names, s.Name)
		}

		switch {
		case slices.Contains(letterSettings, s.Name):
			letters = append(letters, ch)
			lettersDiffer = lettersDiffer || unequal
		case unequal:
			p.changes = append(p.changes, ch)
		}
	}

	// Otherwise copies could go to a topic for which their owner has not asked.
	if lettersDiffer {
		p.changes = append(p.changes, merge(letters))
	}
	return p
}

// changeOf returns the change that gives a setting its wanted value and owner.
func changeOf(s settings.Setting, wanted map[string]string) (change, error) {
	ch := change{set: make(map[string]string)}
	if value, set := wanted[s.Name]; set {
		canonical, err := s.Canonical(value)
		if err != nil {
			return ch, fmt.Errorf("%s=%.100s: %w", s.Name, value, err)
		}
		ch.set[s.Name] = canonical
	} else {
		ch.reset = append(ch.reset, s.Name)
	}

	note := adminapi.OwnerConfig(s.Name)
	if owner, owned := wanted[note]; owned {
		ch.set[note] = owner
	} else if slices.Contains(letterSettings, s.Name) {
		ch.reset = append(ch.reset, note)
	}
	return ch, nil
}

// alters reports whether the change would have an effect on a group's own configs.
func (ch change) alters(own map[string]string) bool {
	for name, value := range ch.set {
		if current, set := own[name]; !set || current != value {
			return true
		}
	}
	return slices.ContainsFunc(ch.reset, func(name string) bool {
		_, set := own[name]
		return set
	})
}
