//go:build integration

package e2e

import (
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// With the default settings, a record that always fails holds its group's start offset back for good.
func TestRestoredQueueRepeatsOnlyItsFailingRecord(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	work := func(b *brokerproc.Broker, command, count string, code int, want string) {
		t.Helper()
		got := runCLI(t, b, nil, "consume", "t", "--share-group", "w", "-c", count, "--exec", command)
		if got.code != code || got.stdout != want {
			t.Fatalf("exit code %d, stdout %q; want %d, %q\n%s", got.code, got.stdout, code, want, got.stderr)
		}
	}

	b := ownBroker(t, brokerproc.Config{Data: dir + "/old", Set: quickGroups})
	mustRun(t, b, "", "topic", "create", "t")
	mustRun(t, b, "", "group", "alter", "w", "--config", "share.retry.backoff.ms=5m")
	mustRun(t, b, "a\nbad\nc\nd\n", "produce", "t")
	work(b, printValue+`; [ $v != bad ]`, "4", exitFailure, "a\nbad\nc\nd\n")
	mustRun(t, b, "e\n", "produce", "t")
	mustRun(t, b, "", "backup", dir+"/backup")

	wantExitAndOutput(t, 0, "Share groups get the records again that they finished after", "restore", dir+"/backup", "--data", dir+"/new")
	restored := ownBroker(t, brokerproc.Config{Data: dir + "/new", Set: quickGroups})
	mustRun(t, restored, "", "group", "alter", "w", "--config", "share.retry.backoff.ms=0")
	work(restored, printDelivery, "2", 0, "bad:2\ne:1\n")
}
