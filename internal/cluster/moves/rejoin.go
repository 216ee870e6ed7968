package moves

import (
	"context"
	"log/slog"
	"slices"
	"sync"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// RejoinFilter keeps a node out of a forced metadata group unless it is known to have nothing newer
// than the forced log had. Raft would take the committed entries of a newer log for its own, and
// that node's metadata would differ for good.
type RejoinFilter struct {
	// Quorum returns the placement of the metadata group.
	Quorum func() *metadata.Placement
	Peers  Peers
	Logger *slog.Logger

	logged sync.Map // the replicas that were logged as newer
}

// narrow removes the replicas that must not join from the target of the metadata group.
func (f *RejoinFilter) narrow(ctx context.Context, target raftgroup.Target, now raftgroup.Membership) raftgroup.Target {
	forced := f.Quorum().Forced
	if forced.Replica == 0 {
		return target
	}

	unsafe := func(r raftid.Replica) bool { return !now.Contains(r) && f.mayBeNewer(ctx, r, forced) }
	target.Voters = slices.DeleteFunc(slices.Clone(target.Voters), unsafe)
	target.Learners = slices.DeleteFunc(slices.Clone(target.Learners), unsafe)
	return target
}

func (f *RejoinFilter) mayBeNewer(ctx context.Context, r raftid.Replica, forced metadata.Forced) bool {
	if !f.Peers.Up(r.Node()) {
		return true
	}
	end, err := peercall.Ask[datadir.LogEnd](ctx, f.Peers, r.Node(), peercall.MetadataEnd, nil)
	if err != nil {
		return true
	}

	// Entries of a term after the forcing come from the forced log itself.
	forcedEnd := datadir.LogEnd{Term: forced.Term, Index: forced.Index}
	newer := end.Compare(forcedEnd) > 0 && !datadir.IsForced(forced, end.Term)

	if _, logged := f.logged.Load(r); newer && !logged {
		f.logged.Store(r, true)
		f.Logger.Error("peer has newer metadata than the recovered node had, and cannot rejoin; "+
			"stop it and give it as lost to `oncemq cluster recover`",
			"peer", r.Node(), "peer_term", end.Term, "peer_index", end.Index,
			"term", forced.Term, "index", forced.Index)
	}
	return newer
}
