//go:build integration

package javaclient

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/codectest"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// readWithJava returns what the Java consumer reads from each partition of a topic: one line in hex
// per value, and then any exception.
func readWithJava(t *testing.T, addr, topic string) map[int]string {
	t.Helper()
	lines := make(map[int][]string)
	for line := range strings.Lines(runJava(t, "ReadPartitions.java", addr, topic)) {
		number, rest, _ := strings.Cut(line, " ")
		partition, err := strconv.Atoi(number)
		if err != nil {
			t.Fatalf("unexpected output %q", line)
		}
		lines[partition] = append(lines[partition], rest)
	}
	read := make(map[int]string)
	for partition := range lines {
		read[partition] = strings.Join(lines[partition], "")
	}
	return read
}

// readWithKcat is like readWithJava for librdkafka, and one partition with that many records.
func readWithKcat(t *testing.T, addr, topic string, partition, records int) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "kcat", "-C", "-b", addr, "-t", topic, "-p", fmt.Sprint(partition),
		"-o", "0", "-e", "-q", "-f", "%R%s", "-X", "fetch.wait.max.ms=1", "-d", "fetch")
	log := &kcatLog{end: records, stuck: cancel, fetches: make(map[int]int)}
	cmd.Stderr = log
	out, err := cmd.Output()
	if exit := (*exec.ExitError)(nil); err != nil && !errors.As(err, &exit) || errors.Is(ctx.Err(), context.DeadlineExceeded) {
		t.Fatalf("kcat: %v\n%.2000s", errors.Join(err, ctx.Err()), log.text)
	}
	if err != nil {
		_, reason, _ := bytes.Cut(log.text, []byte("ERROR: "))
		return fmt.Sprintf("error: %v: %.150s", err, reason)
	}
	var values [][]byte
	for len(out) > 0 {
		length := max(int(int32(binary.BigEndian.Uint32(out))), 0) // -1 for null
		values, out = append(values, out[4:4+length]), out[4+length:]
	}
	return hexLines(values)
}

// kcatLog collects kcat's debug log. If a batch has too few records, librdkafka fetches it again
// and again without an error, so stuck is called after 20 fetches of one offset before end.
type kcatLog struct {
	end     int
	stuck   func()
	text    []byte
	scanned int
	fetches map[int]int // by offset
}

var fetchLine = regexp.MustCompile(`Fetch topic \S+ \[\d+\] at offset (\d+) `)

func (w *kcatLog) Write(p []byte) (int, error) {
	w.text = append(w.text, p...)
	whole := bytes.LastIndexByte(w.text, '\n') + 1
	for _, match := range fetchLine.FindAllSubmatch(w.text[w.scanned:whole], -1) {
		offset, _ := strconv.Atoi(string(match[1]))
		if w.fetches[offset]++; offset < w.end && w.fetches[offset] > 20 {
			w.stuck()
		}
	}
	w.scanned = whole
	return len(p), nil
}

func hexLines(values [][]byte) string {
	var b strings.Builder
	for _, v := range values {
		fmt.Fprintf(&b, "%x\n", v)
	}
	return b.String()
}

// outcome summarizes what a consumer read.
func outcome(got, want string) string {
	if got == want {
		return "ok"
	}
	values, reason, _ := strings.Cut(got, "error: ")
	return fmt.Sprintf("%d records, error %q", strings.Count(values, "\n"), reason)
}

// serveUnchecked serves topic "t" from a fake node, with one batch per partition.
func serveUnchecked(t *testing.T, batches [][]byte) (addr string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	node := fakenode.New()
	node.Apply(&metadata.RegisterNode{Node: fakenode.ID, Nonce: metadata.ID{2}, Host: "127.0.0.1", Port: int32(l.Addr().(*net.TCPAddr).Port)})
	if b := node.Brokers(); len(b) != 1 || b[0].Host != "127.0.0.1" {
		t.Fatalf("brokers = %+v, want only the listener", b)
	}
	node.AddTopic("t", len(batches))
	for i, b := range batches {
		node.At("t", int32(i)).Append(b)
	}
	t.Cleanup(servertest.StartOn(t, server.Config{}, node, l).Stop)
	return l.Addr().String()
}

// The verdict on each variant is what the real consumers do with it.
func TestCodecVerdictsMatchConsumers(t *testing.T) {
	variants := codectest.Variants()
	var batches [][]byte
	for _, v := range variants {
		batches = append(batches, v.Batch())
	}
	addr := serveUnchecked(t, batches)
	java := readWithJava(t, addr, "t")
	for i, v := range variants {
		kcat, want := readWithKcat(t, addr, "t", i, len(v.Values)), hexLines(v.Values)
		_, franzErr := kgo.DefaultDecompressor().Decompress(batches[i][batch.HeaderSize:], kgo.CompressionCodecType(v.Attributes))
		got := codectest.Readable
		if java[i] != want || kcat != want {
			got = codectest.Unreadable
		} else if franzErr != nil {
			got = codectest.Tolerated
		}
		t.Logf("%s: Java: %s; librdkafka: %s; franz-go: %v", v.Name, outcome(java[i], want), outcome(kcat, want), franzErr)
		if got != v.Verdict {
			t.Errorf("%s is %s, want %s", v.Name, got, v.Verdict)
		}
	}
}

// Both consumers read everything that the broker acknowledges: the readable variants, and those
// random corruptions of them that it accepts.
func TestAcknowledgedBatchesAreReadable(t *testing.T) {
	b := startBroker(t)
	c := dial(t, b)
	variants := codectest.Variants()
	topic, err := rawtest.CreateTopic(c, "t", int32(len(variants)))
	if err != nil {
		t.Fatal(err)
	}
	rng := rand.New(rand.NewPCG(1, 2))
	decompressor := record.NewDecompressor(record.WindowMax)
	stored := make([][][]byte, len(variants))
	for i, v := range variants {
		original := v.Batch()
		for attempt := range 200 {
			sent := bytes.Clone(original)
			if attempt > 0 {
				sent[batch.HeaderSize+rng.IntN(len(sent)-batch.HeaderSize)] ^= 1 << rng.IntN(8)
				rawclient.Seal(sent)
			}
			result, err := c.Produce(rawclient.ProduceVersion, topic, int32(i), sent)
			if err != nil {
				t.Fatal(err)
			}
			if attempt == 0 && (result.Code == 0) != (v.Verdict == codectest.Readable) {
				t.Errorf("%s is %s, but produce = %+v", v.Name, v.Verdict, result)
			}
			if result.Code == 0 {
				stored[i] = append(stored[i], valuesOf(t, decompressor, sent)...)
			}
		}
	}
	java := readWithJava(t, b.Addr(), "t")
	for i, v := range variants {
		if want := hexLines(stored[i]); want != "" {
			if kcat := readWithKcat(t, b.Addr(), "t", i, len(stored[i])); java[i] != want || kcat != want {
				t.Errorf("%s: Java: %s; librdkafka: %s; want %d records", v.Name, outcome(java[i], want), outcome(kcat, want), len(stored[i]))
			}
		}
	}
}

func valuesOf(t *testing.T, d *record.Decompressor, b []byte) (values [][]byte) {
	t.Helper()
	h, _ := batch.ParseHeader(b)
	plain, err := d.Decompress(h, b[batch.HeaderSize:])
	if err != nil {
		t.Fatal(err)
	}
	for r, err := range record.All(plain, h) {
		if err != nil {
			t.Fatal(err)
		}
		values = append(values, bytes.Clone(r.Value))
	}
	return values
}
