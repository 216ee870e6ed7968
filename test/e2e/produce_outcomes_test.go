//go:build integration

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// marksOf returns what `produce -v` has printed after each offset.
func marksOf(stdout string) (marks []string) {
	for line := range strings.Lines(stdout) {
		marks = append(marks, strings.Join(strings.Fields(line)[3:], " "))
	}
	return marks
}

// The outcome of a line does not depend on which other lines share its batch.
func TestProduceReportsEachLinesOutcome(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	const input = `{"id":1,"amount":10}` + "\n" + `{"id":1,"amount":999}` + "\n" + `{"id":2,"amount":20}` + "\n" + `{"id":1,"amount":10}` + "\n"
	const conflict = "duplicate conflict"

	for _, flags := range []string{
		"-f " + saveFile(t, input), "-X linger.ms=60000", "-X linger.ms=60000 -z zstd", "-X linger.ms=60000 -X acks=1", "-X linger.ms=0",
	} {
		topic := freshName()
		mustRun(t, b, "", "topic", "create", topic, "-p", "3", "--idempotency-keys", "--config", "dedup.conflict=dead-letter")
		produce := func(more ...string) result {
			args := slices.Concat([]string{"produce", topic, "--idempotency-field", "id"}, strings.Fields(flags), more)
			e := runCLI(t, b, strings.NewReader(input), args...)
			if e.code != exitFailure || !strings.Contains(e.stderr, "conflicting lines: 2\n") || !strings.Contains(e.stderr, "oncemq key conflicts") {
				t.Errorf("%s: %+v, want a failure that names line 2", args, e)
			}
			return e
		}

		if got, want := marksOf(produce("-v").stdout), []string{"", conflict, "", "duplicate"}; !slices.Equal(got, want) {
			t.Errorf("%s, first run: marks %q, want %q", flags, got, want)
		}
		if got, want := marksOf(produce("-v").stdout), []string{"duplicate", conflict, "duplicate", "duplicate"}; !slices.Equal(got, want) {
			t.Errorf("%s, second run: marks %q, want %q", flags, got, want)
		}
		produce()

		if stored := mustRun(t, b, "", "consume", topic, "-e"); strings.Count(stored, "\n") != 2 || strings.Contains(stored, "999") {
			t.Errorf("%s: stored %q, want the first record of each ID", flags, stored)
		}
	}
}

// Many batches are in flight to each partition, and originals are in other partitions.
func TestProducePrintsOutcomesInInputOrder(t *testing.T) {
	t.Parallel()
	b, topic := sharedBroker(t), freshName()
	mustRun(t, b, "", "topic", "create", topic, "-p", "3", "--idempotency-keys", "--config", "dedup.conflict=dead-letter")

	var first, second strings.Builder
	var want []string
	for id := range 3000 {
		const format = `{"partition":%d,"payload":{"id":%d,"amount":%d}}` + "\n"
		kind := id % 7 % 3
		if kind > 0 {
			fmt.Fprintf(&first, format, id%2, id, 1)
		}
		fmt.Fprintf(&second, format, id%3, id, kind)
		want = append(want, []string{"", `,"duplicate":true`, `,"duplicate":true,"conflict":true`}[kind])
	}
	args := []string{"produce", topic, "--json", "--keep-partitions", "--idempotency-field", "id", "-v", "-X", "batch.size=4096"}
	mustRun(t, b, first.String(), args...)

	e := runCLI(t, b, strings.NewReader(second.String()), args...)
	lines := slices.Collect(strings.Lines(e.stdout))
	if e.code != exitFailure || len(lines) != len(want) || !strings.Contains(e.stderr, "conflicting lines: 3, 6, 10, 13,") {
		t.Fatalf("exit code %d, %d lines, stderr %.2000s", e.code, len(lines), e.stderr)
	}
	for id, line := range lines {
		start := fmt.Sprintf(`{"topic":%q,"partition":%d,"offset":`, topic, id%3)
		if marks := strings.TrimLeft(strings.TrimPrefix(line, start), "0123456789nul"); marks != want[id]+"}\n" {
			t.Fatalf("line %d = %s, want partition %d and the marks %q", id+1, line, id%3, want[id])
		}
	}
}

// The broker names a record by its index in a batch, which has only the lines of one partition.
func TestProduceFailsOnlyTheLineOfARejectedConflict(t *testing.T) {
	t.Parallel()
	b, topic := sharedBroker(t), freshName()
	mustRun(t, b, "", "topic", "create", topic, "-p", "2", "--idempotency-keys")

	var input strings.Builder
	for i, id := range []int{1, 2, 3, 4, 1, 5, 6} {
		fmt.Fprintf(&input, `{"partition":%d,"payload":{"id":%d,"amount":%d}}`+"\n", i%2, id, i)
	}
	e := runCLI(t, b, strings.NewReader(input.String()), "produce", topic, "--json", "--keep-partitions", "--idempotency-field", "id", "-X", "linger.ms=60000")
	if e.code != exitFailure || !strings.Contains(e.stderr, "conflicting lines: 5\n") ||
		!strings.Contains(e.stderr, "6 records acknowledged") || !strings.Contains(e.stderr, "6 stored; 1 rejected") {
		t.Errorf("%+v, want a failure of only line 5", e)
	}

	want := `{"id":1,"amount":0}` + "\n" + `{"id":3,"amount":2}` + "\n" + `{"id":6,"amount":6}` + "\n"
	if got := runCLI(t, b, strings.NewReader(""), "consume", topic, "-e", "-p", "0"); got.stdout != want {
		t.Errorf("partition 0: %+v, want %q", got, want)
	}
}
