package node

import (
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/placer"
	"github.com/oncemq/oncemq/internal/replication/lossrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// openForced is openGroup, and forces the log if that is due.
func (n *Node) openForced(slot placer.Slot, cfg raftlog.Config, logger *slog.Logger) (*raftlog.Log, error) {
	log, err := n.openGroup(cfg, logger)
	forced, due := placer.ForcingDue(n.dir.State, slot, cfg.Identity.Replica)
	if !due {
		return log, err
	}
	unsettled := errors.Is(err, raftlog.ErrLossUnfinished)
	if err == nil {
		unsettled = len(log.Prefix().Manifest().Runs) > 0 || log.LacksStart(true)
		err = log.Close()
	}
	if unsettled && (err == nil || log == nil) {
		err = settleBeforeForcing(cfg, slot.Topic(), logger)
	}
	if err == nil {
		err = raftlog.ForceSoleVoter(cfg, forced.Term)
	}
	if err == nil {
		log, err = n.openGroup(cfg, logger)
	}
	if err != nil {
		return nil, err
	}
	logger.Warn("replica is now the only voter; acknowledged records may be lost", "from_offset", log.Segments().NextOffset())
	return log, nil
}

// settleBeforeForcing replaces the corrupt key runs and the missing first snapshot of a replica
// that is to be forced. As the only voter it could no longer be rebuilt, and no other replica could
// be built from it.
func settleBeforeForcing(cfg raftlog.Config, t *metadata.Topic, logger *slog.Logger) error {
	return raftlog.Settle(cfg, lossrules.Rules{Version: t.Rules}, raftlog.Loss{}, nil, func(forgotten []raftlog.OffsetRange) {
		for _, r := range forgotten {
			logger.Warn("dropped corrupt key run; resends of its records are stored again", "first_offset", r.First, "last_offset", r.Next-1)
		}
	})
}

// withoutNewerMetadata narrows the target of a forced metadata group to the replicas that are known
// to have nothing newer than the forced log had. Raft would take the committed entries of a newer
// one for its own, and that node's metadata would differ for good.
func (n *Node) withoutNewerMetadata(ctx context.Context, target raftgroup.Target) raftgroup.Target {
	forced, members := n.moves.quorum.Load().Forced, n.metadata.Membership()
	if forced.Replica == 0 {
		return target
	}
	unsafe := func(r seglog.ReplicaID) bool {
		node := r.Node()
		if members.Contains(r) || !n.Up(node) {
			return !members.Contains(r)
		}
		end, err := peercall.Ask[datadir.LogEnd](ctx, n, node, peercall.MetadataEnd, nil)
		newer := err == nil && end.Compare(datadir.LogEnd{Term: forced.Term, Index: forced.Index}) > 0 && !datadir.IsForced(forced, end.Term)
		if _, reported := n.moves.newerMetadata.Load(r); newer && !reported {
			n.moves.newerMetadata.Store(r, true)
			n.env.Logger.Error("peer has newer metadata than the recovered node had, and cannot rejoin; stop it and give it as lost to "+
				"`oncemq cluster recover`", "peer", node, "peer_term", end.Term, "peer_index", end.Index, "term", forced.Term, "index", forced.Index)
		}
		return err != nil || newer
	}
	target.Voters = slices.DeleteFunc(slices.Clone(target.Voters), unsafe)
	target.Learners = slices.DeleteFunc(slices.Clone(target.Learners), unsafe)
	return target
}
