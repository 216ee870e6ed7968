package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// This file keeps the key runs of a Raft group that is not open in step with its records. A key that
// outlived its lost record would suppress the resend. Replay adds only the keys from the manifest's
// KeysEnd on, so a repair raises that above the lost records, and lowers it to the end of the log.

// replayedRunRows is the number of rows at which a run of keys from the log is finished.
const replayedRunRows = 1 << 20

// KeyRows appends the rows of a keys frame's payload to dst, if the frame belongs to the batch h.
type KeyRows func(dst []keyindex.Row, frame []byte, h batch.Header) []keyindex.Row

// keyPlan is a change of the key runs. The zero value changes nothing.
type keyPlan struct {
	needed bool
	// end is the new KeysEnd, and removed are the offsets whose keys go.
	end     batch.Offset
	removed []OffsetRange
	// replayed are the offsets whose keys are read from the log, starting at entry replayFrom.
	replayed   []OffsetRange
	replayFrom seglog.Index
	// forgotten are the offsets of records that are not lost, but whose keys are.
	forgotten []OffsetRange
}

// planKeys plans the key runs for a log that keeps the entries of run and is replayed from snap. The
// records at the offsets in lost are gone, and no run has the keys of those in missing.
func (i *Inspection) planKeys(run seglog.Run, snap Snapshot, lost, missing []OffsetRange) (p keyPlan) {
	found, end := i.Prefix, run.NextOffset
	if !i.hasKeys && found.KeysEnd == 0 {
		return p
	}
	lost, missing = Subtract(lost, nil), slices.Clone(missing)
	for _, f := range found.CorruptRuns {
		missing = append(missing, OffsetRange{f.First, f.Next})
	}
	known := max(found.KeysEnd, snap.NextOffset)
	if found.ManifestLost || found.KeysEnd < snap.KeysNeeded {
		missing = append(missing, OffsetRange{found.KeysEnd, snap.NextOffset})
	}
	if p.end = known; len(lost) > 0 {
		p.end = max(p.end, lost[len(lost)-1].Next)
	}
	p.end = min(p.end, end)
	p.removed = append(lost, OffsetRange{p.end, math.MaxInt64})
	p.needed = len(lost)+len(missing) > 0 || found.KeysEnd > end

	// A segment may still have records that an earlier repair has given up, but only below the log start
	// or the clean point, and never above the KeysEnd that it left.
	first, readable := i.firstHeaderIn(run)
	p.forgotten = Subtract(missing, append(slices.Clone(p.removed), OffsetRange{max(readable, i.neededFrom()), end}))
	p.replayed = Subtract(append(missing, OffsetRange{known, p.end}), slices.Concat(p.removed, p.forgotten))
	p.replayFrom = first
	return p
}

// planWithoutKeys plans to forget all keys, because the snapshots with their secret are lost.
func (i *Inspection) planWithoutKeys(end batch.Offset, lost []OffsetRange) keyPlan {
	if !i.hasKeys && i.Prefix.KeysEnd == 0 {
		return keyPlan{}
	}
	return keyPlan{needed: true, end: end, removed: []OffsetRange{{0, math.MaxInt64}}, forgotten: Subtract([]OffsetRange{{0, end}}, lost)}
}

// firstHeaderIn returns the first index and offset of the first segment that starts inside a run, or
// the end of the run.
func (i *Inspection) firstHeaderIn(run seglog.Run) (seglog.Index, batch.Offset) {
	for _, s := range i.Log.Segments {
		if run.First <= s.First && s.First < run.Next && s.FirstOffset >= 0 {
			return s.First, s.FirstOffset
		}
	}
	return run.Next, run.NextOffset
}

// rekey returns the function that executes a plan, or nil if the runs stay.
func (p keyPlan) rekey(cfg Config, rows KeyRows) prefix.Rekey {
	if !p.needed {
		return nil
	}
	return func(keys *prefix.Keys, intact []*prefix.Run) ([]prefix.File, batch.Offset, error) {
		runs, err := p.replay(cfg, keys, rows)
		for i := 0; err == nil && i < len(intact); i++ {
			var kept []prefix.File
			kept, err = withoutKeys(keys, intact[i], p.removed)
			runs = append(runs, kept...)
		}
		slices.SortFunc(runs, func(a, b prefix.File) int { return cmp.Compare(a.First, b.First) })
		return runs, p.end, err
	}
}

// withoutKeys returns run itself if it has none of the removed offsets, and otherwise new runs with its
// other rows.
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

var errReplayed = errors.New("all keys were read")

// replay writes runs with the keys of p.replayed, from the log's keys frames.
func (p keyPlan) replay(cfg Config, keys *prefix.Keys, frameRows KeyRows) ([]prefix.File, error) {
	if len(p.replayed) == 0 {
		return nil, nil
	}
	w := replayWriter{keys: keys, wanted: p.replayed}
	var frame []byte
	var rows []keyindex.Row
	known, _ := cfg.State.Group(cfg.Identity.Group)
	_, err := seglog.Inspect(cfg.segments(), seglog.OpenOptions{
		RecoveryPoint: known.RecoveryPoint, SameBoot: cfg.SameBoot, From: p.replayFrom,
		Visit: func(_ seglog.Index, e seglog.Entry, h batch.Header) error {
			if rows = rows[:0]; e.Kind == seglog.KindBatch && len(frame) > 0 {
				rows = frameRows(rows, frame, h)
			}
			if frame = frame[:0]; e.Kind == seglog.KindKeys {
				frame = append(frame, e.Data...)
			}
			return w.add(rows)
		},
	})
	if err == nil || errors.Is(err, errReplayed) {
		err = w.finishRun()
	}
	return w.written, err
}

// replayWriter writes rows that ascend by offset into runs, each within one of the wanted ranges.
type replayWriter struct {
	keys    *prefix.Keys
	wanted  []OffsetRange
	rows    []keyindex.Row
	written []prefix.File
}

// add returns errReplayed for a row beyond the wanted ranges.
func (w *replayWriter) add(rows []keyindex.Row) error {
	for _, row := range rows {
		if row.Offset >= w.wanted[0].Next || len(w.rows) == replayedRunRows {
			if err := w.finishRun(); err != nil {
				return err
			}
		}
		for row.Offset >= w.wanted[0].Next {
			if w.wanted = w.wanted[1:]; len(w.wanted) == 0 {
				return errReplayed
			}
		}
		if row.Offset >= w.wanted[0].First {
			w.rows = append(w.rows, row)
		}
	}
	return nil
}

func (w *replayWriter) finishRun() error {
	if len(w.rows) == 0 {
		return nil
	}
	run, err := keyindex.WriteRun(w.keys, w.rows[0].Offset, w.rows[len(w.rows)-1].Offset+1, w.rows)
	if err == nil {
		w.rows, w.written = w.rows[:0], append(w.written, run.File)
	}
	return err
}

// RepairKeys makes the key runs of a Raft group that is not open agree with its records. It removes
// the keys at the offsets in lost and beyond the log. It reads those of corrupt runs, and those at the
// offsets in missing, which no run may cover, from the log again. It returns the offsets for which the
// log has none any more. The change is atomic, and nothing is written if none is needed.
//
// Segments, snapshot and manifest must be intact; DiscardCorrupt handles the other cases.
func RepairKeys(cfg Config, rows KeyRows, lost, missing []OffsetRange) (forgotten []OffsetRange, err error) {
	var i Inspection
	i.State, _ = cfg.State.Group(cfg.Identity.Group)
	found, err := findSnapshots(cfg)
	if err == nil {
		err = i.readAll(cfg)
	}
	if err == nil {
		plan := i.planKeys(i.runOf(found.newest), found.newest, lost, missing)
		if forgotten = plan.forgotten; plan.needed {
			err = i.salvage.RepairKeys(plan.rekey(cfg, rows))
		}
	}
	if err != nil {
		return nil, fmt.Errorf("repair the idempotency keys of group %d: %w", cfg.Identity.Group, asFull(err))
	}
	return forgotten, nil
}

// runOf returns the run of entries that follows a snapshot.
func (i *Inspection) runOf(snap Snapshot) seglog.Run {
	for _, run := range i.Log.Runs {
		if run.First <= snap.Index+1 && snap.Index < run.Next {
			return run
		}
	}
	return emptyRunAfter(snap)
}
