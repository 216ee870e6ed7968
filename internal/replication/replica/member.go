package replica

import (
	"context"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Peers carries Raft's messages to the other replicas of a group.
type Peers interface {
	// Send hands messages over, each to the node of its To. It never blocks and owns the messages; the data of their
	// entries must not be changed. What does not fit is dropped, and Unreachable tells of it.
	Send(group seglog.GroupID, messages []*pb.Message)
}

// Leadership is what a replica knows of who leads its group.
type Leadership struct {
	Leader seglog.ReplicaID // 0: unknown
	Term   batch.Term
	Ready  bool // this replica leads and serves
	// InSync are the replicas in sync, ascending, this one included; of a leader only.
	InSync []seglog.ReplicaID
}

// Member is a replica as its node sees it, a partition's or that of raft0.
type Member interface {
	Tick()
	Receive(m *pb.Message)
	ReportNodeDown(node uint32)
	ReportUnreachable(node uint32)
	ReportSnapshot(to seglog.ReplicaID, ok bool)
	TransferLeadership(to seglog.ReplicaID)
	ReadIndex(ctx context.Context) error
	Leadership() Leadership
}

var (
	_ Member = (*Replica)(nil)
	_ Member = (*Controller)(nil)
)

// Tick says that 100 ms have passed. Ticks are never made up for: several that come before a turn count once.
func (p *Replica) Tick() { p.loop.Tick() }

// Receive hands over a message of Raft from another replica. It never blocks: 4,096 messages wait at most, of 16 MiB, or of 8 MiB
// and one that is larger, and what comes beyond is dropped. So is what no replica in order sends.
func (p *Replica) Receive(m *pb.Message) { p.loop.Receive(m) }

// Lost says that the process of a node is gone. A replica that follows it does not wait for Raft's timeout: it campaigns,
// after those with a lower id, until there is a leader.
func (p *Replica) ReportNodeDown(node uint32) { p.loop.ReportNodeDown(node) }

// Unreachable says that messages to a node were dropped.
func (p *Replica) ReportUnreachable(node uint32) { p.loop.ReportUnreachable(node) }

// SnapshotSent says how sending a MsgSnap ended, once for each.
func (p *Replica) ReportSnapshot(to seglog.ReplicaID, ok bool) { p.loop.ReportSnapshot(to, ok) }

// Transfer hands leadership over, if this replica leads and the other is nearly level. It does not wait. Submissions wait for
// the end of it, for 500 ms at most.
func (p *Replica) TransferLeadership(to seglog.ReplicaID) { p.loop.TransferLeadership(to) }

// Confirm returns nil when this replica led, and served, at a moment after the call; all that was committed then is in Status.
// ErrNotLeader: it does not, or stepped down meanwhile. ErrOffline, ErrStopped, and the error of a ctx that ends first.
func (p *Replica) ReadIndex(ctx context.Context) error {
	if p.loop == nil {
		return p.offline()
	}
	return p.loop.ReadIndex(ctx)
}

// Leadership is what the replica knows of who leads its group.
func (p *Replica) Leadership() Leadership {
	if p.loop == nil {
		return Leadership{Term: p.Status().Term}
	}
	return p.loop.Leadership()
}

// Tick is as that of Partition, and so are the others.
func (m *Controller) Tick() { m.loop.Tick() }

// Receive is as that of Partition.
func (m *Controller) Receive(message *pb.Message) { m.loop.Receive(message) }

// Lost is as that of Partition.
func (m *Controller) ReportNodeDown(node uint32) { m.loop.ReportNodeDown(node) }

// Unreachable is as that of Partition.
func (m *Controller) ReportUnreachable(node uint32) { m.loop.ReportUnreachable(node) }

// SnapshotSent is as that of Partition.
func (m *Controller) ReportSnapshot(to seglog.ReplicaID, ok bool) { m.loop.ReportSnapshot(to, ok) }

// Transfer is as that of Partition.
func (m *Controller) TransferLeadership(to seglog.ReplicaID) { m.loop.TransferLeadership(to) }

// Confirm is as that of Partition: all that was committed then is in View.
func (m *Controller) ReadIndex(ctx context.Context) error { return m.loop.ReadIndex(ctx) }

// Leadership is as that of Partition.
func (m *Controller) Leadership() Leadership { return m.loop.Leadership() }

// What a Member does is the same for both: nothing, when there is no loop.

func (l *Loop[S]) Tick() {
	if l != nil && l.core.MultiVoter() {
		l.box.tick()
	}
}

func (l *Loop[S]) Receive(m *pb.Message) {
	if l != nil && l.core.MultiVoter() {
		l.box.receive(m)
	}
}

func (l *Loop[S]) ReportNodeDown(node uint32) {
	l.postIfOnline(func(now time.Time) error {
		l.core.nodeDown(now, node)
		return nil
	})
}

func (l *Loop[S]) ReportUnreachable(node uint32) {
	l.postIfOnline(func(time.Time) error {
		if v := l.core.voter(node); v != 0 {
			l.core.unreachable(v)
		}
		return nil
	})
}

func (l *Loop[S]) ReportSnapshot(to seglog.ReplicaID, ok bool) {
	status := raft.SnapshotFailure
	if ok {
		status = raft.SnapshotFinish
	}
	l.postIfOnline(func(time.Time) error {
		l.core.node.ReportSnapshot(uint64(to), status)
		return nil
	})
}

func (l *Loop[S]) TransferLeadership(to seglog.ReplicaID) {
	l.postIfOnline(func(now time.Time) error { return l.core.maybeTransfer(now, to) })
}

// tell has f run in the loop of a group of several, unless the replica is offline then.
func (l *Loop[S]) postIfOnline(f func(now time.Time) error) {
	if l == nil || !l.core.MultiVoter() {
		return
	}
	l.box.post(func(now time.Time) {
		if l.core.offline == nil {
			l.check(f(now))
		}
	})
}

func (l *Loop[S]) ReadIndex(ctx context.Context) error {
	confirmed := make(chan error, 1)
	posted := l.box.post(func(time.Time) {
		l.core.ReadIndex(func(err error) {
			l.core.afterPublish = append(l.core.afterPublish, func() { confirmed <- err })
		})
	})
	if !posted {
		return ErrStopped
	}
	select {
	case err := <-confirmed:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (l *Loop[S]) Leadership() Leadership {
	return *l.leadership.Load()
}
