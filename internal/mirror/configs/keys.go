package configs

import "github.com/oncemq/oncemq/internal/base/settings"

// storeMissing is the value of dedup.missing that accepts records without an idempotency key.
const storeMissing = "store"

// keyPlan has what a mirror needs for its idempotency keys beyond the copied values.
type keyPlan struct {
	// inherited names the settings for which the mirror must have no override.
	inherited []string
	// foreign means that the source is not OnceMQ. What an operator sets on the mirror then stays.
	foreign bool
}

// planKeys changes a source's settings of idempotency keys in wanted to those for its mirror.
//
// Without keys, the source's defaults for them mean nothing, and would weaken the keys that the mirror
// gets from an override or after its promotion. The producers of such a source need not send keys,
// though, so its mirror accepts records without one.
func planKeys(wanted, overrides map[string]string) keyPlan {
	if _, described := wanted[settings.KeyBySetting]; !described {
		return keyPlan{foreign: true}
	}

	var p keyPlan
	unused := !hasKeys(wanted)
	for _, s := range settings.Topics() {
		_, overridden := overrides[s.Name]
		if !settings.IsKeySetting(s.Name) || s.Name == settings.KeyBySetting || overridden {
			continue
		}

		value := wanted[s.Name]
		earlier, current := defaultsOf(s, "")
		switch {
		case s.Name == settings.KeyMissingSetting && unused && hasKeys(overrides):
			wanted[s.Name] = storeMissing
		case s.Name == settings.KeysMaxSetting && value == current, // which an older destination would reject
			value == "", unused && (value == earlier || value == current):
			delete(wanted, s.Name)
			p.inherited = append(p.inherited, s.Name)
		}
	}
	return p
}

// needsStore reports whether a mirror with these settings would by default reject the records of a
// foreign source's producers.
func (p keyPlan) needsStore(own map[string]string) bool {
	_, chosen := own[settings.KeyMissingSetting]
	return p.foreign && !chosen && hasKeys(own) && settings.TopicKeys(own).RejectMissing
}

// addChanges adds to Plan.Changes for a mirror with the given settings.
func (p keyPlan) addChanges(changes map[string]*string, own map[string]string) {
	if p.needsStore(own) {
		changes[settings.KeyMissingSetting] = new(storeMissing)
	}
	for _, name := range p.inherited {
		s, _ := settings.Topic(name) // planKeys has taken it from the table
		if value, set := own[name]; set && value != s.TopicDefault(own) {
			changes[name] = nil
		}
	}
}

func hasKeys(own map[string]string) bool { return settings.TopicKeys(own).By != settings.KeyByNone }

// defaultsOf returns the defaults of a topic setting under a value of dedup.by, below cluster version
// 6 and from it.
func defaultsOf(s settings.Setting, by string) (earlier, current string) {
	own := map[string]string{settings.KeyBySetting: by}
	return s.TopicDefault(settings.WithEarlierDefaults(own)), s.TopicDefault(own)
}
