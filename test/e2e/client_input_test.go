//go:build integration

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

func saveFile(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "input")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// utf16LE encodes ASCII text.
func utf16LE(text string) string { return strings.Join(strings.Split(text, ""), "\x00") + "\x00" }

// A file is stored as its author meant it, or not at all.
func TestProduceFilesAsPeopleSaveThem(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	c := dial(t, b)
	future := time.Now().AddDate(1, 0, 0).UnixMilli()
	for _, f := range []struct{ name, args, content, stored, stderr string }{
		{"BOM, CRLF and blank lines", "-K : -Z", "\uFEFFa:40\r\nb:\r\n \t\r\nc:1\r2\n\n", "a=40/2;b=/-1;c=1\r2/3;", ""},
		{"UTF-16", "", "\xff\xfe" + utf16LE("a\r\n\r\nb\r\n"), "=a/1;=/0;=b/1;", "converted to UTF-8"},
		{"explicit delimiter", `-D \n`, "\xff\xfea\r\n \n", "=\xff\xfea\r/4;= /1;", ""},
		{"JSON", "--json", "\uFEFF" + `{"key":"a","value":"1","headers":{"z":"till","a":2}}` + "\r\n\r\n" + `{"key":7,"payload":{"b": 40.00,"a":1}}`,
			`a=1/1z=till,a=2;7={"b": 40.00,"a":1}/18;`, ""},
		{"seconds", "--json", `{"payload":"1","ts":1769817600}`, "=1/1;", "milliseconds, not seconds"},
		{"header row", "-K , --from-line 2", "id amount\na,1\n", "a=1/1;", ""},
		{"invalid last line", "-K :", "a:1\n\ntotal 1\n", "", `line 3: missing key separator ":"; nothing was sent`},
		{"microseconds", "--json", `{"payload":"1"}` + "\n" + `{"payload":"2","ts":1769817600000000}`, "", "line 2: ts 1769817600000000 is out of range"},
		{"next year", "--json", `{"payload":"1"}` + "\n" + fmt.Sprintf(`{"payload":"2","ts":%d}`, future), "", "message.timestamp.after.max.ms"},
		{"start past the end", "--from-line 4", "a\nb", "", "the input has only 2 lines"},
	} {
		topic := newTopic(t, c, 1).Name
		e := runCLI(t, b, nil, append([]string{"produce", topic, "-f", saveFile(t, f.content)}, strings.Fields(f.args)...)...)
		stored := mustRun(t, b, "", "consume", topic, "-e", "-f", "%k=%s/%S%h;")
		if stored != f.stored || (e.code == 0) != (f.stored != "") || !strings.Contains(e.stderr, f.stderr) {
			t.Errorf("%s: code %d, stored %q, stderr %q; want %q and %q", f.name, e.code, stored, e.stderr, f.stored, f.stderr)
		}
	}
}

// Following the advice after an invalid line in a pipe stores every line once.
func TestProduceContinuesAfterInvalidLine(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := newTopic(t, dial(t, b), 1).Name
	e := runCLI(t, b, strings.NewReader("a:1\n\nb:2\nc 3\nd:4\n"), "produce", topic, "-K", ":")
	_, advice, _ := strings.Cut(e.stderr, "this run stored lines 1 to 3, and no later line: to continue without duplicates, add ")
	mustRun(t, b, "a:1\n\nb:2\nc:3\nd:4\n", append([]string{"produce", topic, "-K", ":"}, strings.Fields(advice)...)...)
	if out := mustRun(t, b, "", "consume", topic, "-e"); e.code != exitFailure || out != "1\n2\n3\n4\n" {
		t.Errorf("stored %q after code %d and\n%s", out, e.code, e.stderr)
	}
}

// Records above batch.size are stored in order. Batches stay within the topic's limit, which
// applies after compression.
func TestProduceTreatsBatchSizeAsHint(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	var lines strings.Builder
	for i := range 300 {
		fmt.Fprintf(&lines, "%x %s\n", i*i*i*7919*104729, strings.Repeat("x", i/100%2*i%7*300))
	}
	for args, input := range map[string]string{
		"-X batch.size=0 -X max.in.flight=1": lines.String(),
		"-z gzip":                            strings.Repeat("y", 50_000) + "\n" + lines.String(),
	} {
		topic := freshName()
		mustRun(t, b, "", "topic", "create", topic, "--config", "max.message.bytes=2048")
		mustRun(t, b, input, append([]string{"produce", topic}, strings.Fields(args)...)...)
		if out := mustRun(t, b, "", "consume", topic, "-e"); out != input {
			t.Errorf("%s: consumed %d bytes that differ from the %d produced", args, len(out), len(input))
		}
	}
}

// Only the broker can reject a record that is too large after compression. No later line is sent,
// although it may have entered the buffer and so count as not acknowledged.
func TestProduceStopsAtRejectedRecord(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := freshName()
	mustRun(t, b, "", "topic", "create", topic, "--config", "max.message.bytes=2048")
	var incompressible strings.Builder
	for i := range 2000 {
		fmt.Fprintf(&incompressible, "%x", i*i*i*7919)
	}
	e := runCLI(t, b, strings.NewReader("a\n"+incompressible.String()+"\nb\n"), "produce", topic, "-z", "gzip")
	for _, want := range []string{": 1 record acknowledged", "records not acknowledged; first failure at line 2: MESSAGE_TOO_LARGE", "add --from-line 2"} {
		if e.code != exitFailure || !strings.Contains(e.stderr, want) {
			t.Errorf("code %d, want %q in\n%s", e.code, want, e.stderr)
		}
	}
	if out := mustRun(t, b, "", "consume", topic, "-e"); out != "a\n" {
		t.Errorf("unexpected topic contents %.40q", out)
	}
}

func TestKafkaFlagsAndClientProperties(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	c := dial(t, b)
	one, two, group := newTopic(t, c, 2).Name, newTopic(t, c, 2).Name, freshName()
	properties := "bootstrap.servers=" + b.Addr() + "\r\nsecurity.protocol=PLAINTEXT\r\nacks=all\r\nbatch.size=16384\r\n"
	replacer := strings.NewReplacer("ONE", one, "TWO", two, "ADDR", b.Addr(), "PLAIN", saveFile(t, properties),
		"GROUP", saveFile(t, properties+"group.id="+group), "LATEST", saveFile(t, properties+"auto.offset.reset=latest"),
		"SSL", saveFile(t, properties+"security.protocol=SSL"), "A_FILE", saveFile(t, "a\n"), "B_FILE", saveFile(t, "b\n"))
	for _, step := range []struct {
		args, want string // want lists words of the output
		code       int
	}{
		{"produce --topic ONE --producer.config PLAIN -p 1 -f A_FILE", "acknowledged,", 0},
		{"produce TWO --bootstrap-server ADDR -p 1 -f B_FILE", "acknowledged,", 0},
		{"topic describe ONE --command-config PLAIN", "ONE:", 0},
		{"consume ONE --topic TWO -F LATEST --from-beginning --max-messages 2 -f %t/%p=%s\\n", "ONE/1=a TWO/1=b", 0},
		{"consume ONE TWO --consumer.config GROUP -e -f %t=%s\\n", "ONE=a TWO=b", 0},
		{"produce TWO -F GROUP -p 1 -f A_FILE", "acknowledged,", 0},
		{"consume --topic ONE,TWO -F GROUP -e -f %t=%s\\n", "TWO=a", 0},
		{"consume ONE missing -F PLAIN -e", "missing", exitFailure},
		{"produce ONE --topic TWO -F PLAIN", "expected one", exitUsage},
		{"group list -F SSL", "does not use TLS;", exitFailure},
	} {
		code, out := runToEnd(t, strings.Fields(replacer.Replace(step.args))...)
		got, want := strings.Fields(out), strings.Fields(replacer.Replace(step.want))
		printsOnlyRecords := strings.HasPrefix(step.args, "consume") && code == 0
		if code != step.code || slices.ContainsFunc(want, func(word string) bool { return !slices.Contains(got, word) }) || printsOnlyRecords && len(got) != len(want) {
			t.Errorf("%s: code %d and\n%swant %d and %q", step.args, code, out, step.code, want)
		}
	}
}

func TestWrongAdvertisedAddressIsNamed(t *testing.T) {
	t.Parallel()
	wrong := freeAddr(t)
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Advertise: wrong})
	e := runCLI(t, b, nil, "topic", "create", "payments")
	want := fmt.Sprintf("node 1 responds at %s, but tells clients to connect to %s: connection refused\nrestart the node with --advertise", b.Addr(), wrong)
	if e.code != exitFailure || !strings.Contains(e.stderr, want) {
		t.Errorf("code %d and\n%swant %q", e.code, e.stderr, want)
	}
	mustRun(t, b, "", "topic", "list") // needs only the bootstrap broker
}
