package node

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// nodeReportTimeout limits how long a node asks its replicas for a peercall.Report. It leaves time
// for the response within the second that admin.Admin.Status waits.
const nodeReportTimeout = 500 * time.Millisecond

func (n *Node) localReport(ctx context.Context) peercall.Report {
	ctx, cancel := context.WithTimeout(ctx, nodeReportTimeout)
	defer cancel()
	report := peercall.Report{
		VersionMax:    metadata.VersionMax,
		Quorum:        n.leaderQuorum(ctx),
		CopyRoom:      new(n.space.CopyRoom()),
		WaitingCopies: n.moves.copies.Waiting(),
		DiskFull:      n.space.Full(),
		OutOfInodes:   n.space.OutOfInodes(),
		DiskUsage:     new(n.DiskUsage()),
	}
	report.BytesLeft, report.BytesTotal = n.copyProgress(ctx)
	if free, _, err := n.Space(); err == nil {
		report.FreeBytes = &free
	}
	return report
}

// copyProgress returns peercall.Report.BytesLeft and BytesTotal, as far as it gets before ctx ends.
func (n *Node) copyProgress(ctx context.Context) (lefts, totals map[raftid.Group]int64) {
	lefts, totals = make(map[raftid.Group]int64), make(map[raftid.Group]int64)
	for _, t := range n.Topics().All() {
		for i, p := range t.Partitions {
			if p.Settled() || len(lefts) == adminapi.ListedMax || ctx.Err() != nil {
				continue
			}
			if left, total, ok := n.bytesToCopy(ctx, t, int32(i)); ok {
				lefts[raftid.Group(p.Group)], totals[raftid.Group(p.Group)] = left, total
			}
		}
	}
	return lefts, totals
}

// bytesToCopy returns what the wanted replicas that do not vote yet lack, and the size of a copy
// for each of them. ok is false unless this node leads the partition.
func (n *Node) bytesToCopy(ctx context.Context, t *metadata.Topic, partition int32) (left, total int64, ok bool) {
	r, ok := n.Partition(t.ID, partition)
	if !ok || !r.Leadership().Ready {
		return 0, 0, false
	}
	progress, err := r.Progress(ctx)
	for _, wanted := range t.Partitions[partition].Placement().Wanted {
		switch i := slices.IndexFunc(progress, func(p raftgroup.ReplicaProgress) bool { return p.ID == wanted }); {
		case i < 0:
			left, total = left+r.Size(), total+r.Size()
		case progress[i].Learner:
			left, total = left+progress[i].BytesBehind, total+r.Size()
		}
	}
	return left, total, err == nil
}

// LocalQuorum returns what any replica knows about the metadata group.
func (n *Node) LocalQuorum() adminapi.Quorum {
	l, m := n.metadata.Leadership(), n.metadata.Membership()
	q := adminapi.Quorum{Term: int64(l.Term), Applied: int64(n.metadata.Applied()), Members: []adminapi.QuorumMember{}}
	if l.Leader != 0 {
		q.Leader = new(l.Leader.Node())
	}
	all := slices.Concat(m.Voters, m.Outgoing, m.Learners)
	slices.Sort(all)
	for _, id := range slices.Compact(all) {
		q.Members = append(q.Members, adminapi.QuorumMember{Node: id.Node(), Voter: m.Votes(id)})
	}
	return q
}

// leaderQuorum returns the metadata group with each member's progress, or nil unless this node
// leads it.
func (n *Node) leaderQuorum(ctx context.Context) *adminapi.Quorum {
	q := n.LocalQuorum() // before the progress, so that the leader's match index covers Applied
	progress, err := n.metadata.Progress(ctx)
	if err != nil {
		return nil
	}
	now := n.env.Clock.Now()
	age := func(at time.Time, leader bool) *int64 {
		switch {
		case leader:
			return new(int64(0))
		case at.IsZero():
			return nil
		}
		return new(max(now.Sub(at).Milliseconds(), 0))
	}
	q.Members = nil
	for _, p := range progress {
		m := adminapi.QuorumMember{
			Node: p.ID.Node(), Voter: !p.Learner, SilentMillis: age(p.LastContact, p.Leader), BehindMillis: age(p.LastCaughtUp, p.Leader),
		}
		if p.Match > 0 {
			m.Match = new(int64(p.Match))
		}
		q.Members = append(q.Members, m)
	}
	return &q
}

func (n *Node) serveReplicaSizes() (rows []byte) {
	for _, t := range n.Topics().All() {
		for i, p := range t.Partitions {
			if r, ok := n.Partition(t.ID, int32(i)); ok {
				rows = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(rows, p.Group), uint64(r.Size()))
			}
		}
	}
	return rows
}
