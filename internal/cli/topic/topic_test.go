package topic

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

func TestAlterWarnsOfChangesThatLetDuplicatesIn(t *testing.T) {
	type configs = map[string]string
	const forgets, off = "forget its idempotency keys", "dedup.window.ms has no effect"
	byHeader, byKey, window := configs{"dedup.by": "header"}, configs{"dedup.by": "key"}, configs{"dedup.window.ms": "60000"}
	perPartition := configs{"dedup.by": "key", "dedup.scope": "partition"}
	safe, scope := settings.RecommendedKeys(), configs{"dedup.scope": "topic"}
	for _, c := range []struct {
		before, set configs
		reset       []string
		growTo      int
		want        string
	}{
		{before: byKey, set: byHeader, want: forgets},
		{before: byHeader, set: configs{"dedup.header": "op"}, want: forgets},
		{before: byHeader, reset: []string{"dedup.by"}, want: forgets},
		{before: configs{}, set: window, want: off},
		{before: configs{}, set: scope, want: "dedup.scope has no effect"},
		{before: perPartition, growTo: 2, want: "stored again; --config dedup.scope=topic prevents that"},
		{before: configs{"dedup.by": "content"}, growTo: 2, want: "stored again\n"},
		{before: perPartition, set: scope, want: "no new idempotency key while"},
		{before: safe, set: configs{"dedup.scope": "partition"}, want: "stores a resend again"},
		{before: safe, growTo: 33, want: "all 33 partitions"},
		{before: configs{}, set: safe, want: "will reject records without an idempotency key"},
		{before: perPartition, set: scope, want: "a key above 1024 bytes"},
		{before: configs{"dedup.header": "op"}, set: safe, want: "keeps dedup.header=op"},
		{before: configs{}, set: byHeader, want: "does not learn the idempotency keys"},
		{before: configs{"dedup.by": "header", "dedup.header": "op"}, set: configs{"dedup.by": "header", "dedup.header": "op"}},
		{before: safe, growTo: 32},
		{before: configs{}, growTo: 33},
		{before: byHeader, set: byHeader},
		{before: byHeader, set: window},
		{before: byKey, set: configs{"dedup.header": "op"}},
	} {
		var out strings.Builder
		after := settings.TopicKeys(alterOptions{set: c.set, reset: c.reset}.applyTo(c.before))
		keyChange{"t", c.set, settings.TopicKeys(c.before), after, c.growTo, true, c.growTo > 0, false}.warn(cmdutil.Env{Err: &out}.Reporter())
		if got := out.String(); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%+v: warnings = %q", c, got)
		}
	}
}

func TestDescribeSuggestsTopicScopeOnlyWhereItIsAllowed(t *testing.T) {
	for topic, want := range map[string]bool{"payments": true, adminclient.ConflictsTopic: false} {
		var out strings.Builder
		err := printDescribedTopics(&out, []adminclient.Topic{{Topic: topic, Configs: map[string]string{"dedup.by": "header"}, KeyScope: "partition"}}, false)
		if err != nil || strings.Contains(out.String(), "dedup.scope=topic") != want {
			t.Errorf("%s: output %q, error %v", topic, &out, err)
		}
	}
}

func TestPauseBeforeGrowingNeedsTerminal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for terminal, want := range map[bool]time.Duration{true: 10 * time.Second, false: 0} {
			began := time.Now()
			err := pauseBefore(t.Context(), cmdutil.Env{Err: io.Discard, ErrTerminal: terminal}.Reporter(), "adding the partitions")
			if got := time.Since(began); err != nil || got != want {
				t.Errorf("terminal %t: waited %v with error %v, want %v", terminal, got, err, want)
			}
		}
	})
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
		if got := humanize.IDs(adminclient.InSync(kadm.PartitionDetail{Leader: leader, ISR: []int32{1, 2, 3}, OfflineReplicas: []int32{2}})); got != want {
			t.Errorf("leader %d: ISR = %q, want %q", leader, got, want)
		}
	}
}
