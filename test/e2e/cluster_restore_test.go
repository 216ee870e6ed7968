//go:build integration

package e2e

import (
	"errors"
	"os"
	"testing"
)

// A node that starts on an older copy of its data directory exits with code 5. The other nodes keep
// serving, and the node rejoins with its current directory.
func TestNodeWithRestoredDirectoryIsRejected(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	topic := replicatedTopic(t, c, nil)
	const node, exitCorrupt = 2, 5
	data := c.Config(node).Data
	terminate(t, c.Node(node))
	if err := errors.Join(os.CopyFS(data+".older", os.DirFS(data)), c.Start(node)); err != nil {
		t.Fatal(err)
	}
	awaitNodes(t, c) // a ready node has reported its start to its peers
	terminate(t, c.Node(node))
	if err := errors.Join(os.Rename(data, data+".current"), os.Rename(data+".older", data), c.Start(node)); err != nil {
		t.Fatal(err)
	}
	mustExit(t, c.Node(node), exitCorrupt, "restored from an older copy")
	mustServe(t, c, topic, node)
	if err := errors.Join(os.RemoveAll(data), os.Rename(data+".current", data), c.Start(node)); err != nil {
		t.Fatal(err)
	}
	awaitFullISR(t, c, topic)
}
