//go:build integration

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

func groupExecArgs(command string, flags ...string) []string {
	return append([]string{"consume", "t", "--group", "g", "--exec", command}, flags...)
}

// runInOrder is work for the consumer group g.
func (q execQueue) runInOrder(command string, flags []string, code int, stdout, logged string) {
	q.Helper()
	got := runCLI(q.T, q.broker, nil, groupExecArgs(command, flags...)...)
	if got.code != code || got.stdout != stdout || !strings.Contains(got.stderr, logged) {
		q.Fatalf("--exec %q: exit code %d, stdout %q; want %d, %q and %q on stderr\n%s", command, got.code, got.stdout, code, stdout, logged, got.stderr)
	}
}

func (q execQueue) sendValues(values ...string) {
	q.Helper()
	var records []*kgo.Record
	for _, value := range values {
		headers := []kgo.RecordHeader{{Key: "idempotency-key", Value: []byte("key-" + value)}}
		records = append(records, &kgo.Record{Value: []byte(value), Headers: headers})
	}
	q.send(records...)
}

const printValue = `v=$(cat); echo $v`

func TestGroupExecCommitsOnlyWhatTheCommandHasProcessed(t *testing.T) {
	q := newExecQueue(t, "--idempotency-keys")
	q.sendValues("a", "b", "c", "d", "e", "f")
	toEnd := []string{"-e"}

	q.runInOrder("if then", toEnd, exitFailure, "", "cannot parse the command")
	q.runInOrder(printValue+`; [ $v != c ]`, toEnd, exitFailure, "a\nb\nc\n",
		"t/0 @ 2 is not committed, so group g resumes there: the command has ended with exit status 1")
	q.runInOrder(filepath.Join(t.TempDir(), "missing"), nil, exitFailure, "", "t/0 @ 2 is not committed")
	q.runInOrder(`echo "$ONCEMQ_IDEMPOTENCY_KEY $ONCEMQ_TOPIC/$ONCEMQ_PARTITION@$ONCEMQ_OFFSET ${ONCEMQ_DELIVERY_COUNT-unset}"`,
		[]string{"-c", "1"}, 0, "key-c t/0@2 unset\n", "")

	// The manual's way past a record, and a filter.
	mustRun(t, q.broker, "", "group", "reset", "g", "--topic", "t:0", "--shift", "1", "--execute")
	q.runInOrder(printValue, []string{"-e", "--header", "idempotency-key=key-f"}, 0, "f\n", "")
	q.runInOrder(printValue, toEnd, 0, "", "")
}

func TestGroupExecHasCommittedEachRecordBeforeTheNext(t *testing.T) {
	q := newExecQueue(t)
	q.sendValues("a", "b", "c", "d")
	q.runInOrder(printValue+`; [ $v != c ] || kill -9 $PPID`, nil, -1, "a\nb\nc\n", "")

	if got := mustRun(t, q.broker, "", "group", "describe", "g", "--json"); !strings.Contains(got, `"committed_offset":2`) {
		t.Errorf("after the kill, the group is %s, want it at offset 2", got)
	}
}

// startBlockedInOrder is startBlocked for the consumer group g.
func (q execQueue) startBlockedInOrder() (member *command, release func()) {
	q.Helper()
	gate := filepath.Join(q.TempDir(), "gate")
	member = startCLI(q.T, q.broker, groupExecArgs(fmt.Sprintf(`echo started; until [ -e '%s' ]; do sleep 0.05; done`, gate))...)

	var line string
	if _, err := fmt.Fscanln(member.stdout, &line); err != nil {
		q.Fatal(err)
	}
	return member, func() {
		if err := os.WriteFile(gate, nil, 0o600); err != nil {
			q.Fatal(err)
		}
	}
}

func TestGroupExecAfterSignals(t *testing.T) {
	q := newExecQueue(t)
	q.sendValues("a")

	// Two signals of one kind can merge.
	member, _ := q.startBlockedInOrder()
	member.interrupt()
	if err := member.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	member.mustLog("t/0 @ 0 is not committed, so group g resumes there: the command has ended with signal: terminated")
	member.mustExit(0)

	// After one signal, the command finishes.
	member, release := q.startBlockedInOrder()
	member.interrupt()
	release()
	member.mustExit(0)
	q.sendValues("b")
	q.runInOrder(printValue, []string{"-e"}, 0, "b\n", "")
}

// A member that held a whole fetch would make the rebalance wait for all of its records.
func TestGroupExecHandsPartitionsOverBetweenRecords(t *testing.T) {
	q := newExecQueue(t, "-p", "2")
	const count = 1000
	for partition := range 2 {
		mustRun(t, q.broker, strings.Repeat("v\n", count), "produce", "t", "-p", fmt.Sprint(partition))
	}

	dir := t.TempDir()
	record := func(member string) string {
		return fmt.Sprintf(`echo %s $ONCEMQ_PARTITION $ONCEMQ_OFFSET >> '%s/runs'; echo ran; sleep 0.2`, member, dir)
	}
	var members []*command
	for _, name := range []string{"first", "second"} {
		member := startCLI(t, q.broker, groupExecArgs(record(name))...)
		var line string
		if _, err := fmt.Fscanln(member.stdout, &line); err != nil {
			t.Fatal(err)
		}
		members = append(members, member)
	}
	for _, member := range members {
		member.interrupt()
		member.mustExit(0)
	}

	runs := ostest.Read(t, dir+"/runs")
	var next [2]int
	for line := range strings.Lines(string(runs)) {
		var member string
		var partition, offset int
		if _, err := fmt.Sscan(line, &member, &partition, &offset); err != nil || offset != next[partition] {
			t.Fatalf("run %q (%v) repeats or skips a record:\n%s", line, err, runs)
		}
		next[partition]++
	}
	if next[0]+next[1] >= count {
		t.Errorf("the second member has started only after %v records", next)
	}
}
