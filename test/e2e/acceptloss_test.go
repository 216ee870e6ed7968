//go:build integration

package e2e

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// numberedLines returns one line for each number from first up to, but not including, next.
func numberedLines(prefix string, first, next int) string {
	var b strings.Builder
	for i := first; i < next; i++ {
		fmt.Fprintf(&b, "%s-%03d\n", prefix, i)
	}
	return b.String()
}

// produceSingly writes each line to payments/0 as a separate batch.
func produceSingly(t *testing.T, b *brokerproc.Broker, lines string) {
	t.Helper()
	runKcatAllowingErrors(t, []byte(lines), "-P", "-b", b.Addr(), "-t", "payments", "-p", "0", "-X", "enable.idempotence=true", "-X", "batch.num.messages=1")
}

// readAsGroup returns what kcat reads from a consumer group's committed offset.
func readAsGroup(t *testing.T, b *brokerproc.Broker, group string) string {
	t.Helper()
	out, _ := runKcatAllowingErrors(t, nil, "-b", b.Addr(), "-e", "-q", "-X", "auto.offset.reset=earliest", "-G", group, "payments")
	return string(out)
}

// findInLogs returns the first segment that contains text, with its content and the position.
func findInLogs(t *testing.T, data, text string) (name string, content []byte, at int) {
	t.Helper()
	logs, err := filepath.Glob(data + "/groups/*/*.log")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range logs {
		content, err := os.ReadFile(name)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // a running broker may have deleted it
			t.Fatal(err)
		}
		if at := bytes.Index(content, []byte(text)); at >= 0 {
			return name, content, at
		}
	}
	return "", nil, 0
}

// corruptText flips a bit in the first occurrence of text and reports whether it found one.
func corruptText(t *testing.T, data, text string) bool {
	t.Helper()
	name, content, at := findInLogs(t, data, text)
	if name == "" {
		return false
	}
	content[at] ^= 1
	if err := os.WriteFile(name, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return true
}

// mustAcceptLoss runs accept-loss, whose output must contain every wanted text, and returns it.
func mustAcceptLoss(t *testing.T, data, partition string, from int, want ...string) string {
	t.Helper()
	code, out := runToEnd(t, "accept-loss", data, partition, "--confirm", fmt.Sprintf("lose %s from %d", partition, from))
	for _, text := range want {
		if code != 0 || !strings.Contains(out, text) {
			t.Fatalf("accept-loss exited with %d, want 0 and %q in:\n%s", code, text, out)
		}
	}
	return out
}

// Offsets 0 to 99 were written and read by a group. After accept-loss, kcat reads exactly the
// announced records, and the group reads every new record.
func TestAcceptLossWithKcat(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name             string
		trim             int
		corrupt          []int
		from, begin, end int
		lost             string
	}{
		{"below the log start", 80, []int{20}, 80, 80, 100, "no records\n"},
		{"at the end", 10, []int{50}, 50, 10, 50, "offset 50 to the end of the log (at least 50 records)\n" +
			"group billing: committed offset moved from 100 to 50\n"},
		{"at both ends", 10, []int{5, 10, 70, 90}, 10, 11, 70, "offset 10 and offset 70 to the end of the log (at least 30 records)\n"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
			produceSingly(t, b, numberedLines("old", 0, 100))
			readAsGroup(t, b, "billing")
			mustRun(t, b, "", "topic", "trim", "payments", "--before", fmt.Sprint(c.trim))
			terminate(t, b)
			for _, offset := range c.corrupt {
				corruptText(t, b.Config().Data, fmt.Sprintf("old-%03d", offset))
			}
			mustAcceptLoss(t, b.Config().Data, "payments/0", c.from, "payments/0 is repaired; lost: "+c.lost)

			b = ownBroker(t, b.Config())
			fresh := numberedLines("new", 0, 60)
			produceSingly(t, b, fresh)
			if got := readAsGroup(t, b, "billing"); got != fresh {
				t.Errorf("the group read:\n%s\nwant all 60 new records", got)
			}
			got := runKcat(t, nil, "-C", "-b", b.Addr(), "-t", "payments", "-o", "beginning", "-e", "-q")
			if string(got) != numberedLines("old", c.begin, c.end)+fresh {
				t.Errorf("partition contents:\n%s\nwant old records %d to %d and the new ones", got, c.begin, c.end-1)
			}
		})
	}
}

// In a cluster __consumer_offsets is replicated, so accept-loss prints the commands that clamp the
// offsets. They work as printed, whatever the group is called.
func TestAcceptLossInClusterPrintsResetCommands(t *testing.T) {
	t.Parallel()
	const group = "-bill ing's $(false)"
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: quickGroups})
	mustRun(t, c.Node(0), "", "topic", "create", "payments", "--replication-factor", "1")
	produceSingly(t, c.Node(0), numberedLines("old", 0, 100))
	readAsGroup(t, c.Node(0), group)
	commit := string(binary.BigEndian.AppendUint64([]byte{0, 4}, 100)) // version and offset
	for node := range c.Nodes() {
		eventually(t, func() (bool, string) {
			name, _, _ := findInLogs(t, c.Config(node).Data, commit)
			return name != "", fmt.Sprintf("node %d has not replicated the commit", node+1)
		})
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if err := c.Terminate(ctx); err != nil {
		t.Fatal(err)
	}
	var out string
	for node := range c.Nodes() {
		if data := c.Config(node).Data; corruptText(t, data, "old-050") {
			out = mustAcceptLoss(t, data, "payments/0", 50, "ACTION NEEDED", "still above offset 50")
		}
		if err := c.Start(node); err != nil {
			t.Fatal(err)
		}
	}
	awaitNodes(t, c)
	fresh := numberedLines("new", 0, 60)
	produceSingly(t, c.Node(0), fresh)
	commands := regexp.MustCompile(`(?m)^  oncemq group reset .*$`).FindAllString(out, -1)
	if len(commands) != 1 {
		t.Fatalf("want one reset command in:\n%s", out)
	}
	shell := exec.CommandContext(t.Context(), "sh", "-c", commands[0])
	shell.Env = []string{"PATH=" + filepath.Dir(oncemq(t)), "ONCEMQ_BOOTSTRAP=" + c.Addr(0)}
	if stderr, err := shell.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", commands[0], err, stderr)
	}
	if got := readAsGroup(t, c.Node(0), group); got != fresh {
		t.Errorf("the group read:\n%s\nwant all 60 new records", got)
	}
}
