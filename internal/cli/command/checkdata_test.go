package command

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const producerID = 77

// produceOne produces a single-record batch to partition 0 and returns the response.
func produceOne(t *testing.T, c *rawclient.Client, topic rawclient.Topic, id batch.ProducerID, sequence batch.Sequence, value string) rawclient.ProduceResult {
	t.Helper()
	a, err := c.Produce(rawclient.ProduceVersion, topic, 0, rawclient.Idempotent(id, 0, sequence, []byte(value)).Bytes())
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// newDataDir creates a data directory with a two-partition topic and four records in partition 0.
func newDataDir(t *testing.T) (dir string, topic rawclient.Topic) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "data")
	withBroker(t, dir, func(c *rawclient.Client, _ string) {
		var err error
		if topic, err = rawtest.CreateTopic(c, "payments", 2); err != nil {
			t.Fatal(err)
		}
		for i := range batch.Sequence(4) {
			if a := produceOne(t, c, topic, producerID, i, fmt.Sprintf("the record %d", i)); a.Code != 0 {
				t.Fatalf("error code = %d, want 0", a.Code)
			}
		}
	})
	return dir, topic
}

// corruptRecord flips a bit of a record stored under dir and returns the file's path.
func corruptRecord(t *testing.T, dir, record string) (file string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		if at := bytes.Index(content, []byte(record)); at >= 0 {
			content[at] ^= 1
			file = path
			return os.WriteFile(path, content, 0o600)
		}
		return err
	})
	if err != nil || file == "" {
		t.Fatalf("record %q not found: %v", record, err)
	}
	return file
}

// fingerprint hashes all files under dir.
func fingerprint(t *testing.T, dir string) [sha256.Size]byte {
	t.Helper()
	sum := sha256.New()
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		fmt.Fprintf(sum, "%s %d ", path, len(content))
		sum.Write(content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return [sha256.Size]byte(sum.Sum(nil))
}

// checkedData is a part of the output of check-data --json.
type checkedData struct {
	Sound      bool
	Partitions []struct {
		Sound, Opens bool
		End          int64                   `json:"end_offset"`
		Corruption   []struct{ File string } `json:"damage"`
		Lost         *struct {
			From    int64 `json:"first_offset"`
			Records int64 `json:"records_at_least"`
		} `json:"would_be_lost"`
	}
}

func TestCheckDataReportsCorruptionWithoutWriting(t *testing.T) {
	dir, _ := newDataDir(t)
	before := fingerprint(t, dir)
	var out bytes.Buffer
	if err := runIn(t.Context(), cmdutil.Env{Out: &out}, "check-data", dir); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"payments/0: sound\n    offsets 0 to 3; ", "payments/1: sound\n    no records, the next offset is 0; "} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("output:\n%s\nwant it to contain %q", out.String(), want)
		}
	}
	if fingerprint(t, dir) != before {
		t.Error("check-data modified the directory")
	}

	file := corruptRecord(t, dir, "the record 2")
	before = fingerprint(t, dir)
	out.Reset()
	err := runIn(t.Context(), cmdutil.Env{Out: &out}, "check-data", dir)
	if code := exitCode(err); code != exitCorrupt || !strings.Contains(fmt.Sprint(err), "1 of 2 partitions") {
		t.Errorf("with corruption: exit code = %d, error = %v", code, err)
	}
	for _, want := range []string{
		"payments/0: CORRUPT, cannot be opened\n", "    corruption: " + file + ", byte ", "payments/1: sound\n",
		"    accept-loss would lose: offset 2 to the end of the log (at least 2 records)\n    accept-loss would keep: offsets 0 to 1\n",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("output:\n%s\nwant it to contain %q", out.String(), want)
		}
	}
	out.Reset()
	if err := runIn(t.Context(), cmdutil.Env{Out: &out}, "check-data --json", dir); !errors.Is(err, datadir.ErrCorrupt) {
		t.Errorf("with corruption and --json: error = %v", err)
	}
	const lost = `"would_be_lost":{"first_offset":2,"records_at_least":2,"ranges":[{"first_offset":2,"records":2,"to_end":true}],"new_begin_offset":0,"new_end_offset":2}`
	var c checkedData
	if err := json.Unmarshal(out.Bytes(), &c); err != nil {
		t.Fatal(err)
	}
	if len(c.Partitions) != 2 || c.Sound || c.Partitions[0].Sound || !c.Partitions[1].Sound ||
		c.Partitions[1].Lost != nil || !strings.Contains(out.String(), lost) || c.Partitions[0].Corruption[0].File != file {
		t.Errorf("output = %s", out.String())
	}
	if fingerprint(t, dir) != before {
		t.Error("check-data modified the directory")
	}
}

func TestCheckDataRejectsMissingOrLockedDirectory(t *testing.T) {
	nothing := t.TempDir()
	for _, dir := range []string{nothing, filepath.Join(nothing, "missing")} {
		if err := runIn(t.Context(), cmdutil.Env{Out: io.Discard}, "check-data", dir); err == nil || exitCode(err) != exitFailure {
			t.Errorf("%s: %v", dir, err)
		}
	}
	if list, err := os.ReadDir(nothing); err != nil || len(list) != 0 {
		t.Errorf("check-data left files behind: %v, %v", list, err)
	}
	dir := filepath.Join(t.TempDir(), "data")
	withBroker(t, dir, func(c *rawclient.Client, _ string) {
		if _, err := rawtest.CreateTopic(c, "payments", 1); err != nil { // waits until the broker is ready
			t.Fatal(err)
		}
		if err := runIn(t.Context(), cmdutil.Env{Out: io.Discard}, "check-data", dir); exitCode(err) != exitInUse {
			t.Errorf("directory in use: error = %v", err)
		}
		if err := runIn(t.Context(), cmdutil.Env{}, "accept-loss", dir, "payments/0", "--confirm", "lose"); exitCode(err) != exitInUse {
			t.Errorf("directory in use: error = %v", err)
		}
	})
}

func TestCorruptMetadataIsReportedAndNotRepairable(t *testing.T) {
	dir, _ := newDataDir(t)
	file := corruptRecord(t, filepath.Join(dir, "groups", "0000000000000000"), "payments")
	var out bytes.Buffer
	if err := runIn(t.Context(), cmdutil.Env{Out: &out}, "check-data", dir); exitCode(err) != exitCorrupt {
		t.Errorf("%v", err)
	}
	if !strings.Contains(out.String(), "CORRUPT, no broker can start: ") || !strings.Contains(out.String(), file) {
		t.Errorf("output:\n%s", out.String())
	}
	if err := runIn(t.Context(), cmdutil.Env{Out: &out}, "accept-loss", dir, "payments/0", "--confirm", "lose payments/0 from 0"); exitCode(err) != exitCorrupt {
		t.Errorf("accept-loss: %v", err)
	}
}

func TestAcceptLossTruncatesOnlyAfterConfirmation(t *testing.T) {
	dir, topic := newDataDir(t)
	corruptRecord(t, dir, "the record 2")
	before := fingerprint(t, dir)
	const words = "lose payments/0 from 2"
	for _, c := range []struct {
		what, name, confirm, typed string
		terminal                   bool
		want                       string
	}{
		{"script without --confirm", "payments/0", "", words + "\n", false, "--confirm '" + words + "'"},
		{"wrong --confirm phrase", "payments/0", "lose payments/0 from 1", "", false, "the confirmation phrase is: " + words},
		{"wrong phrase typed", "payments/0", "", "yes\n", true, "the confirmation phrase is: " + words},
		{"nothing typed", "payments/0", "", "", true, "not confirmed"},
		{"intact partition", "payments/1", "lose payments/1 from 0", "", false, "payments/1 is not corrupt"},
		{"no such partition", "payments/2", "lose payments/2 from 0", "", false, "partition payments/2 not found"},
		{"no such topic", "orders/0", "lose orders/0 from 0", "", false, "partition orders/0 not found"},
	} {
		var out bytes.Buffer
		err := runIn(t.Context(), cmdutil.Env{In: strings.NewReader(c.typed), InTerminal: c.terminal, Out: &out, Prompt: &out}, "accept-loss", dir, c.name, "--confirm", c.confirm)
		if code := exitCode(err); code != exitFailure || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: exit code = %d, error = %v, want %q", c.what, code, err, c.want)
		}
		if fingerprint(t, dir) != before {
			t.Fatalf("%s: the directory was modified", c.what)
		}
	}
	var out bytes.Buffer
	if err := runIn(t.Context(), cmdutil.Env{In: strings.NewReader(words + "\n"), InTerminal: true, Out: &out, Prompt: &out}, "accept-loss", dir, "payments/0"); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(out.String(), "would lose: offset 2 to the end of the log (at least 2 records)\n") ||
		!strings.HasSuffix(out.String(), "payments/0 is repaired; lost: offset 2 to the end of the log (at least 2 records)\n") {
		t.Errorf("output:\n%s", out.String())
	}
	if err := runIn(t.Context(), cmdutil.Env{Out: io.Discard}, "check-data", dir); err != nil {
		t.Errorf("check-data after accept-loss: %v", err)
	}
	withBroker(t, dir, func(c *rawclient.Client, _ string) {
		const unknownProducer = 78
		for _, step := range []struct {
			what     string
			id       batch.ProducerID
			sequence batch.Sequence
			code     int16
			base     batch.Offset
		}{
			{"retry of a kept batch", producerID, 1, 0, 1},
			{"batch after the lost ones", producerID, 4, 45, -1},
			{"unknown producer at any sequence", unknownProducer, 100, 0, 2},
			{"retry of a lost batch", producerID, 2, 0, 3},
		} {
			if a := produceOne(t, c, topic, step.id, step.sequence, fmt.Sprintf("the record %d", step.sequence)); a.Code != step.code || a.Base != step.base {
				t.Errorf("%s: code, offset = %d, %d, want %d, %d", step.what, a.Code, a.Base, step.code, step.base)
			}
		}
		var stored []string
		log, _, err := c.ReadLog(rawclient.FetchVersion, topic, 0)
		for _, b := range log {
			stored = append(stored, string(b.Records[0]))
		}
		if want := []string{"the record 0", "the record 1", "the record 100", "the record 2"}; err != nil || !slices.Equal(stored, want) {
			t.Errorf("log = %q, %v, want %q", stored, err, want)
		}
	})
}

// Corruption in an old segment is found on read, not at startup. Discarding it loses only old
// records.
func TestAcceptLossInOldSegmentKeepsNewerRecords(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	var topic rawclient.Topic
	const records, segmentBytes = 20, "log.segment.bytes=65536"
	withBroker(t, dir, func(c *rawclient.Client, _ string) {
		var err error
		if topic, err = rawtest.CreateTopic(c, "payments", 1); err != nil {
			t.Fatal(err)
		}
		for i := range batch.Sequence(records) {
			if a := produceOne(t, c, topic, producerID, i, fmt.Sprintf("the record %d. ", i)+strings.Repeat("x", 20_000)); a.Code != 0 {
				t.Fatalf("error code = %d, want 0", a.Code)
			}
		}
	}, segmentBytes)
	corruptRecord(t, dir, "the record 1. ")
	var out bytes.Buffer
	if err := runIn(t.Context(), cmdutil.Env{Out: &out}, "check-data", dir); exitCode(err) != exitCorrupt {
		t.Errorf("%v", err)
	}
	var report bytes.Buffer
	if err := runIn(t.Context(), cmdutil.Env{Out: &report}, "check-data --json", dir); exitCode(err) != exitCorrupt {
		t.Errorf("with --json: %v", err)
	}
	var c checkedData
	if err := json.Unmarshal(report.Bytes(), &c); err != nil {
		t.Fatal(err)
	}
	p := c.Partitions[0]
	if !p.Opens || p.Sound || p.End != records || p.Lost == nil || p.Lost.Records >= records/2 || !strings.Contains(out.String(), "can be opened, but") {
		t.Fatalf("output:\n%s", out.String())
	}
	if err := runIn(t.Context(), cmdutil.Env{Out: &out}, "accept-loss", dir, "payments/0", "--confirm", fmt.Sprintf("lose payments/0 from %d", p.Lost.From)); err != nil {
		t.Fatal(err)
	}
	if err := runIn(t.Context(), cmdutil.Env{Out: &out}, "check-data", dir); err != nil {
		t.Errorf("check-data after accept-loss: %v\n%s", err, out.String())
	}
	withBroker(t, dir, func(c *rawclient.Client, _ string) {
		begin, end, err := c.Offsets(topic, 0)
		if err != nil || int64(begin) != p.Lost.From+p.Lost.Records || end != records {
			t.Errorf("offsets = %d to %d, %v; lost: %v", begin, end, err, p.Lost)
		}
		if log, _, err := c.ReadLog(rawclient.FetchVersion, topic, 0); err != nil || len(log) != int(end-begin) {
			t.Errorf("readable batches = %d, %v", len(log), err)
		}
		if a := produceOne(t, c, topic, producerID, records, "next record"); a.Code != 0 || a.Base != records {
			t.Errorf("next batch: code = %d, offset = %d", a.Code, a.Base)
		}
	}, segmentBytes)
}
