package node

import (
	"github.com/oncemq/oncemq/internal/cluster/cleaning"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

func (n *Node) newCleaner() *cleaning.Cleaner {
	return cleaning.New(cleaning.Config{
		Disk:            n.space,
		Pacer:           n.dir.Pacer,
		Sets:            n.localReplicas.Sets,
		Settings:        n.settings,
		Decide:          n.applyCompaction,
		Random:          n.env.Random,
		DecompressLarge: n.cfg.DecompressLarge,
		Running:         n.running,
	})
}

func (n *Node) eraser() cleaning.Eraser {
	return cleaning.Eraser{
		Disk:     n.space,
		Pacer:    n.dir.Pacer,
		Slots:    n.localReplicas.Slots,
		Interval: n.cfg.Settings.EraseInterval,
		Logger:   n.events.Logger,
		BeginRound: func() {
			n.flushers.EraseWAL()
			n.scheduleOnAll(raftgroup.TaskErase)
		},
	}
}
