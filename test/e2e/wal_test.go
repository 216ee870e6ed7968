//go:build integration

package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const walLossPhrase = "lose write-ahead log"

func brokerMetric(t testing.TB, b *brokerproc.Broker, name string) float64 {
	t.Helper()
	metrics, err := b.Metrics(t.Context())
	value, found := metrics.Sum(name)
	if err != nil || !found {
		t.Fatalf("metric %s: found = %t, %v", name, found, err)
	}
	return value
}

func walFiles(t *testing.T, b *brokerproc.Broker) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(b.Config().Data, "wal", "*"))
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// awaitWAL writes until the broker has prepared its write-ahead log and uses it.
func awaitWAL(t *testing.T, b *brokerproc.Broker, c *rawclient.Client) {
	t.Helper()
	topic := newTopic(t, c, 1)
	eventually(t, func() (bool, string) {
		produce(t, c, topic, rawclient.Plain([]byte("x")).Bytes())
		return brokerMetric(t, b, "oncemq_wal_flushes_total") > 0, "no flush has used the WAL"
	})
}

// killWithWAL returns a killed broker whose topic payments has the lines "paid 0" to "paid 2" in the
// write-ahead log, and whose group billing has read them.
func killWithWAL(t *testing.T, data string) *brokerproc.Broker {
	t.Helper()
	b := ownBroker(t, brokerproc.Config{Data: data, Set: append([]string{"wal.bytes=8388608"}, quickGroups...)})
	awaitWAL(t, b, dial(t, b))
	mustRun(t, b, "", "topic", "create", "payments", "-p", "1")
	for i := range 3 {
		mustRun(t, b, fmt.Sprintln("paid", i), "produce", "payments")
	}
	mustRun(t, b, "", "consume", "payments", "--group", "billing", "-e")
	if err := b.Kill(); err != nil {
		t.Fatal(err)
	}
	return b
}

// zeroText overwrites text in the files below data that match pattern. At least one must have it.
func zeroText(t *testing.T, data, pattern, text string) {
	t.Helper()
	names, _ := filepath.Glob(filepath.Join(data, pattern))
	for _, name := range names {
		content, err := os.ReadFile(name)
		if err == nil && !bytes.Contains(content, []byte(text)) {
			continue
		}
		if err == nil {
			err = os.WriteFile(name, bytes.ReplaceAll(content, []byte(text), make([]byte, len(text))), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		return
	}
	t.Fatalf("no file %s has %q", pattern, text)
}

// loseWAL removes the write-ahead log of a killed broker, and returns the JSON of accept-loss.
func loseWAL(t *testing.T) string {
	t.Helper()
	data := t.TempDir()
	killWithWAL(t, data)
	if err := os.RemoveAll(filepath.Join(data, "wal")); err != nil {
		t.Fatal(err)
	}
	return mustRunBinary(t, oncemq(t), "", "accept-loss", data, "--wal", "--confirm", walLossPhrase, "--json")
}

// The segment lacks a record, as it would after a power loss.
func TestWALIsReplayedWhenDisabled(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	cfg := killWithWAL(t, data).Config()
	zeroText(t, data, "groups/*/*.log", "paid 1")
	before := listing(t, data)
	wantExitAndOutput(t, 0, "write-ahead log: startup replays", "check-data", data)
	wantExitAndOutput(t, 0, "payments/0: sound\n    offsets 0 to 2;", "check-data", data)
	wantExitAndOutput(t, 1, "not corrupt", "accept-loss", data, "--wal", "--confirm", walLossPhrase)
	if listing(t, data) != before {
		t.Error("files were changed")
	}

	cfg.Set = []string{"wal.bytes=0"}
	b := ownBroker(t, cfg)
	mustRun(t, b, "paid 3\n", "produce", "payments")
	if got := mustRun(t, b, "", "consume", "payments", "-e"); got != "paid 0\npaid 1\npaid 2\npaid 3\n" {
		t.Errorf("records after the restart: %q", got)
	}
	if files, frames := walFiles(t, b), brokerMetric(t, b, "oncemq_wal_frames_total"); len(files) > 0 || frames > 0 {
		t.Errorf("with wal.bytes=0: files %v and %v frames", files, frames)
	}
}

func TestAcceptLossOfCorruptWAL(t *testing.T) {
	t.Parallel()
	data := t.TempDir()
	cfg := killWithWAL(t, data).Config()
	zeroText(t, data, "groups/*/*.log", "paid 1")
	zeroText(t, data, "wal/*", "paid 1")
	// Every start writes the end of the state file again, with the same bytes.
	stored := func() string { return listing(t, data+"/groups") + listing(t, data+"/wal") }
	before, advice := stored(), "oncemq accept-loss "+data+" --wal"
	wantExitAndOutput(t, 5, advice, serveArgs(t, data)...)
	wantExitAndOutput(t, 5, advice, "check-data", data)
	wantExitAndOutput(t, 5, advice, "accept-loss", data, "payments/0")
	wantExitAndOutput(t, 2, "no partition", "accept-loss", data, "payments/0", "--wal")
	wantExitAndOutput(t, 1, "payments/0 would keep: offsets 0 to 0\n", "accept-loss", data, "--wal")
	if stored() != before {
		t.Error("files were changed")
	}
	wantExitAndOutput(t, 0, "group billing: committed offset of payments/0 moved from 3 to 1", "accept-loss", data, "--wal", "--confirm", walLossPhrase)
	wantExitAndOutput(t, 0, "payments/0: sound", "check-data", data)

	b := ownBroker(t, cfg)
	mustRun(t, b, "new 1\nnew 2\nnew 3\n", "produce", "payments")
	if got := mustRun(t, b, "", "consume", "payments", "--group", "billing", "-e"); got != "new 1\nnew 2\nnew 3\n" {
		t.Errorf("the group read %q, want all new records", got)
	}
}
