//go:build integration

package e2e

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

func runKcat(t *testing.T, input []byte, args ...string) []byte {
	t.Helper()
	stdout, stderr := runKcatAllowingErrors(t, input, args...)
	if strings.Contains(stderr, "ERROR") {
		t.Errorf("kcat %s reported an error:\n%s", strings.Join(args, " "), stderr)
	}
	return stdout
}

// runKcatAllowingErrors runs kcat, which may log errors but must exit with 0.
func runKcatAllowingErrors(t *testing.T, input []byte, args ...string) (resp []byte, diagnostics string) {
	t.Helper()
	path, err := exec.LookPath("kcat")
	if err != nil {
		t.Fatal("kcat is not installed: run `apt-get install kcat` (Debian, Ubuntu) or `brew install kcat` (macOS)")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, path, args...)
	var stdout, stderr bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = bytes.NewReader(input), &stdout, &stderr
	if err := cmd.Run(); err != nil {
		t.Fatalf("kcat %s: %v\n%s", strings.Join(args, " "), err, stderr.String())
	}
	return stdout.Bytes(), stderr.String()
}

// pipeToKcat starts kcat and returns its stdin and a function that waits for it and reports errors.
func pipeToKcat(t *testing.T, args ...string) (in io.WriteCloser, wait func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 2*waitTimeout)
	cmd := exec.CommandContext(ctx, "kcat", args...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatalf("%v (is kcat installed?)", err)
	}
	t.Cleanup(func() {
		cancel()
		_ = cmd.Wait()
	})
	return in, func() error {
		if err := cmd.Wait(); err != nil || strings.Contains(stderr.String(), "ERROR") {
			return fmt.Errorf("kcat exited with %w: %s", err, stderr.String())
		}
		return nil
	}
}

// kcat (librdkafka) produces 100,000 records idempotently to an auto-created topic and reads them
// back in order.
func TestKcatRoundTrip(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := freshName()
	var sent bytes.Buffer
	for i := range roundTripRecords {
		fmt.Fprintf(&sent, "key-%d\tpayment number %d\n", i%1000, i)
	}
	runKcat(t, sent.Bytes(), "-P", "-b", b.Addr(), "-t", topic, "-K", "\t", "-X", "enable.idempotence=true", "-X", "acks=all")
	got := runKcat(t, nil, "-C", "-b", b.Addr(), "-t", topic, "-p", "0", "-o", "beginning", "-e", "-q", "-f", "%o\t%k\t%s\n")
	lines := bufio.NewScanner(bytes.NewReader(got))
	count := 0
	for ; lines.Scan(); count++ {
		if want := fmt.Sprintf("%d\tkey-%d\tpayment number %d", count, count%1000, count); lines.Text() != want {
			t.Fatalf("record %d is %q, want %q", count, lines.Text(), want)
		}
	}
	if count != roundTripRecords {
		t.Errorf("read %d records, want %d", count, roundTripRecords)
	}
}

// kcat produces with each compression codec and reads the records back.
func TestKcatCodecs(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	for _, codec := range []string{"none", "gzip", "snappy", "lz4", "zstd"} {
		t.Run(codec, func(t *testing.T) {
			t.Parallel()
			topic := freshName()
			var sent bytes.Buffer
			for i := range 5000 {
				fmt.Fprintf(&sent, "%s payment number %d\n", codec, i)
			}
			runKcat(t, sent.Bytes(), "-P", "-b", b.Addr(), "-t", topic, "-z", codec, "-H", "trace=7", "-X", "enable.idempotence=true", "-X", "acks=all")
			if got := runKcat(t, nil, "-C", "-b", b.Addr(), "-t", topic, "-p", "0", "-o", "beginning", "-e", "-q"); !bytes.Equal(got, sent.Bytes()) {
				t.Errorf("read %d bytes, want the %d bytes produced", len(got), sent.Len())
			}
		})
	}
}

// kcat (librdkafka) consumes in a group and resumes at the committed offset.
func TestKcatGroup(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir(), Set: quickGroups})
	topic := freshName()
	for _, records := range []string{"one\ntwo\n", "three\n"} {
		runKcat(t, []byte(records), "-P", "-b", b.Addr(), "-t", topic)
		got := runKcat(t, nil, "-b", b.Addr(), "-X", "auto.offset.reset=earliest", "-e", "-q", "-G", "readers", topic)
		if string(got) != records {
			t.Errorf("got %q, want %q", got, records)
		}
	}
}

// librdkafka starts at the end by default, and commits nothing until it has received a record.
func TestKcatGroupReadsAnAddedPartitionFromItsStart(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir(), Set: quickGroups})
	topic := createTopic(t, b, 1)
	consume := func() string { return string(runKcat(t, nil, "-b", b.Addr(), "-e", "-q", "-G", "readers", topic)) }

	runKcat(t, []byte("history\n"), "-P", "-b", b.Addr(), "-t", topic)
	if got := consume(); got != "" {
		t.Fatalf("a new group got %q, want nothing", got)
	}

	mustRun(t, b, "", "topic", "alter", topic, "--partitions", "2")
	runKcat(t, []byte("first\n"), "-P", "-b", b.Addr(), "-t", topic, "-p", "1")
	if got := consume(); got != "first\n" {
		t.Errorf("got %q, want the first record of the added partition", got)
	}
}

func TestKcatContinuesAfterProducerExpiry(t *testing.T) {
	t.Parallel()
	b := expiringBroker(t, time.Second)
	older := newProducerOn(t, b)
	in, wait := pipeToKcat(t, "-P", "-b", b.Addr(), "-t", older.topic.Name, "-X", "enable.idempotence=true", "-X", "acks=all")
	produce := func(n int) {
		for range n {
			base := older.next()
			// kcat reads its input in blocks of 1024 bytes
			line := fmt.Appendf(nil, "%-1023d", base)
			older.records = append(older.records, line)
			if _, err := fmt.Fprintf(in, "%s\n", line); err != nil {
				t.Fatal(err)
			}
			awaitHighWatermark(t, older.c, older.topic, base, base+1)
		}
	}
	produce(7)
	awaitExpiry(older)
	produce(8)
	if err := errors.Join(in.Close(), wait()); err != nil {
		t.Error(err)
	}
	older.mustHold(t, older.c, 0)
}

// kcat reports oversized records as failed and stores the others once.
func TestKcatSkipsOversizedRecords(t *testing.T) {
	t.Parallel()
	b, values, stored := oversizedRecords(t)
	c := dial(t, b)
	l := &expectedLog{topic: newTopic(t, c, 1), records: stored}
	in, wait := pipeToKcat(t, "-P", "-b", b.Addr(), "-t", l.topic.Name, "-X", "enable.idempotence=true", "-X", "acks=all", "-X", "batch.num.messages=1")
	if _, err := in.Write(append(bytes.Join(values, []byte("\n")), '\n')); err != nil {
		t.Fatal(err)
	}
	if err := in.Close(); err != nil {
		t.Fatal(err)
	}
	if err := wait(); err == nil || strings.Count(err.Error(), "Delivery failed") != 2 {
		t.Errorf("kcat: %v, want two failed deliveries", err)
	}
	l.mustHold(t, c, 0)
}

func TestKcatOffsetsByTime(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic, lookups := timedTopic(t, b)
	for offset, timestamp := range lookups {
		got := runKcat(t, nil, "-Q", "-b", b.Addr(), "-t", fmt.Sprintf("%s:0:%d", topic, timestamp))
		if want := fmt.Sprintf("offset %d", offset); !strings.HasSuffix(strings.TrimSpace(string(got)), want) {
			t.Errorf("kcat printed %q, want %q", got, want)
		}
	}
}

// kcat can produce and consume with any node as its seed.
func TestKcatThroughAnyNode(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	var lines strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&lines, "payment %d\n", i)
	}
	topic := replicatedTopic(t, c, nil)
	for node := range c.Nodes() {
		runKcat(t, []byte(lines.String()), "-P", "-b", c.Addr(node), "-t", topic.Name, "-p", "0", "-X", "enable.idempotence=true", "-X", "acks=all")
	}
	for node := range c.Nodes() {
		got := runKcat(t, nil, "-C", "-b", c.Addr(node), "-t", topic.Name, "-p", "0", "-o", "beginning", "-e", "-q")
		if string(got) != strings.Repeat(lines.String(), c.Nodes()) {
			t.Errorf("kcat read %d bytes through node %d that differ from what was produced", len(got), node+1)
		}
	}
}
