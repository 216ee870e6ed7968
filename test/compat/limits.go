package compat

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
)

var (
	// settingRow matches "| `NAME` | DEFAULT | ALLOWED |", where ALLOWED is like "1 to 100".
	settingRow   = regexp.MustCompile("(?m)^\\| `([a-z0-9.]+)` \\|[^|]*\\| ((?:-?\\d+|true|false|, | to )+)(?:, except 0)? \\|")
	settingValue = regexp.MustCompile(`-?\d+|true|false`)
)

// SettingLimits returns NAME=VALUE for the lowest and highest value of each setting, from the
// settings reference in a release's docs directory.
func SettingLimits(docs string) ([]string, error) {
	page := filepath.Join(docs, "reference", "settings.md")
	text, err := os.ReadFile(page)
	if err != nil {
		return nil, err
	}
	var limits []string
	for _, row := range settingRow.FindAllStringSubmatch(string(text), -1) {
		for _, value := range settingValue.FindAllString(row[2], -1) {
			limits = append(limits, row[1]+"="+value)
		}
	}
	if len(limits) == 0 {
		return nil, fmt.Errorf("no settings table in %s", page)
	}
	return limits, nil
}
