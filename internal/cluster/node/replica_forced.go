package node

import (
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/lossrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file carries out metadata.Placement.Forced. The term in the state file shows whether a
// replica has been forced, so neither a crash nor a replay of old metadata forces it twice.

// forcingDue returns the request to force a job's replica, if that has not happened yet.
func (w placerWorker) forcingDue(j job, id seglog.ReplicaID) (_ metadata.Forced, due bool) {
	p := j.topic.partition(j.partition)
	if p.Settled() {
		return metadata.Forced{}, false
	}
	forced := p.Placement().Forced
	recorded, _ := w.node.dir.State.Group(j.group())
	return forced, id != 0 && forced.Replica == id && (recorded.Replica != id || !datadir.IsForced(forced, batch.Term(recorded.Term)))
}

// closeForForcing closes the slot's replica if it is to be forced. The caller must hold the slot's
// lock.
func (w placerWorker) closeForForcing(j job, id seglog.ReplicaID, logger *slog.Logger) {
	if _, due := w.forcingDue(j, id); !due {
		return
	}
	if r := j.slot().replica.Swap(nil); r != nil {
		w.node.members.remove(j.group())
		if err := r.Close(); err != nil {
			logger.Warn("failed to close replica", "error", err)
		}
	}
}

// openForced is openGroup, and forces the log if that is due.
func (w placerWorker) openForced(j job, cfg raftlog.Config, logger *slog.Logger) (*raftlog.Log, error) {
	log, err := w.node.openGroup(cfg, logger)
	forced, due := w.forcingDue(j, cfg.Identity.Replica)
	if !due {
		return log, err
	}
	unsettled := errors.Is(err, raftlog.ErrLossUnfinished)
	if err == nil {
		unsettled = len(log.Prefix().Manifest().Runs) > 0 || log.LacksStart(true)
		err = log.Close()
	}
	if unsettled && (err == nil || log == nil) {
		err = settleBeforeForcing(cfg, j.topic.topic, logger)
	}
	if err == nil {
		err = raftlog.ForceSoleVoter(cfg, forced.Term)
	}
	if err == nil {
		log, err = w.node.openGroup(cfg, logger)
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

// isNewlyForced reports whether a change of a partition makes the local replica its only voter.
func (p *placer) isNewlyForced(before, now *metadata.Partition) bool {
	forced := now.Placement().Forced
	return forced.Replica.Node() == p.node && forced != before.Placement().Forced
}
