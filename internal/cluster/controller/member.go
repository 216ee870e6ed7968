package controller

import (
	"context"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

var _ raftgroup.Member = (*Controller)(nil)

// Tick implements raftgroup.Member.
func (m *Controller) Tick() { m.loop.Tick() }

// Receive implements raftgroup.Member.
func (m *Controller) Receive(msg *pb.Message) { m.loop.Receive(msg) }

// ReportNodeDown implements raftgroup.Member.
func (m *Controller) ReportNodeDown(node uint32) { m.loop.ReportNodeDown(node) }

// ReportUnreachable implements raftgroup.Member.
func (m *Controller) ReportUnreachable(node uint32) { m.loop.ReportUnreachable(node) }

// ReportSnapshot implements raftgroup.Member.
func (m *Controller) ReportSnapshot(to seglog.ReplicaID, ok bool) { m.loop.ReportSnapshot(to, ok) }

// TransferLeadership implements raftgroup.Member.
func (m *Controller) TransferLeadership(to seglog.ReplicaID) <-chan struct{} {
	return m.loop.TransferLeadership(to)
}

// ElectLeader implements raftgroup.Member.
func (m *Controller) ElectLeader(to seglog.ReplicaID) { m.loop.ElectLeader(to) }

// ReadIndex implements raftgroup.Member.
func (m *Controller) ReadIndex(ctx context.Context) error { return m.loop.ReadIndex(ctx) }

// Leadership implements raftgroup.Member.
func (m *Controller) Leadership() raftgroup.Leadership { return m.loop.Leadership() }
