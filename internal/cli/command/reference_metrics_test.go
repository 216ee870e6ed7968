package command

import (
	"regexp"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

// checkDefaultMetrics checks that a broker without optional features exports exactly the metrics of
// the reference that need none.
func checkDefaultMetrics(t *testing.T, scrape string) {
	t.Helper()
	page := ostest.Read(t, referenceDir+"metrics.md")
	names := func(before, text string) (all []string) {
		for _, m := range regexp.MustCompile("(?m)^"+before+`((?:oncemq|kafka)_\w+)`).FindAllStringSubmatch(text, -1) {
			all = append(all, m[1])
		}
		return all
	}
	optional := regexp.MustCompile(`^oncemq_(mirror_|outbox_|tls_|cluster_secret_|audit_|dedup_keys$|dedup_records_|dedup_effective_window_|` +
		`share_group_(lag|locked_|held_|blocked_|stopped|delayed_|oldest_|open_|waiting_|records_))`)
	want := slices.DeleteFunc(names("[|] `", string(page)), optional.MatchString)
	if got := names("# HELP ", scrape); !slices.Equal(got, want) {
		t.Errorf("metrics without optional features = %v, want %v", got, want)
	}
}
