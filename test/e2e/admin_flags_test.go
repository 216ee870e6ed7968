//go:build integration

package e2e

import (
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// --topic and --group stand for the argument of every admin command, and completion omits a group
// whose name is not printable.
func TestTopicAndGroupFlagsReplaceArguments(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	for _, c := range []struct{ line, want string }{
		{"topic create --topic a --partitions 2 --replication-factor 1", "created topic a with 2 partitions"},
		{"topic create -t b", "created topic b"},
		{"topic alter --topic a --partitions 3", "altered topic a"},
		{"topic describe --topic b", "b: 1 partition"},
		{"topic trim --topic a --before end", "a/2 begins at offset 0"},
		{"producers --topic a", "PRODUCER ID"},
		{"group reset --group g,h --topic a --to end --execute", "NEW"},
		{"group reset --group x\x1b[2J --topic a --to end --execute", "NEW"},
		{"group describe --group g,h", "g,h: Empty"},
		{"group list", `"x\x1b[2J"  Empty`},
	} {
		if out := mustRun(t, b, "", strings.Fields(c.line)...); !strings.Contains(out, c.want) {
			t.Errorf("%q printed %q, want %q", c.line, out, c.want)
		}
	}
	if _, out := runToEnd(t, "__complete", "group", "describe", "-b", b.Addr(), "--group", ""); !strings.HasPrefix(out, "g,h\n:") {
		t.Errorf("completions = %q, want only g,h", out)
	}
	if code, out := runToEnd(t, "topic", "trim", "a", "--topic", "b", "--before", "end", "-b", b.Addr()); code != exitUsage {
		t.Errorf("two topics for one: exit code %d: %s", code, out)
	}
	want := "deleted group g,h\ndeleted topic a\ndeleted topic b\n"
	if out := mustRun(t, b, "", "group", "delete", "-G", "g,h") + mustRun(t, b, "", "topic", "delete", "--topic", "a", "--topic", "b"); out != want {
		t.Errorf("deletions printed %q, want %q", out, want)
	}
}
