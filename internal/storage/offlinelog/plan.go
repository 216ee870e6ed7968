package offlinelog

import (
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/lostrange"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
)

// discardPlan is the plan of DiscardCorrupt or Settle. A log cannot have gaps, so exactly one run
// of valid entries stays.
type discardPlan struct {
	run  seglog.Run
	snap snapshot.Snapshot // the snapshot from which the run is replayed
	// fresh reports that no valid snapshot fits the run, so snap must be written without producers.
	fresh bool
	// trimsHead reports that something before the run must be removed or repaired.
	trimsHead bool
	// from is the first entry to remove, or 0 if the end of the log stays as it is.
	from raftid.Index
	// keepsEntries reports that no entry is removed, so that fresh, trimsHead and from are not set.
	keepsEntries bool
	// rewinds reports that the run needs a snapshot at its start, from which the later ones are
	// replayed.
	rewinds bool
	// discards reports that the plan is that of DiscardCorrupt, which alone replaces corrupt
	// prefix files.
	discards bool
	// raisesWatermarks reports that the end of the log was lost before the plan was made.
	raisesWatermarks bool
	// term, if not 0, is the replica's new term.
	term uint64
	keys keyPlan
	// lostRange, if not nil, is appended to the log.
	lostRange *lostrange.Range
}

// planPrefixRepair is makePlan for a group whose only corruption is in its compacted prefix or its
// key runs, or whose interrupted loss needs no more change of the entries.
func (i *Inspection) planPrefixRepair(cfg raftlog.Config, newest snapshot.Snapshot) {
	if i.PendingIntent != "" || i.Log.NextOffset < i.Prefix.CleanPoint { // the log must change too
		i.makePlan(cfg)
		return
	}
	if !i.mayDiscard(cfg) {
		return
	}
	end := i.Log.NextOffset
	i.Loss = Loss{Head: i.headBefore(0), Tail: OffsetRange{end, end}, Gaps: i.gapsBefore(0)}
	i.Loss.Revives = i.revives()
	i.plan = discardPlan{run: i.runOf(newest), snap: newest, keepsEntries: true, discards: true}
	i.planDerived(cfg, nil)
	i.Salvageable = true
}

// makePlan decides whether DiscardCorrupt can repair the group, and what is lost.
func (i *Inspection) makePlan(cfg raftlog.Config) {
	if !i.mayDiscard(cfg) {
		return
	}
	runs := i.candidateRuns(cfg)
	active, resuming := cfg.State.Pending(cfg.Identity.Group)
	if resuming {
		runs = slices.DeleteFunc(runs, func(r seglog.Run) bool { return r.First > active.Index })
	}
	if len(runs) == 0 {
		return
	}
	s := &i.plan
	s.discards = true
	i.chooseRun(cfg, runs)
	segments := i.Log.Segments
	s.trimsHead = !s.run.AtHeader || segments[0].First < s.run.First || s.run.FirstOffset > i.neededFrom()
	i.Loss = i.loss()
	i.Loss.Truncates = i.Loss.Truncates || cfg.State.EndUnchecked(cfg.Identity.Group)
	i.Loss.Revives = i.revives()
	truncates := i.Loss.Truncates
	i.planDerived(cfg, nil)
	if resuming {
		s.from = min(s.run.Next, active.Index)
	} else if truncates || i.mustReplaceEnd() {
		s.from = s.run.Next
	}
	i.Salvageable = true
}

// mayDiscard reports whether the group is a partition with one replica whose only problem is its
// log. Removing entries from one of several replicas would let it diverge from the others.
func (i *Inspection) mayDiscard(cfg raftlog.Config) bool {
	lostVote := func(r seglog.Run) bool { return uint64(r.LastTerm) > i.State.Term }
	return cfg.Identity.Group != 0 && i.State.Term < math.MaxInt32 &&
		(i.PendingIntent == "" || i.PendingIntent == intentNames[statefile.IntentDiscard]) && (cfg.Alone || i.alwaysAlone(cfg)) &&
		!slices.ContainsFunc(i.Log.Runs, lostVote) && !slices.ContainsFunc(i.Log.Findings, raftlog.IsForeign) &&
		!i.Prefix.HasBadInode()
}

// alwaysAlone reports whether the initial snapshot and every valid one list only this replica, and
// no membership entry is recorded as committed.
func (i *Inspection) alwaysAlone(cfg raftlog.Config) bool {
	self := uint64(cfg.Identity.Replica)
	replicated := func(b SnapshotInspection) bool { return b.Err == nil && !b.snap.Members.IsOnly(self) }
	return i.State.Commit == 0 && (cfg.InitialSnapshot == nil || cfg.InitialSnapshot.Members.IsOnly(self)) &&
		!slices.ContainsFunc(i.Snapshots, replicated)
}

// candidateRuns returns the runs of the log, followed by an empty run for the newest snapshot if
// the log does not reach it.
func (i *Inspection) candidateRuns(cfg raftlog.Config) []seglog.Run {
	runs, segments := slices.Clone(i.Log.Runs), i.Log.Segments
	newest, ok := i.validSnapshot(i.newestValid())
	if initial := cfg.InitialSnapshot; !ok && initial != nil && (len(segments) == 0 || segments[0].First == initial.Index+1) {
		newest, ok = *initial, true
	}
	if ok && (len(runs) == 0 || runs[len(runs)-1].Next <= newest.Index) {
		runs = append(runs, emptyRunAfter(newest))
	}
	return runs
}

func emptyRunAfter(b snapshot.Snapshot) seglog.Run {
	return seglog.Run{
		First: b.Index + 1, Next: b.Index + 1, FirstOffset: b.NextOffset, NextOffset: b.NextOffset,
		PreviousTerm: b.Term, LastTerm: b.Term,
	}
}

// chooseRun selects the run to keep and its snapshot. It prefers the run of the newest usable
// snapshot, whose producer state is exact, but skips runs that hold only deleted or compacted
// records.
func (i *Inspection) chooseRun(cfg raftlog.Config, runs []seglog.Run) {
	s := &i.plan
	k := len(runs) - 1
	for ; k > 0; k-- {
		if b, ok := i.snapshotIn(cfg, runs[k]); ok && slices.ContainsFunc(i.Log.Segments, b.MatchesSegment) {
			break
		}
	}
	preferred := runs[k]
	for k < len(runs)-1 && runs[k].NextOffset <= max(i.neededFrom(), runs[k].FirstOffset) {
		k++
	}
	s.run = runs[k]
	// A run that adds no record is not worth the producers, keys and counts of a snapshot.
	if !i.hasSnapshot(cfg, s.run) && i.hasSnapshot(cfg, preferred) && s.run.NextOffset == preferred.NextOffset {
		s.run = preferred
	}
	// If nothing valid reaches the log start or the clean point, the log restarts there. Cutting the
	// prefix instead would lose every key whose newest record is in the part that is cut.
	if s.run.NextOffset < i.neededFrom() {
		s.run = emptyRunAfter(snapshot.Snapshot{Index: i.knownNext(), Term: s.run.LastTerm, NextOffset: i.neededFrom()})
	}
	snap, ok := i.snapshotIn(cfg, s.run)
	if !ok {
		snap = snapshot.Snapshot{
			Cluster: cfg.Identity.Cluster, Group: cfg.Identity.Group, Index: s.run.First - 1, Term: s.run.PreviousTerm,
			Members:  snapshot.Members{Voters: []uint64{uint64(cfg.Identity.Replica)}},
			LogStart: i.startBefore(s.run.FirstOffset), NextOffset: s.run.FirstOffset,
		}
	}
	s.snap, s.fresh = snap, !ok
	if first, ok := i.snapshotAtStart(cfg, s.run); ok {
		s.run.PreviousTerm = first.Term
	}
}

func (i *Inspection) hasSnapshot(cfg raftlog.Config, run seglog.Run) bool {
	_, ok := i.snapshotIn(cfg, run)
	return ok
}

// snapshotIn returns the newest valid snapshot from which a run can be replayed.
func (i *Inspection) snapshotIn(cfg raftlog.Config, run seglog.Run) (snapshot.Snapshot, bool) {
	for _, b := range slices.Backward(i.Snapshots) {
		if i.isInside(b, run) {
			return b.snap, true
		}
	}
	return i.snapshotAtStart(cfg, run)
}

// snapshotAtStart returns the valid snapshot of the state just before a run, if there is one.
func (i *Inspection) snapshotAtStart(cfg raftlog.Config, run seglog.Run) (snapshot.Snapshot, bool) {
	b, ok := i.validSnapshot(run.First - 1)
	if initial := cfg.InitialSnapshot; !ok && initial != nil && initial.Index+1 == run.First {
		b, ok = *initial, true
	}
	termFits := b.Term == run.PreviousTerm || !run.AtHeader && b.Term < run.PreviousTerm
	return b, ok && termFits && b.NextOffset == run.FirstOffset
}

// validSnapshot returns the snapshot at an index, without its body, if it is valid.
func (i *Inspection) validSnapshot(index raftid.Index) (snapshot.Snapshot, bool) {
	for _, b := range i.Snapshots {
		if b.Index == index && b.Err == nil {
			return b.snap, true
		}
	}
	return snapshot.Snapshot{}, false
}

// newestValid returns the index of the newest valid snapshot, or 0 if there is none.
func (i *Inspection) newestValid() raftid.Index {
	for _, b := range slices.Backward(i.Snapshots) {
		if b.Err == nil {
			return b.Index
		}
	}
	return 0
}

// knownNext returns the index after the last entry that is known to have been in the log.
func (i *Inspection) knownNext() raftid.Index {
	return max(i.Log.Next, i.State.Commit+1, i.newestValid()+1)
}

// loss compares the kept run with everything that is known of the log.
func (i *Inspection) loss() Loss {
	s := i.plan
	newest, _ := i.validSnapshot(i.newestValid())
	loss := Loss{
		Head: i.headBefore(s.run.FirstOffset),
		Gaps: i.gapsBefore(s.run.FirstOffset),
		Tail: OffsetRange{s.run.NextOffset, max(s.run.NextOffset, i.Log.NextOffset, newest.NextOffset)},
	}
	// A snapshot or a recovery point can name a later segment that is missing and may have had
	// entries.
	hasPoint := func(g seglog.SegmentInfo) bool { return g.First == i.State.RecoveryPoint.Segment }
	lostSegment := newest.Index+1 >= s.run.Next && !slices.ContainsFunc(i.Log.Segments, newest.MatchesSegment) ||
		i.State.RecoveryPoint.Segment >= s.run.Next && !slices.ContainsFunc(i.Log.Segments, hasPoint)
	loss.Truncates = loss.Tail.Len() > 0 || i.knownNext() > s.run.Next || !i.Log.EndsClean || lostSegment ||
		!s.run.AtHeader && s.run.Next == s.run.First
	return loss
}

// mustReplaceEnd reports whether the end of the log needs the intent although no entry is lost
// there: to raise the expiry watermarks, to replace the recovery point, or to drop an unusable
// snapshot.
func (i *Inspection) mustReplaceEnd() bool {
	s, point := i.plan, i.State.RecoveryPoint
	return s.fresh || s.rewinds || !s.trimsHead || s.snap.Index != i.newestValid() ||
		!s.run.AtHeader && s.snap.Index < s.run.First ||
		point.Segment < s.run.First && point.Index >= s.run.First ||
		slices.ContainsFunc(i.Log.Findings, func(f seglog.Finding) bool { return f.Index == 0 || f.Index > s.run.First })
}
