//go:build integration

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// shortSegments makes a partition write a key run about every eight batches.
var shortSegments = []string{"log.segment.entries=16"}

// sendPayments sends the numbers from first up to next to payments/0, as a new producer and in a batch
// each. The number is the idempotency key, and modulo 5 the record key.
func sendPayments(t *testing.T, b *brokerproc.Broker, first, next int) {
	t.Helper()
	client := newFranz(t, b, kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(0))
	for i := first; i < next; i++ {
		r := &kgo.Record{Topic: "payments", Key: fmt.Append(nil, i%5), Value: markedValue(i)}
		r.Headers = []kgo.RecordHeader{{Key: "idempotency-key", Value: fmt.Append(nil, i)}}
		if err := client.ProduceSync(t.Context(), r).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
}

// wantPayments checks the records of payments/0 from an offset on. Each range is a first and a next
// number.
func wantPayments(t *testing.T, b *brokerproc.Broker, from string, ranges ...[2]int) {
	t.Helper()
	var want strings.Builder
	for _, r := range ranges {
		for i := r[0]; i < r[1]; i++ {
			fmt.Fprintf(&want, "%s\n", markedValue(i))
		}
	}
	if got := mustRun(t, b, "", "consume", "payments", "-p", "0", "-o", from, "-e"); got != want.String() {
		t.Fatalf("payments/0 has\n%swant the ranges %v", got, ranges)
	}
}

func awaitFile(t *testing.T, data, pattern string) (names []string) {
	t.Helper()
	eventually(t, func() (bool, string) {
		names, _ = filepath.Glob(filepath.Join(data, "groups", "*", pattern))
		return len(names) > 0, data + " has no " + pattern
	})
	return names
}

// corruptKeyRuns flips a bit in each key run of a stopped broker.
func corruptKeyRuns(t *testing.T, data string) {
	t.Helper()
	for _, name := range awaitFile(t, data, "*.keys") {
		content, err := os.ReadFile(name)
		if err == nil {
			content[len(content)/2] ^= 1
			err = os.WriteFile(name, content, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func wantExitAndOutput(t *testing.T, code int, text string, args ...string) {
	t.Helper()
	if got, out := runToEnd(t, args...); got != code || !strings.Contains(out, text) {
		t.Fatalf("%s exited with %d, want %d and %q in:\n%s", args[0], got, code, text, out)
	}
}

// The topic is compacted too, so most keys in the backup belong to records that are gone.
func TestRestoredBackupDeduplicatesResends(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: []string{shortSegments[0], "log.cleaner.backoff.ms=50"}})
	mustRun(t, b, "", "topic", "create", "payments", "--config", "dedup.by=header",
		"--config", "cleanup.policy=compact", "--config", "min.cleanable.dirty.ratio=0")
	dir, restored := t.TempDir()+"/backup", brokerproc.Config{Data: t.TempDir() + "/data"}
	sendPayments(t, b, 0, 20)
	mustRun(t, b, "", "backup", dir)
	sendPayments(t, b, 15, 50)
	awaitFile(t, b.Config().Data, "*.prefix")
	mustRun(t, b, "", "backup", dir)
	sendPayments(t, b, 50, 53) // lost with the broker

	wantExitAndOutput(t, 0, "restored cluster", "restore", dir, "--data", restored.Data)
	wantExitAndOutput(t, 0, "key runs below offset", "check-data", restored.Data)
	b = ownBroker(t, restored)
	sendPayments(t, b, 0, 53)
	wantPayments(t, b, "49", [2]int{49, 53})
}

func TestCorruptKeyRunRepairsItselfOnThreeNodes(t *testing.T) {
	t.Parallel()
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: []string{shortSegments[0], "log.scrub.interval.ms=200"}})
	mustRun(t, c.Node(0), "", "topic", "create", "payments", "--replication-factor", "3", "--config", "dedup.by=header")
	sendPayments(t, c.Node(0), 0, 30)
	mustRun(t, c.Node(0), "", "topic", "trim", "payments", "--before", "20")
	data := c.Config(0).Data
	awaitFile(t, data, "*.keys")
	terminate(t, c.Node(0))
	corruptKeyRuns(t, data)
	if err := c.Start(0); err != nil {
		t.Fatal(err)
	}
	awaitNodes(t, c)
	sendPayments(t, c.Node(1), 0, 32)
	eventually(t, func() (bool, string) {
		logged := c.Node(0).Output() // the log supplies the keys if its first segments were not deleted in time
		return strings.Contains(logged, "rebuilding replica from the leader") || strings.Contains(logged, "wrote corrupt key runs again"),
			"node 1 is not being repaired"
	})
	mustRun(t, c.Node(0), "", "cluster", "status", "--wait")
	mustRun(t, c.Node(0), "", "node", "drain", "2", "--wait")
	mustRun(t, c.Node(0), "", "node", "drain", "3", "--wait")
	sendPayments(t, c.Node(0), 0, 34)
	wantPayments(t, c.Node(0), "beginning", [2]int{20, 34})
	if err := c.Terminate(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantExitAndOutput(t, 0, "payments/0: sound", "check-data", data)
}

// First an old batch is corrupt, and then the key runs are, some of whose records are deleted.
func TestResendAfterAcceptLossIsStored(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: shortSegments})
	data := b.Config().Data
	mustRun(t, b, "", "topic", "create", "payments", "--config", "dedup.by=content")
	sendPayments(t, b, 0, 30)
	mustRun(t, b, "", "topic", "trim", "payments", "--before", "5")
	terminate(t, b)
	corruptMarked(t, data, 9)
	wantExitAndOutput(t, 0, "lost: offsets 5 to 9", "accept-loss", data, "payments/0", "--confirm", "lose payments/0 from 5")
	b = ownBroker(t, b.Config())
	sendPayments(t, b, 0, 30)
	wantPayments(t, b, "beginning", [2]int{10, 30}, [2]int{5, 10})
	terminate(t, b)

	corruptKeyRuns(t, data)
	const forgotten = "the idempotency keys of offsets 0 to " // 4, or 9 after a merge
	wantExitAndOutput(t, 5, "accept-loss would forget: "+forgotten, "check-data", data)
	b = ownBroker(t, b.Config())
	c, resend := dial(t, b), rawclient.Plain(markedValue(0))
	resend.Keys = [][]byte{[]byte("0")}
	eventually(t, func() (bool, string) {
		r, err := c.Produce(9, rawclient.Topic{Name: "payments"}, 0, resend.Bytes())
		return err == nil && r.Code == kerr.KafkaStorageError.Code && strings.Contains(r.Text, "oncemq accept-loss"), fmt.Sprint(r, err)
	})
	if out := runCLI(t, b, strings.NewReader(""), "topic", "describe", "payments", "--json").stdout; !strings.Contains(out, "end_offset") || strings.Contains(out, "keys_held") {
		t.Errorf("topic = %s, want no number of keys from a replica that has not loaded them", out)
	}
	wantPayments(t, b, "beginning", [2]int{10, 30}, [2]int{5, 10})
	terminate(t, b)

	wantExitAndOutput(t, 0, "lost: no records\nforgotten: "+forgotten, "accept-loss", data, "payments/0", "--confirm", "lose payments/0 from 10")
	b = ownBroker(t, b.Config())
	sendPayments(t, b, 0, 30)
	wantPayments(t, b, "beginning", [2]int{10, 30}, [2]int{5, 10}, [2]int{0, 5})
}
