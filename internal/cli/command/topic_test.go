package command

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cli/topic"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// result holds a command's output, error text and exit code.
type result struct {
	out, err string
	code     int
}

func (got result) check(t *testing.T, what string, want result) {
	t.Helper()
	if got.out != want.out || got.code != want.code || !strings.Contains(got.err, want.err) || want.err == "" && got.err != "" {
		t.Errorf("%s: code %d, error %q, output %q;\nwant code %d, error %q, output %q", what, got.code, got.err, got.out, want.code, want.err, want.out)
	}
}

func newResult(out *bytes.Buffer, err error) result {
	s := result{out: out.String(), code: exitCode(err)}
	if err != nil {
		s.err = err.Error()
	}
	return s
}

// runAt runs a command line against a broker. The result's output includes stderr.
func runAt(t *testing.T, addr, line string) result {
	var out bytes.Buffer
	return newResult(&out, runIn(t.Context(), cmdutil.Env{Out: &out, Err: &out, Now: time.Now, Random: func() float64 { return 0.5 }}, line, "-b", addr))
}

func TestTopicDelete(t *testing.T) {
	withBroker(t, filepath.Join(t.TempDir(), "data"), func(c *rawclient.Client, addr string) {
		for _, name := range []string{"a", "b", "c", "d"} {
			if _, err := rawtest.CreateTopic(c, name, 2); err != nil {
				t.Fatal(err)
			}
		}
		runAt(t, addr, "topic delete b a").check(t, "two", result{out: "deleted topic b\ndeleted topic a\n"})
		runAt(t, addr, "topic delete a").check(t, "already deleted", result{err: "topic a was not deleted: it does not exist", code: exitFailure})
		runAt(t, addr, "topic delete a --if-exists").check(t, "if exists", result{out: "topic a does not exist\n"})
		runAt(t, addr, "topic delete a c").check(t, "one of two",
			result{out: "deleted topic c\n", err: "topic a was not deleted: it does not exist", code: exitFailure})
		runAt(t, addr, "topic delete d c --json").check(t, "as JSON",
			result{out: `{"topic":"d","deleted":true}` + "\n" + `{"topic":"c","deleted":false,"error":"it does not exist"}` + "\n", err: "topic c", code: exitFailure})
		if s := runAt(t, addr, "topic delete __consumer_offsets"); !strings.Contains(s.out, "all their committed offsets") {
			t.Errorf("deleting __consumer_offsets: result = %+v, want a warning", s)
		}
		if _, err := rawtest.CreateTopic(c, "a", 1); err != nil {
			t.Errorf("create again: %v", err)
		}
	})
}

// At a terminal, only an explicit yes deletes the topic. Ctrl-C interrupts the prompt even if
// nothing was typed.
func TestTopicDeleteAtTerminalNeedsConfirmation(t *testing.T) {
	withBroker(t, filepath.Join(t.TempDir(), "data"), func(c *rawclient.Client, addr string) {
		if _, err := rawtest.CreateTopic(c, "a", 1); err != nil {
			t.Fatal(err)
		}
		asked := func(ctx context.Context, in io.Reader, yes bool) (result, string) {
			var out, asked bytes.Buffer
			env := cmdutil.Env{In: in, InTerminal: true, Out: &out, Err: io.Discard, Prompt: &asked, Now: time.Now}
			s := newResult(&out, runIn(ctx, env, "topic delete a -b", addr, fmt.Sprint("--yes=", yes)))
			return s, asked.String()
		}
		for _, typed := range []string{"n\n", "\n", "yess\n", ""} {
			s, question := asked(t.Context(), strings.NewReader(typed), false)
			s.check(t, typed, result{err: "not confirmed: nothing was changed", code: exitFailure})
			if !strings.HasPrefix(question, "Permanently delete a with all records? [y/N] ") {
				t.Errorf("prompt = %q", question)
			}
		}
		ctx, interrupt := context.WithCancel(t.Context())
		silent, terminal := io.Pipe()
		defer terminal.Close()
		time.AfterFunc(100*time.Millisecond, interrupt)
		s, _ := asked(ctx, silent, false)
		s.check(t, "Ctrl-C", result{err: "interrupted", code: exitInterrupted})
		s, _ = asked(t.Context(), strings.NewReader("Y\n"), false)
		s.check(t, "yes", result{out: "deleted topic a\n"})
		if _, err := rawtest.CreateTopic(c, "a", 1); err != nil {
			t.Fatal(err)
		}
		s, question := asked(t.Context(), silent, true)
		s.check(t, "--yes", result{out: "deleted topic a\n"})
		if strings.Contains(question, "?") {
			t.Errorf("prompt with --yes = %q, want none", question)
		}
	})
}

func TestTopicCreate(t *testing.T) {
	withBroker(t, filepath.Join(t.TempDir(), "data"), func(c *rawclient.Client, addr string) {
		runAt(t, addr, "topic create a --partitions 2 --replication-factor 1").check(t, "one replica", result{out: "created topic a with 2 partitions\n"})
		runAt(t, addr, "topic create b --partitions 1 --config retention.ms=604800000").
			check(t, "a setting", result{out: "created topic b with 1 partition\n"})
		runAt(t, addr, "topic create c --partitions 1 --replication-factor 3").check(t, "too many replicas", result{err: "replication factor", code: exitFailure})
		runAt(t, addr, "topic create c --partitions 1 --replication-factor 1 --config retention.m=1").
			check(t, "unknown setting", result{err: "did you mean retention.ms?", code: exitFailure})
		runAt(t, addr, "topic create c --partitions 1 --replication-factor 1 --config min.insync.replicas=0").
			check(t, "invalid value", result{err: "min.insync.replicas", code: exitFailure})
	})
}

func TestTopicTrim(t *testing.T) {
	withBroker(t, filepath.Join(t.TempDir(), "data"), func(c *rawclient.Client, addr string) {
		topic, err := rawtest.CreateTopic(c, "a", 3)
		if err != nil {
			t.Fatal(err)
		}
		for i := range batch.Sequence(5) {
			if a := produceOne(t, c, topic, producerID, i, fmt.Sprint(i)); a.Code != 0 {
				t.Fatalf("error code = %d, want 0", a.Code)
			}
		}
		runAt(t, addr, "topic trim a --before 2").check(t, "one partition has records",
			result{out: "a/0 begins at offset 2\n", err: "a/1 was not trimmed: offset 2 is past the log end\na/2 was not trimmed", code: exitFailure})
		runAt(t, addr, "topic trim a --before 1 --partition 0").check(t, "back", result{out: "a/0 begins at offset 2\n"})
		runAt(t, addr, "topic trim a --partition 3 --before 0").check(t, "no such partition", result{err: "topic a has no partition 3", code: exitFailure})
		runAt(t, addr, "topic trim a --before 6 --json --partition 0").check(t, "past the end", result{
			out: `{"topic":"a","partition":0,"begin_offset":null,"error":"offset 6 is past the log end"}` + "\n", err: "past the log end", code: exitFailure})
		runAt(t, addr, "topic trim a --before end --json").check(t, "all", result{
			out: `{"topic":"a","partition":0,"begin_offset":5}
{"topic":"a","partition":1,"begin_offset":0}
{"topic":"a","partition":2,"begin_offset":0}
`})
		if begin, end, err := c.Offsets(topic, 0); err != nil || begin != 5 || end != 5 {
			t.Errorf("offsets = %d to %d, %v, want 5 to 5", begin, end, err)
		}
		if a := produceOne(t, c, topic, producerID, 4, "4"); a.Code != 0 || a.Base != 4 {
			t.Errorf("retry of a deleted batch: code = %d, offset = %d, want 0, 4", a.Code, a.Base)
		}
	})
}

// Usage errors exit with code 2 before any request is sent.
func TestInvalidTopicArgumentsAreUsageErrors(t *testing.T) {
	for _, args := range []string{
		"delete", "delete a a", "trim a", "trim", "trim a b --before 1", "trim a --before", "trim a --before x", "trim a --before -1", "trim a -p -1 --before 1",
		"delete a -b http://x", "create a --replication-factor 0", "create a --replication-factor -1", "create a --replication-factor 32768",
		"create a --config retention.ms", "create a --config a=1 --config a=2", "create a -p 0",
	} {
		cmd := topic.Command()
		cmd.SilenceErrors, cmd.SilenceUsage = true, true
		cmd.SetArgs(strings.Fields(args))
		if err := cmd.ExecuteContext(t.Context()); exitCode(err) != exitUsage {
			t.Errorf("topic %s: %v", args, err)
		}
	}
	cmd := topic.Command()
	if err := cmdutil.AtLeastOne("topic")(cmd, []string{"a", ""}); err == nil {
		t.Error("an empty topic name was accepted")
	}
	if err := cmdutil.AtLeastOne("topic")(cmd, []string{"b", "a"}); err != nil {
		t.Error(err)
	}
}

// A min.insync.replicas above the replication factor causes a warning, whether it is set on the
// topic or the broker.
func TestUnreachableMinISRIsWarnedAbout(t *testing.T) {
	withBroker(t, t.TempDir(), func(_ *rawclient.Client, addr string) {
		var stderr bytes.Buffer
		warned := func(want bool, line string) {
			t.Helper()
			err := runIn(t.Context(), cmdutil.Env{Out: io.Discard, Err: &stderr}, line, "-b", addr)
			if err != nil || strings.Contains(stderr.String(), "exceeds the replication factor 1") != want {
				t.Errorf("error = %v, stderr = %q", err, &stderr)
			}
			stderr.Reset()
		}
		warned(true, "topic create a -p 1")
		warned(true, "topic alter a --config min.insync.replicas=3")
		warned(false, "topic alter a --config min.insync.replicas=1")
		warned(true, "topic alter a --delete-config min.insync.replicas")
	}, "min.insync.replicas=2")
}
