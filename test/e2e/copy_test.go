package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestCopyKeepsSettingsPartitionsAndRecords(t *testing.T) {
	b := sharedBroker(t)
	// The default batch size is too large for the first limit, and too small for the second.
	for limit, valueBytes := range map[int]int{2000: 1500, 3 << 20: 2 << 20} {
		from, to := freshName(), freshName()
		mustRun(t, b, "", "topic", "create", from, "-p", "3", "--config", "retention.ms=-1", "--config", fmt.Sprint("max.message.bytes=", limit))
		for partition := range 3 {
			input := strings.Repeat(`{"key":"same","payload":"old","ts":1000}`+"\n", 200)
			if partition == 2 {
				input += fmt.Sprintf(`{"payload":%q}`, strings.Repeat("x", valueBytes))
			}
			mustRun(t, b, input, "produce", from, "--json", "-p", fmt.Sprint(partition))
		}
		recipe := fmt.Sprintf("oncemq topic create %[2]s --like %[1]s && oncemq consume %[1]s -e --json | oncemq produce %[2]s --json --keep-partitions", from, to)
		if out, err := shell(t, b, recipe).CombinedOutput(); err != nil || strings.Contains(string(out), "warning") {
			t.Fatalf("%s: %v\n%s", recipe, err, out)
		}
		contents := func(topic string) []string {
			settings, _, _ := strings.Cut(mustRun(t, b, "", "topic", "describe", topic), "PARTITION")
			text := settings + mustRun(t, b, "", "consume", topic, "-e", "-f", `%p %o %T %k %S\n`)
			return slices.Sorted(strings.Lines(strings.TrimPrefix(text, topic)))
		}
		if got, want := contents(to), contents(from); !slices.Equal(got, want) || !slices.Contains(got, "retention.ms=-1\n") {
			t.Errorf("copy:\n%v\noriginal:\n%v", got, want)
		}
	}
}

func TestCopyFlags(t *testing.T) {
	b := sharedBroker(t)
	from, to := freshName(), freshName()
	mustRun(t, b, "", "topic", "create", from, "-p", "3", "--config", "retention.ms=-1", "--config", "retention.bytes=5000000")
	mustRun(t, b, "", "topic", "create", to, "--like", from, "-p", "2", "--config", "retention.ms=1000")
	out := mustRun(t, b, "", "topic", "describe", to)
	if !strings.Contains(out, "2 partitions") || !strings.Contains(out, "retention.bytes=5000000\nretention.ms=1000\n") {
		t.Errorf("--like with overrides created\n%s", out)
	}
	for _, c := range []struct {
		stdin, args string
		code        int
		text        string
	}{
		{"", "topic create other --like missing", exitFailure, "topic missing does not exist"},
		{"", "topic create other --like=", exitUsage, "name is required"},
		{"", "produce TOPIC --keep-partitions", exitUsage, "requires --json"},
		{"", "produce TOPIC --json --keep-partitions -p 0", exitUsage, "do not go together"},
		{`{"payload":"a"}`, "produce TOPIC --json --keep-partitions", exitFailure, "line 1: partition is missing"},
		{`{"payload":"a","partition":-1}`, "produce TOPIC --json --keep-partitions", exitFailure, "not a partition number"},
		{`{"payload":"a","partition":2}`, "produce TOPIC --json --keep-partitions", exitFailure, "has no partition 2"},
	} {
		e := runCLI(t, b, strings.NewReader(c.stdin), strings.Fields(strings.ReplaceAll(c.args, "TOPIC", to))...)
		if e.code != c.code || !strings.Contains(e.stderr, c.text) {
			t.Errorf("%s: %+v, want exit code %d and %q", c.args, e, c.code, c.text)
		}
	}
}

func TestProduceWarnsAboutExpiredRecords(t *testing.T) {
	b := sharedBroker(t)
	topic := createTopic(t, b, 1) // with the default retention of 7 days
	aged := func(days int) string {
		return fmt.Sprintf(`{"payload":"a","ts":%d}`+"\n", time.Now().AddDate(0, 0, -days).UnixMilli())
	}
	live := aged(6) + `{"payload":"now"}` + "\n" + `{"payload":"no timestamp","ts":-1}` + "\n"
	if e := runCLI(t, b, strings.NewReader(live), "produce", topic, "--json"); e.code != 0 || strings.Contains(e.stderr, "warning") {
		t.Errorf("live records: %+v", e)
	}
	e := runCLI(t, b, strings.NewReader(live+aged(8)+aged(30)), "produce", topic, "--json")
	if e.code != 0 || !strings.Contains(e.stderr, "line 4 is older than retention.ms=604800000") || !strings.Contains(e.stderr, "2 records had already expired") {
		t.Errorf("expired records: %+v", e)
	}
}
