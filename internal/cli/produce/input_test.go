package produce

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/oncemqtest"
)

func TestInputWithoutRecordsIsReported(t *testing.T) {
	cluster := oncemqtest.Start(t)
	cluster.CreateTopicWithConfigs("t", 1, nil)

	for _, c := range []struct{ input, flags, message string }{
		{"id\ra\rb\r", "--from-line 2", "CR without LF"},
		{"id\r" + strings.Repeat("a\r", 1<<20), "--from-line 2", "CR without LF"},
		{strings.Repeat(`{"value":1}`+"\r", 1<<20), "--json --from-line 2", "CR without LF"},
		{strings.Repeat("a\r", 1<<20), "", "CR without LF"},
		{"id\ra", "--from-line 2", "CR without LF"},
		{"id\ra\rb\n", "--from-line 2", "CR without LF"},
		{"a\nb\n", "--from-line 4", "has only 2 lines"},
		{"a;b", "-D ; --from-line 4", "has only 2 lines"},
		{"a\nb\n", "--from-line 3", "warning: the input has no record from line 3 on"},
		{"id\n\n", "-K : --from-line 2", "warning: the input has no record from line 2 on"},
		{"\uFEFF\r\n \r\n", "--json", "warning: the input has no record"},
		{`{"records":[]}`, "--json", "warning: the input has no record"},
		{"", "", "warning: the input has no record"},
		{"\xff\xfe\n\x00\x00\xd8\n\x00", "-K :", "line 2: invalid UTF-16"},
		{"{\"value\":\"Z\xfcrich\"}", "--json", "line 1: invalid UTF-8"},
	} {
		file := filepath.Join(t.TempDir(), "input")
		if err := os.WriteFile(file, []byte(c.input), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, source := range []string{"-", file} {
			marks, stderr, err := produceBatch(t, cluster, c.input, append(strings.Fields(c.flags), "t", "-f", source)...)
			if (err == nil) != strings.HasPrefix(c.message, "warning") || len(marks) > 0 || !strings.Contains(stderr, c.message) {
				t.Errorf("%.20q from %s with %s: %d records, error %v, stderr %q; want %q", c.input, source, c.flags, len(marks), err, stderr, c.message)
			}
		}
	}
}

func TestLinesKeepTheirBytes(t *testing.T) {
	cluster := oncemqtest.Start(t)
	for i, c := range []struct{ input, flags, stored, warning string }{
		{"\uFEFFa:1\r\n\uFEFF\r\n\uFEFFb:2\r\n", "-K :", "a=1;b=2;", ""},
		{"\xfe\xff\x00a\x00:\x00\n\xfe\xff\x00b\x00:", "-K :", "a=;b=;", ""},
		{"a:1\uFEFFb:2\n", "-K :", "a=1\uFEFFb:2;", "line 1 has a byte order mark"},
		{"\uFEFFa\n\uFEFFb\n", "", "=a;=\uFEFFb;", "line 2 has a byte order mark"},
		{"a\nZ\xfcrich\n", "", "=a;=Z\xfcrich;", "line 2 is not UTF-8"},
		{"a\x00\n\x00", "", "=a\x00;=\x00;", "line 1 is not UTF-8"},
		{"a\rb\r", "", "=a\rb\r;", "CR without LF"},
		{"\uFEFFa:\xff\r\n", `-K : -D \n`, "\uFEFFa=\xff\r;", ""},
		{`"Smith, Anna",40.00`, "-K ,", `"Smith= Anna",40.00;`, "-K does not parse CSV"},
	} {
		topic := fmt.Sprint("t", i)
		cluster.CreateTopicWithConfigs(topic, 1, nil)
		_, stderr, err := produceBatch(t, cluster, c.input, append(strings.Fields(c.flags), topic)...)

		var stored string
		for _, r := range cluster.Records(topic) {
			stored += fmt.Sprintf("%s=%s;", r.Key, r.Value)
		}
		if err != nil || stored != c.stored || !strings.Contains(stderr, c.warning) || strings.Contains(stderr, "warning") != (c.warning != "") {
			t.Errorf("%q with %s: stored %q, error %v, stderr %q; want %q and %q", c.input, c.flags, stored, err, stderr, c.stored, c.warning)
		}
	}
}

// The HTTP API chooses these partitions too, so a file can be loaded again with either.
func TestKeyedLinesGoToThePartitionOfTheHTTPAPI(t *testing.T) {
	cluster := oncemqtest.Start(t)
	cluster.CreateTopicWithConfigs("t", 8, map[string]string{"dedup.by": "header"})

	var named, inField, inHeader string
	for i := range 20 {
		named += fmt.Sprintf(`{"value":"named","partition":3,"idempotency_key":"n%d"}`+"\n", i)
		inField += fmt.Sprintf(`{"value":"hashed","idempotency_key":"h%d"}`+"\n", i)
		inHeader += fmt.Sprintf(`{"value":"hashed","headers":{"idempotency-key":"h%d"},"partition":0,"offset":0}`+"\n", i)
	}
	for _, input := range []string{named + inField, inHeader} {
		if _, stderr, err := produceBatch(t, cluster, input, "t", "--json"); err != nil {
			t.Fatal(err, stderr)
		}
	}

	records := cluster.Records("t")
	elsewhere := slices.ContainsFunc(records, func(r oncemqtest.Record) bool { return string(r.Value) == "named" && r.Partition != 3 })
	if len(records) != 40 || elsewhere {
		t.Errorf("got %d records, want 40 with the named ones in partition 3: %v", len(records), records)
	}
}

// The partition of this line is ignored, so that a repeated run finds the record where it was stored.
func TestRecordKeyPlacesALineWithItsKeyInAHeader(t *testing.T) {
	cluster := oncemqtest.Start(t)
	cluster.CreateTopicWithConfigs("t", 2, map[string]string{"dedup.by": "header"})
	for partition := range 2 {
		line := fmt.Sprintf(`{"key":"k","value":"v","headers":{"idempotency-key":"a"},"partition":%d}`, partition)
		if _, stderr, err := produceBatch(t, cluster, line, "t", "--json"); err != nil || !strings.Contains(stderr, "has a partition") {
			t.Fatalf("error %v and stderr %q, want only a warning", err, stderr)
		}
	}
	if records := cluster.Records("t"); len(records) != 1 {
		t.Errorf("got %v, want one record", records)
	}
}

func TestBatchFilesAreProduced(t *testing.T) {
	const a, b = `{"key":"a","value":{"n": 1},"idempotency_key":"a"}`, `{"key":"b","payload":null,"idempotency_key":"b"}`
	cluster := oncemqtest.Start(t)
	for _, by := range []string{"header", "key", "none"} {
		cluster.CreateTopicWithConfigs(by, 2, map[string]string{"dedup.by": by})
	}

	for _, topic := range []string{"header", "key"} {
		for i, input := range []string{
			a + "\n" + b, a + "\r" + b + "\r", `{"records":[` + a + "," + b + "]}",
			"\uFEFF\r\n{\r\n  \"records\": [\r\n" + a + ",\r\n" + b + "\r\n]\r\n}\r\n",
			a + "\n" + b + "\n" + `{"unexamined":1,"warnings":["w"]}`,
		} {
			want := "; 2 stored\n"
			if i > 0 {
				want = "nothing new"
			}
			if _, stderr, err := produceBatch(t, cluster, input, topic, "--json"); err != nil || !strings.Contains(stderr, want) {
				t.Errorf("%s: %q: error %v and stderr %q, want %q", topic, input, err, stderr, want)
			}
		}
	}

	for _, c := range []struct {
		input, args, message string
		fails                bool
	}{
		{a, "none", "dedup.by=none", true},
		{`{"key":"c","value":1,"idempotency_key":"d"}`, "key", "must equal the record key", true},
		{a, "header --idempotency-run r", "its own idempotency_key", true},
		{`{"records":[` + a + ",\n{}]}", "header", "records[1] on line 2: missing value", true},
		{`{"records":[` + a + ",\n{}]}", "header", "run the same command again", true},
		{`{"records":[{},` + b + "]}", "header --from-line 2", "1 record acknowledged", false},
		{`{"value":1,"partition":1}`, "none", "only with --keep-partitions", false},
	} {
		_, stderr, err := produceBatch(t, cluster, c.input, append(strings.Fields(c.args), "--json")...)
		if (err != nil) != c.fails || !strings.Contains(stderr, c.message) {
			t.Errorf("%q to %s: error %v and stderr %q, want %q", c.input, c.args, err, stderr, c.message)
		}
	}
}
