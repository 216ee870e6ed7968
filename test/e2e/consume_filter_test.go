//go:build integration

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

// topicOfLines creates a topic with one partition and the given records.
func topicOfLines(t *testing.T, b *brokerproc.Broker, records ...recordjson.Line) string {
	t.Helper()
	var input []byte
	for _, r := range records {
		r.Timestamp = 1000 + r.Offset
		input = r.Append(input)
	}
	topic := createTopic(t, b, 1)
	mustRun(t, b, string(input), "produce", topic, "--json")
	return topic
}

func TestConsumeFilters(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	topic := topicOfLines(t, b,
		recordjson.Line{Offset: 0, Key: []byte(""), Payload: []byte(`{"customer":{"id":8}}`)},
		recordjson.Line{Offset: 1, Key: []byte("k"), Payload: []byte(`{"customer":{"id":7}}`), Headers: []recordjson.Bytes{[]byte("via"), []byte("a,b")}},
		recordjson.Line{Offset: 2, Payload: []byte("declined")},
		recordjson.Line{Offset: 3, Key: []byte("k"), Payload: []byte(`{"customer":{"id":"7"},"state":"declined"}`)},
		recordjson.Line{Offset: 4},
	)
	for _, c := range [][2]string{
		{"--key= -e", "0"},
		{"--header via=a,b -e", "1"},
		{"--text declined -e", "23"},
		{"--text DECLINED --ignore-case -e", "23"},
		{"--field customer.id>7 -e", "0"},
		{"--field customer.id=7 -c 2", "13"},
		{"--field customer.id=7 -o e@1003", "1"},
		{"--key k --field customer.id=7 --field state=declined -e", "3"},
		// The group continues after the last match, and then passes the records that do not match.
		{"-G g --key k -c 1", "1"},
		{"-G g --text customer -e", "3"},
		{"-G g -e", ""},
	} {
		if got := mustRun(t, b, "", append([]string{"consume", topic, "-f", "%o"}, strings.Fields(c[0])...)...); got != c[1] {
			t.Errorf("%s: printed the offsets %q, want %q", c[0], got, c[1])
		}
	}
	startCLI(t, b, "consume", topic, "-G", "idle", "--text", "nowhere")
	awaitCommit(t, b, "idle", 5)

	for _, flags := range []string{"--field id", "--text=", "--ignore-case", "--value-message M", "--key-schema-file absent.avsc", "--schema-registry app:hunter2@host --schema-registry http://app:hunter2/@host"} {
		if e := runCLI(t, b, nil, append([]string{"consume", topic, "-e"}, strings.Fields(flags)...)...); e.code != 2 || strings.Contains(e.stderr, "hunter2") {
			t.Errorf("%s: %+v, want a usage error without the password", flags, e)
		}
	}
}

func TestFilteredConsumeChecksTheTimeOfEachRecord(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	var lines []recordjson.Line
	for _, late := range []int64{20, 10, 40, 25} { // topicOfLines derives the timestamp from the offset
		lines = append(lines, recordjson.Line{Offset: late, Payload: []byte("x")})
	}
	topic := topicOfLines(t, b, lines...)
	for _, c := range [][3]string{
		{"-o s@1020 -o e@1030 --text x", "03", ""},
		{"-o s@1020 -o e@1030", "01", ""},
		{"-o s@1020 -o e@1030 --text x -G " + topic, "01", ""},
		{"-o s@1030 -o e@1020", "", "the range is empty"},
	} {
		got := runCLI(t, b, nil, append([]string{"consume", topic, "-f", "%o"}, strings.Fields(c[0])...)...)
		if got.code != 0 || got.stdout != c[1] || !strings.Contains(got.stderr, c[2]) {
			t.Errorf("%s: %+v, want the offsets %q and the warning %q", c[0], got, c[1], c[2])
		}
	}
}

func TestConsumeDecodesWithASchemaRegistry(t *testing.T) {
	t.Parallel()
	b, registry := sharedBroker(t), fakeregistry.Start(t)
	paid := fakeregistry.Payment{ID: "p", Customer: 7, Note: "ü\x1b[2J\x7f\u009b\u202e\U000e0041"}
	const shown = `{"id":"p","customer":{"id":7},"amount":0,"note":"ü\u001b[2J\u007f\u009b\u202e\udb40\udc41"}`
	key := fakeregistry.Frame(registry.Register("key", fakeregistry.Schema{Text: `"string"`}), []byte("\x02k"))
	unknown := fakeregistry.Frame(fakeregistry.UnknownID, []byte("?"))
	topic := topicOfLines(t, b,
		recordjson.Line{Offset: 0, Key: key, Payload: paid.Avro()},
		recordjson.Line{Offset: 1, Payload: paid.Protobuf()},
		recordjson.Line{Offset: 2, Payload: paid.JSON()},
		recordjson.Line{Offset: 3, Payload: fakeregistry.Payment{Customer: 8}.Avro()},
		recordjson.Line{Offset: 4, Payload: unknown},
	)
	consume := func(flags string) result {
		return runCLI(t, b, nil, append([]string{"consume", topic, "-e", "--schema-registry", registry.URL}, strings.Fields(flags)...)...)
	}
	for _, c := range []struct {
		flags string
		want  result // stderr is a part
	}{
		{"-c 3", result{0, strings.Repeat(shown+"\n", 3), ""}},
		{"--key k -f %k=%s", result{0, `"k"=` + shown, ""}},
		{"--field customer.id=7 -f %o", result{exitFailure, "012", "skipped 1 record that could not be examined"}},
		{"-o 4", result{exitFailure, string(unknown) + "\n", "printed 1 record that could not be decoded"}},
		{"--schema-registry-password-file absent", result{2, "", "--schema-registry-password-file: "}},
		{"--schema-registry-ca absent", result{2, "", "--schema-registry-ca: "}},
		{"--field customer.id=7 --schema-registry=", result{0, "", "pass --schema-registry"}},
	} {
		if got := consume(c.flags); got.code != c.want.code || got.stdout != c.want.stdout || !strings.Contains(got.stderr, c.want.stderr) {
			t.Errorf("%s: %#v, want %#v", c.flags, got, c.want)
		}
	}

	// The lines have the decoded forms, and still recreate the stored records.
	lines := consume("--json").stdout
	for _, want := range []string{
		`"decoded_key":{"schema_id":4,"format":"avro","json":"k"},"decoded_value":{"schema_id":1,"format":"avro","json":` + shown + "}}\n",
		`"decoded_value":{"schema_id":999999,"error":"`,
	} {
		if !strings.Contains(lines, want) || strings.ContainsAny(lines, "\x1b\x7f\u009b\u202e") {
			t.Errorf("--json printed %q, want %q and no control characters", lines, want)
		}
	}
	copied := createTopic(t, b, 1)
	mustRun(t, b, lines, "produce", copied, "--json")
	stored := func(topic string) string { return mustRun(t, b, "", "consume", topic, "-e", "-f", "%K %k %S %s") }
	if got, want := stored(copied), stored(topic); got != want {
		t.Errorf("the copy has %q, want %q", got, want)
	}

	for variable, want := range map[string]string{"ONCEMQ_CONSUME_SCHEMA_REGISTRY": shown, "ONCEMQ_SCHEMA_REGISTRY": string(paid.Avro())} {
		cmd := exec.CommandContext(t.Context(), oncemq(t), "consume", topic, "-c", "1", "-b", b.Addr())
		cmd.Env = append(os.Environ(), variable+"="+registry.URL)
		if out, err := cmd.Output(); err != nil || string(out) != want+"\n" {
			t.Errorf("with %s: printed %q, %v; want %q", variable, out, err, want)
		}
	}
}

func TestConsumeDecodesWithLocalFiles(t *testing.T) {
	t.Parallel()
	b, dir := sharedBroker(t), t.TempDir()
	for name, text := range map[string]string{
		"key.avsc":     `"string"`,
		"shop.proto":   `syntax = "proto3"; import "amount.proto"; message Payment { Amount amount = 1; } message Refund {}`,
		"amount.proto": `syntax = "proto3"; message Amount { int32 cents = 1; }`,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	topic := topicOfLines(t, b,
		recordjson.Line{Key: []byte("\x02a"), Payload: fakeregistry.Frame(9, []byte("\x00\x0a\x02\x08\x05"))},
		recordjson.Line{Key: fakeregistry.Frame(8, []byte("\x02b")), Payload: []byte("\x0a\x02\x08\x07")},
	)

	args := []string{"consume", topic, "-e", "--key-schema-file", filepath.Join(dir, "key.avsc"), "--value-schema-file", filepath.Join(dir, "shop.proto")}
	for flags, want := range map[string]result{ // stderr is a part
		"--value-message Payment -f %k%s":                      {0, `"a"{"amount":{"cents":5}}"b"{"amount":{"cents":7}}`, ""},
		"--value-message Payment --field amount.cents>5 -f %o": {0, "1", ""},
		"--field amount.cents>=5 -f %o":                        {exitFailure, "0", "choose it with --value-message"},
		"--value-message Invoice":                              {2, "", "which has Payment, Refund"},
	} {
		got := runCLI(t, b, nil, append(args, strings.Fields(flags)...)...)
		if got.code != want.code || got.stdout != want.stdout || !strings.Contains(got.stderr, want.stderr) {
			t.Errorf("%s: %#v, want %#v", flags, got, want)
		}
	}
}

func TestConsumeFindsTheIdempotencyKeyInAnyCase(t *testing.T) {
	t.Parallel()
	b := sharedBroker(t)
	topic := freshName()
	mustRun(t, b, "", "topic", "create", topic, "--idempotency-keys")
	line := recordjson.Line{Timestamp: time.Now().UnixMilli(), Payload: []byte("paid"), Headers: []recordjson.Bytes{[]byte("Idempotency-Key"), []byte("pay-1")}}
	mustRun(t, b, string(line.Append(nil)), "produce", topic, "--json")

	if got := mustRun(t, b, "", "consume", topic, "-e", "--header", "idempotency-key=pay-1"); got != "paid\n" {
		t.Errorf("printed %q, want the payment", got)
	}
}
