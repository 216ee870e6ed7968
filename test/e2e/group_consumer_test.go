//go:build integration

package e2e

import (
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// The group commands work on a group of the consumer protocol.
func TestGroupCommandsWithTheConsumerProtocol(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	topic := createTopic(t, b, 1)
	mustRun(t, b, "0\n1\n", "produce", topic)
	member := kafkatest.NewFranz(t, kgo.SeedBrokers(b.Addr()), kgo.ConsumerGroup("g"), kgo.ConsumeTopics(topic), kgo.ServerSideBalancer())
	if err := member.CommitRecords(t.Context(), member.PollRecords(t.Context(), 1).Records()...); err != nil {
		t.Fatal(err)
	}
	want := func(args, pattern string, code int) {
		t.Helper()
		e := runCLI(t, b, nil, strings.Fields(args)...)
		if e.code != code || !regexp.MustCompile(pattern).MatchString(e.stdout+e.stderr) {
			t.Errorf("%s: code %d, output %q; want %d and a match of %s", args, e.code, e.stdout+e.stderr, code, pattern)
		}
	}
	want("group list --state stable", `\ng +Stable +consumer +1 +consumer +0s\n`, 0)
	want("group describe g", `^g: Stable, 1 member, protocol consumer/uniform, type consumer, epoch \d+, .*lag 1\n.*\n`+topic+` +0 +1 +2 +1 +kgo `, 0)
	want("group describe g --json", `"type":"consumer","group_epoch":\d+,.*"type":"consumer","member_epoch":\d+`, 0)
	want("group reset g --all-topics --to end --execute", "stop them first", exitFailure)
	want("group delete g", "stop them first", exitFailure)
	if err := member.LeaveGroupContext(t.Context()); err != nil {
		t.Fatal(err)
	}
	want("group reset g --all-topics --to beginning --execute", topic+` +0 +\d +0\n`, 0)
	want("consume "+topic+" -G g -e", "^0\n1\n$", 0)
	want("group delete g", "deleted group g", 0)
}
