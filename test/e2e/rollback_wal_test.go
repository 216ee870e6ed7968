//go:build soak

package e2e

import (
	"os/exec"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// The first release cannot replay the write-ahead log, so it must refuse a directory that has one.
func TestRollbackAndUpgradeAfterCrash(t *testing.T) {
	t.Parallel()
	released, data := buildRelease(t, brokerproc.FirstRelease), t.TempDir()
	startReleased := func() *brokerproc.Broker {
		b, err := brokerproc.Start(brokerproc.Config{Binary: released, Data: data, Set: withSmallReserve(nil)})
		noError(t, err)
		t.Cleanup(func() { _ = b.Kill() }) // fails if the broker has stopped
		_, err = b.AwaitReady(t.Context())
		noError(t, err)
		return b
	}
	terminate(t, startReleased()) // creates the cluster at version 1
	cfg := killWithWAL(t, data).Config()
	zeroText(t, data, "groups/*/*.log", "paid 1")

	before := listing(t, data)
	for _, args := range [][]string{serveArgs(t, data), {"check-data", data}} {
		cmd := exec.CommandContext(t.Context(), released, args...)
		if out, err := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != 4 || listing(t, data) != before {
			t.Fatalf("%s of the first release: %v, want exit code 4 and no change:\n%s", args[0], err, out)
		}
	}

	b := ownBroker(t, cfg)
	awaitWAL(t, b, dial(t, b))
	mustRun(t, b, "paid 3\n", "produce", "payments")
	terminate(t, b)
	if got := mustRun(t, startReleased(), "", "consume", "payments", "-e"); got != "paid 0\npaid 1\npaid 2\npaid 3\n" {
		t.Errorf("records after the rollback: %q", got)
	}
}
