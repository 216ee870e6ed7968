package keyindex

import (
	"cmp"
	"fmt"
	"io/fs"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
)

// Flush writes the sealed memtables and the prepended rows as runs.
func (x *Index) Flush() error {
	x.mu.Lock()
	end := x.sealedEnd
	x.mu.Unlock()
	return x.flush(end)
}

// flush returns when the runs have all rows below target, and those that were prepended before.
func (x *Index) flush(target batch.Offset) error {
	x.flushMu.Lock()
	defer x.flushMu.Unlock()

	if err := x.flushMemtables(target); err != nil {
		return err
	}
	return x.flushPrepends()
}

// flushMemtables is flush without the prepended rows. The caller holds flushMu.
func (x *Index) flushMemtables(target batch.Offset) error {
	for {
		x.mu.Lock()
		done, tables, end, floor := x.end >= target, x.unflushed(), x.sealedEnd, x.floor
		closed := x.closed.Load()
		x.mu.Unlock()
		switch {
		case done:
			return nil
		case closed:
			return fs.ErrClosed
		case len(tables) > backlogMemtables:
			tables = tables[:backlogMemtables]
			end = tables[len(tables)-1].end()
		}
		if err := x.writeMemtables(tables, floor, end); err != nil {
			return fmt.Errorf("write idempotency keys below offset %d: %w", end, err)
		}
	}
}

// writeMemtables writes one run for all of tables, so that a disk with slow syncs catches up.
func (x *Index) writeMemtables(tables []*memtable, floor, end batch.Offset) error {
	var parts [][]Row
	for _, m := range tables {
		parts = append(parts, m.rows)
	}
	rows := sortRows(floor, parts...)
	if len(rows) == 0 {
		return x.publish(nil, nil, end)
	}
	l := newLayout(max(floor, parts[0][0].Offset), tables[len(tables)-1].end(), len(rows), x.tagMask)
	w, err := newWriter(x.keys.NewWriter, x.budget, l, false)
	if err != nil {
		return err
	}
	defer w.close()
	if err := w.addAll(rows); err != nil {
		return err
	}
	return x.publish(nil, w, end)
}

// publish replaces old by the run of w, which may be nil, and raises the end of the runs. It
// changes first the manifest and then the index.
func (x *Index) publish(old []*run, w *writer, end batch.Offset) error {
	change := prefix.KeyChange{End: end}
	for _, r := range old {
		change.Remove = append(change.Remove, r.File)
	}
	var added *run
	if w != nil {
		file, err := w.finish()
		if err != nil {
			return err
		}
		if file != nil {
			added, change.Add = &run{Run: file}, []*prefix.Run{file}
			l := w.layout
			added.layout.Store(&l)
			added.cache.loading = w.spill != nil
		}
	}
	err := fs.ErrClosed
	if !x.closed.Load() {
		err = x.keys.Publish(change)
	}
	if err == nil {
		err = x.swap(old, added, w, end)
	}
	switch {
	case added == nil:
	case err != nil:
		added.Release()
	case w.spill != nil:
		return x.loadSpilled(added)
	}
	return err
}

// loadSpilled loads the tags of a merged run, now that those of the replaced runs are freed.
// Meanwhile lookups read them from disk.
func (x *Index) loadSpilled(r *run) error {
	defer x.budget.loaded(&r.cache)
	x.mu.Lock()
	wanted := x.wantTags
	x.mu.Unlock()
	if !wanted || !x.budget.reserve(&r.cache, int64(r.layout.Load().tagBytes())) || !x.startReading([]*run{r}) {
		return nil
	}
	defer x.stopReading([]*run{r})
	f, err := r.open()
	if err != nil {
		return err
	}
	defer f.close()
	t, err := loadTags(f, x.budget)
	if err != nil {
		return err
	}
	defer t.release()
	x.budget.cache(&r.cache, t)
	return nil
}

func (x *Index) swap(old []*run, added *run, w *writer, end batch.Offset) error {
	var evicted []*tags
	defer func() { releaseTags(evicted) }()
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.closed.Load() {
		return fs.ErrClosed
	}
	evicted = x.budget.drop(old, true)
	x.retired = append(x.retired, old...)
	x.runs = slices.DeleteFunc(slices.Clone(x.runs), func(r *run) bool { return slices.Contains(old, r) })
	if added != nil {
		x.runs = append(x.runs, added)
		slices.SortFunc(x.runs, func(a, b *run) int { return cmp.Compare(a.First, b.First) })
		if x.wantTags && w.spill == nil {
			x.budget.cache(&added.cache, w.tags)
		}
	}
	x.end = max(x.end, end)
	x.dropFlushed()
	x.planMerge()
	return nil
}
