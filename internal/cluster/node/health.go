package node

import (
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/leaders"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// faultOf returns the verdict on the health of this node's replica of a Raft group. No other code
// judges a replica. The planner and rebuilds read the verdicts from the leader table (faults.go),
// and admission, verification and recovery, which must not act on old ones, ask for them.
func (f *faultTracker) faultOf(group seglog.GroupID, id metadata.PartitionID) (fault leaders.Fault) {
	if s := f.node.repair.logs.get(group); s != nil && s.log != nil && s.log.Corrupt() {
		fault = leaders.Corrupt
	}
	if id == metadata.MetadataGroup {
		return fault
	}
	p, open := f.node.Partition(id.Topic, id.Partition)
	if !open {
		return fault | leaders.Incomplete
	}
	switch status := p.Status(); {
	case datadir.IsCorruption(status.Offline) || datadir.IsUnreadable(status.Offline):
		fault |= leaders.Offline | leaders.Corrupt
	case status.Offline != nil:
		fault |= leaders.Offline
	case status.LostEntries:
		fault |= leaders.Incomplete
	}
	return fault
}
