package oncemqtest

import (
	"context"
	"fmt"
	"time"
)

// Stop shuts a node down as SIGTERM does: the node transfers its leaderships and completes the
// requests in flight. Connections to it are then refused. Stopping a node that is down does
// nothing.
func (c *Cluster) Stop(node int) {
	c.helper()
	c.call(fmt.Sprintf("Stop(%d)", node), func(context.Context) error { return c.local.Stop(node) })
}

// Kill crashes a node as kill -9 does: its connections break, and it sends and writes nothing more.
// The other nodes elect new leaders, and [Cluster.Restart] recovers its logs. Killing a node that
// is down does nothing.
func (c *Cluster) Kill(node int) {
	c.helper()
	c.call(fmt.Sprintf("Kill(%d)", node), func(context.Context) error { return c.local.Kill(node) })
}

// Restart starts a node again with its address and data, after a [Cluster.Stop] if it is running.
// It returns when the node serves clients. If the running nodes are no majority, it returns at
// once, and the node serves when enough others have been restarted.
func (c *Cluster) Restart(node int) {
	c.helper()
	c.call(fmt.Sprintf("Restart(%d)", node), func(ctx context.Context) error { return c.local.Restart(ctx, node) })
}

// Slow delays each fsync of a running node, and with it the node's acknowledgments. A delay of 0
// ends that and releases the fsyncs that are waiting, and so do Stop, Kill and Restart.
//
// A slow leader delays its producers, but with a delay of about a second or more it hands over to a
// faster replica if there is one. A slow follower of three replicas delays producers only if
// min.insync.replicas is 3.
func (c *Cluster) Slow(node int, delay time.Duration) {
	c.helper()
	c.call(fmt.Sprintf("Slow(%d, %v)", node, delay), func(context.Context) error { return c.local.Slow(node, delay) })
}

// DropNextProduceResponse loses the next acknowledgment of any node: the broker stores the batch,
// and then closes the connection in place of the response. A producer that retries writes the batch
// twice unless it is idempotent.
//
// Each call drops one more response. Requests with acks=0 and responses that report only errors do
// not count.
func (c *Cluster) DropNextProduceResponse() {
	c.helper()
	c.call("DropNextProduceResponse()", func(context.Context) error {
		c.local.DropNextProduceResponse()
		return c.local.Err()
	})
}

// DroppedProduceResponses returns the number of responses that were dropped so far, so that a test
// can check that its fault has happened.
func (c *Cluster) DroppedProduceResponses() int { return c.local.DroppedProduceResponses() }
