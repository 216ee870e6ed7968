//go:build integration

package clients

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/fakebroker"
	"github.com/oncemq/oncemq/test/internal/harness"
)

func newProducer(title string, oneNode bool) *Producer {
	h := harness.New()
	h.AddTopic(rawclient.Topic{Name: "t"}, 1)
	return &Producer{Client: Client{Title: title}, Options: Options{OneNode: oneNode}, Harness: h, Partitions: h.Partitions}
}

// The client has sent two records, which are stored at the offsets 0 and 1.
func TestReports(t *testing.T) {
	const delivered = "% Message delivered to partition "
	at := func(offsets ...int) (lines string) {
		for _, offset := range offsets {
			lines += fmt.Sprintf("%s0 (offset %d) on broker 1\n", delivered, offset)
		}
		return lines
	}

	for _, test := range []struct {
		client, lines               string
		oneNode                     bool
		acknowledged, withoutOffset int64
		problem                     string
	}{
		{"kcat", "% ERROR: connection to broker lost\n%3|FAIL\n" + at(0, 1), false, 2, 0, ""},
		{"kcat", at(1, 0), false, 2, 0, ""},
		{"kcat", at(1, -1001), false, 2, 2, ""},
		{"kcat", at(1, 1), false, 2, 0, "history"},
		{"kcat", at(2, 0), false, 2, 0, "history"},
		{"kcat", at(0, 1, 2), false, 2, 0, "no record is outstanding"},
		{"kcat", at(0, -1), true, 2, 1, ""},
		{"kcat", at(1, 0), true, 2, 0, "history"},
		{"kcat", delivered + "3 (offset 1)", true, 0, 0, "no record is outstanding"},
		{"kcat", delivered + "x", true, 0, 0, "expected integer"},
		{"kcat", "% Delivery failed for message: Local: Timed out", false, 0, 0, "Local: Timed out"},
		{"kcat", "%7|1.5|ERRSEQ|kcat#producer-1| skipped sequence numbers", false, 0, 0, "sequence error"},
		{"sarama", "stored 1 1\nstored 0 -1", false, 2, 1, ""},
		{"sarama", "stored 1 0", false, 1, 0, "history"},
		{"sarama", "stored 1 1\nstored 1 1", false, 1, 0, "was not outstanding"},
		{"sarama", "stored 2 2", false, 0, 0, "was not outstanding"},
		{"sarama", `failed 1 "no luck"`, false, 0, 0, "no luck"},
		{"sarama", "hello", false, 0, 0, "is not a report"},
		{"sarama", "\n", false, 0, 0, "is not a report"},
		{"sarama", "stored x 1", false, 0, 0, "is not a report"},
		{"sarama", "stored 1", false, 0, 0, "is not a report"},
	} {
		t.Run(test.lines, func(t *testing.T) {
			c := newProducer(test.client, test.oneNode).newChild()
			c.invoke(0, 0)
			c.invoke(0, 0)
			handle := c.readReport
			if c.isKcat() {
				handle = c.readLog
			}

			err := errors.Join(eachLine(strings.NewReader(test.lines), handle), c.Harness.Err())

			if lost := c.Harness.Check().Lost; int64(lost) != test.acknowledged || c.WithoutOffset.Load() != test.withoutOffset {
				t.Errorf("%d records are acknowledged, and %d of them without an offset", lost, c.WithoutOffset.Load())
			}
			c.Partitions[0].History.Read(history.Read{Records: []history.Record{{Offset: 0}, {Offset: 1, Value: history.Value{Number: 1}}}})
			if err == nil && !c.Harness.Check().OK() {
				err = errors.New("history")
			}
			fakebroker.WantError(t, err, test.problem)
		})
	}
}

func TestOnlyAnOldUnacknowledgedRecordIsNoProgress(t *testing.T) {
	c := newProducer("sarama", false).newChild()
	c.invoke(0, 0)
	c.invoke(0, 0)
	fakebroker.WantError(t, c.readReport("stored 0 0"), "")

	c.CheckProgress(c.outstanding[1].sentAt)
	fakebroker.WantError(t, c.Harness.Err(), "")
	c.CheckProgress(c.outstanding[1].sentAt.Add(1))
	fakebroker.WantError(t, c.Harness.Err(), "no acknowledgment for a record")
}

// A child that exits early or fails causes a violation, never a hang.
func TestChildNeverHangs(t *testing.T) {
	for script, problem := range map[string]string{
		`awk '{print "stored", NR-1, NR-1}'`: "",
		"cat >/dev/null":                     "10000 records were never acknowledged",
		"exec <&-":                           "sarama: ",
		"cat >/dev/null; exit 3":             "exit status 3",
		"exec yes":                           "is not a report",
	} {
		p := newProducer("sarama", false)
		p.command = func(Options, string) []string { return []string{"sh", "-c", script} }
		p.Run(t.Context(), func(_ context.Context, send func(partition, size int)) {
			for range 10_000 { // more than a pipe holds
				send(0, 0)
			}
		})
		fakebroker.WantError(t, p.Harness.Err(), problem)
	}
}

func TestKcatKeys(t *testing.T) {
	for p, key := range kcatKeys(7) {
		if crc32.ChecksumIEEE([]byte(key))%7 != uint32(p) {
			t.Errorf("key %q does not map to partition %d", key, p)
		}
	}
}

func TestKcatCommand(t *testing.T) {
	args := kcatCommand(Options{ClientOptions: verify.ClientOptions{Brokers: []string{"a:1", "b:2"}, RequestTimeout: 2 * time.Second}}, "t")
	for _, want := range []string{"a:1,b:2", "t", "enable.idempotence=true", "request.timeout.ms=2000"} {
		if !slices.Contains(args, want) {
			t.Errorf("%q is missing from %v", want, args)
		}
	}
}
