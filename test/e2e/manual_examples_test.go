//go:build integration

package e2e

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// firstBlock returns a page's first code block in a language. If the page's name has an anchor, the
// block follows that heading.
func firstBlock(t *testing.T, page, language string) string {
	t.Helper()
	name, anchor, _ := strings.Cut(page, "#")
	heading := "# " + strings.ReplaceAll(anchor, "-", " ")
	block := regexp.MustCompile("(?si)" + heading + ".*?```" + language + "\n(.*?)```").FindStringSubmatch(readPage(t, name))
	if block == nil {
		t.Fatalf("%s has no %s block", page, language)
	}
	return block[1]
}

// The manual's Python programs run as they are printed, with confluent-kafka from PyPI.
func TestManualPythonExamples(t *testing.T) {
	t.Parallel()
	environment := t.TempDir()
	python := filepath.Join(environment, "bin", "python")
	for _, command := range [][]string{
		{"python3", "-m", "venv", environment},
		{python, "-m", "pip", "install", "-q", "--no-compile", "--require-hashes", "-r", "../conformance/python/requirements.txt"},
	} {
		if out, err := exec.CommandContext(t.Context(), command[0], command[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", command, err, out)
		}
	}

	b := ownBroker(t, brokerproc.Config{
		Data: t.TempDir() + "/data",
		Set:  append([]string{"auto.create.topics.enable=false", "transaction.state.log.num.partitions=1"}, quickGroups...),
	})
	mustRun(t, b, "", "transaction", "enable")
	mustRun(t, b, "", "topic", "create", "receipts")
	mustRun(t, b, "", "topic", "create", "payments", "-p", "3", "--idempotency-keys")
	program := func(page string, replacements ...string) *exec.Cmd {
		replacer := strings.NewReplacer(append(replacements, "localhost:9092", b.Addr(), "localhost:9644", b.Config().HTTP)...)
		return exec.CommandContext(t.Context(), python, "-c", replacer.Replace(firstBlock(t, page, "python")))
	}

	// A payment that is sent twice is stored once, and a rejected one raises an exception.
	for range 2 {
		if out, err := program("docs/duplicates.md").CombinedOutput(); err != nil {
			t.Fatalf("payment: %v\n%s", err, out)
		}
	}
	if out, err := program("docs/duplicates.md", "40.00", "99.00").CombinedOutput(); err == nil || !strings.Contains(string(out), "INVALID_RECORD") {
		t.Errorf("conflicting payment: error %v, want INVALID_RECORD\n%s", err, out)
	}
	if got := mustRun(t, b, "", "consume", "payments", "-e", "-f", `%k %s %h\n`); got != "customer-7 40.00 idempotency-key=invoice-1\n" {
		t.Fatalf("payments:\n%s", got)
	}

	checkReceipts(t, b, program)
	mustRun(t, b, unreadablePayment, "produce", "payments", "-H", "idempotency-key=unreadable", "-H", "\xff=x")
	checkSafeConsumer(t, b, program)
	checkQueueWorker(t, b, program)
	checkOutcomesOverHTTP(t, b, program)
}

// unreadablePayment is the value of a record that has a header name which is not UTF-8.
const unreadablePayment = "50.00\n"

// checkSafeConsumer kills the consumer within its first transaction and after it, and expects one
// entry for each payment, apart from the unreadable one, which is set aside.
func checkSafeConsumer(t *testing.T, b *brokerproc.Broker, program func(page string, replacements ...string) *exec.Cmd) {
	// A static member takes over from its killed predecessor without waiting for a session timeout.
	common := []string{
		"ledger.db", filepath.Join(t.TempDir(), "ledger.db"),
		`"group.id"`, `"group.instance.id": "ledger-1", "group.id"`,
	}
	consumer := func(replacements ...string) *exec.Cmd {
		return program("docs/duplicates.md#make-the-consumer-safe-too", append(replacements, common...)...)
	}

	// Closing the consumer commits what it has stored, as the background commit can at any time.
	const kill = "consumer.close(); import os; os.kill(os.getpid(), 9); "
	for _, step := range []string{`db.execute("INSERT INTO entries`, "consumer.store_offsets"} {
		if out, err := consumer(step, kill+step).CombinedOutput(); err == nil || err.Error() != "signal: killed" {
			t.Fatalf("consumer with a kill before %s: error %v\n%s", step, err, out)
		}
	}

	// The last run prints the entries once it has reached the end of all three partitions.
	const printAtEnd = `ends = globals().get("ends", set()) | {payment.partition()}
        if len(ends) < 3: continue
        for [amount] in db.execute("SELECT amount FROM entries"): print(amount.decode())
        for [amount] in db.execute("SELECT DISTINCT amount FROM unbooked"): print("unbooked", amount.decode())
        break`
	last := consumer(
		"raise KafkaException(payment.error())", printAtEnd,
		`"auto.offset.reset"`, `"enable.partition.eof": True, "auto.offset.reset"`,
	)
	last.Stderr = t.Output()
	entries, err := last.Output()
	payments := strings.Replace(mustRun(t, b, "", "consume", "payments", "-e"), unreadablePayment, "unbooked "+unreadablePayment, 1)
	if err != nil || !slices.Equal(slices.Sorted(strings.Lines(string(entries))), slices.Sorted(strings.Lines(payments))) {
		t.Errorf("error %v and entries:\n%s\nwant:\n%s", err, entries, payments)
	}
}

// checkOutcomesOverHTTP expects the outcomes that the program's comments name.
func checkOutcomesOverHTTP(t *testing.T, b *brokerproc.Broker, program func(page string, replacements ...string) *exec.Cmd) {
	const section = "docs/duplicates.md#learn-the-outcome-over-http"
	if out, err := program(section).CombinedOutput(); err != nil || string(out) != "new\nduplicate\nconflict\n" {
		t.Errorf("error %v and outcomes:\n%s\nwant new, duplicate and conflict", err, out)
	}

	mustRun(t, b, "", "topic", "alter", "payments", "--config", "dedup.conflict=dead-letter")
	if out, err := program(section).CombinedOutput(); err != nil || string(out) != "duplicate\nduplicate\nconflict\n" {
		t.Errorf("with dedup.conflict=dead-letter: error %v and outcomes:\n%s\nwant two duplicates and a conflict", err, out)
	}
}

// checkQueueWorker kills the share consumer after its first charge. It expects that payment to be
// charged again with the same key, and a dead letter for each payment that is invalid or unreadable.
func checkQueueWorker(t *testing.T, b *brokerproc.Broker, program func(page string, replacements ...string) *exec.Cmd) {
	const section = "docs/queues.md"
	for line := range strings.Lines(strings.ReplaceAll(firstBlock(t, section+"#create-the-queue", "sh"), "\\\n", "")) {
		mustRun(t, b, "", strings.Fields(line)[1:]...)
	}
	mustRun(t, b, "forty\n", "produce", "payments", "-H", "idempotency-key=invalid")

	const accept = "return AcknowledgeType.ACCEPT"
	first, err := program(section, accept, "import os; os.kill(os.getpid(), 9)").Output()
	if err == nil || err.Error() != "signal: killed" || len(first) == 0 {
		t.Fatalf("the first worker printed %q and ended with %v, want a charge and a kill", first, err)
	}

	var charges strings.Builder
	worker := program(section)
	worker.Stdout = &charges
	worker.Stderr = t.Output()
	if err := worker.Start(); err != nil {
		t.Fatal(err)
	}
	eventually(t, func() (bool, string) {
		letters := mustRun(t, b, "", "consume", "dlq.workers", "-e", "-f", `%s %h\n`)
		group := mustRun(t, b, "", "group", "describe", "workers")
		hasLetters := strings.Contains(letters, "forty idempotency-key=invalid,") && strings.Contains(letters, "=unreadable,")
		return strings.Contains(group, "lag 0") && hasLetters && strings.Count(letters, "\n") == 2, group + letters
	})

	// The worker gets the retry, and rejects it again.
	mustRun(t, b, "", "group", "retry", "workers", "--all")
	eventually(t, func() (bool, string) {
		letters := mustRun(t, b, "", "consume", "dlq.workers", "-e", "-f", `%s %h\n`)
		return strings.Count(letters, "forty idempotency-key=invalid,") == 2, letters
	})
	_ = worker.Process.Kill()
	_ = worker.Wait()

	const payments = 11
	if got := charges.String(); strings.Count(got, "\n") != payments || !strings.Contains(got, string(first)) {
		t.Errorf("the second worker charged:\n%s\nwant %d payments, and again %s", got, payments, first)
	}
}

// checkReceipts kills the consume-transform-produce loop between each two steps of a transaction,
// and expects one receipt for each payment, with its idempotency key.
func checkReceipts(t *testing.T, b *brokerproc.Broker, program func(page string, replacements ...string) *exec.Cmd) {
	want := []string{"paid 40.00 idempotency-key=invoice-1\n"}
	for i := range 10 {
		mustRun(t, b, fmt.Sprintln(i), "produce", "payments", "-H", fmt.Sprint("idempotency-key=", i))
		want = append(want, fmt.Sprintf("paid %d idempotency-key=%d\n", i, i))
	}
	slices.Sort(want)

	const kill = "producer.flush(); import os; os.kill(os.getpid(), 9)"
	for _, step := range [][]string{
		{"position = ", kill + "; position = "},
		{"producer.commit_transaction()", kill},
		{"producer.commit_transaction()", "producer.commit_transaction(); " + kill},
	} {
		if out, err := program("docs/transactions.md", step...).CombinedOutput(); err == nil || err.Error() != "signal: killed" {
			t.Fatalf("loop with %q: error %v, want a kill\n%s", step[1], err, out)
		}
	}

	loop := program("docs/transactions.md")
	loop.Stderr = t.Output()
	if err := loop.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = loop.Process.Kill()
		_ = loop.Wait()
	}()

	// The receipts are complete only when the group has nothing left to process.
	eventually(t, func() (bool, string) {
		receipts := mustRun(t, b, "", "consume", "receipts", "-e", "-f", `%s %h\n`)
		group := mustRun(t, b, "", "group", "describe", "receipts")
		return strings.Contains(group, "lag 0") && slices.Equal(slices.Sorted(strings.Lines(receipts)), want), group + receipts
	})
	if got := strings.Count(mustRun(t, b, "", "consume", "receipts", "-e", "--isolation-level", "read_uncommitted"), "\n"); got != len(want)+2 {
		t.Errorf("%d receipts with the aborted ones, want %d", got, len(want)+2)
	}
}

// The check before a cut-over passes only if it has read the same records from both clusters.
func TestManualComparisonOfLastRecords(t *testing.T) {
	t.Parallel()
	old := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	mirror := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	script := strings.NewReplacer("oncemq-1:9092", old.Addr(), "kafka-1:9092", mirror.Addr()).Replace(firstBlock(t, "docs/from-kafka.md", "bash"))
	expect := func(situation string, same bool) {
		t.Helper()
		out, err := pageShell(t, t.TempDir(), script).Output()
		if (string(out) == "same\n") != same || (err == nil) != same {
			t.Errorf("%s: output %q and error %v, want the same records: %t", situation, out, err, same)
		}
	}

	const record = `{"payload":"40.00","ts":1000}` + "\n"
	expect("without the topic", false)
	for _, b := range []*brokerproc.Broker{old, mirror} {
		mustRun(t, b, "", "topic", "create", "payments", "--config", "retention.ms=-1")
	}
	mustRun(t, old, record, "produce", "payments", "--json")
	expect("before the copy", false)
	mustRun(t, mirror, record, "produce", "payments", "--json")
	expect("after the copy", true)

	for _, b := range []*brokerproc.Broker{old, mirror} {
		mustRun(t, b, "", "acl", "mode", "audit")
		mustRun(t, b, "", "acl", "allow", "ANONYMOUS", "--operation", "all", "--cluster")
		mustRun(t, b, "", "acl", "mode", "enforce")
	}
	expect("when both clusters deny the read", false)
}
