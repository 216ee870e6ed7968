//go:build integration

package e2e

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
	"github.com/oncemq/oncemq/internal/tools/verify/faultproxy"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// "produce -v" prints the partitions and offsets at which consume finds the records, and records
// with the same key go to the same partition.
func TestProduceVerbosePrintsOffsets(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := createTopic(t, b, 3)
	var input strings.Builder
	for i := range 3000 {
		fmt.Fprintf(&input, "customer-%d\tpayment %d\n", i%17, i)
	}
	printed := slices.Sorted(strings.Lines(mustRun(t, b, input.String(), "produce", topic, "-K", `\t`, "-v")))
	found := slices.Sorted(strings.Lines(mustRun(t, b, "", "consume", topic, "-e", "-f", `%t/%p @ %o\n`)))
	if len(found) != 3000 || !slices.Equal(printed, found) {
		t.Errorf("-v printed %d offsets that differ from the %d consumed", len(printed), len(found))
	}
	place := make(map[string]string)
	next := make(map[string]int)
	partitions := make(map[string]bool)
	for line := range strings.Lines(mustRun(t, b, "", "consume", topic, "-e", "-f", `%p\t%k\t%s\n`)) {
		field := strings.Split(strings.TrimSpace(line), "\t")
		partition, key, number := field[0], field[1], 0
		if _, err := fmt.Sscanf(field[2], "payment %d", &number); err != nil {
			t.Fatal(err)
		}
		if before, ok := place[key]; ok && (before != partition || number != next[key]) {
			t.Fatalf("%s: payment %d is in partition %s, want %d in %s", key, number, partition, next[key], before)
		}
		place[key], next[key], partitions[partition] = partition, number+17, true
	}
	if len(partitions) != 3 {
		t.Errorf("17 keys are in %d partitions, want 3", len(partitions))
	}

	file := filepath.Join(t.TempDir(), "lines")
	if err := os.WriteFile(file, []byte("one\ntwo\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	other := createTopic(t, b, 3)
	want := fmt.Sprintf("%[1]s/2 @ 0\n%[1]s/2 @ 1\n", other)
	if out := mustRun(t, b, "", "produce", other, "-p", "2", "-v", "-f", file); out != want {
		t.Errorf("-p 2 -v printed %q, want %q", out, want)
	}
}

// "produce --json" reproduces the records printed by "consume --json": keys, headers, timestamps,
// nulls and arbitrary bytes.
func TestJSONRoundTrip(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	from, to := createTopic(t, b, 3), createTopic(t, b, 3)
	mustRun(t, b, "a=1\n=\n\x00\xff=\xfe\r\né=\"<&>\"\n", "produce", from, "-D", `\n`, "-K", "=", "-H", "source=till", "-H", "empty=")
	mustRun(t, b, "a=\nb=\n", "produce", from, "-K", "=", "-Z")
	mustRun(t, b, "no\nkey\n\x00other\x00", "produce", from, "-D", `\x00`, "-p", "1")
	mustRun(t, b, "all\nin\none\n", "produce", from, "-D", "", "-k", "key")
	mustRun(t, b, `{"payload":"old","ts":1,"headers":["a",null,"a",{"base64":"/w=="}]}`, "produce", from, "--json")
	read := func(topic string) []string {
		lines := slices.Collect(strings.Lines(mustRun(t, b, "", "consume", topic, "-e", "--json")))
		for i := range lines {
			// without topic, partition and offset
			_, lines[i], _ = strings.Cut(lines[i], `"tstype"`)
		}
		slices.Sort(lines)
		return lines
	}
	offsets := mustRun(t, b, mustRun(t, b, "", "consume", from, "-e", "--json"), "produce", to, "--json", "-v")
	if want := fmt.Sprintf(`{"topic":%q,"partition":`, to); strings.Count(offsets, want) != 10 {
		t.Errorf("-v printed %s", offsets)
	}
	if want, got := read(from), read(to); len(want) != 10 || !slices.Equal(got, want) {
		t.Errorf("copy:\n%s\noriginal:\n%s", strings.Join(got, ""), strings.Join(want, ""))
	}
}

// An invalid line stops the input, and the lines before it are delivered.
func TestProduceBadLines(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	for _, c := range []struct {
		args, input, want string
		stored            int
	}{
		{"-K :", "k:1\nk:2\nno key\nk:4\n", `line 3: missing key separator ":"`, 2},
		{"", "short\n" + strings.Repeat("x", 1048577) + "\nshort\n", "line 2: record too large: 1048577 bytes", 1},
		{"", strings.Repeat("x", 1048517) + "\n", "line 1: record too large: 1048517 bytes", 0},
		{"", "short\nshort\n" + strings.Repeat("x", 3<<20) + "\n", "line 3: exceeds the maximum record size of 1048588 bytes", 2},
		{"--json", `{"payload":"a"}` + "\nb\n", "line 2: a record must be a complete JSON object", 1},
		{"--json", `{"payload":"a","headers":["a","` + strings.Repeat("x", 1<<20) + `"]}`, "record too large", 0},
		{"-X max.request.size=2000", strings.Repeat("x", 1990) + "\n", "the limit is 2000 (max.request.size)", 0},
		{"-X buffer.memory=200", "x\n" + strings.Repeat("x", 190) + "\n", "the limit is 200 (buffer.memory)", 1},
		// max.request.size also counts the request around the batch.
		{"-X max.request.size=2000", "x\n" + strings.Repeat("x", 1900) + "\n", "line 2: record too large", 1},
	} {
		topic := createTopic(t, b, 1)
		e := runCLI(t, b, strings.NewReader(c.input), append([]string{"produce", topic}, strings.Fields(c.args)...)...)
		if e.code != exitFailure || !strings.Contains(e.stderr, c.want) {
			t.Errorf("produce %s: code %d and\n%swant %d and %q", c.args, e.code, e.stderr, exitFailure, c.want)
		}
		if stored := strings.Count(mustRun(t, b, "", "consume", topic, "-e"), "\n"); stored != c.stored {
			t.Errorf("produce %s: %d records are stored, want %d", c.args, stored, c.stored)
		}
	}
	topic := createTopic(t, b, 1)
	// with 61 bytes of batch header and 11 of record, exactly max.message.bytes
	largest := strings.Repeat("x", 1048516)
	if out := mustRun(t, b, largest+"\n"+largest+"\n", "produce", topic, "-v"); strings.Count(out, "\n") != 2 {
		t.Errorf("lines of %d bytes: printed %q", len(largest), out)
	}
	mustRun(t, b, "", "produce", topic) // empty input is not an error
}

// Producer properties affect the stored batches.
func TestProduceProperties(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	c := dial(t, b)
	lines := strings.Repeat(strings.Repeat("x", 100)+"\n", 100)
	stored := func(args ...string) ([]rawclient.Batch, result) {
		t.Helper()
		topic := newTopic(t, c, 1)
		e := runCLI(t, b, strings.NewReader(lines), append([]string{"produce", topic.Name}, args...)...)
		if e.code != 0 {
			t.Fatalf("produce %s: code %d\n%s", strings.Join(args, " "), e.code, e.stderr)
		}
		// With acks=0 the command exits before the records are stored, so wait by consuming them.
		mustRun(t, b, "", "consume", topic.Name, "-c", "100")
		resp, err := c.Fetch(rawclient.FetchVersion, topic, 0, 0, 0)
		if err != nil {
			t.Fatal(err)
		}
		return resp.Batches, e
	}
	batches, e := stored()
	if b := batches[0]; b.ProducerID < 0 || b.Sequence != 0 || strings.Contains(e.stderr, "idempotence") {
		t.Errorf("by default: producer id %d, sequence %d, %q", b.ProducerID, b.Sequence, e.stderr)
	}
	for _, setting := range []string{"acks=1", "acks=0", "retries=0"} {
		batches, e = stored("--property", setting)
		if batches[0].ProducerID != -1 || !strings.Contains(e.stderr, "idempotence is off because of "+setting) {
			t.Errorf("%s: producer id %d, %q", setting, batches[0].ProducerID, e.stderr)
		}
	}
	if batches, e = stored("-X", "enable.idempotence=false", "-X", "max.in.flight.requests.per.connection=1"); batches[0].ProducerID != -1 ||
		strings.Contains(e.stderr, "idempotence") {
		t.Errorf("enable.idempotence=false: producer id %d, %q", batches[0].ProducerID, e.stderr)
	}
	for i, name := range []string{"none", "gzip", "snappy", "lz4", "zstd"} {
		topic := newTopic(t, c, 1)
		mustRun(t, b, lines, "produce", topic.Name, "-X", "compression.type="+name)
		resp, err := rawclient.Roundtrip[*kmsg.FetchResponse](c, rawclient.FetchRequest(rawclient.FetchVersion, topic, 0, 0, 0))
		if err != nil {
			t.Fatal(err)
		}
		if got := resp.Topics[0].Partitions[0].RecordBatches[rawclient.FieldAttributes+1] & 7; got != byte(i) {
			t.Errorf("compression.type=%s: codec %d, want %d", name, got, i)
		}
		if out := mustRun(t, b, "", "consume", topic.Name, "-e"); out != lines {
			t.Errorf("compression.type=%s: consumed lines differ from the input", name)
		}
	}
	batches, _ = stored("-X", "batch.size=1000")
	for _, b := range batches {
		if len(b.Raw) > 1000 {
			t.Errorf("batch.size=1000: a batch has %d bytes", len(b.Raw))
		}
	}
	if out := mustRun(t, b, "x\n", "produce", newTopic(t, c, 1).Name, "-v", "-X", "acks=0"); !strings.HasSuffix(out, "/0 @ ?\n") {
		t.Errorf("acks=0 with -v prints %q", out)
	}
}

// Ctrl-C stops the input. The lines already read are stored and reported.
func TestProduceInterrupted(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := createTopic(t, b, 1)
	r := startCLI(t, b, "produce", topic, "-v")
	r.write("one\ntwo\n")
	r.mustPrint(topic + "/0 @ 0")
	r.mustPrint(topic + "/0 @ 1")
	r.write("three\nunfinished")
	r.mustPrint(topic + "/0 @ 2")
	r.interrupt()
	if _, text := r.mustExit(exitInterrupted); !strings.Contains(text, "3 records acknowledged") || !strings.Contains(text, "interrupted after line 3") {
		t.Errorf("unexpected stderr:\n%s", text)
	}
	if out := mustRun(t, b, "", "consume", topic, "-e"); out != "one\ntwo\nthree\n" {
		t.Errorf("unexpected topic contents %q", out)
	}
}

// pauseBroker freezes the broker until resume is called.
func pauseBroker(t *testing.T, b *brokerproc.Broker) (resume func()) {
	t.Helper()
	if err := b.Pause(); err != nil {
		t.Fatal(err)
	}
	return func() {
		if err := b.Resume(); err != nil {
			t.Error(err)
		}
	}
}

// After Ctrl-C, produce waits for outstanding responses. It completes if they arrive, and abandons
// them on a second Ctrl-C.
func TestProduceInterruptedWhileWaiting(t *testing.T) {
	t.Parallel()
	addr := freeAddr(t)
	// An abort before the first request would find no record in doubt.
	var onWire atomic.Bool
	proxy, err := faultproxy.Start(faultproxy.Options{Broker: addr, OnRequest: func(_ uint64, frame []byte) {
		if len(frame) > 999 {
			onWire.Store(true)
		}
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = proxy.Close() }()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Kafka: addr, Advertise: proxy.Addr()})
	for _, giveUp := range []bool{true, false} {
		topic := createTopic(t, b, 1)
		r := startCLI(t, b, "produce", topic, "-v")
		r.write("first\n")
		r.mustPrint(topic + "/0 @ 0")
		resume := pauseBroker(t, b)
		// Write more than a pipe and two input blocks hold, so that some records are in flight.
		r.write(strings.Repeat(strings.Repeat("x", 999)+"\n", 1000))
		r.interrupt()
		r.mustLog("in flight; press Ctrl-C again to abort")
		if giveUp {
			replicatest.WaitFor(t, onWire.Load)
			r.interrupt()
			_, text := r.mustExit(exitFailure)
			resume()
			if !strings.Contains(text, "not acknowledged; first failure at line 2: aborted") || !strings.Contains(text, "another run has a new producer ID") {
				t.Errorf("unexpected stderr:\n%s", text)
			}
			continue
		}
		resume()
		offsets, text := r.mustExit(exitInterrupted)
		sent := 0
		if at := strings.Index(text, "interrupted after line "); at < 0 {
			t.Fatalf("unexpected stderr:\n%s", text)
		} else if _, err := fmt.Sscanf(text[at:], "interrupted after line %d", &sent); err != nil {
			t.Fatal(err)
		}
		stored := strings.Count(mustRun(t, b, "", "consume", topic, "-e"), "\n")
		if stored != sent || strings.Count(offsets, "\n") != sent-1 || sent < 500 {
			t.Errorf("%d lines sent, %d stored, %d more offsets printed by -v", sent, stored, strings.Count(offsets, "\n"))
		}
	}
}

// Each line is stored once and in order when the broker is killed and restarted mid-stream.
func TestProduceSurvivesBrokerRestart(t *testing.T) {
	t.Parallel()
	cfg := brokerproc.Config{Data: t.TempDir() + "/data"}
	b := ownBroker(t, cfg)
	topic := createTopic(t, b, 1)
	r := startCLI(t, b, "produce", topic, "-v")
	var want bytes.Buffer
	line := func(i int) string { return fmt.Sprintf("payment %d\n", i) }
	for i := range 300_000 {
		want.WriteString(line(i))
	}
	fed := make(chan error, 1)
	go func() {
		_, err := r.stdin.Write(want.Bytes())
		if err == nil {
			err = r.stdin.Close()
		}
		fed <- err
	}()
	// requests are in flight; the unread stdout fills up and holds back the rest
	r.mustPrint(topic + "/0 @ 0")
	if err := b.Kill(); err != nil {
		t.Fatal(err)
	}
	drained := make(chan string, 1)
	go func() {
		rest, _ := io.ReadAll(r.stdout)
		drained <- string(rest)
	}()
	r.mustLog("is unreachable")
	again := b.Config()
	b = ownBroker(t, again)
	r.mustLog("is reachable again")
	offsets := <-drained
	if err := <-fed; err != nil {
		t.Fatal(err)
	}
	r.mustExit(0)
	if n := strings.Count(offsets, "\n"); n != 300_000-1 || !strings.HasSuffix(offsets, topic+"/0 @ 299999\n") {
		t.Errorf("-v printed %d offsets, ending in %q", n, offsets[max(0, len(offsets)-40):])
	}
	if got := mustRun(t, b, "", "consume", topic, "-e"); got != want.String() {
		t.Errorf("consumed %d bytes that differ from the %d produced", len(got), want.Len())
	}
}

// If the broker stays down, delivery.timeout.ms ends the wait and the error names the
// unacknowledged records.
func TestProduceWithoutBroker(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	topic := createTopic(t, b, 1)
	r := startCLI(t, b, "produce", topic, "-v", "-X", "delivery.timeout.ms=3000", "-X", "request.timeout.ms=500")
	r.write("first\n")
	r.mustPrint(topic + "/0 @ 0")
	if err := b.Kill(); err != nil {
		t.Fatal(err)
	}
	r.write("second\nthird\n")
	r.mustLog("is unreachable (connection refused)")
	_, text := r.mustExit(exitFailure)
	for _, want := range []string{"1 record acknowledged", "2 of 3 records not acknowledged", "first failure at line 2: ", "another run has a new producer ID"} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is not in\n%s", want, text)
		}
	}
}

// Records already sent are still delivered when the reader of -v output has gone.
func TestProduceDeliversWhenStdoutIsClosed(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := createTopic(t, b, 1)
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := read.Close(); err != nil {
		t.Fatal(err)
	}
	defer write.Close()
	e := runCLITo(t, b, strings.NewReader("one\ntwo\n"), write, "produce", topic, "-v")
	if e.code != exitFailure || !strings.Contains(e.stderr, "print offsets: ") || !strings.Contains(e.stderr, "2 records acknowledged") {
		t.Errorf("code %d\n%s", e.code, e.stderr)
	}
	if out := mustRun(t, b, "", "consume", topic, "-e"); out != "one\ntwo\n" {
		t.Errorf("unexpected topic contents %q", out)
	}
}

// A second Ctrl-C ends produce even when it is blocked writing -v output.
func TestSecondInterruptEndsBlockedProduce(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := createTopic(t, b, 1)
	r := startCLI(t, b, "produce", topic, "-v")
	const lines = 20_000 // their offsets overflow a pipe
	r.write(strings.Repeat("x\n", lines))
	mustRun(t, b, "", "consume", topic, "-c", fmt.Sprint(lines))
	r.interrupt()
	r.mustLog("in flight; press Ctrl-C again to abort")
	r.interrupt()
	r.mustLog("not acknowledged")
	r.mustLog("stdout is blocked")
	r.mustExit(exitFailure)
}

// A retriable error is reported once while produce retries, and again when it fails.
func TestProduceReportsRetriableError(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir(), Set: []string{"producer.id.max.per.partition=1"}})
	topic := createTopic(t, b, 1)
	mustRun(t, b, "the only producer\n", "produce", topic)
	e := runCLI(t, b, strings.NewReader("a\n"), "produce", topic, "-X", "delivery.timeout.ms=3000", "-X", "request.timeout.ms=2000")
	const reason = "NOT_ENOUGH_REPLICAS (too many producers"
	meanwhile, end, _ := strings.Cut(e.stderr, "not acknowledged")
	if e.code != exitFailure || strings.Count(meanwhile, reason) != 1 || !strings.Contains(end, reason) {
		t.Errorf("code %d, stderr:\n%s", e.code, e.stderr)
	}
}
