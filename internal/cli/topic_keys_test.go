package cli

import (
	"strings"
	"testing"
)

func TestAlterWarnsOfChangesThatLetDuplicatesIn(t *testing.T) {
	type configs = map[string]string
	const forgets, off = "forget its idempotency keys", "dedup.window.ms has no effect"
	byHeader, byKey, window := configs{"dedup.by": "header"}, configs{"dedup.by": "key"}, configs{"dedup.window.ms": "60000"}
	for _, c := range []struct {
		before, set configs
		reset       []string
		want        string
	}{
		{before: byKey, set: byHeader, want: forgets},
		{before: byHeader, set: configs{"dedup.header": "op"}, want: forgets},
		{before: byHeader, reset: []string{"dedup.by"}, want: forgets},
		{before: configs{}, set: window, want: off},
		{before: configs{}, set: byHeader},
		{before: byHeader, set: byHeader},
		{before: byHeader, set: window},
		{before: byKey, set: configs{"dedup.header": "op"}},
	} {
		var out strings.Builder
		AlterTopicOptions{Topic: "t", Set: c.set, Reset: c.reset}.warnAboutKeys(&reporter{w: &out}, c.before)
		if got := out.String(); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%+v: warnings = %q", c, got)
		}
	}
}
