package offline

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/repairadvice"
	"github.com/oncemq/oncemq/internal/replication/lossrules"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
)

// DiscardPlan describes what DiscardCorrupt does to a partition and its consumer groups.
type DiscardPlan struct {
	Partition GroupInspection
	// Groups are the consumer groups whose committed offset is outside the kept records, by name.
	Groups []AffectedGroup
	// GroupsComplete reports that this node holds the only replica of every partition of
	// __consumer_offsets and could read it. Otherwise Groups may be incomplete or outdated.
	GroupsComplete bool
	// Transactions reports that the cluster has transactions, which a loss can tear.
	Transactions bool
	// Participants are set if Partition is a partition of __transaction_state that loses records.
	// ParticipantsIncomplete then reports that there may be others, on other nodes or unreadable.
	Participants           []ParticipantLoss
	ParticipantsIncomplete bool

	clamps []offsetsWrite
}

// DiscardCorrupt removes the corruption from a partition with one replica; see
// offlinelog.DiscardCorrupt. It passes the plan to confirm, and executes that plan if confirm returns
// nil. The directory stays locked in between.
//
// It changes nothing if the partition does not exist (metadata.ErrUnknownTopic), is not corrupt,
// has several replicas or cannot be repaired, or if the metadata or the write-ahead log is corrupt
// (datadir.ErrCorrupt). After any other error or a crash, repeat the call unless Inspect finds the
// partition intact. Its plan then includes what the interrupted call has given up.
//
// report gets the executed plan. The repair counts as interrupted until report has succeeded,
// because the operator may have to reset consumer groups.
func DiscardCorrupt(env Env, dir, topic string, partition int32, confirm, report func(DiscardPlan) error) (DiscardPlan, error) {
	d := newDirectory(env, dir)
	plan, err := d.discardCorrupt(topic, partition, confirm, report)
	if err = d.finish(err); err != nil {
		return plan, fmt.Errorf("%s/%d in %s: %w", topic, partition, dir, err)
	}
	return plan, nil
}

func (d *directory) discardCorrupt(name string, partition int32, confirm, report func(DiscardPlan) error) (DiscardPlan, error) {
	view, err := d.lockAndReadMetadata()
	if err != nil {
		return DiscardPlan{}, err
	}
	topic, ok := view.ByName(name)
	if !ok || partition < 0 || int(partition) >= len(topic.Partitions) {
		return DiscardPlan{}, metadata.ErrUnknownTopic
	}
	plan, err := d.planDiscard(view, topic, partition)
	if err == nil {
		err = confirm(plan)
	}
	if err != nil {
		return plan, err
	}
	if err := d.openForWriting(); err != nil {
		return plan, err
	}

	// The committed offsets move only after the records are given up. That is refused if a page has
	// become readable again, and a group that had moved would skip or repeat intact records. The loss
	// is not finished yet, so after a crash a repeated call plans the same offsets.
	return plan, d.discardEntries(view, topic, plan.Partition, func() error {
		if err := d.clampOffsets(plan); err != nil {
			return err
		}
		return report(plan)
	})
}

func (d *directory) discardEntries(view *metadata.View, topic *metadata.Topic, p GroupInspection, report func() error) error {
	cfg := d.logConfig(topic, p.Partition)
	cfg.LearnsKeys = view.LearnsKeys(topic)
	return offlinelog.DiscardCorrupt(cfg, lossrules.Rules{Version: topic.Rules}, p.wholeLoss, report)
}

func (d *directory) planDiscard(view *metadata.View, topic *metadata.Topic, partition int32) (DiscardPlan, error) {
	if !d.HoldsOnlyReplica(topic, partition) {
		return DiscardPlan{}, fmt.Errorf("the partition may have replicas on other nodes: %s", repairadvice.OnReplicated(topic, partition, d.NodeID()))
	}
	plan := DiscardPlan{Partition: d.inspectPartition(view, topic, partition), Transactions: view.HasTransactions()}
	switch p := plan.Partition; {
	case !p.Salvageable && p.Opens && len(p.Findings) == 0:
		return plan, errors.New("the partition is not corrupt")
	case !p.Salvageable:
		return plan, fmt.Errorf("the partition cannot be repaired: %s; %s", cmp.Or(p.OpenError, "it is corrupt"), cmp.Or(p.Advice, "see `oncemq check-data`"))
	}
	if loss := plan.Partition.Loss; topic.Name == metadata.TransactionsTopic && (loss.Records() > 0 || loss.Truncates) {
		participants, complete := d.planParticipants(view, partition)
		plan.Participants, plan.ParticipantsIncomplete = participants, !complete
	}

	offsets, ok := view.ByName(metadata.OffsetsTopic)
	if !ok || offsets.ID == topic.ID {
		// In a cluster, the topic may have been created while this node was down.
		plan.GroupsComplete = ok || !d.Identity.MultiNode()
		return plan, nil
	}
	plan.GroupsComplete = true
	for index := range int32(len(offsets.Partitions)) {
		complete, err := d.planClamps([]*DiscardPlan{&plan}, offsets, index)
		if err != nil {
			return plan, err
		}
		plan.GroupsComplete = plan.GroupsComplete && complete
	}
	return plan, nil
}
