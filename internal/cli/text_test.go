package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

func TestParseBrokers(t *testing.T) {
	for text, want := range map[string]string{
		"127.0.0.1:9092": "127.0.0.1:9092", "broker": "broker:9092", "a:1,b:2": "a:1 b:2", " a:1 , b ": "a:1 b:9092",
		"[::1]:9093": "[::1]:9093", "::1": "[::1]:9092", "[::1]": "[::1]:9092",
	} {
		if got, err := producerconfig.ParseBrokers(text, clientsecurity.Plaintext); err != nil || strings.Join(got, " ") != want {
			t.Errorf("ParseBrokers(%q) = %q, %v, want %q", text, got, err, want)
		}
	}
	for _, text := range []string{"", ",", "a,", "a:", ":9092", "a:0", "a:65536", "a:b", "a:1:2", "http://a:1", "a b"} {
		if got, err := producerconfig.ParseBrokers(text, clientsecurity.Plaintext); err == nil {
			t.Errorf("ParseBrokers(%q) = %q, want an error", text, got)
		}
	}
}

func TestNumberAndTallyFormatting(t *testing.T) {
	for n, want := range map[int64]string{0: "0", 999: "999", 1000: "1,000", 1234567: "1,234,567"} {
		if got := humanize.Int(n); got != want {
			t.Errorf("humanize.Int(%d) = %q, want %q", n, got, want)
		}
	}
	for n, want := range map[float64]string{0: "0 bytes", 1: "1 byte", 999: "999 bytes", 1000: "1.0 kB", 20_900_000: "20.9 MB", 3e9: "3.0 GB", 5e15: "5000.0 TB"} {
		if got := FormatBytes(n); got != want {
			t.Errorf("FormatBytes(%f) = %q, want %q", n, got, want)
		}
	}
	c := counts{records: 3_000_000, bytes: 60_000_000}
	if got, want := c.summary(999*time.Millisecond)+"; "+c.summary(2*time.Second), "60.0 MB; 60.0 MB in 2.0 s: 1,500,000 records/s, 30.0 MB/s"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	c = counts{records: 1, bytes: 1}
	if got, want := c.summary(2*time.Second), "1 byte"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	var tally tally
	for range 3 {
		tally.send(10)
	}
	tally.fail(9, adminclient.ErrNoLeader, true)
	tally.fail(7, errDelivery, false)
	if last := tally.ack(8, 10, false); !last || tally.first != 7 || tally.firstErr != errDelivery || tally.unknown != 1 || tally.waiting() != 0 {
		t.Errorf("after two failures and an acknowledgment: tally = %+v", &tally)
	}
	if got, want := tally.progress(2*time.Second), "1 record, 10 bytes, 5 bytes/s, 0 waiting"; got != want {
		t.Errorf("progress() = %q, want %q", got, want)
	}
}

func TestMessagesPrintAboveStatusLine(t *testing.T) {
	var b strings.Builder
	n := &reporter{w: &b, terminal: true}
	n.printf("one")
	n.setStatus("10 %")
	n.setStatus("20 %")
	n.printf("two %d", 2)
	n.clearStatus()
	n.setStatus("30 %")
	n.clearStatus()
	n.clearStatus()
	line := func(text string) string { return "\r\x1b[K\x1b[?7l" + text + "\x1b[?7h" }
	want := "oncemq: one\n" + line("10 %") + line("20 %") + "\r\x1b[Koncemq: two 2\n" + line("30 %") + "\r\x1b[K"
	if b.String() != want {
		t.Errorf("got %q, want %q", b.String(), want)
	}
}

func TestStatusLineIsHiddenWithoutTerminal(t *testing.T) {
	var b strings.Builder
	e := Env{Err: &b, Now: time.Now}
	e.Watch(func(time.Duration) string { return "10 %" })()
	n := e.reporter()
	n.setStatus("10 %")
	n.printf("one")
	n.clearStatus()
	if b.String() != "oncemq: one\n" {
		t.Errorf("%q", b.String())
	}
}

func TestWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b strings.Builder
		end := Env{Err: &b, ErrTerminal: true, Now: time.Now}.Watch(func(took time.Duration) string { return took.String() })
		<-time.After(2*progressInterval + 1)
		end()
		if want := "\r\x1b[K" + autowrapOff + "250ms" + autowrapOn + "\r\x1b[K" + autowrapOff + "500ms" + autowrapOn + "\r\x1b[K"; b.String() != want {
			t.Errorf("got %q, want %q", b.String(), want)
		}
	})
}

func TestFormatProgress(t *testing.T) {
	for _, c := range []struct {
		done, total int64
		want        string
	}{
		{0, 0, ""}, {5, 0, ""}, {0, 5, ""}, {1, 4, ", 25 %, 30 s left"}, {999, 1000, ", 99 %, 0 s left"}, {4, 4, ", 100 %, 0 s left"}, {5, 4, ", 100 %, 0 s left"},
	} {
		if got := FormatProgress(c.done, c.total, 10*time.Second); got != c.want {
			t.Errorf("FormatProgress(%d, %d) = %q, want %q", c.done, c.total, got, c.want)
		}
	}
}

// When retries run out, LEADER_NOT_AVAILABLE becomes an error that says what to check.
func TestLeaderNotAvailableIsExplained(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := withRetry(ctx, func(context.Context) (int, error) {
		return 0, fmt.Errorf("list offsets: %w", kerr.LeaderNotAvailable)
	})
	if !errors.Is(err, adminclient.ErrNoLeader) {
		t.Errorf("error = %v, want %v", err, adminclient.ErrNoLeader)
	}
}

func TestReplicationFactorTwoIsWarnedAbout(t *testing.T) {
	for factor := 1; factor <= 3; factor++ {
		var output strings.Builder
		if warnAboutReplication(&reporter{w: &output}, factor, "1"); (output.Len() > 0) != (factor == 2) {
			t.Errorf("replication factor %d: stderr = %q", factor, &output)
		}
	}
}

func TestDeadNodesAreNotInSync(t *testing.T) {
	for leader, want := range map[int32]string{1: "1,3", -1: ""} {
		if got := formatNodes(adminclient.InSync(kadm.PartitionDetail{Leader: leader, ISR: []int32{1, 2, 3}, OfflineReplicas: []int32{2}})); got != want {
			t.Errorf("leader %d: ISR = %q, want %q", leader, got, want)
		}
	}
}
