//go:build integration

package nodesim

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
)

// This file records the plans that the operator confirms. The checker allows nothing else.

// logEnd ends a range that includes all later offsets.
const logEnd = math.MaxInt64

// confirmDiscard confirms the plan of accept-loss for one partition.
func (s *drill) confirmDiscard(plan offline.DiscardPlan) {
	p := plan.Partition
	rangeOf := func(r offlinelog.OffsetRange) loss {
		return loss{topic: p.Topic, partition: p.Partition, first: int64(r.First), next: int64(r.Next)}
	}

	for _, r := range slices.Concat([]offlinelog.OffsetRange{p.Loss.Head}, p.Loss.Gaps) {
		s.confirmLoss(rangeOf(r))
	}
	if p.Loss.Truncates {
		s.confirmLoss(rangeOf(offlinelog.OffsetRange{First: p.Loss.Tail.First, Next: logEnd}))
	}
	s.confirmUndecided(p.Topic, p.Partition, p.Loss.Undecided())
	for _, other := range plan.Participants {
		s.confirmUndecided(other.Topic, other.Partition, other.Undecided)
	}

	if p.OlderValues {
		s.confirmOlderValues(rangeOf(offlinelog.OffsetRange{Next: logEnd}))
	}
	for _, r := range p.Loss.Keys {
		s.confirmDuplicates(rangeOf(r))
	}
	s.confirmTears(plan.Transactions)
}

// confirmUndecided confirms that transactions may be aborted although their records are kept.
func (s *drill) confirmUndecided(topic string, partition int32, undecided []offlinelog.Transaction) {
	for _, t := range undecided {
		s.confirmLoss(loss{
			topic: topic, partition: partition, first: int64(t.Offsets.First), next: int64(t.Offsets.Next),
			transactionsOf: func(id batch.ProducerID) bool { return id == t.Producer },
		})
	}
}

// confirmRecovery confirms the plan of cluster recover.
func (s *drill) confirmRecovery(plan adminapi.Recovery) {
	for _, p := range plan.Partitions {
		if p.LostFrom != nil {
			end := loss{topic: p.Topic, partition: p.Partition, first: *p.LostFrom, next: logEnd}
			s.confirmLoss(end)
			s.confirmOlderValues(end)
		}
	}
	for _, r := range plan.OpenTransactions {
		anyProducer := func(batch.ProducerID) bool { return true }
		s.confirmLoss(loss{topic: r.Topic, partition: r.Partition, first: r.Offset, next: logEnd, transactionsOf: anyProducer})
	}

	for _, d := range plan.Duplicates {
		other := &place{d.OtherPartition, d.OtherOffset}
		s.confirmDuplicates(loss{topic: d.Topic, partition: d.Partition, first: d.Offset, next: d.Offset + 1, copy: other})
	}
	for _, r := range plan.KeysUnchecked {
		s.confirmDuplicates(loss{topic: r.Topic, partition: r.Partition, first: r.Offset, next: logEnd})
	}
	s.confirmTears(plan.TearsTransactions)
	if plan.MayForgetKeys && s.keysWarnedAt == 0 {
		s.keysWarnedAt = len(s.logs.String())
	}
}

var droppedKeyRun = regexp.MustCompile(`at=(\S+) level=WARN msg="dropped corrupt key run.* topic=(\S+) partition=(\d+) first_offset=(\d+) last_offset=(\d+)`)

// confirmDroppedKeyRuns searches the logs, if the plan of a recovery has said to. It allows copies
// only of the records that they name.
func (s *drill) confirmDroppedKeyRuns() {
	if s.keysWarnedAt == 0 {
		return
	}
	logs := s.logs.String()[s.keysWarnedAt:]
	s.keysWarnedAt = 0

	for _, m := range droppedKeyRun.FindAllStringSubmatch(logs, -1) {
		at, err := time.ParseDuration(m[1] + "s")
		if err != nil {
			s.fail("time of %q: %v", m[0], err)
		}

		l := loss{at: at, topic: m[2], partition: int32(s.parse(m[3])), first: s.parse(m[4]), next: s.parse(m[5]) + 1}
		s.note("the operator finds forgotten keys of %v in the log", l)
		s.record(func(h *history) { h.duplicates = append(h.duplicates, l) })
	}
}

// confirmRestore confirms what a restore has listed. It also loses what was acknowledged since the
// last successful backup began.
func (s *drill) confirmRestore(restored backup.Restored, asOf time.Duration) {
	rangeOf := func(r backup.SkippedRecords) loss {
		return loss{topic: r.Topic, partition: r.Partition, first: r.From, next: r.To}
	}

	for _, r := range restored.Skipped {
		s.counts["backup: records skipped by a restore"] += int(r.To - r.From)
		s.confirmLoss(rangeOf(r))
	}
	for _, t := range restored.Undecided {
		offsets := offlinelog.OffsetRange{First: batch.Offset(t.From), Next: batch.Offset(t.To)}
		s.confirmUndecided(t.Topic, t.Partition, []offlinelog.Transaction{{Producer: batch.ProducerID(t.ProducerID), Offsets: offsets}})
	}

	for _, r := range restored.OlderValues {
		s.confirmOlderValues(rangeOf(r))
	}
	for _, r := range restored.ForgottenKeys {
		s.confirmDuplicates(rangeOf(r))
	}
	s.confirmTears(restored.Backup.TornTransactions)

	for _, p := range restored.Backup.Partitions {
		sinceBackup := loss{since: asOf, at: s.now(), topic: p.Topic, partition: p.Partition, next: logEnd}
		s.record(func(h *history) {
			h.losses = append(h.losses, sinceBackup)
			h.undone = append(h.undone, sinceBackup)
		})
	}
}

// confirmLoss records that the operator has agreed to lose a range of offsets.
func (s *drill) confirmLoss(l loss) {
	if l.first >= l.next {
		return
	}
	if s.lossForbidden {
		s.violate(needlessLoss, "%v", l)
	}

	l.at = s.now()
	s.note("the operator confirms the loss of %v", l)
	s.record(func(h *history) {
		h.losses = append(h.losses, l)
		h.givenUp = append(h.givenUp, l)
	})
}

// confirmDuplicates records that the operator has agreed to copies of the records in a range.
func (s *drill) confirmDuplicates(l loss) {
	l.at = s.now()
	s.note("the operator confirms duplicates of %v", l)
	s.record(func(h *history) { h.duplicates = append(h.duplicates, l) })
}

// confirmOlderValues records that the keys of the records in a range may get older values back.
func (s *drill) confirmOlderValues(l loss) {
	l.at = s.now()
	s.record(func(h *history) { h.undone = append(h.undone, l) })
}

// confirmTears records whether a plan has warned that its losses can tear transactions.
func (s *drill) confirmTears(warned bool) {
	if warned {
		s.record(func(h *history) { h.tears = append(h.tears, s.now()) })
	}
}

func (l loss) String() string {
	text := fmt.Sprintf("%s/%d from %d to %d", l.topic, l.partition, l.first, l.next-1)
	if l.next == logEnd {
		text = fmt.Sprintf("%s/%d from %d on", l.topic, l.partition, l.first)
	}
	if l.transactionsOf != nil {
		return "transactions in " + text
	}
	return text
}
