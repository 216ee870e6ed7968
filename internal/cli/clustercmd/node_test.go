package clustercmd

import (
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

func TestDecommissionProgressNamesItsObstacle(t *testing.T) {
	s := adminapi.Status{Nodes: []adminapi.Node{{ID: 1, State: adminapi.NodeDecommissioning, WaitsFor: "a spare node"}}}
	if left, err := untilRemoved(1)(s); err != nil || left.Steps == 0 || left.Text != "waiting for a spare node" {
		t.Errorf("progress = %+v, %v", left, err)
	}
}

func TestDrainProgressNamesNodesThatTakeNoLeaders(t *testing.T) {
	left, err := untilDrained(1)(adminapi.Status{Nodes: []adminapi.Node{
		{ID: 1, State: adminapi.NodeDrained, Up: true, Leaders: 3}, {ID: 2, State: adminapi.NodeDrained, Up: true},
		{ID: 3, State: adminapi.NodeActive}, {ID: 4, State: adminapi.NodeActive, Up: true}, {ID: 5, State: adminapi.NodeRemoved},
	}})
	if want := "3 leaders left (none can go to nodes 2,3:"; err != nil || !strings.HasPrefix(left.Text, want) {
		t.Errorf("progress = %q, %v, want %q", left.Text, err, want)
	}
}
