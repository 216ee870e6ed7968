package admin

import (
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/survey"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// future is the log with which a partition goes on after a recovery.
type future struct {
	// replica is zero if the partition restarts empty, and offline if it stays blocked.
	replica survey.Replica
	// forced means that the recovery commits the replica's whole log.
	forced bool
}

// futuresOf returns the future of each partition of a topic.
func (r *recovery) futuresOf(t *metadata.Topic) []future {
	futures := make([]future, len(t.Partitions))
	for i := range futures {
		id := metadata.PartitionID{Topic: t.ID, Partition: int32(i)}
		replicas := r.Replicas[id]

		if p, planned := r.planned[id]; planned {
			futures[i].replica, _ = replicaOnNode(replicas, p.Node)
			futures[i].forced = p.outcome == adminapi.RecoveryForced || p.outcome == adminapi.RecoveryCorrupt
		} else if len(replicas) > 0 {
			futures[i].replica = newestReplica(replicas)
		}
	}
	return futures
}

// openTransactions returns the records whose transactions the recovery may give another outcome.
//
// A survivor that lacks a commit marker aborts the transaction, because the coordinator has long
// forgotten it. A partition with a majority is affected too if the coordinator's log is recovered,
// because that may lack a decision whose markers were not written yet.
func (r *recovery) openTransactions() (records []adminapi.RecordsFrom) {
	coordinators, exists := r.View.ByName(metadata.TransactionsTopic)
	if !exists {
		return nil
	}
	decisionsLost := false
	for _, p := range r.partitions {
		decisionsLost = decisionsLost || p.Topic == coordinators.ID && p.outcome != adminapi.RecoveryBlocked
	}

	for _, t := range r.View.All() {
		for i, f := range r.futuresOf(t) {
			if t.Internal() || f.replica.Offline || !f.forced && !decisionsLost {
				continue
			}
			if from := r.stableOffset(f.replica); from < f.replica.HighWatermark {
				records = append(records, adminapi.RecordsFrom{Topic: t.Name, Partition: int32(i), Offset: int64(from)})
			}
		}
	}
	return records
}

// stableOffset returns the offset below which a replica knows its records to be committed, and their
// transactions to have ended.
func (r *recovery) stableOffset(s survey.Replica) batch.Offset {
	if _, transactions := r.View.ByName(metadata.TransactionsTopic); transactions {
		return s.LastStable
	}
	return s.HighWatermark
}
