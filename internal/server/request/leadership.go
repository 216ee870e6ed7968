package request

import (
	"context"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// ConfirmTimeout limits how long a request waits for leadership confirmation. A leader that has
// lost its quorum steps down sooner.
const ConfirmTimeout = 3 * time.Second

// LocalPartition returns this node's replica of a partition. topic is nil if it does not exist.
func (e *Env) LocalPartition(topic *metadata.Topic, index int32) (Partition, errcode.Code) {
	if topic == nil || index < 0 || int(index) >= len(topic.Partitions) {
		return nil, errcode.UnknownTopicOrPartition
	}
	p, ok := e.Node.Partition(topic.ID, index)
	if !ok {
		return nil, errcode.NotLeaderOrFollower
	}
	return p, errcode.None
}

// LeaderPartition returns this node's replica if it is the ready leader in the client's leader
// epoch (KIP-320). A negative epoch matches any.
func (e *Env) LeaderPartition(topic *metadata.Topic, index, epoch int32) (Partition, partition.Status, errcode.Code) {
	p, code := e.LocalPartition(topic, index)
	if code != errcode.None {
		return nil, partition.Status{}, code
	}
	status, code := CheckLeader(p, epoch)
	return p, status, code
}

// CheckLeader returns the status of p, and an error code unless p is the ready leader in epoch. A
// negative epoch matches any. A read-only replica passes, and rejects writes itself.
func CheckLeader(p Partition, epoch int32) (status partition.Status, code errcode.Code) {
	status = p.Status()
	switch {
	case status.Offline != nil && !status.ReadOnly:
		code = errcode.StorageError
	case !status.Ready && !status.ReadOnly:
		code = errcode.NotLeaderOrFollower
	default:
		code = CheckEpoch(status.Term, epoch)
	}
	return status, code
}

// CheckEpoch compares a client's leader epoch with a replica's term. A negative epoch matches any.
func CheckEpoch(term batch.Term, epoch int32) errcode.Code {
	switch {
	case epoch < 0 || int64(epoch) == int64(term):
		return errcode.None
	case int64(epoch) < int64(term):
		return errcode.FencedLeaderEpoch
	default:
		return errcode.UnknownLeaderEpoch
	}
}

// ConfirmLeader confirms with a ReadIndex round that p leads, then repeats the checks of
// LeaderPartition.
func (e *Env) ConfirmLeader(ctx context.Context, p Partition, topic *metadata.Topic, index, epoch int32) (partition.Status, errcode.Code) {
	if err := p.ReadIndex(ctx); err != nil {
		return partition.Status{}, errcode.NotLeaderOrFollower
	}
	again, status, code := e.LeaderPartition(topic, index, epoch)
	if code == errcode.None && again != p {
		code = errcode.NotLeaderOrFollower // reopened meanwhile, and the new replica is unconfirmed
	}
	return status, code
}

// LeaderHints collects the current leaders that one response names, and their endpoints (KIP-951).
type LeaderHints struct {
	Env       *Env
	Listener  *Listener // the client's
	Endpoints []wire.Endpoint
}

// For returns the leader hint for a partition that failed with code c, or the zero value if there
// is none. It never names this node after NOT_LEADER_OR_FOLLOWER, whatever the leader table says.
func (h *LeaderHints) For(topic *metadata.Topic, index int32, c errcode.Code) wire.CurrentLeader {
	if topic == nil || c != errcode.NotLeaderOrFollower && c != errcode.FencedLeaderEpoch {
		return wire.CurrentLeader{}
	}
	known := h.Env.Node.Leadership(topic, index)
	if !known.Ready || known.Leader == h.Env.Node.NodeID() && c == errcode.NotLeaderOrFollower || !h.add(known.Leader) {
		return wire.CurrentLeader{}
	}
	return wire.CurrentLeader{ID: known.Leader, Epoch: known.Epoch}
}

// add includes a node's endpoint. It returns false if the node is unknown or lacks the listener.
func (h *LeaderHints) add(node int32) bool {
	for i := range h.Endpoints {
		if h.Endpoints[i].ID == node {
			return true
		}
	}
	for _, b := range h.Env.Node.Brokers() {
		if b, ok := h.Listener.locate(b); ok && b.ID == node {
			h.Endpoints = append(h.Endpoints, wire.Endpoint{ID: b.ID, Host: b.Host, Port: b.Port, Rack: b.Rack})
			return true
		}
	}
	return false
}

// Size returns an upper bound on the encoded size of the endpoints, in bytes.
func (h *LeaderHints) Size() int {
	size := wire.EndpointsBytes
	for i := range h.Endpoints {
		size += wire.EndpointBytes + len(h.Endpoints[i].Host) + len(h.Endpoints[i].Rack)
	}
	return size
}

// HasLeaderlessPartition reports whether a partition of a coordinator's topic has no known leader,
// so that no node would list its state. It ignores partitions that are offline on this node.
func (e *Env) HasLeaderlessPartition(name string) bool {
	topic, ok := e.Node.Topics().ByName(name)
	for i := int32(0); ok && int(i) < len(topic.Partitions); i++ {
		if p, here := e.Node.Partition(topic.ID, i); (!here || p.Status().Offline == nil) && !e.Node.Leadership(topic, i).Ready {
			return true
		}
	}
	return false
}
