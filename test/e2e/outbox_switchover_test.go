//go:build integration

package e2e

import (
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// A relay that nobody has stopped must keep its rows for the new cluster.
func TestOutboxKeepsRowsThatTheOldClusterRejects(t *testing.T) {
	t.Parallel()
	source := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	standby := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	s := newShop(t, source.Addr())
	s.expect(0, "oncemq topic create payments -p 1 --idempotency-keys")
	relay := s.startRelay("")
	s.pay("payments", "before")
	s.awaitRows("before=sent")

	copier := startCLI(t, standby, "mirror", "run", "--from", source.Addr(), "--json")
	copier.awaitLine(copier.stdout, `"checkpoint":"`)
	mustRun(t, standby, "", "mirror", "promote", "--from", source.Addr())
	copier.interrupt()
	copier.mustExit(0)

	s.pay("payments", "after")
	relay.awaitLog("handed over to cluster")
	eventually(t, func() (bool, string) {
		status := s.expect(0, "oncemq outbox status 2>&1 || true")
		return strings.Contains(status, "handed over to cluster"), status
	})
	relay.stop()

	s.setenv("ONCEMQ_BOOTSTRAP=" + standby.Addr())
	s.startRelay("")
	s.awaitRows("before=sent after=sent")
	s.wantRecords("payments", "before after")
}
