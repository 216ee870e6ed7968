//go:build integration

package e2e

import (
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// paySingly waits for each row, so that its record is a batch of its own.
func (s *shop) paySingly(names ...string) {
	s.t.Helper()
	for _, name := range names {
		sent := strings.TrimSpace(s.rows() + " " + name + "=sent")
		s.pay("payments", name)
		s.awaitRows(sent)
	}
}

// wantLossNoticed requires a running relay to stop at a loss until a resend has made up for it.
func (s *shop) wantLossNoticed(records string) {
	s.t.Helper()
	s.expect(exitFailure, "oncemq outbox status")
	s.awaitOutput("oncemq outbox status", "the topic may lack sent rows; partition 0 has lost records")

	s.expect(exitFailure, "oncemq outbox resend --since -0s --yes", "topic payments also lacks the key", "nothing was changed")
	s.expect(0, "oncemq outbox resend --since -0s --skip-missing --dry-run")
	s.expect(0, `oncemq outbox resend --yes --since "$(psql -Atc "SELECT now() - interval '1 hour'")"`)
	s.awaitOutput("oncemq outbox status", `payments +0 .* ok`)
	s.wantRecords("payments", records)
}

// shopAfterAcceptedLoss sends three payments, and gives up the offsets around one of them.
func shopAfterAcceptedLoss(t *testing.T, corrupt string, from int) *shop {
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	s := newShop(t, b.Addr())
	s.expect(0, "oncemq topic create payments -p 1 --idempotency-keys")
	s.startRelay("")
	s.paySingly("first-payment", "second-payment", "third-payment")

	terminate(t, b)
	corruptText(t, b.Config().Data, corrupt)
	mustAcceptLoss(t, b.Config().Data, "payments/0", from, "is repaired")
	ownBroker(t, b.Config())
	return s
}

func TestOutboxNoticesAnAcceptedLossOfTheEnd(t *testing.T) {
	t.Parallel()
	shopAfterAcceptedLoss(t, "second-payment", 1).wantLossNoticed("first-payment second-payment third-payment")
}

// This loss also takes the idempotency keys of the intact records.
func TestOutboxResendsNothingAfterAnAcceptedLossOfKeys(t *testing.T) {
	t.Parallel()
	s := shopAfterAcceptedLoss(t, "first-payment", 0)
	s.awaitOutput("oncemq outbox status", "partition 0 has lost records")

	s.expect(0, "oncemq outbox resend --since -1h --yes", `has records without their idempotency keys, such as "second-payment"`)
	s.wantRows("first-payment=unknown second-payment=unknown third-payment=unknown")
	s.expect(exitFailure, "oncemq outbox status", "3 rows failed")
	s.wantRecords("payments", "second-payment third-payment")
}

func TestOutboxNoticesARecoveredMajority(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	s := newShop(t, strings.Join(c.Addrs(), ","))
	s.expect(0, "oncemq topic create payments -p 1 --replication-factor 3 --idempotency-keys")
	s.startRelay("")
	s.paySingly("a")

	terminate(t, c.Node(0))
	s.paySingly("b")
	noError(t, c.Node(1).Kill())
	noError(t, c.Node(2).Kill())

	wantExitAndOutput(t, 0, "only metadata voter", "cluster", "recover", "--lost", "2,3", "--execute", "--yes", "--data", c.Config(0).Data)
	runLine(t, ownBroker(t, c.Config(0)), "cluster recover --lost 2,3 --execute --yes")
	s.wantLossNoticed("a b")
}

func TestOutboxStatusFailsDuringAnUnfinishedFailover(t *testing.T) {
	t.Parallel()
	source := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	standby := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	s := newShop(t, source.Addr())
	s.expect(0, "oncemq topic create payments -p 1 --idempotency-keys")

	copier := startCLI(t, standby, "mirror", "run", "--from", source.Addr(), "--json")
	copier.awaitLine(copier.stdout, `"checkpoint":"`)
	copier.interrupt()
	copier.mustExit(0)

	relay := s.startRelay("")
	s.paySingly("uncopied")

	// The relay's lease and its last check are still fresh.
	noError(t, source.Kill())
	s.expect(exitFailure, "oncemq outbox status")
	relay.stop()

	s.setenv("ONCEMQ_BOOTSTRAP=" + standby.Addr())
	relay = s.startRelay("")
	relay.awaitLog("the topic is a mirror")
	relay.awaitMetrics(map[string]float64{`topic_fault{topic="payments"}`: 1})
	s.expect(exitFailure, "oncemq outbox status --json", `"healthy":false,"problems":["the topic is a mirror`)

	s.expect(0, "oncemq mirror promote --force --yes")
	s.awaitOutput("oncemq outbox status", `payments +0 .* ok`)
	s.wantRecords("payments", "uncopied")
}
