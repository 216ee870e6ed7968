package node

import (
	"errors"
	"log/slog"

	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/lossrules"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// openPartitionLog is normally just openGroup. If the recovery of a lost majority asks for it, it
// also forces the replica, which makes that the only voter.
func (n *Node) openPartitionLog(slot localreplicas.Slot, cfg raftlog.Config, logger *slog.Logger) (*raftlog.Log, error) {
	log, err := n.openGroup(cfg, logger)
	forced, due := localreplicas.ForcingDue(n.dir.State, slot, cfg.Identity.Replica)
	if !due {
		return log, err
	}

	// Only a closed log can be forced. Opening it has shown whether something must be settled
	// first.
	unsettled := errors.Is(err, raftlog.ErrLossUnfinished)
	if err == nil {
		unsettled = len(log.Prefix().Manifest().Runs) > 0 || log.LacksStart(true)
		err = log.Close()
	}
	if unsettled && (err == nil || log == nil) {
		err = n.settleBeforeForcing(cfg, slot.Topic(), logger)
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

	logger.Warn("replica is now the only voter; acknowledged records may be lost",
		"from_offset", log.Segments().NextOffset())
	return log, nil
}

// settleBeforeForcing replaces the corrupt key runs and the missing first snapshot of a replica
// that is to be forced. As the only voter it could no longer be rebuilt, and no other replica could
// be built from it.
func (n *Node) settleBeforeForcing(cfg raftlog.Config, t *metadata.Topic, logger *slog.Logger) error {
	// A mirror's key floor rises by an entry, which must never meet the log of a former member.
	// With the commit index recorded, every later start sees the request to force this replica.
	if n.metadata.View().LearnsKeys(t) {
		if _, err := n.dir.State.SetCommit(metadataGroup, n.metadata.Applied()); err != nil {
			return err
		}
		if _, err := n.dir.State.SyncAll(); err != nil {
			return err
		}
		cfg.LearnsKeys = true
		cfg.Alone = true
	}

	rules := lossrules.Rules{Version: t.Rules}
	return offlinelog.Settle(cfg, rules, offlinelog.Loss{}, nil, func(forgotten []offlinelog.OffsetRange) {
		for _, r := range forgotten {
			logger.Warn("dropped corrupt key run; resends of its records are stored again",
				"first_offset", r.First, "last_offset", r.Next-1)
		}
	})
}
