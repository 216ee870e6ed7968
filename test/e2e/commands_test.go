//go:build integration

package e2e

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// Exit codes of the client commands.
const (
	exitFailure     = 1
	exitInterrupted = 130
)

// result is the outcome of a command.
type result struct {
	code           int
	stdout, stderr string
}

// runCLI runs a client command against a broker and waits for it to exit.
func runCLI(t *testing.T, b *brokerproc.Broker, stdin io.Reader, args ...string) result {
	t.Helper()
	var stdout bytes.Buffer
	e := runCLITo(t, b, stdin, &stdout, args...)
	e.stdout = stdout.String()
	return e
}

func runCLITo(t *testing.T, b *brokerproc.Broker, stdin io.Reader, stdout io.Writer, args ...string) result {
	t.Helper()
	return runBinary(t, oncemq(t), stdin, stdout, append(args, "-b", b.Addr())...)
}

func runBinary(t *testing.T, binary string, stdin io.Reader, stdout io.Writer, args ...string) result {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, binary, args...)
	var stderr bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, stdout, &stderr
	err := cmd.Run()
	if ctx.Err() != nil {
		t.Fatalf("oncemq %s did not exit:\n%s", strings.Join(args, " "), stderr.String())
	}
	if err != nil && cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return result{code: cmd.ProcessState.ExitCode(), stderr: stderr.String()}
}

// mustRun runs a client command that must exit with 0, and returns its stdout.
func mustRun(t *testing.T, b *brokerproc.Broker, stdin string, args ...string) string {
	t.Helper()
	return mustRunBinary(t, oncemq(t), stdin, append(args, "-b", b.Addr())...)
}

// mustRunBinary runs any command that must exit with 0, and returns its stdout.
func mustRunBinary(t *testing.T, binary, stdin string, args ...string) string {
	t.Helper()
	var stdout strings.Builder
	if e := runBinary(t, binary, strings.NewReader(stdin), &stdout, args...); e.code != 0 {
		t.Fatalf("oncemq %s: code %d\n%s", strings.Join(args, " "), e.code, e.stderr)
	}
	return stdout.String()
}

func createTopic(t *testing.T, b *brokerproc.Broker, partitions int) string {
	t.Helper()
	name := freshName()
	mustRun(t, b, "", "topic", "create", name, "-p", fmt.Sprint(partitions))
	return name
}

// command is a running command with pipes to its standard streams.
type command struct {
	t              *testing.T
	cmd            *exec.Cmd
	stdin          io.WriteCloser
	stdout, stderr *bufio.Reader
	stdoutPipe     io.Closer
}

func startCLI(t *testing.T, b *brokerproc.Broker, args ...string) *command {
	t.Helper()
	return startCommand(t, nil, append(args, "-b", b.Addr())...)
}

// startCommand starts the binary with further environment variables. It ends with the test.
func startCommand(t *testing.T, env []string, args ...string) *command {
	t.Helper()
	binary := oncemq(t) // its build does not count against the timeout
	ctx, cancel := context.WithTimeout(context.Background(), 4*waitTimeout)
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Env = append(os.Environ(), env...)
	t.Cleanup(func() {
		cancel()
		_ = cmd.Wait()
	})

	stdin, stdinErr := cmd.StdinPipe()
	stdout, stdoutErr := cmd.StdoutPipe()
	stderr, stderrErr := cmd.StderrPipe()
	noError(t, errors.Join(stdinErr, stdoutErr, stderrErr, cmd.Start()))
	return &command{t: t, cmd: cmd, stdin: stdin, stdout: bufio.NewReader(stdout), stderr: bufio.NewReader(stderr), stdoutPipe: stdout}
}

func (r *command) write(text string) {
	r.t.Helper()
	if _, err := io.WriteString(r.stdin, text); err != nil {
		r.t.Fatal(err)
	}
}

// mustPrint checks the next line of stdout.
func (r *command) mustPrint(want string) {
	r.t.Helper()
	line, err := r.stdout.ReadString('\n')
	if line != want+"\n" {
		r.t.Fatalf("printed %q (%v), want %q", line, err, want)
	}
}

// mustLog waits for a line of stderr that contains text.
func (r *command) mustLog(text string) {
	r.t.Helper()
	r.awaitLine(r.stderr, text)
}

// awaitLine returns the next line of stdout or stderr that contains want.
func (r *command) awaitLine(from *bufio.Reader, want string) string {
	r.t.Helper()
	for {
		line, err := from.ReadString('\n')
		if strings.Contains(line, want) {
			return line
		}
		if err != nil {
			rest, _ := io.ReadAll(r.stderr)
			r.t.Fatalf("no line contains %q: %v\n%s", want, err, rest)
		}
	}
}

func (r *command) interrupt() {
	r.t.Helper()
	if err := r.cmd.Process.Signal(syscall.SIGINT); err != nil {
		r.t.Fatal(err)
	}
}

// mustExit waits for the command, checks its exit code and returns the remaining output.
func (r *command) mustExit(code int) (stdout, stderr string) {
	r.t.Helper()
	out, _ := io.ReadAll(r.stdout)
	text, _ := io.ReadAll(r.stderr)
	err := r.cmd.Wait()
	if got := r.cmd.ProcessState.ExitCode(); got != code {
		r.t.Fatalf("code %d (%v), want %d\n%s", got, err, code, text)
	}
	return string(out), string(text)
}

// writeMillionLines writes a million lines to both w and sum.
func writeMillionLines(w io.Writer, sum hash.Hash) error {
	buffered := bufio.NewWriterSize(io.MultiWriter(w, sum), 1<<20)
	for i := range 1_000_000 {
		fmt.Fprintf(buffered, "payment %d of customer %d\n", i, i*7919%100_003)
	}
	return buffered.Flush()
}

// lineCounter hashes its input and counts the lines.
type lineCounter struct {
	hash.Hash
	lines int
}

func (c *lineCounter) Write(p []byte) (int, error) {
	c.lines += bytes.Count(p, []byte{'\n'})
	return c.Hash.Write(p)
}

// A million records pass through produce and consume unchanged and in order.
func TestMillionRecords(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := createTopic(t, b, 1)
	began := time.Now()
	r, w := io.Pipe()
	sent := sha256.New()
	go func() { _ = w.CloseWithError(writeMillionLines(w, sent)) }()
	if e := runCLI(t, b, r, "produce", topic); e.code != 0 || !strings.Contains(e.stderr, "1,000,000 records acknowledged") {
		t.Fatalf("produce: code %d\n%s", e.code, e.stderr)
	}
	produced := time.Now()
	got := &lineCounter{Hash: sha256.New()}
	if e := runCLITo(t, b, nil, got, "consume", topic, "-e"); e.code != 0 || e.stderr != "" {
		t.Fatalf("consume: code %d\n%s", e.code, e.stderr)
	}
	if got.lines != 1_000_000 || !bytes.Equal(got.Sum(nil), sent.Sum(nil)) {
		t.Errorf("read %d lines with hash %x, want 1000000 with %x", got.lines, got.Sum(nil), sent.Sum(nil))
	}
	t.Logf("produced in %v, consumed in %v", produced.Sub(began), time.Since(produced))
}

func TestTopicCommands(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	if out := mustRun(t, b, "", "topic", "list"); out != "" {
		t.Errorf("topic list on a new broker = %q, want nothing", out)
	}
	if out := mustRun(t, b, "", "topic", "describe", "--json"); out != "" {
		t.Errorf("topic describe on a new broker = %q, want nothing", out)
	}
	for _, step := range []struct{ args, want string }{
		{"create orders --dry-run", "topic orders can be created, with 1 partition\n"},
		{"create orders -p 2 --dry-run --json", `{"topic":"orders","partition_count":2,"created":false,"dry_run":true}` + "\n"},
		{"list", ""},
		{"create payments -p 3", "created topic payments with 3 partitions\n"},
		{"create orders --json", `{"topic":"orders","partition_count":1,"created":true,"dry_run":false}` + "\n"},
		{"create payments --if-not-exists", "topic payments exists already, with 3 partitions\n"},
		{"create payments --if-not-exists --json", `{"topic":"payments","partition_count":3,"created":false,"dry_run":false}` + "\n"},
		{"list", "orders\npayments\n"},
		{"list --json", `{"topic":"orders","partition_count":1}` + "\n" + `{"topic":"payments","partition_count":3}` + "\n"},
	} {
		if out := mustRun(t, b, "", append([]string{"topic"}, strings.Fields(step.args)...)...); out != step.want {
			t.Errorf("topic %s prints %q, want %q", step.args, out, step.want)
		}
	}
	if e := runCLI(t, b, nil, "topic", "create", "payments", "--if-not-exists", "-p", "4"); e.code != 0 || !strings.Contains(e.stderr, "not the requested 4") {
		t.Errorf("create with a different partition count: code %d, %q", e.code, e.stderr)
	}
	mustRun(t, b, "a\nb\n", "produce", "payments", "-p", "1")
	want := `payments: 3 partitions, replication factor 1
PARTITION  LEADER  REPLICAS  IN SYNC  BEGIN  END  SIZE
0          1       1         1        0      0    [0-9]+ bytes
1          1       1         1        0      2    [0-9]+ bytes
2          1       1         1        0      0    [0-9]+ bytes
`
	if out := mustRun(t, b, "", "topic", "describe", "payments"); !regexp.MustCompile("^" + want + "$").MatchString(out) {
		t.Errorf("describe prints\n%s\nwant\n%s", out, want)
	}
	want = `{"partition":1,"leader":1,"replicas":[1],"in_sync_replicas":[1],"begin_offset":0,"end_offset":2,"bytes":`
	if out := mustRun(t, b, "", "topic", "describe", "--json"); strings.Count(out, "\n") != 2 || !strings.Contains(out, want) {
		t.Errorf("describe --json = %s, want two lines containing %s", out, want)
	}
	if out := mustRun(t, b, "", "topic", "describe", "--under-replicated", "--unavailable"); out != "" {
		t.Errorf("unhealthy partitions = %s, want none", out)
	}
}

// "topic alter" applies all changes or none.
func TestTopicAlter(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := createTopic(t, b, 2)
	for _, step := range []struct {
		args, want string
		code       int
	}{
		{"-p 4 --config retention.ms=3600000 --dry-run", "topic " + topic + " can be altered: 4 partitions, retention.ms=3600000", 0},
		{"-p 1 --config retention.ms=3600000", "already has 2 partitions", exitFailure},
		{"-p 4 --config retention.ms=soon", "must be an integer", exitFailure},
		{"-p 4 --config retention=1", "did you mean", exitFailure},
		{"-p 3 --config retention.ms=3600000", "altered topic " + topic + ": 3 partitions, retention.ms=3600000", 0},
		{"--delete-config retention.ms --config min.insync.replicas=1", "min.insync.replicas=1, retention.ms reset to the broker's value", 0},
	} {
		before := mustRun(t, b, "", "topic", "describe", topic)
		e := runCLI(t, b, nil, append([]string{"topic", "alter", topic}, strings.Fields(step.args)...)...)
		if e.code != step.code || !strings.Contains(e.stdout+e.stderr, step.want) {
			t.Errorf("alter %s: code %d, %s%s, want %q", step.args, e.code, e.stdout, e.stderr, step.want)
		}
		after := mustRun(t, b, "", "topic", "describe", topic)
		if changes := e.code == 0 && !strings.Contains(step.args, "dry"); changes != (before != after) {
			t.Errorf("alter %s: description before\n%s\nafter\n%s", step.args, before, after)
		}
	}
	if out := mustRun(t, b, "", "topic", "describe", topic); !strings.HasPrefix(out, topic+": 3 partitions, replication factor 1\nmin.insync.replicas=1\nPARTITION") {
		t.Errorf("final description:\n%s", out)
	}
}

// "producers" prints the producer state, including the sequences and offsets of recent batches.
func TestProducersCommand(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := createTopic(t, b, 2)
	mustRun(t, b, "a\nb\nc\n", "produce", topic, "-p", "1")
	var p struct {
		Topic     string
		Partition int
		ID        int64 `json:"producer_id"`
		Epoch     int
		Next      int   `json:"next_sequence"`
		Idle      int64 `json:"idle_ms"`
		Batches   []struct {
			First  int `json:"first_sequence"`
			Last   int `json:"last_sequence"`
			Offset int
		}
	}
	out := mustRun(t, b, "", "producers", topic, "--json")
	if err := json.Unmarshal([]byte(out), &p); err != nil {
		t.Fatalf("%v in %s", err, out)
	}
	if last := len(p.Batches) - 1; p.Topic != topic || p.Partition != 1 || p.ID < 0 || p.Epoch != 0 || p.Next != 3 || p.Idle < 0 || last < 0 ||
		p.Batches[0].First != 0 || p.Batches[0].Offset != 0 || p.Batches[last].Last != 2 {
		t.Errorf("producers --json = %s", out)
	}
	if out = mustRun(t, b, "", "producers", topic); !regexp.MustCompile(fmt.Sprintf(`^PARTITION  PRODUCER ID .*\n1 +%d +0 +3 +.*0-\d @ 0`, p.ID)).MatchString(out) {
		t.Errorf("producers printed\n%s", out)
	}
	if out = mustRun(t, b, "", "producers", topic, "-p", "0", "--json"); out != "" {
		t.Errorf("producers of the other partition = %s, want none", out)
	}
}

// Shell completion lists topic names, and prints no error without a broker.
func TestCompletion(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := createTopic(t, b, 1)
	unusedAddr := freeAddr(t)
	for _, c := range []struct {
		args string
		want bool
	}{
		{"produce -b " + b.Addr(), true}, {"topic describe other -b " + b.Addr(), true}, {"topic delete -b " + b.Addr() + " " + topic, false},
		{"produce other -b " + b.Addr(), false}, {"consume other -b " + b.Addr(), true}, {"group reset g -b " + b.Addr() + " --topic", true}, {"consume -b " + unusedAddr, false},
	} {
		args := append(append([]string{"__complete"}, strings.Fields(c.args)...), "")
		if code, out := runToEnd(t, args...); code != 0 || strings.Contains(out, topic+"\n") != c.want || strings.Contains(out, "oncemq:") {
			t.Errorf("%s: code %d\n%s", c.args, code, out)
		}
	}
	for flag, want := range map[string]string{"--config": "retention.ms=\n", "--delete-config": "retention.ms\n"} {
		if code, out := runToEnd(t, "__complete", "topic", "alter", topic, flag, "ret"); code != 0 || !strings.Contains(out, want) {
			t.Errorf("completion of %s: code %d\n%s", flag, code, out)
		}
	}
	for args, want := range map[string]string{
		"topic alter t --config c": "max.message.bytes=\n", "serve --set l": "log.retention.hours=\n",
		"serve --log-level w": "warn\n", "produce t -z z": "zstd\n",
	} {
		code, out := runToEnd(t, append([]string{"__complete"}, strings.Fields(args)...)...)
		// A setting that accepts only its default is not offered.
		if code != 0 || !strings.Contains(out, want) || strings.Contains(out, "remote.storage.enable") {
			t.Errorf("completion of %s: code %d\n%s", args, code, out)
		}
	}
	for _, shell := range []string{"bash", "zsh", "fish"} {
		if code, out := runToEnd(t, "completion", shell); code != 0 || !strings.Contains(out, "__complete") {
			t.Errorf("completion %s: code %d\n%.300s", shell, code, out)
		}
	}
}

func TestConsumeRanges(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := createTopic(t, b, 2)
	mustRun(t, b, "a0\na1\na2\na3\na4\n", "produce", topic, "-p", "0")
	mustRun(t, b, "b0\nb1\n", "produce", topic, "-p", "1")
	for args, want := range map[string]string{
		"-e":                       "a0 a1 a2 a3 a4 b0 b1",
		"-e -p 0":                  "a0 a1 a2 a3 a4",
		"-e -p 1 -o beginning":     "b0 b1",
		"-e -o 1":                  "a1 a2 a3 a4 b1",
		"-e -o 4":                  "a4",
		"-e -o 5":                  "",
		"-e -o 1000":               "",
		"-e -o end":                "",
		"-e -o -1":                 "a4 b1",
		"-e -o -4":                 "a1 a2 a3 a4 b0 b1",
		"-c 3 -p 0":                "a0 a1 a2",
		"-c 1 -o 3 -p 0":           "a3",
		"-e -c 100 -o -2 -p 0":     "a3 a4",
		"-e -c 1 -o latest":        "",
		"-c 7":                     "a0 a1 a2 a3 a4 b0 b1",
		"-e -o earliest -c 2 -p 0": "a0 a1",
		"-e -p 0,1 -o -1":          "a4 b1",
		"-e -o s@-10m":             "a0 a1 a2 a3 a4 b0 b1",
		"-o e@-10m":                "",
		"-o e@-10m -o -1":          "",
	} {
		lines := strings.Fields(mustRun(t, b, "", append([]string{"consume", topic}, strings.Fields(args)...)...))
		slices.Sort(lines)
		if got := strings.Join(lines, " "); got != want {
			t.Errorf("consume %s prints %q, want %q", args, got, want)
		}
	}
}

// A start or end time selects the first record with a timestamp at or after it.
func TestConsumeByTime(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := createTopic(t, b, 2)
	var old strings.Builder
	for i := range 5 {
		fmt.Fprintf(&old, `{"payload":"%d","ts":%d}`+"\n", i, 1_000_000_000_000+1000*i)
	}
	mustRun(t, b, old.String(), "produce", topic, "--json", "-p", "1")
	mustRun(t, b, "new\n", "produce", topic, "-p", "1")
	for args, want := range map[string]string{
		"-o s@1000000003000 -e":                    "3 4 new",
		"-o s@1000000002001 -o e@1000000004000":    "3",
		"-o e@2001-09-09T01:46:42Z":                "0 1",
		"-o -2 -o e@1000000003000":                 "1 2",
		"-o s@-10m -e":                             "new",
		"-o 4 -o e@2100-01-01":                     "4 new",
		"-o s@1000000003000 -o e@1000000003000":    "",
		"-o s@2001-09-09T01:46:43.5Z -c 1":         "4",
		"-o beginning -o e@1000000004000 -c 2 -p1": "0 1",
	} {
		if got := strings.Join(strings.Fields(mustRun(t, b, "", append([]string{"consume", topic}, strings.Fields(args)...)...)), " "); got != want {
			t.Errorf("consume %s prints %q, want %q", args, got, want)
		}
	}
}

// Arbitrary bytes are returned unchanged, and every output format reports a record correctly.
func TestConsumeFormats(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := createTopic(t, b, 1)
	began := time.Now().UnixMilli()
	mustRun(t, b, "k=v\n=empty key\nempty value=\nbinary=\x00\xff\r\nlast==é", "produce", topic, "-D", `\n`, "-K", "=")
	mustRun(t, b, "no key\n\n", "produce", topic)
	for _, c := range []struct{ args, want string }{
		{"", "v\nempty key\n\n\x00\xff\r\n=é\nno key\n\n"},
		{`-D \x00`, "v\x00empty key\x00\x00\x00\xff\r\x00=é\x00no key\x00\x00"},
		{`-K \x00:`, "k\x00:v\n\x00:empty key\nempty value\x00:\nbinary\x00:\x00\xff\r\nlast\x00:=é\n\x00:no key\n\x00:\n"},
		{`-f %t/%p@%o\t%K,%S|%h%%\n -c 2`, topic + "/0@0\t1,1|%\n" + topic + "/0@1\t0,9|%\n"},
		{`-f %o:%K,%S; -o -2`, "5:-1,6;6:-1,0;"},
		{`-f %R%s -o 3 -c 2`, "\x00\x00\x00\x03\x00\xff\r\x00\x00\x00\x03=é"},
	} {
		if got := mustRun(t, b, "", append([]string{"consume", topic, "-e"}, strings.Fields(c.args)...)...); got != c.want {
			t.Errorf("consume %s prints %q, want %q", c.args, got, c.want)
		}
	}
	var payloads []string
	for line := range strings.Lines(mustRun(t, b, "", "consume", topic, "-e", "--json")) {
		var record struct {
			Topic             string
			Partition, Offset int64
			TS                int64
			TSType            string
			Key, Payload      json.RawMessage
		}
		if err := json.Unmarshal([]byte(line), &record); err != nil {
			t.Fatalf("%v in %s", err, line)
		}
		if record.Topic != topic || record.Partition != 0 || record.Offset != int64(len(payloads)) || record.TSType != "create" ||
			record.TS < began || record.TS > time.Now().UnixMilli() {
			t.Errorf("record %d is %s", len(payloads), line)
		}
		payloads = append(payloads, string(record.Key)+" "+string(record.Payload))
	}
	want := []string{`"k" "v"`, `"" "empty key"`, `"empty value" ""`, `"binary" {"base64":"AP8N"}`, `"last" "=é"`, `null "no key"`, `null ""`}
	if !slices.Equal(payloads, want) {
		t.Errorf("keys and payloads as JSON are %q, want %q", payloads, want)
	}
}

// Without an end, consume follows the log and exits with 0 on Ctrl-C. Ctrl-C before a requested end
// counts as an interruption.
func TestConsumeFollows(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := createTopic(t, b, 2)
	mustRun(t, b, "before\n", "produce", topic, "-p", "0")
	all, some := startCLI(t, b, "consume", topic), startCLI(t, b, "consume", topic, "-c", "3")
	ahead := startCLI(t, b, "consume", topic, "-o", "1", "-p", "0")
	for _, r := range []*command{all, some} {
		r.mustPrint("before")
	}
	mustRun(t, b, "after\n", "produce", topic, "-p", "0")
	for _, r := range []*command{all, some, ahead} {
		r.mustPrint("after")
		r.interrupt()
	}
	for _, r := range []*command{all, ahead} {
		if out, text := r.mustExit(0); out != "" || text != "" {
			t.Errorf("unexpected trailing output %q and %q", out, text)
		}
	}
	if _, text := some.mustExit(exitInterrupted); !strings.Contains(text, "interrupted after 2 records") {
		t.Errorf("stderr after interrupt = %q", text)
	}
}

// A consumer survives a broker kill and restart without printing a record twice.
func TestConsumeSurvivesBrokerRestart(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	topic := createTopic(t, b, 1)
	mustRun(t, b, "before\n", "produce", topic)
	r := startCLI(t, b, "consume", topic)
	r.mustPrint("before")
	for _, line := range []string{"between", "after"} {
		if err := b.Kill(); err != nil {
			t.Fatal(err)
		}
		r.mustLog("is unreachable")
		b = ownBroker(t, b.Config())
		mustRun(t, b, line+"\n", "produce", topic)
		r.mustPrint(line)
	}
	r.interrupt()
	if out, _ := r.mustExit(0); out != "" {
		t.Errorf("unexpected trailing output %q", out)
	}
}

// Each mistake gets the right exit code and a message that says how to fix it.
func TestCommandErrors(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := createTopic(t, b, 3)
	single := createTopic(t, b, 1)
	unusedAddr := freeAddr(t)
	missing := filepath.Join(t.TempDir(), "missing")
	for _, c := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"topic"}, 0, "create"},
		{[]string{"topic", "lost"}, exitUsage, `unknown command "lost": did you mean list?`},
		{[]string{"compact"}, exitUsage, "unknown command \"compact\" (`oncemq --help` lists them)"},
		{[]string{"--version"}, 0, "oncemq "},
		{[]string{"version"}, 0, "oncemq "},
		{[]string{"serve", "now"}, exitUsage, `unexpected argument "now"`},
		{[]string{"topic", "create"}, exitUsage, "oncemq topic create NAME"},
		{[]string{"topic", "create", "x", "-p", "0"}, exitUsage, "--partitions: invalid value 0: must be at least 1"},
		{[]string{"topic", "create", "x", "-b", "host:port"}, exitUsage, `--bootstrap: "host:port" is not HOST:PORT`},
		{[]string{"topic", "create", "a b", "-b", b.Addr()}, exitFailure, "invalid topic name"},
		{[]string{"topic", "create", topic, "-b", b.Addr()}, exitFailure, "--if-not-exists"},
		{[]string{"topic", "list", "-b", unusedAddr}, exitFailure, "oncemq serve"},

		{[]string{"topic", "describe", "missing", "-b", b.Addr()}, exitFailure, "oncemq topic create missing"},
		{[]string{"topic", "describe", topic, topic}, exitUsage, "given more than once"},
		{[]string{"topic", "alter", topic}, exitUsage, "--config or --delete-config is required"},
		{[]string{"topic", "alter", topic, "--config", "a=1", "--delete-config", "a"}, exitUsage, "a is also set by --config"},
		{[]string{"topic", "alter", "missing", "-p", "2", "-b", b.Addr()}, exitFailure, "oncemq topic create missing"},
		{[]string{"producers", topic, "-p", "3", "-b", b.Addr()}, exitFailure, "its partitions are 0 to 2"},

		{[]string{"produce"}, exitUsage, "oncemq produce TOPIC"},
		{[]string{"produce", topic, "-b", unusedAddr}, exitFailure, unusedAddr},
		{[]string{"produce", "missing", "-b", b.Addr()}, exitFailure, "oncemq topic create missing"},
		{[]string{"produce", "a b", "-b", b.Addr()}, exitFailure, "INVALID_TOPIC_EXCEPTION"},
		{[]string{"produce", topic, "-p", "3", "-b", b.Addr()}, exitFailure, "its partitions are 0 to 2"},
		{[]string{"produce", single, "-p", "3", "-b", b.Addr()}, exitFailure, "its only partition is 0"},
		{[]string{"produce", topic, "-p", "-1"}, exitUsage, "--partition: invalid value -1: must be at least 0"},
		{[]string{"produce", topic, "-K", ""}, exitUsage, "--key-separator"},
		{[]string{"produce", topic, "-f", missing, "-b", b.Addr()}, exitFailure, missing},
		{[]string{"produce", topic, "--property", "linger"}, exitUsage, "NAME=VALUE"},
		{[]string{"produce", topic, "--property", "linger=5"}, exitUsage, "did you mean linger.ms?"},
		{[]string{"produce", topic, "-z", "zip"}, exitUsage, "must be none, gzip, snappy, lz4 or zstd"},
		{[]string{"produce", topic, "-H", "name"}, exitUsage, "--header: \"name\" is not NAME=VALUE"},
		{[]string{"produce", topic, "--json", "-Z"}, exitUsage, "--json and --null are mutually exclusive"},
		{[]string{"produce", topic, "-X", "transactional.id=t"}, exitUsage, "writes no transactions"},
		{[]string{"produce", topic, "-X", "enable.idempotence=true", "-X", "acks=1"}, exitUsage, "conflicts with acks=1"},

		{[]string{"consume"}, exitUsage, "oncemq consume TOPIC"},
		{[]string{"consume", "missing", "-b", b.Addr()}, exitFailure, "oncemq topic create missing"},
		{[]string{"consume", topic, "-p", "9", "-b", b.Addr()}, exitFailure, "its partitions are 0 to 2"},
		{[]string{"consume", topic, "-b", unusedAddr}, exitFailure, "oncemq serve"},
		{[]string{"consume", topic, "-o", "middle"}, exitUsage, "beginning, end, N"},
		{[]string{"consume", topic, "-c", "0"}, exitUsage, "--count: invalid value 0: must be at least 1"},
		{[]string{"consume", topic, "-f", "%q"}, exitUsage, "unknown verb %q"},
		{[]string{"consume", topic, "-f", "json"}, exitUsage, "--json"},
		{[]string{"consume", topic, "-f", "%s", "-K", ":"}, exitUsage, "--format and --key-separator are mutually exclusive"},
		{[]string{"consume", topic, "-J", "-D", ":"}, exitUsage, "--json and --delimiter are mutually exclusive"},
		{[]string{"consume", topic, "-o", "1", "-o", "2"}, exitUsage, "start offset given more than once"},
		{[]string{"consume", topic, "-p", "one"}, exitUsage, "oncemq consume --help"},
		{[]string{"consume", topic, "-G", "g", "-p", "0"}, exitUsage, "--group and --partition are mutually exclusive"},
		{[]string{"consume", topic, "-G", ""}, exitUsage, "--group: a group name is required"},
		{[]string{"consume", "missing", "-G", "g", "-b", b.Addr()}, exitFailure, "oncemq topic create missing"},

		{[]string{"group", "list", "--state", "alive"}, exitUsage, "--state: unknown state \"alive\": must be one of Empty"},
		{[]string{"group", "describe", "missing", "-b", b.Addr()}, exitFailure, "it does not exist; see `oncemq group list`"},
		{[]string{"group", "describe", "g", "g"}, exitUsage, "group g is given more than once"},
		{[]string{"group", "reset", "g"}, exitUsage, "either --topic or --all-topics is required"},
		{[]string{"group", "reset", "g", "--topic", topic}, exitUsage, "either --to or a non-zero --shift is required"},
		{[]string{"group", "reset", "g", "--topic", topic, "--to", "end", "--shift", "1"}, exitUsage, "--to and --shift are mutually exclusive"},
		{[]string{"group", "reset", "g", "--topic", topic, "--all-topics"}, exitUsage, "--topic and --all-topics are mutually exclusive"},
		{[]string{"group", "reset", "g", "--topic", topic + ":x", "--to", "end"}, exitUsage, "TOPIC:PARTITION"},
		{[]string{"group", "reset", "g", "--topic", topic, "--to", "e@-1h"}, exitUsage, "--to: invalid offset \"e@-1h\""},
		{[]string{"group", "reset", "g", "--topic", topic + ":3", "--to", "end", "-b", b.Addr()}, exitFailure, "its partitions are 0 to 2"},
		{[]string{"group", "reset", "missing", "--all-topics", "--to", "end", "-b", b.Addr()}, exitFailure, "it does not exist"},
		{[]string{"group", "delete"}, exitUsage, "expected one or more groups"},
		{[]string{"group", "delete", "a", "b", "--topic", topic}, exitUsage, "expected one group"},
		{[]string{"group", "delete", "missing", "-b", b.Addr()}, exitFailure, "it does not exist"},
	} {
		code, out := runToEnd(t, c.args...)
		if code != c.code || !strings.Contains(out, c.want) {
			t.Errorf("oncemq %s: code %d and\n%swant %d and %q", strings.Join(c.args, " "), code, out, c.code, c.want)
		}
	}
	if out := mustRun(t, b, "", "topic", "list"); strings.Contains(out, "missing") {
		t.Error("a failed command auto-created a topic")
	}
	if _, err := os.Stat("oncemq-data"); err == nil {
		t.Error("a client command created a data directory")
	}
}

func TestCommandHelp(t *testing.T) {
	t.Parallel()
	for command, want := range map[string]string{
		"topic": "oncemq topic [command]", "topic create": "--if-not-exists", "topic list": "alphabetical", "topic describe": "END", "topic alter": "--delete-config", "producers": "IDLE",
		"group": "oncemq group [command]", "group list": "--state", "group describe": "COMMITTED", "group reset": "--execute", "group delete": "--if-exists",
		"produce": "That covers one run only", "consume": "%T timestamp in Unix milliseconds",
	} {
		code, out := runToEnd(t, append([]string{"help"}, strings.Fields(command)...)...)
		if code != 0 || !strings.Contains(out, want) || !strings.Contains(want, "[command]") && !strings.Contains(out, "Examples:\n  ") {
			t.Errorf("help %s: code %d, want 0, %q and examples in\n%s", command, code, want, out)
		}
	}
}
