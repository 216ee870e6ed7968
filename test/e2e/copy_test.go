//go:build integration

package e2e

import (
	"strings"
	"testing"
)

func TestCopyFlags(t *testing.T) {
	t.Parallel()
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
		{"", "produce TOPIC --json --keep-partitions -p 0", exitUsage, "are mutually exclusive"},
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
