//go:build integration || race

package raftlog

import (
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// The state file and its table do not grow with the number of groups that were ever deleted.
func TestReleasedTombstonesDoNotAccumulate(t *testing.T) {
	mem := newStateFS(t)
	must(t, mem.MkdirAll("groups"))
	state := createState(t, mem)
	const groups = 20_000
	for g := raftid.Group(1); g <= groups; g++ {
		must(t, state.CreateReplica(g, logReplica, 1))
		cfg := logConfig(mem, state, g)
		cfg.Dir = "groups/none"
		must(t, deleteOne(cfg))
		state.ReleaseTombstone(g)
	}
	_, content := stateContent(t, mem)
	if kept := len(state.Groups()); kept > groups/4 || len(content) > stateRewriteBytes {
		t.Errorf("%d groups and %d bytes are kept", kept, len(content))
	}
}
