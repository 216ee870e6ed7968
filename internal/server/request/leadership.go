package request

import (
	"context"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// confirmMax bounds how long one request waits until this node knows that it leads. A leader that hears from no other
// replica steps down before that.
const ConfirmTimeout = 3 * time.Second

// partition finds a partition on this node. The topic is nil when it does not exist.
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

// leader finds a partition that leads and is ready, in the leader epoch that the client knows (KIP-320); a negative
// epoch is any.
func (e *Env) LeaderPartition(topic *metadata.Topic, index, epoch int32) (Partition, partition.Status, errcode.Code) {
	p, code := e.LocalPartition(topic, index)
	if code != errcode.None {
		return nil, partition.Status{}, code
	}
	status, code := CheckLeader(p, epoch)
	return p, status, code
}

// led says how a partition is, and with which code it cannot serve a client that knows a leader epoch.
func CheckLeader(p Partition, epoch int32) (status partition.Status, code errcode.Code) {
	status = p.Status()
	switch {
	case status.Offline != nil:
		code = errcode.StorageError
	case !status.Ready:
		code = errcode.NotLeaderOrFollower
	case epoch >= 0 && int64(epoch) < int64(status.Term):
		code = errcode.FencedLeaderEpoch
	case epoch >= 0 && int64(epoch) > int64(status.Term):
		code = errcode.UnknownLeaderEpoch
	}
	return status, code
}

// confirm has a leader confirm that it leads, and then looks once more; see leader.
func (e *Env) ConfirmLeader(ctx context.Context, p Partition, topic *metadata.Topic, index, epoch int32) (partition.Status, errcode.Code) {
	if err := p.ReadIndex(ctx); err != nil {
		return partition.Status{}, errcode.NotLeaderOrFollower
	}
	again, status, code := e.LeaderPartition(topic, index, epoch)
	if code == errcode.None && again != p {
		code = errcode.NotLeaderOrFollower // closed and opened anew meanwhile, and not confirmed
	}
	return status, code
}

// hints are the leaders that one answer names, and where they are (KIP-951).
type LeaderHints struct {
	Env       *Env
	Endpoints []wire.Endpoint
}

// of returns who leads a partition that was answered with a code; the zero value when that is no news. This node is not
// named for a partition that it has just said not to lead, whatever the table of leaders has.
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

// add makes sure that an endpoint is told; false when it is not known.
func (h *LeaderHints) add(node int32) bool {
	for i := range h.Endpoints {
		if h.Endpoints[i].ID == node {
			return true
		}
	}
	for _, b := range h.Env.Node.Brokers() {
		if b.ID == node {
			h.Endpoints = append(h.Endpoints, wire.Endpoint{ID: b.ID, Host: b.Host, Port: b.Port, Rack: b.Rack})
			return true
		}
	}
	return false
}

// size is at least what the endpoints have on the wire.
func (h *LeaderHints) Size() int {
	size := wire.EndpointsBytes
	for i := range h.Endpoints {
		size += wire.EndpointBytes + len(h.Endpoints[i].Host) + len(h.Endpoints[i].Rack)
	}
	return size
}
