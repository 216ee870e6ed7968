package broker_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

// pipeCluster is a cluster in virtual time, whose connections are pipes.
type pipeCluster struct {
	*brokertest.Cluster
	t    *testing.T
	logs []logtest.Buffer // by node ID - 1
	net  *memnet.Network
}

// startOnPipes must be called in a synctest bubble. Node n serves clients at 127.0.0.1:909n.
func startOnPipes(t *testing.T, nodes int, options ...brokertest.Option) *pipeCluster {
	t.Helper()
	c := &pipeCluster{t: t, logs: make([]logtest.Buffer, nodes), net: memnet.New()}
	defaults := []brokertest.Option{brokertest.OnNetwork(c.net), func(node int, cfg *broker.Config) {
		cfg.Listen = fmt.Sprint("127.0.0.1:", 9090+node)
		cfg.Logger = slog.New(slog.NewTextHandler(&c.logs[node-1], nil))
		cfg.NewAddresses = false // tests replace the disks of founders
	}}
	c.Cluster = brokertest.Start(t, nodes, append(defaults, options...)...)
	return c
}

// withPipeCluster runs a test on three nodes, which are founded after configure has seen each.
func withPipeCluster(t *testing.T, configure func(*broker.Config), test func(*pipeCluster)) {
	synctest.Test(t, func(t *testing.T) {
		test(startOnPipes(t, 3, brokertest.Settings("wal.bytes=0"), func(_ int, cfg *broker.Config) { configure(cfg) }))
	})
}

func (c *pipeCluster) dial(ctx context.Context, address string) (net.Conn, error) {
	return c.net.Dialer("")(ctx, address)
}

// connect returns a Kafka connection to a node.
func (c *pipeCluster) connect(node int) net.Conn {
	c.t.Helper()
	conn, err := c.dial(c.t.Context(), c.Addr(node))
	if err != nil {
		c.t.Fatal(err)
	}
	return conn
}
