package command

import (
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// transactionTest is a broker with the topic t, which has one partition.
type transactionTest struct {
	*testing.T
	addr string
}

// want runs a command line, and matches its output and error against a pattern.
func (t transactionTest) want(line string, code int, pattern string) {
	t.Helper()
	if got := runAt(t.T, t.addr, line); got.code != code || !regexp.MustCompile(pattern).MatchString(got.out+got.err) {
		t.Errorf("%s: %+v, want exit code %d and %s", line, got, code, pattern)
	}
}

// await repeats a command line until it succeeds, and its output fits a pattern of matchAll.
func (t transactionTest) await(line, pattern string) {
	t.Helper()
	mirrorTest{t.T}.await(line+" -b "+t.addr, 0, pattern)
}

func (t transactionTest) must(err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (t transactionTest) producer(id string) *kgo.Client {
	client, _ := newClient(t.T, kgo.SeedBrokers(t.addr), kgo.TransactionalID(id), kgo.TransactionTimeout(7*time.Minute),
		kgo.DefaultProduceTopic("t"), kgo.ProducerLinger(0))
	return client
}

// begin opens a transaction with a batch for each value.
func (t transactionTest) begin(producer *kgo.Client, values ...string) {
	t.Helper()
	t.must(producer.BeginTransaction())
	for _, value := range values {
		t.must(producer.ProduceSync(t.Context(), kgo.StringRecord(value)).FirstErr())
	}
}

func (t transactionTest) checkDescriptions() {
	t.want("transaction list", 0, `^TRANSACTIONAL ID +STATE +AGE +PRODUCER ID +COORDINATOR\na +Empty +- +\d+ +1\nb +Ongoing +\w+s +\d+ +1\n$`)
	t.want("transaction list --state empty --json", 0, `^{"transactional_id":"a",.*"age_ms":null}\n$`)
	t.want("transaction list --min-age 0s --json", 0, `^{"transactional_id":"b",.*"age_ms":\d+}\n$`)
	t.want("transaction list --min-age 1h", 0, "^$")
	t.want("transaction list --state open", exitUsage, "unknown state")
	t.want("transaction describe a absent b", exitFailure, `^a: Empty, producer ID \d+, epoch 2, timeout 7m0s, coordinator 1\n\n`+
		`b: Ongoing, .*\nstarted .*Z, \w+ ago\nTOPIC +PARTITIONS\nt +0\nwaiting for its producer.*\ndescribe transactional ID absent: it does not exist`)
	t.want("topic describe t", 0, "t/0: an open transaction holds read_committed consumers at offset 5; see `oncemq producers t -p 0`")
	t.want("producers t", 0, `\nopen transactions:\n.*\n0 +\d+ +5 +b\n$`)
	t.want("producers t --json", 0, `"transaction_start_offset":5,"transactional_id":"b"}`)
}

// checkReaders reads a log whose last stable offset follows three aborted batches.
func (t transactionTest) checkReaders() {
	const held = "[^\n]*at offset 5[^\n]*\n"
	t.want("consume t -e --isolation-level read_committed", 0, "^"+held+"kept\n$")
	t.want("consume t -e", 0, "^"+held+"kept\n$")
	t.want("consume t -e -o -1", 0, "^"+held+"kept\n$")
	t.want("consume t -e --isolation-level read_uncommitted", 0, "^kept\nx\ny\nz\nopen\n$")
	t.want("consume t -e --isolation-level serializable", exitUsage, "must be read_committed")
	t.want("consume t -e --group g", 0, "kept\n$")
	t.want("group describe g --json", 0, `"committed_offset":5,"end_offset":7,.*"last_stable_offset":5`)
	t.want("group reset g --topic t --to end --execute", 0, "open transaction from offset 5")
	// An offset past the last stable one is not past the log end, which would start over.
	t.want("consume t -e --group g", 0, "^"+held+"$")
}

// checkHarmlessAborts commits the transaction of b, and leaves the producer usable.
func (t transactionTest) checkHarmlessAborts(b *kgo.Client) {
	t.want("transaction abort absent --yes", exitFailure, "does not exist")
	t.want("transaction describe absent", exitFailure, "does not exist")

	env, out, _ := adminEnv("y\n")
	env.In = io.MultiReader(readerFunc(func() {
		if err := b.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
			t.Error(err)
		}
	}), env.In)
	if err := runIn(t.Context(), env, "transaction abort b -b", t.addr); err != nil || !strings.Contains(out.String(), "has ended by itself") {
		t.Errorf("after a commit during the prompt: output %q, error %v", out, err)
	}

	// EndTxn responds before the markers are written, and until then the state is PrepareCommit.
	t.await("transaction describe b", "CompleteCommit")
	t.want("transaction abort b --yes", 0, "no transaction to abort; nothing was changed")
}

// checkRights leaves the commands rights on the ID a, but none on b.
func (t transactionTest) checkRights() {
	t.want("acl mode audit", 0, "")
	t.want("acl allow ANONYMOUS --operation all --cluster", 0, "")
	t.want("acl allow ANONYMOUS --produce --transactional-id-prefix a", 0, "WRITE")
	t.want("acl mode enforce", 0, "")
	t.want("transaction list --json", 0, `^{"transactional_id":"a",.*}\n$`)
	_, output := runCaptured(t.T, "transaction", "abort", "b", "-b", t.addr)
	if advice := "acl allow User:ANONYMOUS --operation write --transactional-id b"; !strings.Contains(output, advice) {
		t.Errorf("a denied abort prints %q, want %q", output, advice)
	}
}

// readerFunc is an empty reader that runs when it is read.
type readerFunc func()

func (f readerFunc) Read([]byte) (int, error) {
	f()
	return 0, io.EOF
}
