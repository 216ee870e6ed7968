package offline

import (
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

// WALDiscardPlan describes what DiscardWAL does.
type WALDiscardPlan struct {
	Corruption string
	Replay     raftlog.ReplayReport // of the valid frames
	// Partitions are those that may lose records from Loss.Tail.First on, by topic and index. One
	// that is Salvageable is repaired too.
	Partitions []DiscardPlan
	// Corrupt are the partitions that have other corruption, for DiscardCorrupt to remove
	// afterward. Those that open are in Partitions too.
	Corrupt []GroupInspection
	// Unchecked are those of Corrupt that may lose their newest records too, but do not open, for
	// example because their files are away. They stay offline until DiscardCorrupt has named the loss.
	Unchecked []GroupInspection
	// GroupsComplete reports that all of __consumer_offsets could be read.
	GroupsComplete bool
}

// DiscardWAL accepts the loss of the invalid frames of a corrupt write-ahead log, on the only node
// of a cluster. Nothing shows whose records they held. So every partition that opens marks its
// producers as possibly expired, and committed offsets beyond its end move back. It passes the plan
// to confirm, and executes it if that returns nil.
//
// It changes nothing if the WAL is not corrupt, or with datadir.ErrCorrupt if the cluster has other
// nodes or the metadata is corrupt. After any other error or a crash, repeat the call unless
// Inspect finds the WAL intact.
func DiscardWAL(env Env, dir string, confirm func(WALDiscardPlan) error) (WALDiscardPlan, error) {
	d := newDirectory(env, dir)
	plan, err := d.discardWAL(confirm)
	if err = d.finish(err); err != nil {
		return plan, fmt.Errorf("%s: %w", dir, err)
	}
	return plan, nil
}

func (d *directory) discardWAL(confirm func(WALDiscardPlan) error) (plan WALDiscardPlan, _ error) {
	view, err := d.lockAndReadTopics()
	if err != nil {
		return plan, err
	}
	switch plan.Replay, err = raftlog.PreviewWAL(d.State); {
	case err == nil:
		return plan, errors.New("the write-ahead log is not corrupt: nothing to discard")
	case !datadir.IsCorruptWAL(err):
		return plan, err
	case !d.IsOnlyNode():
		return plan, fmt.Errorf("%w; accept-loss does not apply to a node of a larger cluster: %s", err, d.CorruptWALAdvice())
	}
	plan.Corruption = err.Error()
	if err := d.planWALDiscard(view, &plan); err != nil {
		return plan, err
	}
	if err := d.planUnchecked(&plan); err != nil {
		return plan, err
	}
	if err := confirm(plan); err != nil {
		return plan, err
	}

	// openForWriting would replay the corrupt WAL.
	if err := d.raiseIdentity(); err != nil {
		return plan, err
	}
	if _, err := d.OpenState(); err != nil {
		return plan, err
	}

	opened := map[raftid.Group]bool{}
	for _, p := range plan.Partitions {
		opened[p.Partition.Group] = true
	}
	opens := func(g raftid.Group) bool { return opened[g] }
	return plan, raftlog.DiscardWAL(d.State, d.GroupDir, opens, func() error { return d.markPossibleLoss(view, plan) })
}

func (d *directory) planWALDiscard(view *metadata.View, plan *WALDiscardPlan) error {
	found := Inspection{Groups: make([]GroupInspection, 1)} // without the metadata group
	d.inspectTopics(view, &found)
	for _, p := range found.Groups[1:] {
		if p.Deleted {
			continue
		}

		// A lost frame may have held the marker of any open transaction, or its coordinator's decision.
		topic, _ := view.ByName(p.Topic)
		open, err := d.openTransactions(topic, p.Partition)
		if err != nil && p.Opens {
			return fmt.Errorf("%s/%d: %w", p.Topic, p.Partition, err)
		}

		if err != nil || !p.losesNoStoredRecord() {
			if !p.Opens || len(p.Findings) > 0 {
				plan.Corrupt = append(plan.Corrupt, p)
			}
			if !p.Opens {
				continue
			}
			p.Loss = offlinelog.Loss{Head: offlinelog.OffsetRange{First: p.LogStart, Next: p.LogStart}, Tail: offlinelog.OffsetRange{First: p.Next, Next: p.Next}}
			p.Salvageable = false
		}

		p.Loss.Truncates = true
		p.Loss.Transactions = open
		p.OlderValues = p.uncoversOlderValues(view, topic)
		plan.Partitions = append(plan.Partitions, DiscardPlan{Partition: p, Transactions: view.HasTransactions()})
	}
	plan.GroupsComplete = true
	offsets, ok := view.ByName(metadata.OffsetsTopic)
	if !ok {
		return nil
	}
	var clamped []*DiscardPlan
	for i := range plan.Partitions {
		clamped = append(clamped, &plan.Partitions[i])
	}
	for index := range int32(len(offsets.Partitions)) {
		complete, err := d.planClamps(clamped, offsets, index)
		if err != nil && !errors.Is(err, errOffsetsCorrupt) {
			return err
		}
		plan.GroupsComplete = plan.GroupsComplete && complete
	}
	return nil
}

// planUnchecked sets plan.Unchecked. It leaves out a partition whose newest record is in a valid
// frame: its recovery point rises to that record, so a start reports any gap before it.
func (d *directory) planUnchecked(plan *WALDiscardPlan) error {
	endKnown, err := raftlog.EndsInWAL(d.State)
	for _, p := range plan.Corrupt {
		if !p.Opens && !endKnown[p.Group] {
			plan.Unchecked = append(plan.Unchecked, p)
		}
	}
	return err
}

// losesNoStoredRecord reports whether the partition needs a repair that keeps all its entries. It
// does if a lost frame had the entry that moved the log start past segments that are now removed,
// and if a key run is corrupt: that could not be cut at the end of the log.
func (p GroupInspection) losesNoStoredRecord() bool {
	return p.Salvageable && len(p.Findings) == len(p.Prefix.CorruptRuns) && !p.Loss.Truncates && len(p.Loss.Gaps) == 0
}

// markPossibleLoss executes the plan of DiscardWAL. It may be repeated.
func (d *directory) markPossibleLoss(view *metadata.View, whole WALDiscardPlan) error {
	for _, p := range whole.Unchecked {
		if err := d.State.MarkEndUnchecked(p.Group); err != nil {
			return fmt.Errorf("%s/%d: %w", p.Topic, p.Partition, err)
		}
	}

	for _, plan := range whole.Partitions {
		p := plan.Partition
		topic, _ := view.ByName(p.Topic)
		err := d.clampOffsets(plan)
		if err == nil && p.Salvageable {
			err = d.discardEntries(view, topic, p, nil)
		}
		if err == nil {
			err = offlinelog.RaiseWatermarks(d.logConfig(topic, p.Partition))
		}
		if err != nil {
			return fmt.Errorf("%s/%d: %w", p.Topic, p.Partition, err)
		}
	}
	return nil
}
