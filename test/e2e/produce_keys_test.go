//go:build integration

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// createKeyedTopic creates a topic that reads idempotency keys from the header op.
func createKeyedTopic(t *testing.T, b *brokerproc.Broker, partitions int) string {
	t.Helper()
	name := freshName()
	mustRun(t, b, "", "topic", "create", name, "-p", fmt.Sprint(partitions), "--config", "dedup.by=header", "--config", "dedup.header=op")
	return name
}

// A run that is killed and repeated stores each line once, although all lines are identical.
func TestProduceRunCanBeRepeatedAfterKill(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := createKeyedTopic(t, b, 3)
	args := []string{"produce", topic, "--idempotency-run", "monday"}
	first := startCLI(t, b, append(args, "-v")...)
	first.write(strings.Repeat("same\n", 100))
	if _, err := first.stdout.ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	if err := first.cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = first.cmd.Wait()
	mustRun(t, b, strings.Repeat("same\n", 300), args...)
	last := runCLI(t, b, strings.NewReader("\uFEFF"+strings.Repeat("same\r\n", 300)), append(args, "--from-line", "2", "-v")...)
	if n := strings.Count(last.stdout, " duplicate\n"); last.code != 0 || n == 0 || !strings.Contains(last.stderr, "nothing new") && !strings.Contains(last.stderr, "at least") {
		t.Errorf("third run: code %d, %d duplicates, stderr %q", last.code, n, last.stderr)
	}
	var want []string
	for line := range 300 {
		want = append(want, fmt.Sprintf("op=monday:%d\n", line+1))
	}
	slices.Sort(want)
	if got := slices.Sorted(strings.Lines(mustRun(t, b, "", "consume", topic, "-e", "-f", `%h\n`))); !slices.Equal(got, want) {
		t.Errorf("stored %d records, want one for each of 300 lines: %q", len(got), got)
	}
}

func TestProduceTakesKeysFromField(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := createKeyedTopic(t, b, 1)
	mustRun(t, b, "", "topic", "alter", topic, "--config", dropConflicts)
	produce := func(input string, args ...string) result {
		return runCLI(t, b, strings.NewReader(input), append([]string{"produce", topic, "--idempotency-field", "id"}, args...)...)
	}
	// Two files joined with cat, whose IDs are equal as float64.
	const joined = "\uFEFF" + `{"id":9007199254740992}` + "\r\n\r\n\uFEFF" + `{"id":9007199254740993}` + "\r\n"
	if e := produce(joined + "total 2\n"); e.code != exitFailure || !strings.Contains(e.stderr, `line 4: cannot read field "id"`) ||
		!strings.Contains(e.stderr, "run the same command again") {
		t.Errorf("invalid line: %+v", e)
	}
	if e := produce(joined + `{"id":"c"}` + "\n" + `{"id":"c","again":true}`); e.code != exitFailure ||
		!strings.Contains(e.stderr, "conflicting lines: 5\n") {
		t.Errorf("corrected input: %+v", e)
	}
	want := fmt.Sprintf(`{"topic":%q,"partition":0,"offset":1,"duplicate":true}`+"\n", topic)
	if e := produce(`{"payload":{"id":9007199254740993}}`, "--json", "-v"); e.stdout != want || !strings.Contains(e.stderr, "nothing new") {
		t.Errorf("duplicate: %+v, want %s", e, want)
	}
	want = strings.Replace(want, "}", `,"conflict":true}`, 1)
	if e := produce(`{"payload":{"id":"9007199254740993"}}`, "--json", "-v"); e.stdout != want {
		t.Errorf("the same ID as a string: %+v, want %s", e, want)
	}
	want = `{"id":9007199254740992};{"id":9007199254740993};{"id":"c"};`
	if got := mustRun(t, b, "", "consume", topic, "-e", "-f", "%s;"); got != want {
		t.Errorf("stored %s, want %s", got, want)
	}
}

// Without an idempotency flag, a second run still shows what the topic has dropped. A duplicate
// succeeds, which the help text must say, and a conflict fails.
func TestProduceMarksDuplicatesInEveryMode(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	const stored, dropped, conflict = "0 @ 0\n", "0 @ 0 duplicate\n", "0 @ 0 duplicate conflict\n"
	for by, want := range map[string][]string{
		"none":    {stored, "0 @ 1\n", "0 @ 2\n"},
		"header":  {stored, dropped, conflict},
		"key":     {stored, dropped, conflict},
		"content": {stored, dropped, "0 @ 1\n"},
	} {
		topic := freshName()
		mustRun(t, b, "", "topic", "create", topic, "-p", "1", "--config", "dedup.by="+by, "--config", dropConflicts)
		for i, value := range []string{"40.00", "40.00", "99.00"} {
			e := runCLI(t, b, strings.NewReader(value), "produce", topic, "-k", "a", "-H", "idempotency-key=a", "-v")
			if (e.code != 0) != (want[i] == conflict) || e.stdout != topic+"/"+want[i] || strings.Contains(e.stderr, "nothing new") != (want[i] == dropped) {
				t.Errorf("dedup.by=%s, run %d: %+v, want %q", by, i+1, e, want[i])
			}
			if strings.Contains(e.stderr, "ignores the idempotency key") != (by == "none") {
				t.Errorf("dedup.by=%s: stderr = %q, want a warning only for none", by, e.stderr)
			}
		}
	}
	if _, help := runToEnd(t, "help", "produce"); !strings.Contains(help, "acknowledged and dropped") {
		t.Errorf("the help text does not say that an acknowledged record can be dropped:\n%s", help)
	}
}

// Duplicates at the end of the last batch leave offsets for which no record ever comes.
func TestConsumeExitsAtTrailingGap(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic, group := createKeyedTopic(t, b, 2), freshName()
	mustRun(t, b, "", "topic", "alter", topic, "--config", partitionScope)
	for _, partition := range []string{"0", "1"} {
		mustRun(t, b, strings.Repeat(`{"id":1}`+"\n", 3), "produce", topic, "-p", partition, "-z", "zstd", "--idempotency-field", "id", "-X", "linger.ms=60000")
	}
	for _, c := range []struct{ args, want string }{
		{"", "00"}, {"-o 1", ""}, {"-o -1", "00"}, {"-o -2", "00"}, {"--group " + group, "00"}, {"--group " + group, ""},
	} {
		if got := mustRun(t, b, "", append([]string{"consume", topic, "-e", "-f", "%o"}, strings.Fields(c.args)...)...); got != c.want {
			t.Errorf("consume %s printed offsets %q, want %q", c.args, got, c.want)
		}
	}
	if out := mustRun(t, b, "", "group", "describe", group, "--json"); strings.Count(out, `"lag":0`) < 2 {
		t.Errorf("group = %s, want no lag behind the gaps", out)
	}
	mustRun(t, b, `{"id":2}`+"\n"+strings.Repeat(`{"id":1}`+"\n", 20)+`{"id":3}`, "produce", topic, "-p", "0", "--idempotency-field", "id", "-X", "linger.ms=60000")
	if got, want := mustRun(t, b, "", "consume", topic, "-p", "0", "-o", "-2", "-e", "-f", "%s"), `{"id":2}{"id":3}`; got != want {
		t.Errorf("the last two records around a gap are %s, want %s", got, want)
	}
}

func TestProduceRejectsKeysThatWouldNotCount(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	plain, keyed := createTopic(t, b, 1), createKeyedTopic(t, b, 1)
	for want, args := range map[string][]string{
		"has dedup.by=none":             {plain, "--idempotency-run", "a"},
		"--header op conflicts":         {keyed, "--idempotency-run", "a", "-H", "op=1"},
		"--idempotency-keys`, or":       {freshName(), "--idempotency-run", "a"},
		"the name is empty":             {keyed, "--idempotency-run", ""},
		"--idempotency-run":             {keyed, "--idempotency-run", "a", "--idempotency-field", "id"},
		`line 2: field "id" is missing`: {keyed, "--idempotency-field", "id", "-f", saveFile(t, "{\"id\":1}\n{}\n")},
	} {
		if e := runCLI(t, b, strings.NewReader("x\n"), append([]string{"produce"}, args...)...); e.code == 0 || !strings.Contains(e.stderr, want) {
			t.Errorf("%q: %+v, want %q", args, e, want)
		}
	}
	if got := mustRun(t, b, "", "consume", plain, keyed, "-e"); got != "" {
		t.Errorf("stored %q, want nothing", got)
	}
}

// The topic would reject the line's whole batch, and store the batches of other partitions.
func TestProduceNamesTheLineWithoutAKey(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	for _, c := range []struct{ by, valid, invalid string }{
		{"header", `{"value":"a","idempotency_key":"1"}`, `{"value":"b"}`},
		{"header", `{"value":"a","headers":{"Idempotency-Key":"1"}}`, `{"value":"b","headers":{"idempotency_key":"2"}}`},
		{"header", `{"value":"a","headers":{"idempotency-key":"1"}}`, `{"value":"b","headers":{"idempotency-key":""}}`},
		{"key", `{"value":"a","key":"1"}`, `{"value":"b","key":""}`},
	} {
		topic, input := freshName(), c.valid+"\n"+c.invalid+"\n"
		mustRun(t, b, "", "topic", "create", topic, "--config", "dedup.by="+c.by)

		// A file stores nothing, and a pipe stores the line before.
		for _, run := range []struct{ file, stored string }{{saveFile(t, input), ""}, {"-", "a\n"}} {
			e := runCLI(t, b, strings.NewReader(input), "produce", topic, "--json", "-f", run.file)
			if e.code != exitFailure || !strings.Contains(e.stderr, "line 2: no idempotency key") {
				t.Errorf("%s from %s: %+v, want a failure that names line 2", c.invalid, run.file, e)
			}
			if got := mustRun(t, b, "", "consume", topic, "-e"); got != run.stored {
				t.Errorf("%s from %s: stored %q, want %q", c.invalid, run.file, got, run.stored)
			}
		}
	}
}

// The error codes for keys have other causes too, so only the broker's message says what to change.
func TestProduceSaysWhyKeysAreRejected(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := createKeyedTopic(t, b, 1)
	mustRun(t, b, "", "topic", "alter", topic, "--config", "dedup.missing=reject", "--config", "dedup.conflict=reject", "--config", "dedup.keys.max=1")
	mustRun(t, b, "first\n", "produce", topic, "--idempotency-run", "a")
	for want, args := range map[string][]string{
		"dedup.missing=reject": nil,
		"conflicting lines: 1": {"--idempotency-run", "a"},
		"dedup.keys.max":       {"--idempotency-run", "b", "-X", "retries=0", "-X", "enable.idempotence=false"},
	} {
		if e := runCLI(t, b, strings.NewReader("second\n"), append([]string{"produce", topic}, args...)...); e.code != exitFailure || !strings.Contains(e.stderr, want) {
			t.Errorf("%q: %+v, want %q", args, e, want)
		}
	}
}

func TestTopicCommandsWarnOfIneffectiveKeys(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	for want, args := range map[string][]string{
		"dedup.header has no effect":  {"create", freshName(), "--config", "dedup.header=op"},
		"forget its idempotency keys": {"alter", createKeyedTopic(t, b, 1), "--delete-config", "dedup.header", "--dry-run"},
	} {
		if e := runCLI(t, b, strings.NewReader(""), append([]string{"topic"}, args...)...); e.code != 0 || !strings.Contains(e.stderr, want) {
			t.Errorf("%q: %+v, want %q", args, e, want)
		}
	}
}
