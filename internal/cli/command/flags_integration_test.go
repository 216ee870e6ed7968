//go:build integration

package command

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

// Each flag keeps both values or names the one that it drops, also when the first is given by
// another name.
func TestNoRepeatedFlagIsDroppedSilently(t *testing.T) {
	checked := 0
	for _, cmd := range commandTree(rootCommand(nil)) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			name := strings.TrimPrefix(f.Usage, "same as --")
			if f.Value.Type() != "alias" {
				name = f.Name
			}
			first, second := "41", "42"
			switch f.Value.Type() {
			case "bool":
				first, second = "false", "true"
			case "duration":
				first, second = "41s", "42s"
			}
			checked++
			path := strings.Fields(cmd.CommandPath())[1:]
			ran, stderr, code := parseOnly(t, slices.Concat(path, []string{"--" + f.Name + "=" + first, "--" + name + "=" + second})...)
			if code != 0 {
				t.Fatalf("%v --%s: exit code %d: %s", path, f.Name, code, stderr)
			}
			value, want := ran.Flag(name).Value.String(), fmt.Sprintf("--%s is given more than once: ignoring %q and using %q", name, first, second)
			if strings.HasSuffix(name, "password-file") { // a name of no file may be the password
				want = "--" + name + " is given more than once: using the last value"
			}
			if kept := strings.Contains(value, first); !strings.Contains(value, second) || kept == strings.Contains(stderr, want) {
				t.Errorf("%v --%s: value %q, stderr %q; want both values or a warning", path, f.Name, value, stderr)
			}
		})
	}
	if checked < 50 {
		t.Errorf("found only %d flags", checked)
	}
	if _, stderr, code := parseOnly(t, "topic", "create", "-p", "3", "--partitions=03", "-J", "--json"); stderr != "" || code != 0 {
		t.Errorf("equal values: exit code %d, stderr %q, want no warning", code, stderr)
	}
}
