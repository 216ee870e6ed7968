package localcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
)

// AddNode starts a node that joins the cluster, on free ports, and returns its ID when all running
// nodes serve clients. The cluster must have started with several nodes. If ctx ends first, the
// node continues to start.
func (c *Cluster) AddNode(ctx context.Context) (node int, err error) {
	node, p, err := c.appendNode()
	if err != nil {
		return 0, fmt.Errorf("add node: %w", err)
	}
	return node, c.await(ctx, fmt.Sprint("add node ", node), func(processes []*process) (bool, error) {
		if !p.alive() {
			return false, startError(node, p)
		}
		return settled(processes), nil
	})
}

func (c *Cluster) appendNode() (node int, p *process, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	node = len(c.processes) + 1
	switch {
	case c.closed:
		return 0, nil, ErrClosed
	case len(c.peers) == 0:
		return 0, nil, errors.New("a single node has no peer listener")
	case node > NodesMax:
		return 0, nil, CheckNodes(node)
	}
	ports, err := reservePorts(0, 2)
	if err != nil {
		for _, reserved := range ports {
			reserved.release()
		}
		return 0, nil, err
	}
	c.kafka, c.peers, c.failures = append(c.kafka, ports[0]), append(c.peers, ports[1]), append(c.failures, nil)
	p = c.startNode(node)
	c.processes = append(c.processes, p)
	return node, p, nil
}

// EmptyDisk kills a node and removes its data directory. After a Restart the node asks the others
// to admit its new disk. EmptyDisk must not run concurrently with a Restart of the same node.
func (c *Cluster) EmptyDisk(node int) error {
	if err := c.Kill(node); err != nil {
		return err
	}
	if err := os.RemoveAll(c.dataDir(node)); err != nil {
		return fmt.Errorf("empty the disk of node %d: %w", node, err)
	}
	return nil
}
