//go:build integration

package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// numbered returns one line for each number in [from, to).
func numbered(prefix string, from, to int) string {
	var lines strings.Builder
	for i := from; i < to; i++ {
		fmt.Fprintf(&lines, "%s%d\n", prefix, i)
	}
	return lines.String()
}

// awaitCommit waits until a consumer group has committed offset in some partition.
func awaitCommit(t *testing.T, b *brokerproc.Broker, group string, offset int) {
	t.Helper()
	eventually(t, func() (bool, string) {
		out := runCLI(t, b, nil, "group", "describe", group, "--json").stdout
		return strings.Contains(out, fmt.Sprintf(`"committed_offset":%d,`, offset)), out
	})
}

// For any --offset, the second run of a consumer group reads the records produced since the first.
func TestGroupCommitsItsStartingOffsets(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	for _, c := range []struct{ first, second, want string }{
		{"-o end -e", "-o end", "a3 a4 b0 b1"},
		{"-o -1 -e", "-o -1", "a3 a4 b0 b1"},
		{"-o s@2999-01-01 -e", "-o s@2999-01-01", "a3 a4 b0 b1"},
		{"-o beginning -c 1", "-o end", "a1 a2 a3 a4 b0 b1"},
		{"-o 4 -e", "-o 4", "a4 b0 b1"}, // an offset that does not exist yet stays uncommitted, unless the partition is empty
	} {
		topic := createTopic(t, b, 2)
		consume := func(flags string) []string {
			return strings.Fields(mustRun(t, b, "", append([]string{"consume", topic, "-G", topic}, strings.Fields(flags)...)...))
		}
		mustRun(t, b, numbered("a", 0, 3), "produce", topic, "-p", "0")
		consume(c.first)
		mustRun(t, b, numbered("a", 3, 5), "produce", topic, "-p", "0")
		mustRun(t, b, numbered("b", 0, 2), "produce", topic, "-p", "1")
		if got := strings.Join(slices.Sorted(slices.Values(consume(c.second+" -e"))), " "); got != c.want {
			t.Errorf("%s, then %s: printed %q, want %q", c.first, c.second, got, c.want)
		}
	}

	// The commit happens before the command exits, because the command may be killed.
	topic := createTopic(t, b, 1)
	mustRun(t, b, numbered("a", 0, 3), "produce", topic)
	startCLI(t, b, "consume", topic, "-G", topic, "-o", "end")
	awaitCommit(t, b, topic, 3)
}

func TestGroupBelowTheLogStartResumesThere(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	topic := createTopic(t, b, 1)
	mustRun(t, b, numbered("", 0, 10), "produce", topic)
	mustRun(t, b, "", "consume", topic, "-G", topic, "-c", "4")
	mustRun(t, b, "", "topic", "trim", topic, "--before", "5")
	e := runCLI(t, b, nil, "consume", topic, "-G", topic, "-o", "end", "-c", "2")
	if e.code != 0 || e.stdout != numbered("", 5, 7) || !strings.Contains(e.stderr, "below the log start") {
		t.Errorf("below the log start: %+v", e)
	}
	mustRun(t, b, "", "consume", topic, "-G", topic, "-o", "e@1")
	if out := mustRun(t, b, "", "consume", topic, "-G", topic, "-e"); out != numbered("", 7, 10) {
		t.Errorf("after a run with an early end time: printed %q", out)
	}
}

// A consumer detects by the leader epoch that the log was truncated and has grown again, whether it
// was stopped or running at the time.
func TestConsumerDetectsLogTruncation(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	mustRun(t, b, "", "topic", "create", "a")
	mustRun(t, b, numbered("kept", 0, 5), "produce", "a")
	mustRun(t, b, numbered("doomed", 5, 10), "produce", "a")
	mustRun(t, b, "", "consume", "a", "-G", "read", "-e")
	mustRun(t, b, "", "consume", "a", "-G", "started", "-e", "-o", "end")
	follower := startCLI(t, b, "consume", "a", "-o", "9")
	follower.mustPrint("doomed9")
	terminate(t, b)

	logs, _ := filepath.Glob(b.Config().Data + "/groups/*/*.log")
	for _, name := range logs {
		content, err := os.ReadFile(name)
		if err == nil {
			err = os.WriteFile(name, bytes.ReplaceAll(content, []byte("doomed5"), []byte("corrupt")), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if code, out := runToEnd(t, "accept-loss", b.Config().Data, "a/0", "--confirm", "lose a/0 from 5"); code != 0 {
		t.Fatalf("accept-loss: exit code %d\n%s", code, out)
	}

	b = ownBroker(t, b.Config())
	want := numbered("new", 5, 10) // the log ends at the committed offset again
	mustRun(t, b, want, "produce", "a")
	for _, group := range []string{"read", "started"} {
		for _, want := range []string{want, ""} {
			if out := mustRun(t, b, "", "consume", "a", "-G", group, "-e"); out != want {
				t.Errorf("group %s printed %q, want %q", group, out, want)
			}
		}
	}
	for line := range strings.FieldsSeq(want) {
		follower.mustPrint(line)
	}
}
