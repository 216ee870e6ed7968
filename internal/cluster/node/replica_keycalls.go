package node

import (
	"time"

	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyround"
)

// Partition implements partition.TopicHost.
func (h *host) Partition() int32 { return h.id.Partition }

// After implements partition.TopicHost.
func (h *host) After(d time.Duration, f func()) { afterFunc(d, f) }

// QueryKeys implements partition.TopicHost.
func (h *host) QueryKeys(q keyround.Query, to []int32, done func([]keyround.Reply)) {
	h.node.keys.calls.Query(h.id.Topic, q, to, done)
}

// keyCallHost implements keycalls.Host. A node without a transport knows no leader but itself, so it
// never sends.
type keyCallHost struct{ node *Node }

func (h keyCallHost) Leader(topic [16]byte, partition int32) (int32, batch.Term) {
	return h.node.Leader(topic, partition)
}

func (h keyCallHost) CheckKeys(topic [16]byte, partition int32, q keyround.Query, done func(keyround.Reply)) {
	if p, ok := h.node.Partition(topic, partition); ok {
		p.CheckKeys(q, done)
	} else {
		done(keyround.Reply{})
	}
}

func (h keyCallHost) NextHop(node int32) int32 { return int32(h.node.relay.nextHop(node)) }

func (h keyCallHost) Send(node int32, message []byte) bool {
	return h.node.cluster.transport.NotifyBulk(transport.NodeID(node), notifyKeys, message)
}
