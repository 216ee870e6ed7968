//go:build integration

package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func TestRecordWithoutTimestampExpires(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir(), Set: []string{"log.retention.ms=100", "log.retention.check.interval.ms=50"}})
	c := dial(t, b)
	topic := newTopic(t, c, 1)
	untimed := rawclient.Plain([]byte("no timestamp"))
	untimed.Timestamp = -1
	mustStore(t, c, topic, untimed.Bytes(), 0)
	eventually(t, func() (bool, string) {
		start, _, err := c.Offsets(topic, 0)
		return err == nil && start == 1, fmt.Sprintf("log start offset = %d, %v, want 1", start, err)
	})
}

// paymentFrom returns a line for `produce --json` with a timestamp that is some days old.
func paymentFrom(days int) string {
	return fmt.Sprintf(`{"value":"40.00","idempotency_key":"invoice-1","ts":%d}`+"\n", time.Now().AddDate(0, 0, -days).UnixMilli())
}

// awaitRetentionChecks returns once a whole retention check has run, which shows in the deletion of
// two records, one after the other.
func awaitRetentionChecks(t *testing.T, b *brokerproc.Broker) {
	t.Helper()
	topic := freshName()
	mustRun(t, b, "", "topic", "create", topic, "--partitions", "1", "--config", "retention.ms=1")
	for range 2 {
		mustRun(t, b, "x\n", "produce", topic)
		eventually(t, func() (bool, string) {
			r := runCLI(t, b, nil, "consume", topic, "-e")
			return r.code == 0 && r.stdout == "", "the record has not expired: " + r.stdout + r.stderr
		})
	}
}

func TestBackdatedPaymentIsKept(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir(), Set: []string{"log.retention.check.interval.ms=50"}})
	mustRun(t, b, "", "topic", "create", "unlimited", "--idempotency-keys")
	mustRun(t, b, "", "topic", "create", "week", "--idempotency-keys", "--config", "retention.ms=7d")
	topics := map[string]int{"unlimited": 3650, "week": 8}
	for topic, days := range topics {
		mustRun(t, b, paymentFrom(days), "produce", topic, "--json")
	}

	for range 2 {
		awaitRetentionChecks(t, b)
		for topic := range topics {
			if got := mustRun(t, b, "", "consume", topic, "-e"); got != "40.00\n" {
				t.Fatalf("topic %s has %q, want the payment", topic, got)
			}
		}
		terminate(t, b)
		b = ownBroker(t, b.Config())
	}
}

func TestClusterStatusNamesTheLargestTopics(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir()})
	for topic, lines := range map[string]int{"large": 2000, "small": 1} {
		mustRun(t, b, "", "topic", "create", topic, "--config", "compression.type=uncompressed")
		mustRun(t, b, strings.Repeat(strings.Repeat("x", 1000)+"\n", lines), "produce", topic)
	}
	awaitPrinted(t, b, "cluster status", `(?s)FREE +FULL IN\n.*GROWTH PER DAY\nlarge +2\.\d MB .*\nsmall +\d`)
}
