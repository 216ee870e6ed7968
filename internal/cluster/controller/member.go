package controller

import (
	"context"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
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

// Membership implements raftgroup.Member.
func (m *Controller) Membership() raftgroup.Membership { return m.loop.Membership() }

// Reconcile implements raftgroup.Member.
func (m *Controller) Reconcile(ctx context.Context, term batch.Term, target raftgroup.Target, prove bool) (raftgroup.Reconciled, error) {
	return m.loop.Reconcile(ctx, term, target, prove)
}

// Progress implements raftgroup.Member.
func (m *Controller) Progress(ctx context.Context) ([]raftgroup.ReplicaProgress, error) {
	return m.loop.Progress(ctx)
}
