package localcluster

import (
	"os"
	"testing"
)

func TestEmptyDiskAndAddNode(t *testing.T) {
	t.Parallel()
	c, err := Start(testContext(t), Config{Nodes: 3, NoSync: true})
	must(t, err)
	defer c.Close()
	must(t, c.EmptyDisk(1))
	if _, err := os.Stat(c.dataDir(1)); !os.IsNotExist(err) {
		t.Fatalf("data directory after EmptyDisk: %v, want none", err)
	}
	must(t, c.Restart(testContext(t), 1))
	node, err := c.AddNode(testContext(t))
	if err != nil || node != 4 || len(c.Addrs()) != 4 || !c.Serving(1) || !c.Serving(4) {
		t.Errorf("AddNode = %d, %v with addresses %v, want four serving nodes", node, err, c.Addrs())
	}
	must(t, c.Close())
}
