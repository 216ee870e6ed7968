//go:build integration

package e2e

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// execQueue is the queue w on the topic t, with short locks and delays.
type execQueue struct {
	*testing.T
	broker *brokerproc.Broker
}

func newExecQueue(t *testing.T, topicFlags ...string) execQueue {
	t.Parallel()
	set := append([]string{"group.share.min.record.lock.duration.ms=1000"}, quickGroups...)
	q := execQueue{T: t, broker: ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: set})}
	mustRun(t, q.broker, "", append([]string{"topic", "create", "t"}, topicFlags...)...)
	mustRun(t, q.broker, "", "group", "create", "w", "--share", "--topic", "t", "--config", "share.retry.backoff.ms=10",
		"--config", "share.delivery.count.limit=3")
	return q
}

func (q execQueue) send(records ...*kgo.Record) {
	q.Helper()
	client := kafkatest.NewFranz(q, kgo.SeedBrokers(q.broker.Addr()), kgo.DefaultProduceTopic("t"))
	defer client.Close()
	if err := client.ProduceSync(q.Context(), records...).FirstErr(); err != nil {
		q.Fatal(err)
	}
}

func execArgs(command string, flags ...string) []string {
	return append([]string{"consume", "t", "retry.w", "--share-group", "w", "--exec", command}, flags...)
}

// work runs a worker until the queue is empty, and checks its exit code, its stdout and parts of its stderr.
func (q execQueue) work(command string, code int, stdout string, logged ...string) {
	q.Helper()
	got := runCLI(q.T, q.broker, nil, execArgs(command, "-e")...)
	if got.code != code || got.stdout != stdout {
		q.Fatalf("--exec %q: exit code %d, stdout %q; want %d, %q\n%s", command, got.code, got.stdout, code, stdout, got.stderr)
	}
	for _, text := range logged {
		if !strings.Contains(got.stderr, text) {
			q.Errorf("--exec %q: stderr lacks %q:\n%s", command, text, got.stderr)
		}
	}
}

const printDelivery = `echo "$(cat):$ONCEMQ_DELIVERY_COUNT"`

func TestExecAcceptsOnlyWhatTheCommandHasProcessed(t *testing.T) {
	q := newExecQueue(t)
	q.send(kgo.StringRecord("a"))
	q.work(printDelivery+`; [ $ONCEMQ_DELIVERY_COUNT = 2 ]`, 0, "a:1\na:2\n", "released t/0 @ 0 after delivery 1: the command has ended with exit status 1")

	q.send(kgo.StringRecord("b"))
	q.work(printDelivery+`; kill -9 $$`, exitFailure, "b:1\nb:2\nb:3\n", "signal: killed", "writes its dead letter to dlq.w", "has failed for 1 record")

	// A killed worker has accepted nothing that it had not processed, and has touched no later record.
	q.send(kgo.StringRecord("c"), kgo.StringRecord("d"), kgo.StringRecord("e"))
	q.work(`[ "$(cat)" = c ] || kill -9 $PPID`, -1, "")
	q.work(printDelivery+` | grep -x -e d:2 -e e:1 >&2`, 0, "", "d:2", "e:1")
	q.work(printDelivery, 0, "")
}

func TestExecPassesTheValueAsItIsStored(t *testing.T) {
	q := newExecQueue(t)
	large := strings.Repeat("x", 900<<10)
	q.send(kgo.StringRecord("1\n\x002"), &kgo.Record{}, kgo.StringRecord(large))
	q.work(`cat; echo "|$ONCEMQ_TOPIC/$ONCEMQ_PARTITION@$ONCEMQ_OFFSET"`, 0, "1\n\x002|t/0@0\n|t/0@1\n"+large+"|t/0@2\n")

	// The command need not read its input.
	q.send(kgo.StringRecord(large))
	q.work("echo done", 0, "done\n")

	q.send(kgo.KeyStringRecord("k", "v"))
	if got := mustRun(t, q.broker, "", execArgs("cat", "-c", "1", "-f", `%k=%s\n`)...); got != "k=v\n" {
		t.Errorf("with a format, the command has read %q, want %q", got, "k=v\n")
	}
}

func TestExecPassesTheIdempotencyKey(t *testing.T) {
	const printKey = `printf '%s\n' "${ONCEMQ_IDEMPOTENCY_KEY-unset}"`
	withHeader := func(name, key string) *kgo.Record {
		return &kgo.Record{Key: []byte(key), Value: []byte("v"), Headers: []kgo.RecordHeader{{Key: name, Value: []byte(key)}}}
	}
	hashOf := func(key string) string { return fmt.Sprintf("sha256:%x\n", sha256.Sum256([]byte(key))) }

	t.Run("any bytes", func(t *testing.T) {
		q := newExecQueue(t)
		long := strings.Repeat("k", 200<<10)
		for _, key := range []string{"$(exit 1) '\xff\n", "a\x00b", long} {
			q.send(withHeader("Idempotency-Key", key))
		}
		q.work(printKey, 0, "$(exit 1) '\xff\n\n"+hashOf("a\x00b")+hashOf(long))

		// A record without a key does not inherit the worker's variable.
		q.send(kgo.StringRecord("v"))
		out, err := shell(t, q.broker, `ONCEMQ_IDEMPOTENCY_KEY=other oncemq consume t --share-group w -e --exec 'echo ${ONCEMQ_IDEMPOTENCY_KEY-unset}'`).Output()
		if string(out) != "unset\n" || err != nil {
			t.Errorf("without a key: output %q, error %v; want it unset", out, err)
		}
	})

	for name, flags := range map[string][]string{
		"header":     {"--config", "dedup.by=header", "--config", "dedup.header=payment-id"},
		"record key": {"--config", "dedup.by=key"},
	} {
		t.Run("a retry keeps its "+name, func(t *testing.T) {
			q := newExecQueue(t, flags...)
			q.send(withHeader("payment-id", "p1"))
			q.work(printKey+"; exit 1", exitFailure, "p1\np1\np1\n")

			eventually(t, func() (bool, string) {
				out := mustRun(t, q.broker, "", "consume", "dlq.w", "-e")
				return out != "", "no dead letter"
			})
			mustRun(t, q.broker, "", "group", "retry", "w", "0:0")
			if got := mustRun(t, q.broker, "", "consume", "retry.w", "--share-group", "w", "-e", "--exec", printKey); got != "p1\n" {
				t.Errorf("the retry has the key %q, want p1", got)
			}
		})
	}
}

func TestExecStopsIfTheCommandCannotStart(t *testing.T) {
	q := newExecQueue(t)
	q.send(kgo.StringRecord("a"), kgo.StringRecord("b"))

	q.work("if then", exitFailure, "", "cannot parse the command")
	q.work(filepath.Join(t.TempDir(), "missing"), exitFailure, "", "t/0 @ 0 is not accepted (delivery 1): the shell could not start the command")
	q.work(printDelivery+` | grep -x -e a:2 -e b:1 >&2`, 0, "", "a:2", "b:1")
}

// startBlocked starts a worker whose command prints a line, and then runs until release is called.
func (q execQueue) startBlocked() (worker *command, release func()) {
	q.Helper()
	gate := filepath.Join(q.TempDir(), "gate")
	worker = startCLI(q.T, q.broker, execArgs(fmt.Sprintf(`echo $$; until [ -e '%s' ]; do sleep 0.05; done`, gate))...)

	// Ctrl-C goes to the worker's whole process group.
	var pid int
	if _, err := fmt.Fscanln(worker.stdout, &pid); err != nil {
		q.Fatal(err)
	}
	if group, err := syscall.Getpgid(pid); group != pid {
		q.Fatalf("the command %d is in process group %d (%v), want its own", pid, group, err)
	}

	return worker, func() {
		if err := os.WriteFile(gate, nil, 0o600); err != nil {
			q.Fatal(err)
		}
	}
}

func TestExecRenewsItsLockAndFinishesAfterASignal(t *testing.T) {
	q := newExecQueue(t)
	mustRun(t, q.broker, "", "group", "alter", "w", "--config", "share.record.lock.duration.ms=3000")
	q.send(kgo.StringRecord("a"))
	worker, release := q.startBlocked()

	// This command outlasts both locks.
	q.send(kgo.StringRecord("b"))
	q.work("sleep 4; "+printDelivery, 0, "b:1\n")

	worker.interrupt()
	release()
	worker.mustExit(0)
	q.work(printDelivery, 0, "")
}

func TestExecTerminatesTheCommandAtASecondSignal(t *testing.T) {
	q := newExecQueue(t)
	q.send(kgo.StringRecord("a"))
	worker, _ := q.startBlocked()

	// Two signals of one kind can merge.
	worker.interrupt()
	if err := worker.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	worker.mustLog("released t/0 @ 0 after delivery 1: the command has ended with signal: terminated")
	worker.mustExit(0)
	q.work(printDelivery, 0, "a:2\n")
}
