package offlinecmd

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Corrupt files and stray directories can put any bytes into a report.
func TestReportsAreEscaped(t *testing.T) {
	const text, escaped = "\x1b[2J\xff\u202e\n", `\x1b[2J\xff\u202e\n`
	texts := []string{text}
	report := checkReport{Corruption: texts, Notes: texts, Partitions: []partitionReport{
		{Topic: text, Directory: text, WhyNot: text, Advice: text, Unfinished: texts, Notes: texts},
		{Corruption: []corruption{{File: text, Detail: text}}},
	}}
	if got := report.String(); strings.Count(got, escaped) != 10 {
		t.Errorf("check-data printed %q, want 10 times %s", got, escaped)
	}
	loss := acceptedLoss{Topic: text, Groups: []affectedGroup{{Group: text, Clamped: true}}}
	if got := loss.preview() + loss.String(); strings.Count(got, "\n") != 3 || strings.Contains(got, "\x1b") {
		t.Errorf("accept-loss printed %q, want three escaped lines", got)
	}
}

func TestWALPlanNamesEveryKindOfLoss(t *testing.T) {
	loss := offlinelog.Loss{
		Head: offlinelog.OffsetRange{First: 0, Next: 10}, Tail: offlinelog.OffsetRange{First: 30, Next: 30}, Truncates: true,
		Transactions: []offlinelog.Transaction{{Producer: 7, Offsets: offlinelog.OffsetRange{First: 5, Next: 25}}},
	}
	plan := newAcceptedWALLoss(offline.WALDiscardPlan{
		Partitions: []offline.DiscardPlan{{Partition: offline.GroupInspection{Topic: "payments", Loss: loss, OlderValues: true}}},
		Unchecked:  []offline.GroupInspection{{Topic: "away", Partition: 3}},
	})

	for _, want := range []string{
		"give up offsets 0 to 9", "offsets 10 to 24 of producer 7", "deleted keys may come back", "away/3 may lose its newest records",
	} {
		if got := plan.preview(); !strings.Contains(got, want) {
			t.Errorf("the plan is\n%s\nwant it to contain %q", got, want)
		}
	}
}

// dirWithRecord returns the data directory of a stopped broker that has stored one record.
func dirWithRecord(t *testing.T, value string) string {
	t.Helper()
	dir := t.TempDir()
	cluster := brokertest.Start(t, 1, brokertest.InDir(dir))
	defer cluster.StopAll()

	c, err := rawclient.Dial(cluster.Addr(1), rawclient.Options{})
	if err != nil {
		t.Fatal(err)
	}
	topic, err := rawtest.CreateTopic(c, "payments", 1)
	if err == nil {
		_, err = c.Produce(rawclient.ProduceVersion, topic, 0, rawclient.Idempotent(77, 0, 0, []byte(value)).Bytes())
	}
	if err := errors.Join(err, c.Close()); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestCheckDataProgressReachesTotal(t *testing.T) {
	dir := dirWithRecord(t, strings.Repeat("x", 100_000))
	dirEnv, err := offlineEnv()
	if err != nil {
		t.Fatal(err)
	}
	files := newProgressFS(dirEnv.FS, dir)
	dirEnv.FS = files
	if got := files.progress(time.Second); got != "0 bytes, 0 bytes/s" {
		t.Errorf("progress before the check = %s", got)
	}
	if _, err := offline.Inspect(dirEnv, dir); err != nil {
		t.Fatal(err)
	}
	if got := files.progress(time.Second); files.read != files.total || files.total < 100_000 || !strings.HasSuffix(got, ", 100 %, 0 s left") {
		t.Errorf("progress after the check = %s, %d of %d bytes", got, files.read, files.total)
	}
}

func TestParsePartition(t *testing.T) {
	if topic, partition, err := parsePartition("a.b-c/12"); err != nil || topic != "a.b-c" || partition != 12 {
		t.Errorf("%s, %d, %v", topic, partition, err)
	}
	for _, text := range []string{"", "a", "a/", "/0", "a/-1", "a/x", "a/0/0", "a/2147483648"} {
		if topic, partition, err := parsePartition(text); err == nil {
			t.Errorf("parsePartition(%q) = %s/%d, want an error", text, topic, partition)
		}
	}
}

func TestShellQuote(t *testing.T) {
	for name, want := range map[string]string{
		"billing.v-2": "billing.v-2", "": "''", "a b;$(c)": "'a b;$(c)'", "it's": `'it'\''s'`, "\x1b[\n": `$'\x1b\x5b\x0a'`, "\xff": `$'\xff'`,
	} {
		if got := shellQuote(name); got != want {
			t.Errorf("shellQuote(%q) = %s, want %s", name, got, want)
		}
	}
}
