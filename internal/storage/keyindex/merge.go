package keyindex

import (
	"errors"
	"fmt"
	"io/fs"
	"math/bits"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
)

// MergeDue reports whether Merge has work.
func (x *Index) MergeDue() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return !x.closed.Load() && x.prependsWritten == x.prepended && (x.mergeDue || slices.ContainsFunc(x.retired, unread))
}

// Merge does one merge or drops the expired runs, and then removes the replaced files. It calls pause,
// which may be nil, about every 2 MiB. pause may sleep, and its error ends the merge.
func (x *Index) Merge(pause func() error) error {
	x.mergeMu.Lock()
	defer x.mergeMu.Unlock()
	step := func() error {
		switch {
		case x.closed.Load():
			return fs.ErrClosed
		case x.Prepending():
			return errPrependWaits
		case pause != nil:
			return pause()
		}
		return nil
	}
	// Replaced files go first, because the merge may need their space.
	x.removeRetired()
	x.mu.Lock()
	group, floor := x.plan(x.runs, x.floor), x.floor
	x.mu.Unlock()
	if err := x.merge(group, floor, step); err != nil && !errors.Is(err, errPrependWaits) {
		return fmt.Errorf("merge key runs: %w", err)
	}
	return nil
}

func (x *Index) removeRetired() {
	for r := x.takeRetired(); r != nil; r = x.takeRetired() {
		r.Release()
	}
}

func (x *Index) merge(group []*run, floor batch.Offset, pause func() error) (err error) {
	switch {
	case len(group) == 0:
		return nil
	case group[len(group)-1].Next <= floor:
		err = x.publish(group, nil, 0)
	default:
		err = x.rewrite(group, floor, x.keys.NewMergeWriter, func() error {
			if err := pause(); err != nil {
				return err
			}
			return x.mergeNewer(group, pause)
		})
	}
	if err != nil {
		if x.closed.Load() {
			return fs.ErrClosed // the files may have been removed
		}
		return err
	}
	x.removeRetired()
	return nil
}

// rewrite replaces a group of runs by one with their rows at or above floor.
func (x *Index) rewrite(group []*run, floor batch.Offset, create func() *prefix.RunWriter, pause func() error) error {
	if !x.startReading(group) {
		return fs.ErrClosed
	}
	defer x.stopReading(group)
	var files []*runFile
	for _, r := range group {
		f, err := r.open()
		if err != nil {
			return err
		}
		defer f.close()
		files = append(files, f)
	}
	rows := countRows(group)
	l := newLayout(max(floor, group[0].First), group[len(group)-1].Next, int(rows), x.tagMask)
	w, err := newWriter(create, x.budget, l, rows > x.runRows/3)
	if err != nil {
		return err
	}
	defer w.close()
	if err := copyRows(w, files, x.memtableRows, pause); err != nil {
		return err
	}
	return x.publish(group, w, 0)
}

// mergeNewer interrupts the merge of a group for a much smaller one behind it. A large merge takes
// seconds, in which new runs would otherwise pile up and slow down every lookup.
func (x *Index) mergeNewer(group []*run, pause func() error) error {
	x.mu.Lock()
	newer, floor := x.runs[slices.Index(x.runs, group[len(group)-1])+1:], x.floor
	x.mu.Unlock()
	if small := cheapestGroup(newer, x.runRows); countRows(small) <= countRows(group)/3 {
		return x.merge(small, floor, pause)
	}
	return nil
}

// copyRows adds the rows of files, which are in offset order, that lie in the offset range of w. Of
// equal fingerprints it keeps the newest. It calls pause after every pauseRows rows.
func copyRows(w *writer, files []*runFile, pauseRows int, pause func() error) error {
	var cursors []*cursor // newest first
	var heads []uint64    // the high half of each cursor's fingerprint
	for _, f := range slices.Backward(files) {
		c, err := newCursor(f)
		if err != nil {
			return err
		}
		cursors, heads = append(cursors, c), append(heads, c.row().fingerprint().high())
	}
	var previous Fingerprint
	for untilPause := pauseRows; len(cursors) > 0; untilPause-- {
		if untilPause == 0 {
			if err := pause(); err != nil {
				return err
			}
			untilPause = pauseRows
		}
		i := lowest(cursors, heads)
		c := cursors[i]
		row := c.row()
		if offset := row.offset(); offset >= w.layout.first && offset < w.layout.next && (*row.fingerprint() != previous || w.rows == 0) {
			previous = *row.fingerprint()
			if err := w.add(row); err != nil {
				return err
			}
		}
		if err := c.advance(); err != nil {
			return err
		}
		if c.done() {
			cursors, heads = slices.Delete(cursors, i, i+1), slices.Delete(heads, i, i+1)
		} else {
			heads[i] = c.row().fingerprint().high()
		}
	}
	return nil
}

// lowest returns the first cursor with the lowest fingerprint.
func lowest(cursors []*cursor, heads []uint64) int {
	// The winner is random, so this loop is written to compile without unpredictable branches.
	best, low := 0, heads[0]
	for i := 1; i < len(heads); i++ {
		head := heads[i]
		if head == low {
			return lowestExactly(cursors)
		}
		_, less := bits.Sub64(head, low, 0)
		best += (i - best) & -int(less)
		low = min(low, head)
	}
	return best
}

func lowestExactly(cursors []*cursor) (best int) {
	for i, c := range cursors {
		if c.row().fingerprint().compare(cursors[best].row().fingerprint()) < 0 {
			best = i
		}
	}
	return best
}

// A merge combines between mergeRunsMin and mergeRunsMax runs, unless their rows exceed the limit.
const mergeRunsMin, mergeRunsMax = 4, 8

// planMerge notes whether runs and floor call for a merge. The caller holds mu.
func (x *Index) planMerge() { x.mergeDue = len(x.plan(x.runs, x.floor)) > 0 }

// plan returns the neighbors to replace next, or nil. Expired runs come first, since they cost
// nothing.
func (x *Index) plan(runs []*run, floor batch.Offset) []*run {
	if n := countExpired(runs, floor); n > 0 {
		return runs[:n]
	}
	if group := cheapestGroup(runs, x.runRows); group != nil {
		return group
	}
	// Rewriting the oldest run whenever half of it has expired writes its rows about once more.
	if len(runs) > 0 && runs[0].Records >= int64(x.memtableRows) && floor-runs[0].First >= runs[0].Next-floor {
		return runs[:1]
	}
	return nil
}

func countExpired(runs []*run, floor batch.Offset) (n int) {
	for n < len(runs) && runs[n].Next <= floor {
		n++
	}
	return n
}

// level is the same for runs of similar size. Powers of four are in the middle of their levels.
func level(r *run) int { return bits.Len64(uint64(r.Records)) / 2 }

// cheapestGroup returns the neighbors with the fewest rows that should merge, or nil.
//
// A run with more than half the limit of rows is full, and never merges. Between full runs, a group
// reaches from the oldest run to the last one of the highest level, and the rest is divided
// likewise. So small runs between larger ones merge too, and each level has at most three runs when
// none is due.
func cheapestGroup(runs []*run, limit int64) (cheapest []*run) {
	full := func(r *run) bool { return r.Records > limit/2 }
	for len(runs) > 0 {
		if full(runs[0]) {
			runs = runs[1:]
			continue
		}
		last := 0
		for i := 1; i < len(runs) && !full(runs[i]); i++ {
			if level(runs[i]) >= level(runs[last]) {
				last = i
			}
		}
		group := runs[:min(last+1, mergeRunsMax)]
		runs = runs[last+1:]
		if len(group) < mergeRunsMin {
			continue
		}
		for countRows(group) > limit {
			group = group[:len(group)-1]
		}
		if cheapest == nil || countRows(group) < countRows(cheapest) {
			cheapest = group
		}
	}
	return slices.Clip(cheapest)
}

func countRows(runs []*run) (rows int64) {
	for _, r := range runs {
		rows += r.Records
	}
	return rows
}
