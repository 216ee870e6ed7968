package node

import (
	"time"

	"github.com/oncemq/oncemq/internal/cluster/keycalls"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// Partition implements partition.TopicHost.
func (h *host) Partition() int32 { return h.id.Partition }

// After implements partition.TopicHost.
func (h *host) After(d time.Duration, f func()) { afterFunc(d, f) }

// QueryKeys implements partition.TopicHost.
func (h *host) QueryKeys(q keyround.Query, to []int32, done func([]keyround.Reply)) {
	h.node.keys.calls.Query(h.id.Topic, q, to, done)
}

// keyChecker passes each query to the local replica that find returns.
func keyChecker(find func(topic [16]byte, index int32) (*partition.Replica, bool)) keycalls.Checker {
	return func(topic [16]byte, index int32, q keyround.Query, done func(keyround.Reply)) {
		if replica, ok := find(topic, index); ok {
			replica.CheckKeys(q, done)
		} else {
			done(keyround.Reply{})
		}
	}
}
