package offlinelog

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// This file is the one procedure by which a partition gives up records. DiscardCorrupt plans it for
// a corrupt log, and Settle for one whose entries stay.

// Loss describes the records that a partition gives up. Records below the log start were already
// deleted and do not count.
type Loss struct {
	// Head is lost from the beginning of the log, and Tail from its end. Either can be empty. If
	// the last entries cannot be read, more records than Tail counts may follow it.
	Head, Tail OffsetRange
	// Truncates reports that the end of the log is removed, even if Tail counts no record: new
	// records get offsets from Tail.First on.
	Truncates bool
	// Gaps are the offset gaps that the loss leaves in a compacted partition, in order and in place
	// of Head: its log start stays. Compaction had already removed an unknown number of their
	// records.
	Gaps []OffsetRange
	// Keys are the offsets of other records, which stay or were deleted before, whose idempotency keys
	// are forgotten. The keys of lost records always are.
	Keys []OffsetRange
	// Transactions are those that the loss leaves open; see Inspection.PlanTransactions.
	Transactions []Transaction
	// Revives reports that the compacted prefix may keep values that a lost record had replaced or
	// deleted, or get back values that compaction had removed. It does not cover a lost Tail.
	Revives bool
}

// Kept returns the offsets that the log serves afterward.
func (l Loss) Kept() OffsetRange { return OffsetRange{l.Head.Next, l.Tail.First} }

// First returns the first offset that any consumer may lose, or the log start if there is none.
func (l Loss) First() batch.Offset {
	var firsts []batch.Offset
	for _, r := range l.skipped() {
		firsts = append(firsts, r.First)
	}
	for _, t := range l.Undecided() {
		firsts = append(firsts, t.Offsets.First)
	}
	if l.Truncates {
		firsts = append(firsts, l.Tail.First)
	}

	if len(firsts) == 0 {
		return l.Head.First
	}
	return slices.Min(firsts)
}

// Records returns the number of records that are known to be lost.
func (l Loss) Records() int64 { return l.Head.Len() + l.Tail.Len() }

// UncoversOlderValues reports whether a key may have an older value afterward, or a deleted key a
// value, if the partition is compacted.
func (l Loss) UncoversOlderValues() bool {
	return l.Revives || l.Kept().Len() > 0 && (l.Truncates || len(l.Undecided()) > 0)
}

// skipped returns the lost offsets that no new record takes.
func (l Loss) skipped() []OffsetRange { return Subtract(append([]OffsetRange{l.Head}, l.Gaps...), nil) }

// Skips reports whether any of the offsets is in Head or in one of Gaps.
func (l Loss) Skips(offsets OffsetRange) bool {
	return offsets.overlaps(l.Head) || slices.ContainsFunc(l.Gaps, offsets.overlaps)
}

// exceeds reports whether l gives up a record or a key that other does not.
func (l Loss) exceeds(other Loss) bool {
	named := slices.Concat(other.skipped(), other.Keys, []OffsetRange{{other.Tail.First, math.MaxInt64}})
	return l.Tail.First < other.Tail.First || l.Revives && !other.Revives ||
		len(Subtract(l.skipped(), other.skipped()))+len(Subtract(l.Keys, named)) > 0
}

// and returns the sum of l and a later loss, which starts from a log that has given up a part of l.
func (l Loss) and(later Loss) Loss {
	l.Head.Next = max(l.Head.Next, later.Head.Next)
	l.Truncates = l.Truncates || later.Tail.First < l.Tail.First
	l.Tail.First = min(l.Tail.First, later.Tail.First)
	l.Gaps = Subtract(slices.Concat(l.Gaps, later.Gaps), nil)
	l.Transactions = later.Transactions
	l.Revives = l.Revives || later.Revives
	l.Keys = Subtract(slices.Concat(l.Keys, later.Keys), l.skipped())
	return l
}

// EntryWalk passes some entries to visit in order, as OpenOptions.Visit of package seglog does.
type EntryWalk func(visit func(seglog.Entry, batch.Header) error) error

// LossRules is what a loss needs to know about a partition's state, which is opaque here.
type LossRules interface {
	// KeyRows is a KeyRows.
	KeyRows(dst []keyindex.Row, frame []byte, h batch.Header) []keyindex.Row
	// Empty returns the body of a snapshot without producers, in which all may have expired.
	Empty() []byte
	// Rewind returns the state at offset start. entries lead from there to the snapshot later, and
	// must apply to the result.
	Rewind(later snapshot.Snapshot, start batch.Offset, loss Loss, entries EntryWalk) (raftlog.ReplayedState, error)
	// Load returns the state in a snapshot.
	Load(snap snapshot.Snapshot) (raftlog.ReplayedState, error)
	// ForgetLost returns the Kind and Data of the entries to append, so that the producers'
	// windows have no lost batch, and no idempotency key below keyFloor counts. entries lead from snap
	// to the end of the log, and may end with a part of the result of an earlier call.
	ForgetLost(snap snapshot.Snapshot, loss Loss, keyFloor batch.Offset, entries EntryWalk) ([]seglog.Entry, error)
}

// Settle makes all that is derived from the log of a partition that is not open agree with its
// entries, which stay. The caller has left out the records of loss, if any, and the key runs for
// the offsets in missing. Settle reads those keys and the ones of corrupt runs from the log again,
// and passes report the offsets for which the log has none any more, before the loss counts as
// finished. If all agrees, it writes and reports nothing.
//
// The newest snapshot, the segments after it and the manifest must be intact; DiscardCorrupt
// handles the other cases. Settle changes nothing in a log with an unreadable page, because nobody
// confirms its plan and the next read may succeed.
//
// The replica must be the only member, or be forced before it runs again. After a crash or an error,
// repeat the call.
func Settle(cfg raftlog.Config, rules LossRules, loss Loss, missing []OffsetRange, report func(forgotten []OffsetRange)) error {
	i := Inspection{Loss: loss}
	i.State, _ = cfg.State.Group(cfg.Identity.Group)
	newest, err := raftlog.Closed(cfg).NewestSnapshot()
	if err == nil {
		err = i.readAll(cfg)
	}
	if err == nil && i.interrupted != nil && i.interrupted.discards { // which only DiscardCorrupt can finish
		err = raftlog.Closed(cfg).UnfinishedLoss()
	}
	if err == nil {
		i.plan = discardPlan{run: i.runOf(newest), snap: newest, keepsEntries: true, raisesWatermarks: loss.Truncates}
		i.planDerived(cfg, missing)
		if i.interrupted != nil || i.plan.keys.needed || i.plan.rewinds || loss.Head.Len() > 0 || loss.Truncates {
			if err = i.Log.ReadErr; err == nil {
				err = i.giveUp(cfg, rules, func() error {
					report(i.Loss.Keys)
					return nil
				})
			}
		}
	}
	if err != nil {
		return fmt.Errorf("settle the state of group %d: %w", cfg.Identity.Group, vfs.WrapDiskFull(err))
	}
	return nil
}

// planDerived completes a plan that has its run, its snapshot and its loss of records.
func (i *Inspection) planDerived(cfg raftlog.Config, missingKeys []OffsetRange) {
	s := &i.plan
	if s.fresh {
		s.keys = i.planWithoutKeys(s.run.NextOffset, i.Loss.skipped())
	} else {
		s.keys = i.planKeys(s.run, s.snap, i.Loss.skipped(), missingKeys)
		s.rewinds = !i.hasStart(cfg, s.run) && (!s.keepsEntries || s.run.FirstOffset <= i.neededFrom())
	}
	i.Loss.Keys = s.keys.forgotten
	if i.interrupted != nil {
		i.Loss, s.rewinds = i.interrupted.sum(i.Loss), s.rewinds || i.interrupted.rewinds && !s.fresh
	}
	i.planKeyFloor(cfg)
	s.lostRange = i.planLostRange()
}

// giveUp executes the plan. Each step can be repeated, and the loss file keeps the replica from
// opening between two of them. report, if set, runs before that file is removed, so that an
// interruption cannot hide what was lost.
func (i *Inspection) giveUp(cfg raftlog.Config, rules LossRules, report func() error) error {
	s := i.plan
	err := writeLossFile(cfg, lossFile{
		loss: &i.Loss, term: max(s.term, i.State.Term), rewinds: s.rewinds, discards: s.discards, lostRange: s.lostRange,
	})
	if err == nil {
		err = i.settleKept(cfg)
	}
	if err == nil {
		err = raftlog.Closed(cfg).EnterTerm(s.term)
	}
	if err == nil {
		err = i.repairPrefix(cfg, rules.KeyRows)
	}
	if err == nil && !s.keepsEntries {
		err = i.discardHead(cfg, rules.Empty())
	}
	if err == nil && s.rewinds {
		err = i.rewind(cfg, rules)
	}
	if err == nil && s.from > 0 {
		err = raftlog.Closed(cfg).ExecuteDiscard(s.from)
	}
	if err == nil && s.from > 0 { // only now does the log itself show that its end was given up
		err = cfg.State.ClearEndUnchecked(cfg.Identity.Group)
	}
	if err == nil {
		err = i.restoreMarkers(cfg)
	}
	if err == nil {
		err = i.settleState(cfg, rules)
	}
	if err == nil && report != nil {
		err = report()
	}
	if err != nil {
		return err
	}
	return raftlog.Closed(cfg).RemoveLossFile()
}

// settleKept writes back the records that a replay of the WAL has kept, and ends their file before the
// log changes. Unless the whole log is intact, that file may be the only copy of lost records.
func (i *Inspection) settleKept(cfg raftlog.Config) error {
	err := raftlog.Closed(cfg).RestoreKept()
	if i.plan.keepsEntries && err == nil {
		return cfg.State.RemoveKept(cfg.Identity.Group)
	}

	// The plan gives up the entries of an unreadable page, into which nothing can be written.
	if err != nil && (i.plan.keepsEntries || !vfs.IsUnreadable(err) || errors.Is(err, vfs.ErrSync)) {
		return err
	}
	return cfg.State.QuarantineKept(cfg.Identity.Group)
}

// termAfterLoss returns the term by which a backup can tell that the replica has given up records.
// It returns 0 if the term is to stay.
func termAfterLoss(cfg raftlog.Config) uint64 {
	recorded, _ := cfg.State.Group(cfg.Identity.Group)
	if term := recorded.Term + raftlog.ForcedTermJump; !cfg.ForceDue && term < math.MaxInt32-1 {
		return term
	}
	return 0
}

// settleState appends the entries by which the retry of a lost batch is not acknowledged as a
// duplicate, and the lost range.
func (i *Inspection) settleState(cfg raftlog.Config, rules LossRules) error {
	forgets := len(i.Loss.skipped()) > 0 || i.plan.keys.floor > 0
	if !forgets && !i.plan.raisesWatermarks && i.plan.lostRange == nil {
		return nil
	}

	return raftlog.Closed(cfg).Amend(func(snap snapshot.Snapshot, last raftid.Index, add func([]seglog.Entry) error) (err error) {
		var entries []seglog.Entry
		if forgets {
			entries, err = rules.ForgetLost(snap, i.Loss, i.plan.keys.floor, func(visit func(seglog.Entry, batch.Header) error) error {
				return walkEntries(cfg, snap.Index+1, last, func(_ raftid.Index, e seglog.Entry, h batch.Header) error {
					return visit(e, h)
				})
			})
		}
		if i.plan.raisesWatermarks {
			entries = append(entries, seglog.Entry{Kind: seglog.KindRaiseWatermarks})
		}
		if lost := i.plan.lostRange; lost != nil {
			entries = append(entries, seglog.Entry{Kind: seglog.KindLostRange, Data: lost.AppendTo(nil)})
		}
		if err != nil || len(entries) == 0 {
			return err
		}
		return add(entries)
	})
}

// OffsetRange is the offsets from First up to, but not including, Next.
type OffsetRange struct{ First, Next batch.Offset }

// Len returns the number of offsets.
func (r OffsetRange) Len() int64 { return int64(r.Next - r.First) }

func (r OffsetRange) overlaps(other OffsetRange) bool {
	return max(r.First, other.First) < min(r.Next, other.Next)
}

// Subtract returns the offsets that are in one of ranges and in none of holes, as the fewest
// ascending ranges. The arguments may be unordered, overlap and have empty ranges.
func Subtract(ranges, holes []OffsetRange) (rest []OffsetRange) {
	byFirst := func(a, b OffsetRange) int { return cmp.Compare(a.First, b.First) }
	add := func(r OffsetRange) {
		if n := len(rest) - 1; n >= 0 && rest[n].Next >= r.First {
			rest[n].Next = max(rest[n].Next, r.Next)
		} else if r.Len() > 0 {
			rest = append(rest, r)
		}
	}
	holes = slices.SortedFunc(slices.Values(holes), byFirst)
	var done batch.Offset
	for _, r := range slices.SortedFunc(slices.Values(ranges), byFirst) {
		r.First, done = max(r.First, done), max(r.Next, done)
		for _, hole := range holes {
			if r.overlaps(hole) {
				add(OffsetRange{r.First, max(r.First, hole.First)})
				r.First = hole.Next
			}
		}
		if r.Len() > 0 {
			add(r)
		}
	}
	return rest
}
