package node

import (
	"context"

	"github.com/oncemq/oncemq/internal/cluster/keycalls"
	"github.com/oncemq/oncemq/internal/cluster/leadercall"
	"github.com/oncemq/oncemq/internal/cluster/relay"
	"github.com/oncemq/oncemq/internal/cluster/transport"
)

// connectLeaderCalls attaches the node to its leadercall.Hub. The transport, if there is one, must
// exist and not have started yet.
func (n *Node) connectLeaderCalls() {
	var network leadercall.Network
	var firstID uint64
	if t := n.cluster.transport; t != nil {
		network = callNetwork{transport: t, relay: &n.relay}
		firstID = t.Process()
	}

	n.cfg.Calls.Attach(n, network, firstID)
	n.keys.calls = keycalls.New(n.cfg.Calls, keyChecker(n.Partition))
}

// callNetwork implements leadercall.Network.
type callNetwork struct {
	transport *transport.Transport
	relay     *relay.Relay
}

func (c callNetwork) NextHop(node int32) int32 { return int32(c.relay.NextHop(node)) }

func (c callNetwork) Send(node int32, kind uint8, message []byte) bool {
	return c.transport.NotifyBulk(transport.NodeID(node), kind, message)
}

func (c callNetwork) Call(ctx context.Context, node int32, method uint8, request []byte) ([]byte, error) {
	return c.relay.Call(ctx, node, method, request)
}
