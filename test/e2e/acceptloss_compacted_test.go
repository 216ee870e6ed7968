//go:build integration

package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// keyedLines returns a record of 2 KiB for each key from first up to, but not including, next.
func keyedLines(value string, first, next int) string {
	var b strings.Builder
	for i := first; i < next; i++ {
		fmt.Fprintf(&b, "key-%03d:%s-%03d%s\n", i, value, i, strings.Repeat(".", 2048))
	}
	return b.String()
}

// readKeys returns the records of state/0 as keyedLines prints them.
func readKeys(t *testing.T, b *brokerproc.Broker, args ...string) string {
	t.Helper()
	return string(runKcat(t, nil, append([]string{"-C", "-b", b.Addr(), "-t", "state", "-p", "0", "-e", "-q", "-K:"}, args...)...))
}

// writeAndCompact writes records to state/0, and waits until all are compacted and it holds want.
func writeAndCompact(t *testing.T, b *brokerproc.Broker, lines, want string, end int) {
	t.Helper()
	runKcat(t, []byte(lines), "-P", "-b", b.Addr(), "-t", "state", "-p", "0", "-K:", "-X", "batch.num.messages=1")
	eventually(t, func() (bool, string) {
		segment, _, _ := findInLogs(t, b.Config().Data, "key-")
		return segment == "", fmt.Sprintf("%s still has records below offset %d", segment, end)
	})
	if got := readKeys(t, b, "-o", "beginning"); got != want {
		t.Fatalf("read %d records, want %d", strings.Count(got, "\n"), strings.Count(want, "\n"))
	}
}

// A compacted partition loses its manifest and two blocks, one of them its last. Its intact records
// are served before and after accept-loss, kcat reaches the end of the log, and compaction goes on.
func TestAcceptLossInCompactedPartition(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: []string{
		"log.cleaner.backoff.ms=50", "log.retention.check.interval.ms=50",
	}})
	mustRun(t, b, "", "topic", "create", "state", "--config", "cleanup.policy=compact",
		"--config", "max.compaction.lag.ms=100", "--config", "min.cleanable.dirty.ratio=0")
	writeAndCompact(t, b, keyedLines("old", 0, 100)+keyedLines("new", 0, 100), keyedLines("new", 0, 100), 200)
	terminate(t, b)
	data := b.Config().Data
	if code, out := runToEnd(t, "check-data", data); code != 0 || !strings.Contains(out, "compacted below offset 200: 100 records") {
		t.Fatalf("check-data exited with %d:\n%s", code, out)
	}

	files, _ := filepath.Glob(data + "/groups/*/*.prefix")
	for _, name := range files {
		content, err := os.ReadFile(name)
		for _, value := range []string{"new-045", "new-099"} {
			content = bytes.ReplaceAll(content, []byte(value), []byte("corrupt"))
		}
		if err != nil || os.WriteFile(name, content, 0o600) != nil {
			t.Fatalf("cannot corrupt %s: %v", name, err)
		}
	}
	if err := os.Remove(filepath.Join(filepath.Dir(files[0]), "prefix.manifest")); err != nil {
		t.Fatal(err)
	}
	gaps := reportedGaps(t, data)
	if len(gaps) != 2 || gaps[0].From > 145 || gaps[0].To < 145 || gaps[0].To-gaps[0].From > 32 || gaps[1].To != 199 {
		t.Fatalf("gaps = %v, want one block around offset 145 and one at the end", gaps)
	}
	before, between := keyedLines("new", 0, gaps[0].From-100), keyedLines("new", gaps[0].To+1-100, gaps[1].From-100)

	b = ownBroker(t, b.Config())
	count := func(lines string) string { return fmt.Sprint(strings.Count(lines, "\n")) }
	if readKeys(t, b, "-o", "beginning", "-c", count(before)) != before ||
		readKeys(t, b, "-o", fmt.Sprint(gaps[0].To+1), "-c", count(between)) != between {
		t.Fatal("the read-only partition does not serve its intact records")
	}
	terminate(t, b)

	mustAcceptLoss(t, data, "state/0", gaps[0].From, "keys whose newest record is lost",
		fmt.Sprintf("lost: the records at offsets %d to %d and", gaps[0].From, gaps[0].To))
	b = ownBroker(t, b.Config())
	if got := readKeys(t, b, "-o", "beginning"); got != before+between {
		t.Fatalf("read %s records after accept-loss, want %s", count(got), count(before+between))
	}
	writeAndCompact(t, b, keyedLines("newer", 0, 100), keyedLines("newer", 0, 100), 300)
	terminate(t, b)
	if code, out := runToEnd(t, "check-data", data); code != 0 {
		t.Fatalf("check-data exited with %d:\n%s", code, out)
	}
}

type reportedGap struct {
	From int `json:"first_offset"`
	To   int `json:"last_offset"`
}

// reportedGaps returns the gaps that check-data reports for the only partition.
func reportedGaps(t *testing.T, data string) []reportedGap {
	t.Helper()
	var report struct {
		Partitions []struct {
			Lost struct{ Gaps []reportedGap } `json:"would_be_lost"`
		}
	}
	code, out := runToEnd(t, "check-data", data, "--json")
	if err := json.NewDecoder(strings.NewReader(out)).Decode(&report); err != nil || code != 5 || len(report.Partitions) != 1 {
		t.Fatalf("check-data exited with %d, %v:\n%s", code, err, out)
	}
	return report.Partitions[0].Lost.Gaps
}
