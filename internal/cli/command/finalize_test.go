package command

import (
	"testing"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
)

func TestFinalizeListsTheNewDefaultsBeforeItAsks(test *testing.T) {
	t := mirrorTest{test}
	at := " -b " + brokertest.Start(t, 1, smallInternalTopics, func(_ int, cfg *broker.Config) { cfg.OldestVersion = true }).Addr(1)

	var listed []string
	for _, d := range settings.EarlierDefaults() {
		listed = append(listed, d.Name+` \(\w[\w ]+\): `+d.Change)
	}
	t.want("cluster finalize"+at, exitFailure, append(listed, "pass --yes")...)

	t.want("cluster finalize --yes"+at, 0, listed...)
	t.want("cluster finalize"+at, 0, "already at version", "!new defaults")
}
