package key

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/oncemqtest"
)

func TestResolveAConflict(t *testing.T) {
	cluster := oncemqtest.Start(t)
	cluster.CreateTopicWithConfigs("t", 1, map[string]string{"dedup.by": "header", "dedup.conflict": "dead-letter"})
	cluster.CreateTopicWithConfigs("dropping", 1, map[string]string{"dedup.by": "header"})

	// The conflict is in the batch of its original, so the resend has to read and compare that.
	var records []*kgo.Record
	for _, r := range [][3]string{{"t", "a", "40"}, {"t", "b", "50"}, {"t", "a", "99"}, {"dropping", "a", "40"}} {
		headers := []kgo.RecordHeader{{Key: "idempotency-key", Value: []byte(r[1])}}
		records = append(records, &kgo.Record{Topic: r[0], Headers: headers, Value: []byte(r[2])})
	}
	kafkatest.ProduceTogether(t, cluster.Addrs()[0], records...)

	for _, step := range []struct {
		args, want string
		fails      bool
	}{
		{"get t a", ` yes\n$`, false},
		{"get t b", ` no\n$`, false},
		{"get t a --json", `"has_conflicts":true`, false},
		{"get dropping a", `without dedup.conflict=dead-letter(?s).* unknown\n$`, false},
		{"conflicts t --key a", `Z +0 +a +0 +- +- +99\n`, false},
		{"conflicts t --key b", `no conflicts`, false},
		{"resend t 1", `no conflict at this position`, true},
		{"resend t 0 --new-key=", `must not be blank`, true},
		{"resend t 0 --new-key b", `choose another new key`, true},
		{"resend t 0", `^stored at t/0 @ 3 with idempotency key resent-\w+\n$`, false},
		{"resend t 0", `^already stored at t/0 @ 3 `, false},
		{"resend t 1 --json", `"offset":4,"duplicate":false`, false}, // the conflict of the step with the key b
	} {
		var out strings.Builder
		cmd := Command()
		cmd.SetOut(&out)
		cmd.SetErr(&out)
		cmd.SilenceUsage = true
		cmd.SetArgs(append(strings.Fields(step.args), "-b", cluster.BootstrapServers()))
		err := cmd.ExecuteContext(cmdutil.WithEnv(t.Context(), cmdutil.Env{Out: &out, Err: &out, Now: time.Now}))
		if (err != nil) != step.fails || !regexp.MustCompile(step.want).MatchString(out.String()) {
			t.Errorf("%s: error %v and output %q, want %q", step.args, err, &out, step.want)
		}
	}
}
