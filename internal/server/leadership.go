package server

import (
	"context"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// confirmMax bounds how long one request waits until this node knows that it leads. A leader that hears from no other
// replica steps down before that.
const confirmMax = 3 * time.Second

// partition finds a partition on this node. The topic is nil when it does not exist.
func (s *Server) LocalPartition(topic *metadata.Topic, index int32) (Partition, code) {
	if topic == nil || index < 0 || int(index) >= len(topic.Partitions) {
		return nil, codeUnknownTopicOrPartition
	}
	p, ok := s.Node.Partition(topic.ID, index)
	if !ok {
		return nil, codeNotLeaderOrFollower
	}
	return p, codeNone
}

// leader finds a partition that leads and is ready, in the leader epoch that the client knows (KIP-320); a negative
// epoch is any.
func (s *Server) LeaderPartition(topic *metadata.Topic, index, epoch int32) (Partition, partition.Status, code) {
	p, code := s.LocalPartition(topic, index)
	if code != codeNone {
		return nil, partition.Status{}, code
	}
	status, code := led(p, epoch)
	return p, status, code
}

// led says how a partition is, and with which code it cannot serve a client that knows a leader epoch.
func led(p Partition, epoch int32) (status partition.Status, code code) {
	status = p.Status()
	switch {
	case status.Offline != nil:
		code = codeStorageError
	case !status.Ready:
		code = codeNotLeaderOrFollower
	case epoch >= 0 && int64(epoch) < int64(status.Term):
		code = codeFencedLeaderEpoch
	case epoch >= 0 && int64(epoch) > int64(status.Term):
		code = codeUnknownLeaderEpoch
	}
	return status, code
}

// confirm has a leader confirm that it leads, and then looks once more; see leader.
func (s *Server) ConfirmLeader(ctx context.Context, p Partition, topic *metadata.Topic, index, epoch int32) (partition.Status, code) {
	if err := p.ReadIndex(ctx); err != nil {
		return partition.Status{}, codeNotLeaderOrFollower
	}
	again, status, code := s.LeaderPartition(topic, index, epoch)
	if code == codeNone && again != p {
		code = codeNotLeaderOrFollower // closed and opened anew meanwhile, and not confirmed
	}
	return status, code
}

// hints are the leaders that one answer names, and where they are (KIP-951).
type hints struct {
	Env       *Server
	Endpoints []wire.Endpoint
}

// of returns who leads a partition that was answered with a code; the zero value when that is no news. This node is not
// named for a partition that it has just said not to lead, whatever the table of leaders has.
func (h *hints) For(topic *metadata.Topic, index int32, c code) wire.CurrentLeader {
	if topic == nil || c != codeNotLeaderOrFollower && c != codeFencedLeaderEpoch {
		return wire.CurrentLeader{}
	}
	known := h.Env.Node.Leadership(topic, index)
	if !known.Ready || known.Leader == h.Env.Node.NodeID() && c == codeNotLeaderOrFollower || !h.add(known.Leader) {
		return wire.CurrentLeader{}
	}
	return wire.CurrentLeader{ID: known.Leader, Epoch: known.Epoch}
}

// add makes sure that an endpoint is told; false when it is not known.
func (h *hints) add(node int32) bool {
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
func (h *hints) Size() int {
	size := wire.EndpointsBytes
	for i := range h.Endpoints {
		size += wire.EndpointBytes + len(h.Endpoints[i].Host) + len(h.Endpoints[i].Rack)
	}
	return size
}
