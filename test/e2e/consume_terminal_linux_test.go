//go:build integration

package e2e

import (
	"os"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

func TestGroupCommitsWhatAFileOrTerminalHasTaken(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	const total = 200
	topic := createTopic(t, b, 1)
	mustRun(t, b, numbered("", 0, total), "produce", topic)

	_, terminal := openPTY(t)
	file, err := os.Create(t.TempDir() + "/records")
	if err != nil {
		t.Fatal(err)
	}
	for _, out := range []*os.File{terminal, file} {
		group := freshName()
		if e := runCLITo(t, b, nil, out, "consume", topic, "-G", group, "-e"); e.code != 0 {
			t.Errorf("%s: %+v", out.Name(), e)
		}
		out.Close()
		awaitCommit(t, b, group, total)
	}
}
