package offlinelog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// This file keeps the key runs of a Raft group that is not open in step with its records. A key
// that outlived its lost record would suppress the resend. Replay adds only the keys from the
// manifest's KeysEnd on, so a repair raises that above the lost records, and lowers it to the end
// of the log.

// KeyRows appends the rows of a keys frame's payload to dst, if the frame belongs to the batch h.
type KeyRows func(dst []keyindex.Row, frame []byte, h batch.Header) []keyindex.Row

// keyPlan is a change of the key runs. The zero value changes nothing.
type keyPlan struct {
	needed bool
	// end is the new KeysEnd, and removed are the offsets whose keys go.
	end     batch.Offset
	removed []OffsetRange
	// replayed are the offsets whose keys are read from the log.
	replayed []OffsetRange
	// forgotten are the offsets of records that are not lost, but whose keys are.
	forgotten []OffsetRange
	// floor, if not 0, is the offset to which an entry raises the key floor.
	floor batch.Offset
	// checksLearned means that the partition may have learned some of the replayed keys. Learned keys come
	// later in the log than their records, so it is then read to its end.
	checksLearned bool
}

// planKeys plans the key runs for a log that keeps the entries of run and is replayed from snap.
// The records at the ascending offsets in lost are gone, and no run has the keys of those in
// missing.
func (i *Inspection) planKeys(run seglog.Run, snap snapshot.Snapshot, lost, missing []OffsetRange) (p keyPlan) {
	found, end := i.Prefix, run.NextOffset
	if !i.hasKeys && found.KeysEnd == 0 {
		return p
	}
	missing = slices.Concat(missing, i.corruptRuns())
	needed := i.keysNeededUpTo(end)
	known := max(found.KeysEnd, snap.NextOffset, needed)
	if found.ManifestLost || found.KeysEnd < needed {
		missing = append(missing, OffsetRange{found.KeysEnd, known})
	}
	p.end = known
	if len(lost) > 0 {
		p.end = max(p.end, lost[len(lost)-1].Next)
	}
	p.end = min(p.end, end)
	p.removed = append(lost, OffsetRange{p.end, math.MaxInt64})
	p.needed = len(lost)+len(missing) > 0 || found.KeysEnd > end

	// A segment may still have records that an earlier repair has given up, but only below the log
	// start or the clean point, and never above the KeysEnd that it left.
	readable := max(i.firstHeaderIn(run), i.framedFrom, i.learnedBelow)
	unflushed := OffsetRange{known, p.end}
	restorable := []OffsetRange{{max(readable, i.neededFrom()), end}}
	if !found.ManifestLost {
		restorable = append(restorable, OffsetRange{max(readable, known), end})
	}
	missing = Subtract(append(missing, unflushed), p.removed)
	p.forgotten = Subtract(missing, restorable)
	p.replayed = Subtract(missing, p.forgotten)
	return p
}

// planKeyFloor raises the key floor where removing rows from the runs is not enough, and adds the keys
// below it to the loss, which must be complete otherwise.
func (i *Inspection) planKeyFloor(cfg raftlog.Config) {
	var floor batch.Offset

	// A replica that replays the log would add the learned keys of lost records again, and drop their
	// resends.
	for _, lost := range i.Loss.skipped() {
		if lost.First < i.learnedBelow {
			floor = min(lost.Next, i.learnedBelow)
		}
	}

	// The copier sees only the floor and the number of keys, and has the keys below the floor learned.
	if n := len(i.Loss.Keys); n > 0 && cfg.LearnsKeys {
		floor = max(floor, i.Loss.Keys[n-1].Next)
	}

	if floor = min(floor, i.plan.run.NextOffset); floor > 0 {
		i.plan.keys.floor = floor
		i.Loss.Keys = Subtract(slices.Concat(i.Loss.Keys, []OffsetRange{{0, floor}}), i.Loss.skipped())
	}
}

// keysNeededUpTo returns the highest KeysNeeded of the valid snapshots that a log can keep if it
// ends at offset end.
func (i *Inspection) keysNeededUpTo(end batch.Offset) (needed batch.Offset) {
	for _, b := range i.Snapshots {
		if b.Err == nil && b.snap.NextOffset <= end {
			needed = max(needed, b.snap.KeysNeeded)
		}
	}
	return needed
}

// planWithoutKeys plans to forget all keys, because the snapshots with their secret are lost.
func (i *Inspection) planWithoutKeys(end batch.Offset, lost []OffsetRange) keyPlan {
	if !i.hasKeys && i.Prefix.KeysEnd == 0 {
		return keyPlan{}
	}
	return keyPlan{needed: true, end: end, removed: []OffsetRange{{0, math.MaxInt64}}, forgotten: Subtract([]OffsetRange{{0, end}}, lost)}
}

// firstHeaderIn returns the first offset of the first segment that starts inside a run, or its end.
func (i *Inspection) firstHeaderIn(run seglog.Run) batch.Offset {
	for _, s := range i.Log.Segments {
		if run.First <= s.First && s.First < run.Next && s.FirstOffset >= 0 {
			return s.FirstOffset
		}
	}
	return run.NextOffset
}

// rekey returns the function that executes a plan, or nil if the runs stay.
func (p keyPlan) rekey(ctx context.Context, cfg raftlog.Config, rows KeyRows) prefix.Rekey {
	if !p.needed {
		return nil
	}
	return func(keys *prefix.Keys, intact []*prefix.Run) ([]prefix.File, batch.Offset, error) {
		runs, err := p.replayKeys(ctx, cfg, keys, rows)
		for i := 0; err == nil && i < len(intact); i++ {
			var kept []prefix.File
			kept, err = withoutKeys(keys, intact[i], p.removed)
			runs = append(runs, kept...)
		}
		slices.SortFunc(runs, func(a, b prefix.File) int { return cmp.Compare(a.First, b.First) })
		return runs, p.end, err
	}
}

// withoutKeys returns run itself if it has none of the removed offsets, and otherwise new runs with
// its other rows.
func withoutKeys(keys *prefix.Keys, run *prefix.Run, removed []OffsetRange) (files []prefix.File, _ error) {
	whole := OffsetRange{run.First, run.Next}
	for _, kept := range Subtract([]OffsetRange{whole}, removed) {
		if kept == whole {
			return []prefix.File{run.File}, nil
		}
		part, err := keyindex.FilterRun(keys, run, kept.First, kept.Next)
		if err != nil {
			return nil, err
		}
		if part != nil {
			files = append(files, part.File)
		}
	}
	return files, nil
}

// runOf returns the run of entries that follows a snapshot.
func (i *Inspection) runOf(snap snapshot.Snapshot) seglog.Run {
	for _, run := range i.Log.Runs {
		if run.First <= snap.Index+1 && snap.Index < run.Next {
			return run
		}
	}
	return emptyRunAfter(snap)
}

// ErrKeysNotInLog means that the log no longer has all the keys of a corrupt key run.
var ErrKeysNotInLog = errors.New("the log no longer has the keys of the corrupt key run")

// PatchKeyRuns writes the corrupt and missing key runs of a Raft group that is not open again from
// its log, atomically, and returns their number. It forgets no key, so any replica may use it.
// floor returns the key floor in the section with snapshot.KeyRunsTag. learned means that the topic
// may have learned keys. guard is as for Patch. After ErrKeysNotInLog the runs are as before.
func PatchKeyRuns(
	ctx context.Context, cfg raftlog.Config, rows KeyRows, floor func([]byte) batch.Offset, learned bool, guard func(func() error) error,
) (int, error) {
	var i Inspection
	newest, err := raftlog.Closed(cfg).NewestSnapshot()
	if err == nil {
		err = i.readPrefix(cfg)
	}
	if _, pending := cfg.State.Pending(cfg.Identity.Group); err != nil || pending || len(i.Prefix.CorruptRuns) == 0 {
		return 0, err
	}

	expired := []OffsetRange{{0, floor(newest.Sections[snapshot.KeyRunsTag])}}
	plan := keyPlan{needed: true, end: i.Prefix.KeysEnd, replayed: Subtract(i.corruptRuns(), expired), checksLearned: learned}
	if len(plan.replayed) > 0 && plan.replayed[0].First < max(i.neededFrom(), newest.LogStart) { // see planKeys
		return 0, ErrKeysNotInLog
	}
	if err := guard(func() error { return i.salvage.RepairKeys(plan.rekey(ctx, cfg, rows)) }); err != nil {
		return 0, vfs.WrapDiskFull(err)
	}
	return len(i.Prefix.CorruptRuns), nil
}

func (i *Inspection) corruptRuns() (ranges []OffsetRange) {
	for _, f := range i.Prefix.CorruptRuns {
		ranges = append(ranges, OffsetRange{f.First, f.Next})
	}
	return ranges
}

// replayedRunRows is the number of rows at which a run of keys from the log is finished.
const replayedRunRows = 1 << 20

// errReplayed ends the reading of the log early.
var errReplayed = errors.New("all keys were read")

// replayKeys writes runs with the keys at the replayed offsets, which ascend, from the keys frames of
// a log that is not open. It fails with ErrKeysNotInLog unless intact entries cover them.
func (p keyPlan) replayKeys(ctx context.Context, cfg raftlog.Config, keys *prefix.Keys, frameRows KeyRows) ([]prefix.File, error) {
	wanted := p.replayed
	if len(wanted) == 0 {
		return nil, nil
	}
	starts, err := raftlog.NewSalvage(cfg).Starts()
	if err != nil {
		return nil, err
	}
	r := keyReplay{keys: keys, frameRows: frameRows, wanted: wanted}
	for _, s := range starts {
		if s.FirstOffset <= wanted[0].First {
			r.next = s.First
		}
	}
	var log seglog.Inspection
	if r.next > 0 {
		known, _ := cfg.State.Group(cfg.Identity.Group)
		log, err = seglog.Inspect(raftlog.Closed(cfg).Segments(), seglog.OpenOptions{
			RecoveryPoint: known.RecoveryPoint, SameBoot: cfg.SameBoot, From: r.next,
			Visit: func(index raftid.Index, e seglog.Entry, h batch.Header) error {
				if ctx.Err() != nil {
					return context.Cause(ctx)
				}
				if index == starts[0].First && e.Kind == seglog.KindBatch && wanted[0].First < h.NextOffset() {
					return ErrKeysNotInLog // see Inspection.framedFrom
				}
				if len(r.wanted) == 0 && !p.checksLearned {
					return errReplayed
				}
				if e.Kind == seglog.KindKeySettings && wanted[0].First < keyindex.LearnedBelow(e.Data) {
					return ErrKeysNotInLog
				}
				return r.visit(index, e, h)
			},
		})
	}
	switch {
	case err == nil && p.checksLearned && len(log.Findings) > 0:
		return nil, fmt.Errorf("%w: the entry with learned keys may be hidden: %w", ErrKeysNotInLog, log.FirstCorruption())
	case errors.Is(err, errReplayed), err == nil && len(r.wanted) == 0:
		return r.written, nil
	case err == nil:
		return nil, fmt.Errorf("%w: offsets %d to %d", ErrKeysNotInLog, r.wanted[0].First, r.wanted[0].Next-1)
	}
	return nil, err
}

// keyReplay is the state of replayKeys. Each run lies within one of the wanted ranges.
type keyReplay struct {
	keys      *prefix.Keys
	frameRows KeyRows
	wanted    []OffsetRange // those that are not complete
	next      raftid.Index
	frame     []byte // the previous entry, if that is a keys frame
	batchRows []keyindex.Row
	rows      []keyindex.Row // of the next run
	written   []prefix.File
}

func (r *keyReplay) visit(index raftid.Index, e seglog.Entry, h batch.Header) error {
	if index != r.next { // the entry follows corruption
		return nil
	}
	r.next, r.batchRows = index+1, r.batchRows[:0]
	if e.Kind == seglog.KindBatch && len(r.frame) > 0 {
		r.batchRows = r.frameRows(r.batchRows, r.frame, h)
	}
	r.frame = r.frame[:0]
	if e.Kind == seglog.KindKeys {
		r.frame = append(r.frame, e.Data...)
	}
	if e.Kind != seglog.KindBatch {
		return nil
	}
	for ; len(r.wanted) > 0; r.wanted = r.wanted[1:] {
		wanted := r.wanted[0]
		for _, row := range r.batchRows {
			if wanted.First <= row.Offset && row.Offset < wanted.Next {
				r.rows = append(r.rows, row)
			}
		}
		complete := h.NextOffset() >= wanted.Next
		if !complete && len(r.rows) < replayedRunRows {
			return nil
		}
		if err := r.finishRun(); err != nil || !complete {
			return err
		}
	}
	return nil
}

func (r *keyReplay) finishRun() error {
	if len(r.rows) == 0 {
		return nil
	}
	run, err := keyindex.WriteRun(r.keys, r.rows[0].Offset, r.rows[len(r.rows)-1].Offset+1, r.rows)
	if err == nil {
		r.rows, r.written = r.rows[:0], append(r.written, run.File)
	}
	return err
}
