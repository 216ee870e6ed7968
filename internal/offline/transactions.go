package offline

import (
	"cmp"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/lossrules"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
)

// ParticipantLoss is what read_committed consumers may lose of an intact partition, because a
// coordinator may have lost its decision to commit.
type ParticipantLoss struct {
	Topic     string
	Partition int32
	Undecided []offlinelog.Transaction
}

// planParticipants returns the open transactions of one partition of __transaction_state, by topic
// and partition. complete reports that every partition has its only replica here, and could be read.
func (d *directory) planParticipants(view *metadata.View, coordinator int32) (losses []ParticipantLoss, complete bool) {
	complete = !d.Identity.MultiNode()
	for _, t := range view.All() {
		for index := range int32(len(t.Partitions)) {
			if recorded, _ := d.State.Group(raftid.Group(t.Partitions[index].Group)); !recorded.Live {
				continue
			}

			open, err := d.openTransactions(t, index)
			complete = complete && err == nil
			open = slices.DeleteFunc(open, func(o offlinelog.Transaction) bool { return o.Coordinator != coordinator })
			if len(open) > 0 {
				losses = append(losses, ParticipantLoss{Topic: t.Name, Partition: index, Undecided: open})
			}
		}
	}

	slices.SortStableFunc(losses, func(a, b ParticipantLoss) int { return cmp.Compare(a.Topic, b.Topic) })
	return losses, complete
}

// openTransactions returns the transactions that are open at the end of a local replica.
func (d *directory) openTransactions(t *metadata.Topic, partition int32) ([]offlinelog.Transaction, error) {
	return offlinelog.ReadOpenTransactions(d.logConfig(t, partition), &lossrules.Tracker{})
}
