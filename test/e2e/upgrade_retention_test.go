//go:build soak

package e2e

import (
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// FifthRelease stores a backdated payment, and is replaced before its next retention check. The
// payment stays before and after the cluster is finalized, and a rollback can read the log.
func TestRollbackAndUpgradeKeepBackdatedPayment(t *testing.T) {
	t.Parallel()
	released := brokerproc.Config{Binary: buildRelease(t, brokerproc.FifthRelease), Data: t.TempDir()}
	current := brokerproc.Config{Data: released.Data, Set: []string{"log.retention.check.interval.ms=50"}}
	wantPayment := func(b *brokerproc.Broker) {
		t.Helper()
		if got := mustRun(t, b, "", "consume", "week", "-e"); got != "40.00\n" {
			t.Fatalf("the topic has %q, want the payment", got)
		}
	}

	b := ownBroker(t, released)
	mustRun(t, b, "", "topic", "create", "week", "--config", "dedup.by=header", "--config", "retention.ms=7d")
	mustRun(t, b, paymentFrom(8), "produce", "week", "--json")
	terminate(t, b)

	b = ownBroker(t, current)
	awaitRetentionChecks(t, b)
	wantPayment(b)
	terminate(t, b)

	b = ownBroker(t, released)
	wantPayment(b)
	terminate(t, b)

	b = ownBroker(t, current)
	mustRun(t, b, "", "cluster", "finalize", "--yes")
	awaitRetentionChecks(t, b)
	wantPayment(b)
}
