package partition

import (
	"context"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

var _ raftgroup.Member = (*Replica)(nil)

// Tick implements raftgroup.Member.
func (p *Replica) Tick() { p.loop.Tick() }

// Receive implements raftgroup.Member.
func (p *Replica) Receive(m *pb.Message) { p.loop.Receive(m) }

// ReportNodeDown implements raftgroup.Member.
func (p *Replica) ReportNodeDown(node uint32) { p.loop.ReportNodeDown(node) }

// ReportUnreachable implements raftgroup.Member.
func (p *Replica) ReportUnreachable(node uint32) { p.loop.ReportUnreachable(node) }

// ReportSnapshot implements raftgroup.Member.
func (p *Replica) ReportSnapshot(to seglog.ReplicaID, ok bool) { p.loop.ReportSnapshot(to, ok) }

// TransferLeadership implements raftgroup.Member.
func (p *Replica) TransferLeadership(to seglog.ReplicaID) <-chan struct{} {
	return p.loop.TransferLeadership(to)
}

// ElectLeader implements raftgroup.Member.
func (p *Replica) ElectLeader(to seglog.ReplicaID) { p.loop.ElectLeader(to) }

// ReadIndex implements raftgroup.Member.
func (p *Replica) ReadIndex(ctx context.Context) error {
	if p.readOnly != nil {
		return nil
	}
	if p.loop == nil {
		return p.offline()
	}
	return p.loop.ReadIndex(ctx)
}

// Leadership implements raftgroup.Member.
func (p *Replica) Leadership() raftgroup.Leadership {
	if p.loop == nil {
		return raftgroup.Leadership{Term: p.Status().Term}
	}
	return p.loop.Leadership()
}

// Membership implements raftgroup.Member.
func (p *Replica) Membership() raftgroup.Membership { return p.loop.Membership() }

// Reconcile implements raftgroup.Member.
func (p *Replica) Reconcile(ctx context.Context, term batch.Term, target raftgroup.Target, prove bool) (raftgroup.Reconciled, error) {
	if p.loop == nil {
		return raftgroup.Reconciled{}, p.offline()
	}
	return p.loop.Reconcile(ctx, term, target, prove)
}

// Progress implements raftgroup.Member.
func (p *Replica) Progress(ctx context.Context) ([]raftgroup.ReplicaProgress, error) {
	if p.loop == nil {
		return nil, p.offline()
	}
	return p.loop.Progress(ctx)
}
