package config

import (
	"maps"
	"slices"
	"strings"
)

// Release 0.3.0 ignored the settings of share groups in a properties file, and Kafka's limits for them
// have changed between its releases. An invalid one therefore gets a warning, and not an error.

// shareFamily returns a name that is equal for the settings of share groups that are validated
// together, such as a value and its limits. It returns "" for any other setting.
func shareFamily(name string) string {
	if strings.HasPrefix(name, "errors.deadletterqueue.") {
		return name
	}
	family, isShare := strings.CutPrefix(name, "group.share.")
	if !isShare {
		return ""
	}

	family = strings.TrimPrefix(family, "min.")
	family = strings.TrimPrefix(family, "max.")
	if family == "heartbeat.interval.ms" { // it must be below the session timeout
		return "session.timeout.ms"
	}
	return family
}

// dropInvalidShareProperties removes the file's settings of each family that is invalid. It follows
// the merge of all sources, because another source may set a value's limit.
func (c *Config) dropInvalidShareProperties() {
	families := map[string][]string{}
	for _, key := range slices.Sorted(maps.Keys(c.entries)) {
		name, isSetting := strings.CutPrefix(key, settingsPrefix)
		if family := shareFamily(name); isSetting && family != "" {
			families[family] = append(families[family], name)
		}
	}

	for _, family := range slices.Sorted(maps.Keys(families)) {
		var assignments, inFile []string
		for _, name := range families[family] {
			t := c.entries[settingsPrefix+name]
			assignments = append(assignments, name+"="+t.value)
			if t.source == c.properties.source(name) {
				inFile = append(inFile, name)
			}
		}

		_, err := parseSettings(assignments)
		if err == nil || len(inFile) == 0 {
			continue
		}

		for _, name := range inFile {
			delete(c.entries, settingsPrefix+name)
		}
		c.warnings = append(c.warnings, Warning{"ignoring invalid settings of share groups",
			[]any{"file", c.properties.file, "settings", joinNames(inFile), "reason", err.Error()}})
	}
}
