package localcluster

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// process returns a node's latest process.
func (c *Cluster) process(node int) (*process, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, ErrClosed
	}
	if node < 1 || node > len(c.processes) {
		return nil, fmt.Errorf("invalid node ID %d: must be from 1 to %d", node, len(c.processes))
	}
	return c.processes[node-1], nil
}

// Stop shuts a node down as SIGTERM does: the node transfers its leaderships and completes the
// requests in flight, for up to 10 s. Stopping a node that is down does nothing.
func (c *Cluster) Stop(node int) error {
	p, err := c.process(node)
	if err != nil {
		return err
	}
	alive := p.alive()
	if alive {
		c.cfg.Logger.Info("stopping node", "broker", node)
	}
	p.stop()
	<-p.done
	if alive && p.err != nil {
		return fmt.Errorf("stop node %d: %w", node, p.err)
	}
	return nil
}

// Kill crashes a node as kill -9 does: its connections break, and it sends and writes nothing more.
// Killing a node that is down does nothing.
func (c *Cluster) Kill(node int) error {
	p, err := c.process(node)
	if err != nil {
		return err
	}
	if p.alive() {
		c.cfg.Logger.Info("killing node", "broker", node)
	}
	p.kill()
	<-p.done
	return nil
}

// Restart starts a node on its addresses and data directory, after a Stop if it is running. It
// returns when all running nodes serve clients, or at once if they are no majority: the node then
// serves once enough others are restarted. If ctx ends first, the node continues to start.
func (c *Cluster) Restart(ctx context.Context, node int) error {
	if err := c.Stop(node); err != nil {
		return err
	}
	p, err := c.replaceProcess(node)
	if err != nil {
		return err
	}
	return c.await(ctx, fmt.Sprint("restart node ", node), func(processes []*process) (bool, error) {
		if !p.alive() {
			<-p.done
			if p.err == nil {
				return true, nil // a later Stop or Kill has overtaken the restart
			}
			return false, startError(node, p)
		}
		return !hasMajority(processes) || settled(processes), nil
	})
}

// replaceProcess starts a node's next process and returns it. If a concurrent Restart has already
// done that, it returns that process.
func (c *Cluster) replaceProcess(node int) (*process, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, ErrClosed
	}
	select {
	case <-c.processes[node-1].done:
		c.processes[node-1] = c.startNode(node)
	default:
	}
	return c.processes[node-1], nil
}

func hasMajority(processes []*process) bool {
	alive := 0
	for _, p := range processes {
		if p.alive() {
			alive++
		}
	}
	return alive > len(processes)/2
}

// Slow delays each fsync of a running node, including those that are waiting. A delay of 0 ends
// that, and so do Stop, Kill and Restart.
func (c *Cluster) Slow(node int, delay time.Duration) error {
	p, err := c.process(node)
	switch {
	case err != nil:
		return err
	case delay < 0:
		return fmt.Errorf("invalid delay %v: must not be negative", delay)
	}
	p.disk.setDelay(delay)
	if !p.alive() { // checked last, so that a concurrent Stop is not delayed
		p.disk.setDelay(0)
		if delay > 0 {
			return fmt.Errorf("node %d is not running", node)
		}
	}
	return nil
}

// DropNextProduceResponse drops the next produce response, of any node, that acknowledges a batch:
// the batch is stored, and the connection is closed in place of the response. Each call drops one
// more response. Requests with acks=0 and responses that report only errors do not count.
func (c *Cluster) DropNextProduceResponse() {
	c.drops.mu.Lock()
	defer c.drops.mu.Unlock()
	c.drops.requested++
}

// DroppedProduceResponses returns the number of responses that were dropped so far.
func (c *Cluster) DroppedProduceResponses() int {
	c.drops.mu.Lock()
	defer c.drops.mu.Unlock()
	return c.drops.done
}

// drops counts the produce responses to drop, and those that were dropped.
type drops struct {
	mu              sync.Mutex
	requested, done int
}

// take is broker.Config.DropProduceResponse.
func (d *drops) take() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.done == d.requested {
		return false
	}
	d.done++
	return true
}
