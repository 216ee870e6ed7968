//go:build integration

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// The next run of a group starts at the first record that the reader of a pipe did not take in
// full.
func TestGroupCommitsOnlyWhatThePipeReaderTook(t *testing.T) {
	t.Parallel()
	const total = 30_000 // more than a pipe holds
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	topic := createTopic(t, b, 1)
	mustRun(t, b, numbered("", 0, total), "produce", topic)
	for i, c := range []struct {
		pipeline    string
		taken, code int
	}{
		{"-e | false", 0, exitFailure},
		{"-c 3 | true", 0, exitFailure},
		{"-e | head -1", 1, exitFailure},
		{"-c 50 | head -10", 10, exitFailure},
		{"| head -5", 5, exitFailure},
		{"-c 5 | head -5", 5, 0},
		{"-e | head -c 3", 1, exitFailure},
		{"-e | for i in {1..500}; do read; done", 500, exitFailure},
		{"-c 600 | for i in {1..500}; do read; done", 500, exitFailure},
		{"-c 5000 | while read; do :; done", 5000, 0},
		{"-c 3 >/dev/full", 0, exitFailure},
	} {
		group := fmt.Sprint("g", i)
		cmd := shell(t, b, fmt.Sprintf("oncemq consume %s -G %s %s; exit ${PIPESTATUS[0]}", topic, group, c.pipeline))
		out, _ := cmd.CombinedOutput()
		next := strings.TrimSpace(mustRun(t, b, "", "consume", topic, "-G", group, "-o", "end", "-e", "-c", "1"))
		if code := cmd.ProcessState.ExitCode(); code != c.code || next != fmt.Sprint(c.taken) {
			t.Errorf("%s: exit code %d, next record %q; want %d, %d\n%s", c.pipeline, code, next, c.code, c.taken, out)
		}
	}

	// A consumer that has nothing to write also notices that its reader is gone.
	idle := shell(t, b, fmt.Sprintf("oncemq consume %s -G idle -o -1 | head -1", topic))
	if out, _ := idle.CombinedOutput(); idle.ProcessState.ExitCode() != exitFailure || !strings.Contains(string(out), "closed the pipe") {
		t.Errorf("idle consumer: exit code %d\n%s", idle.ProcessState.ExitCode(), out)
	}
	awaitCommit(t, b, "idle", total)
}
