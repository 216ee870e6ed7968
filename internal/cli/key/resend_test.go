package key

import (
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/oncemqtest"
	"github.com/oncemq/oncemq/producer"
)

func TestResolveAConflict(t *testing.T) {
	cluster := oncemqtest.Start(t)
	cluster.CreateTopicWithConfigs("t", 1, map[string]string{"dedup.by": "header", "dedup.conflict": "dead-letter"})
	cluster.CreateTopicWithConfigs("dropping", 1, map[string]string{"dedup.by": "header", "dedup.conflict": "drop"})

	// The conflict is in the batch of its original, so the resend has to read and compare that.
	var records []*kgo.Record
	for _, r := range [][3]string{{"t", "a", "40"}, {"t", "b", "50"}, {"t", "a", "99"}, {"dropping", "a", "40"}} {
		headers := []kgo.RecordHeader{{Key: "idempotency-key", Value: []byte(r[1])}}
		records = append(records, &kgo.Record{Topic: r[0], Headers: headers, Value: []byte(r[2])})
	}
	kafkatest.ProduceTogether(t, cluster.Addrs()[0], records...)

	runSteps(t, cluster, []step{
		{"get t a", ` yes\n$`, false},
		{"get t b", ` no\n$`, false},
		{"get t a --json", `"has_conflicts":true`, false},
		{"get dropping a", `with dedup.conflict=drop(?s).* unknown\n$`, false},
		{"conflicts t --key a", `Z +0 +a +0 +- +acknowledged +- +99\n`, false},
		{"conflicts t --key b", `no conflicts`, false},
		{"resend t 1", `no conflict at this position`, true},
		{"resend t 0 --new-key=", `must not be blank`, true},
		{"resend t 0 --new-key b", `choose another new key`, true},
		{"resend t 0", `^stored at t/0 @ 3 with idempotency key resent-\w+\n$`, false},
		{"resend t 0", `^already stored at t/0 @ 3 `, false},
		{"resend t 1 --json", `"offset":4,"duplicate":false`, false}, // the conflict of the step with the key b
	})
}

func TestResendOfARejectedConflictNeedsForce(t *testing.T) {
	cluster := oncemqtest.Start(t)
	cluster.CreateTopicWithConfigs("t", 1, map[string]string{"dedup.by": "header"})
	p, err := producer.New(map[string]string{"bootstrap.servers": cluster.BootstrapServers()})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()

	for _, r := range []struct {
		value string
		want  error
	}{{"40", nil}, {"99", producer.ErrConflict}} {
		if _, err := p.Send(t.Context(), producer.Record{Topic: "t", IdempotencyKey: "a", Value: []byte(r.value)}); !errors.Is(err, r.want) {
			t.Fatalf("send %s: error = %v, want %v", r.value, err, r.want)
		}
	}

	runSteps(t, cluster, []step{
		{"get t a", ` yes\n$`, false},
		{"conflicts t", `^.*\n.*Z +0 +a +0 +0:0 +rejected +- +99\n$`, false},
		{"conflicts t --json", `"rejected":true`, false},
		{"resend t 0", `was rejected, so its sender may have sent it again .* add --force`, true},
		{"resend t 0 --force", `^stored at t/0 @ 1 `, false},
		{"resend t 0 --force", `^already stored at t/0 @ 1 `, false},
	})
}

// step is a command line, and a pattern for its output.
type step struct {
	args, want string
	fails      bool
}

func runSteps(t *testing.T, cluster *oncemqtest.Cluster, steps []step) {
	t.Helper()
	for _, step := range steps {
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
