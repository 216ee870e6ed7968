package moves

import (
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/copyspace"
	"github.com/oncemq/oncemq/internal/cluster/localreplicas"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
)

// CopyGuard makes one replica act as if its disk were full while the node's copyspace.Gate holds
// it. All fields are required.
type CopyGuard struct {
	Space *diskspace.Monitor
	Gate  *copyspace.Gate
	Slot  localreplicas.Slot
	ID    raftid.Replica
	// Replica returns nil until the replica is open.
	Replica func() *partition.Replica
}

// Install sets the functions by which the replica asks for disk space. cfg must have its Log and
// Conditions.
func (g *CopyGuard) Install(cfg *raftgroup.Config) {
	space := g.Space
	group := g.Slot.Group()
	log := cfg.Log

	conditions := cfg.Conditions
	cfg.Conditions = func() raftgroup.Conditions {
		held := g.Gate.HoldsNewReplica(group) && !g.votes() ||
			g.Gate.HoldsDownload(group, log.DownloadProgress().Missing)
		return conditions() | raftgroup.DiskFull.If(held)
	}

	// A fast copy could cross the whole margin between two ticks, so each batch is checked.
	cfg.SpendSpace = func(bytes int) bool { return space.Spend(int64(bytes)) || space.Within(space.Margin()) }

	// So could the parts of several downloads that arrive together.
	cfg.AdmitPart = func(bytes int) bool { return space.SpendAbove(int64(bytes), g.Gate.Kept(group, g.votes())) }

	// If writes depend on this voter, its download goes on regardless, provided that it can finish.
	cfg.ClaimSpace = func(bytes int) bool {
		room := space.Room()
		if space.Full() {
			room = space.Headroom() + space.Floor()/2
		}
		return log.DownloadProgress().Missing <= max(room, 0) && space.Claim(int64(bytes))
	}

	// The obsolete files that a leader keeps for a copy take space on its own disk.
	cfg.DiskLow = g.Gate.HalfMarginUsed
}

// votes reports whether the replica is a voter. Either the metadata or its own log may learn of its
// promotion first.
func (g *CopyGuard) votes() bool {
	r := g.Replica()
	return slices.Contains(g.Slot.Placement().Voters, g.ID) || r != nil && r.Membership().Votes(g.ID)
}
