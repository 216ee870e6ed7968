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

func TestStatusTellsInodesFromDiskSpace(t *testing.T) {
	var out strings.Builder
	err := printStatus(&out, adminapi.Status{Nodes: []adminapi.Node{
		{ID: 1, DiskFull: true},
		{ID: 2, DiskFull: true, OutOfInodes: true},
		{ID: 3, OutOfInodes: true},
	}})

	for text, want := range map[string]bool{
		"Node 1 is out of disk space": true,
		"Node 1 is out of inodes":     false,
		"Node 2 is out of disk space": false,
		"Node 2 is out of inodes":     true,
		"Node 3 is out of inodes":     true,
	} {
		if err != nil || strings.Contains(out.String(), text) != want {
			t.Errorf("status = %q, %v; want it to contain %q: %t", out.String(), err, text, want)
		}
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
