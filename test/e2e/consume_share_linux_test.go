//go:build integration

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// A share group keeps the records that the reader of a pipe did not take in full.
func TestWorkerAcceptsOnlyWhatThePipeReaderTook(t *testing.T) {
	t.Parallel()
	const total = 3000
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	topic := createTopic(t, b, 1)
	mustRun(t, b, numbered("", 0, total), "produce", topic)

	start := func(group string) {
		mustRun(t, b, "", "group", "reset", group, "--share", "--topic", topic, "--to", "beginning", "--execute")
		mustRun(t, b, "", "group", "alter", group, "--config", "share.retry.backoff.ms=0") // keeps returned records in order
	}
	// checkRest returns how many records the group delivers for the second time.
	checkRest := func(group string, taken int) (again int) {
		rest := mustRun(t, b, "", "consume", topic, "--share-group", group, "-e", "-f", `%s %D\n`)
		if got := strings.NewReplacer(" 1\n", "\n", " 2\n", "\n").Replace(rest); got != numbered("", taken, total) {
			t.Errorf("group %s has %d records left, from %.20q; want those from %d", group, strings.Count(rest, "\n"), rest, taken)
		}
		return strings.Count(rest, " 2\n")
	}

	for i, c := range []struct {
		pipeline              string
		taken, code, againMax int
	}{
		{"| false", 0, exitFailure, 1},
		{"| head -c 3", 1, exitFailure, 1},
		{"-c 5 | head -5", 5, 0, 0},
		{"-e | for i in {1..500}; do read; done", 500, exitFailure, 500},
		{"-c 2000 | while read; do :; done", 2000, 0, 0},
		{">/dev/full", 0, exitFailure, 1},
	} {
		group := fmt.Sprint("g", i)
		start(group)
		cmd := shell(t, b, fmt.Sprintf("oncemq consume %s --share-group %s %s; exit ${PIPESTATUS[0]}", topic, group, c.pipeline))
		out, _ := cmd.CombinedOutput()
		if code, again := cmd.ProcessState.ExitCode(), checkRest(group, c.taken); code != c.code || again > c.againMax {
			t.Errorf("%s: exit code %d, %d attempts used up; want %d, at most %d\n%s", c.pipeline, code, again, c.code, c.againMax, out)
		}
	}

	// A signal returns the record that a stalled reader has left in the pipe.
	start("stalled")
	worker := startCLI(t, b, "consume", topic, "--share-group", "stalled")
	eventually(t, func() (bool, string) {
		out := runCLI(t, b, nil, "group", "describe", "stalled", "--json").stdout
		return strings.Contains(out, `"locked":1,`), out
	})
	worker.interrupt()
	worker.mustLog("left 1 record unaccepted; this uses a delivery attempt")
	worker.mustExit(0)
	if again := checkRest("stalled", 0); again != 1 {
		t.Errorf("the stalled worker has used up %d attempts, want 1", again)
	}

	// The delivery count does not keep a line from being produced again.
	start("copy")
	mustRun(t, b, mustRun(t, b, "", "consume", topic, "--share-group", "copy", "-c", "1", "--json"), "produce", topic, "--json")
}
