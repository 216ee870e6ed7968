//go:build integration

package command

import (
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
)

// The first node exits during the wait, and the others first have outdated metadata.
func TestWaitOutlastsItsNodeAndIgnoresOutdatedStatus(t *testing.T) {
	t.Parallel()
	nodes := []*fakenode.Node{adminNode(t, adminapi.NodeDecommissioning), adminNode(t, adminapi.NodeActive)}
	nodes[1].ClusterStatus.Current = false
	first, crash := serveAdmin(t, nodes[0])
	second, _ := serveAdmin(t, nodes[1])
	env, stdout, stderr := adminEnv("")
	env.ErrTerminal = true
	stderr.onWrite = func(text string) {
		if crash(); strings.Contains(text, "no node can confirm") {
			nodes[1].Mu.Lock()
			defer nodes[1].Mu.Unlock()
			nodes[1].ClusterStatus.Current, nodes[1].ClusterStatus.Nodes = true, []adminapi.Node{{ID: 10, State: adminapi.NodeRemoved}}
		}
	}
	err := runIn(t.Context(), env, "node decommission 10 --wait -b", first+","+second)
	if err != nil || !strings.Contains(stdout.String(), "node 10 is removed") || !strings.Contains(stderr.String(), "[--------------------] 0 %") {
		t.Errorf("error %v, stdout %q, stderr %q; want a progress bar and then the removal", err, stdout, stderr.String())
	}
}
