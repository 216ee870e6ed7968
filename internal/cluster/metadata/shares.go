package metadata

import "github.com/oncemq/oncemq/internal/base/settings"

// NewShareDefaults returns the defaults of a share group that is created at the view's cluster version.
func (v *View) NewShareDefaults() settings.ShareDefaults {
	if v.Version() < Version6 {
		return settings.EarlierShareDefaults
	}
	return settings.CurrentShareDefaults
}

// ShareSettings returns GroupSettings with the notes for a share group's defaults, which only its
// coordinator knows. The result must not be modified.
func (v *View) ShareSettings(group string, defaults settings.ShareDefaults) Settings {
	if v.Version() < Version6 {
		defaults = settings.EarlierShareDefaults
	}
	return defaults.Note(v.GroupSettings(group))
}

// SharePaused reports whether a group has share.paused=true.
func (v *View) SharePaused(group string) bool {
	return v.GroupSettings(group)[settings.SharePausedSetting] == "true"
}

// ShareOrdered reports whether a group has share.order=key.
func (v *View) ShareOrdered(group string) bool {
	return v.GroupSettings(group)[settings.ShareOrderSetting] == settings.OrderByKey
}
