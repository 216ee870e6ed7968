package topic

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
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
		alterOptions{topic: "t", set: c.set, reset: c.reset}.warnAboutKeys(cmdutil.Env{Err: &out}.Reporter(), c.before)
		if got := out.String(); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%+v: warnings = %q", c, got)
		}
	}
}

func TestReplicationFactorTwoIsWarnedAbout(t *testing.T) {
	for factor := 1; factor <= 3; factor++ {
		var output strings.Builder
		if warnAboutReplication(cmdutil.Env{Err: &output}.Reporter(), factor, "1"); (output.Len() > 0) != (factor == 2) {
			t.Errorf("replication factor %d: stderr = %q", factor, &output)
		}
	}
}

func TestDeadNodesAreNotInSync(t *testing.T) {
	for leader, want := range map[int32]string{1: "1,3", -1: ""} {
		if got := cmdutil.FormatNodes(adminclient.InSync(kadm.PartitionDetail{Leader: leader, ISR: []int32{1, 2, 3}, OfflineReplicas: []int32{2}})); got != want {
			t.Errorf("leader %d: ISR = %q, want %q", leader, got, want)
		}
	}
}
