package command

import (
	"encoding/json"
	"maps"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
)

func TestVersionComesFromLinkerThenModule(t *testing.T) {
	module := func(version string) *debug.BuildInfo {
		return &debug.BuildInfo{Main: debug.Module{Version: version}}
	}
	for _, c := range []struct {
		name, linked string
		info         *debug.BuildInfo
		want         string
	}{
		{"go install @v0.2.1", "", module("v0.2.1"), "v0.2.1"},
		{"release build", "v0.3.0", module("(devel)"), "v0.3.0"},
		{"release build with a module version", "v0.3.0", module("v0.2.1"), "v0.3.0"},
		{"go run", "", module("(devel)"), "dev"},
		{"no module version", "", module(""), "dev"},
		{"no build info", "", nil, "dev"},
	} {
		if got := chooseVersion(c.linked, c.info); got != c.want {
			t.Errorf("%s: version = %q, want %q", c.name, got, c.want)
		}
	}
}

func TestVersionJSONKeepsItsFields(t *testing.T) {
	var out strings.Builder
	cmd := versionCommand()
	cmd.SetOut(&out)
	cmd.SetArgs([]string{"--json"})
	if err := cmd.Execute(); err != nil {
		t.Fatal(err)
	}
	var fields map[string]string
	if err := json.Unmarshal([]byte(out.String()), &fields); err != nil {
		t.Fatal(err)
	}
	want := []string{"arch", "go", "os", "revision", "version"}
	if got := slices.Sorted(maps.Keys(fields)); !slices.Equal(got, want) {
		t.Errorf("fields = %q, want %q", got, want)
	}
	if fields["version"] != buildVersion() {
		t.Errorf("version = %q, want %q", fields["version"], buildVersion())
	}
}
