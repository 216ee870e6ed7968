package keyindex

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// This file lowers the key floor, which a partition does when it learns keys from its older records.
//
// Runs and memtables may still have rows below the old floor, from an earlier dedup.by or because no
// merge has dropped them. Those must not count again. So a prepend replaces all rows below an offset:
// lookups ignore them at once, and the next flush removes them and writes the new rows as a run. A
// replay of the log may repeat a prepend, because the later ones follow it again.

// LearnedFlag is set at byte LearnedFlagAt of a key settings entry that has rows for Prepend. Such
// an entry ends with the argument next as an i64. Package keyrules defines the rest.
const (
	LearnedFlag   = 0x10
	LearnedFlagAt = 48
)

// LearnedBelow returns the offset below which the payload of a key settings entry replaces all rows,
// or 0 if it has no rows.
func LearnedBelow(payload []byte) batch.Offset {
	if len(payload) <= LearnedFlagAt || payload[LearnedFlagAt]&LearnedFlag == 0 {
		return 0
	}

	const floorAt = 8
	if next := be.Uint64(payload[len(payload)-8:]); next > be.Uint64(payload[floorAt:]) {
		return batch.Offset(next)
	}
	return 0
}

// prepend holds the rows of one call of Prepend, until every open Lookup began after their flush.
type prepend struct {
	number      int // counts from 1
	first, next batch.Offset
	table       *memtable
}

// errPrependWaits ends a merge, which may take minutes and would hold up the snapshots.
var errPrependWaits = errors.New("rows wait to be prepended")

// Prepend lowers the key floor to first, and replaces all rows below next by a copy of rows. Those
// are in offset order, from first on. All rows below next must have been added.
func (x *Index) Prepend(first, next batch.Offset, rows []Row) {
	if x.closed.Load() {
		return
	}

	table := &memtable{}
	table.grow(len(rows))
	table.add(rows)
	x.budget.memtables.Add(1)
	x.budget.memtableBytes.Add(table.bytes())

	// A flush that came later could write replaced rows, so they are all flushed first.
	if next > x.replacedBelow {
		x.replacedBelow = next
		x.Seal(next)
	}

	x.mu.Lock()
	defer x.mu.Unlock()
	x.prepended++
	list := append(slices.Clone(*x.prepends.Load()), &prepend{number: x.prepended, first: first, next: next, table: table})
	x.prepends.Store(&list)
	x.floor = first
	x.planMerge()
}

// Prepending reports whether the rows of a Prepend wait for a flush.
func (x *Index) Prepending() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.prependsWritten < x.prepended
}

// findPrepended returns the newer of row, which may be nil, and the prepended row of fp. It leaves
// out the rows that a prepend has replaced.
func (x *Index) findPrepended(fp *Fingerprint, row *Row) *Row {
	var newest *Row
	var replacedBelow batch.Offset
	consider := func(r *Row) {
		if r != nil && r.Offset >= replacedBelow && (newest == nil || r.Offset > newest.Offset) {
			newest = r
		}
	}

	for _, p := range slices.Backward(*x.prepends.Load()) {
		consider(p.table.find(fp))
		replacedBelow = max(replacedBelow, p.next)
	}
	consider(row)
	return newest
}

// dropPrepends drops the prepends up to a number. The caller holds mu.
func (x *Index) dropPrepends(number int) {
	list := *x.prepends.Load()
	n := 0
	for ; n < len(list) && list[n].number <= number; n++ {
		x.budget.memtableBytes.Add(-list[n].table.bytes())
		x.budget.memtables.Add(-1)
	}

	if n > 0 {
		rest := slices.Clone(list[n:])
		x.prepends.Store(&rest)
	}
}

// unwrittenPrepends returns those that no run has, oldest first. The caller holds mu.
func (x *Index) unwrittenPrepends() []*prepend {
	list := *x.prepends.Load()
	return list[max(len(list)-(x.prepended-x.prependsWritten), 0):]
}

// flushPrepends writes the prepends that it finds. The caller holds flushMu.
func (x *Index) flushPrepends() error {
	x.mu.Lock()
	list := x.unwrittenPrepends()
	x.mu.Unlock()
	if x.closed.Load() && x.Prepending() {
		return fs.ErrClosed
	}

	for _, p := range list {
		if err := x.flushMemtables(p.next); err != nil {
			return err
		}
		if err := x.writePrepend(p); err != nil {
			return fmt.Errorf("write idempotency keys below offset %d: %w", p.next, err)
		}
	}
	return nil
}

// writePrepend takes several steps. After a crash between them, the log supplies the prepend again.
func (x *Index) writePrepend(p *prepend) error {
	// A merge that began under the old key floor would drop the new rows.
	x.mergeMu.Lock()
	defer x.mergeMu.Unlock()

	if err := x.dropRunsBelow(p.next); err != nil {
		return err
	}

	if rows := sortRows(p.first, p.table.rows); len(rows) > 0 {
		w, err := newWriter(x.keys.NewWriter, x.budget, newLayout(p.first, p.next, len(rows), x.tagMask), false)
		if err != nil {
			return err
		}
		defer w.close()
		if err := w.addAll(rows); err != nil {
			return err
		}
		if err := x.publish(nil, w, 0); err != nil {
			return err
		}
	}

	x.mu.Lock()
	defer x.mu.Unlock()
	x.prependsWritten = p.number
	x.dropFlushed()
	return nil
}

// dropRunsBelow removes all rows below an offset from the runs. The caller holds mergeMu.
func (x *Index) dropRunsBelow(next batch.Offset) error {
	x.mu.Lock()
	runs := x.runs
	x.mu.Unlock()

	n := countExpired(runs, next)
	if n > 0 {
		if err := x.publish(runs[:n], nil, 0); err != nil {
			return err
		}
	}
	if n == len(runs) || runs[n].First >= next {
		return nil
	}
	return x.rewrite(runs[n:n+1], next, x.keys.NewWriter, func() error { return nil })
}
