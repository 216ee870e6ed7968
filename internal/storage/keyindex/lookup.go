package keyindex

import (
	"cmp"
	"fmt"
	"io/fs"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// inMemoryKeysMax limits the time that TryInMemory takes from the loop to about 0.1 ms.
const inMemoryKeysMax = 256

// Lookup finds the rows of one list of fingerprints. TryInMemory or Run searches the runs, and Find
// adds the memtables. The result stays exact until Close, whatever is added, flushed or merged
// meanwhile.
type Lookup struct {
	index *Index
	end   batch.Offset // of the runs when the lookup was opened
	found []hit        // by key; nil if no run has any
	// prependsWritten is that of the index when the lookup was opened.
	prependsWritten int
}

type hit struct {
	offset   batch.Offset
	checksum uint32
	ok       bool
}

// NewLookup opens a lookup, which the caller must close.
func (x *Index) NewLookup() *Lookup {
	x.mu.Lock()
	defer x.mu.Unlock()

	// While the lookup is listed, the memtables above its end stay, even after their flush.
	l := &Lookup{index: x, end: x.end, prependsWritten: x.prependsWritten}
	x.lookups = append(x.lookups, l)
	x.wantTags = true
	return l
}

// Close ends the lookup. It may be called again, and while Run runs.
func (l *Lookup) Close() {
	x := l.index
	x.mu.Lock()
	defer x.mu.Unlock()

	if i := slices.Index(x.lookups, l); i >= 0 {
		x.lookups = slices.Delete(x.lookups, i, i+1)
		x.dropFlushed()
	}
}

// Find returns the newest row of fp at or above the key floor. fp is element i of the fingerprints
// for which TryInMemory or Run has succeeded. Before that, Find searches only the memtables.
func (l *Lookup) Find(i int, fp Fingerprint) (Row, bool) {
	x := l.index

	// The newest row counts, so the search goes from the active memtable back to the runs.
	var row *Row
	if x.active != nil {
		row = x.active.find(&fp)
	}
	sealed := *x.sealed.Load()
	for n := len(sealed) - 1; row == nil && n >= 0; n-- {
		row = sealed[n].find(&fp)
	}
	if row == nil || row.Offset < x.replacedBelow {
		row = nil
		if l.has(int32(i)) {
			row = &Row{Fingerprint: fp, Offset: l.found[i].offset, Checksum: l.found[i].checksum}
		}
		if x.replacedBelow > 0 {
			row = x.findPrepended(&fp, row)
		}
	}

	// An expired row stays until a merge drops it.
	if row == nil || row.Offset < x.floor {
		return Row{}, false
	}
	return *row, true
}

func (l *Lookup) has(key int32) bool { return l.found != nil && l.found[key].ok }

// TryInMemory reports whether the tags in memory show that no run has any of fps. Otherwise, and
// for many fingerprints, the caller must use Run.
func (l *Lookup) TryInMemory(fps []Fingerprint) bool {
	x := l.index
	var space [32]*tags // saves an allocation for up to this many runs

	x.mu.Lock()
	runs := x.runs[countExpired(x.runs, x.floor):]
	if x.closed.Load() || len(runs) > 0 && len(fps) > inMemoryKeysMax {
		x.mu.Unlock()
		return false
	}
	all := x.budget.use(space[:0], runs)
	x.mu.Unlock()
	defer releaseTags(all)

	// Tags that are not in memory need the disk. So does a match, which only the row can confirm.
	if slices.Contains(all, nil) {
		return false
	}
	for i, t := range all {
		if len(t.match(nil, runs[i].layout.Load(), fps)) > 0 {
			return false
		}
	}

	x.budget.newKeys.Add(int64(len(fps)))
	return true
}

// Run searches the runs for fps, which it does not retain. After an error Find must not be called.
func (l *Lookup) Run(fps []Fingerprint) error {
	x := l.index

	// A merge may replace the runs meanwhile, but their files stay while they have readers.
	x.mu.Lock()
	runs := x.runs[countExpired(x.runs, x.floor):]
	for _, r := range runs {
		r.readers++
	}
	x.budget.touch(runs)
	x.mu.Unlock()
	defer x.stopReading(runs)

	// The newest run comes first, and a key keeps the first row that is found.
	l.found = nil
	s := search{Lookup: l, fps: fps}
	var err error
	for i := len(runs) - 1; i >= 0 && err == nil; i-- {
		err = s.searchRun(runs[i])
	}

	switch {
	case x.closed.Load():
		return fs.ErrClosed
	case err != nil:
		return fmt.Errorf("look up idempotency keys: %w", err)
	}
	s.count()
	return nil
}

// startReading keeps the files of listed runs until stopReading. It fails if the index is closed.
func (x *Index) startReading(runs []*run) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.closed.Load() {
		return false
	}
	for _, r := range runs {
		r.readers++
	}
	return true
}

func (x *Index) stopReading(runs []*run) {
	x.mu.Lock()
	for _, r := range runs {
		r.readers--
	}
	closed := x.closed.Load()
	x.mu.Unlock()

	if closed {
		x.releaseRetired() // no merge will
	}
}

// search is the state of Lookup.Run.
type search struct {
	*Lookup
	fps        []Fingerprint
	candidates []candidate
	rows       window
	order      []int32 // the keys by fingerprint; set once tags are read from disk
	missed     []int32 // the keys for which a row with another fingerprint was read
	hits       int
}

// searchRun looks for the keys that no newer run has.
func (s *search) searchRun(r *run) (err error) {
	// Most keys are new and match no tag, so the file is usually not opened. The tags are released
	// before any read: a lookup that waits for the disk must not keep evicted ones in memory.
	t := s.index.budget.hold(&r.cache)
	if t != nil {
		s.candidates = t.match(s.candidates[:0], r.layout.Load(), s.fps)
		t.release()
		if len(s.candidates) == 0 {
			return nil
		}
	}

	f, err := r.open()
	if err != nil {
		return err
	}
	defer f.close()

	if t == nil {
		if err := s.matchUncached(r, f); err != nil {
			return err
		}
	}
	return s.confirm(f)
}

// matchUncached finds the candidates in a run whose tags are not in memory.
func (s *search) matchUncached(r *run, f *runFile) (err error) {
	// If the budget admits them, all tags are loaded and stay for later lookups.
	if budget := s.index.budget; budget.admit(&r.cache, int64(f.tagBytes()), len(s.fps)) {
		defer budget.loaded(&r.cache)
		t, err := loadTags(f, budget)
		if err != nil {
			return err
		}
		defer t.release()

		budget.cache(&r.cache, t)
		s.candidates = t.match(s.candidates[:0], f.layout, s.fps)
		return nil
	}

	// Otherwise only the keys' buckets are read. In sorted order, neighbors share their blocks.
	if s.order == nil {
		s.order = make([]int32, len(s.fps))
		for i := range s.order {
			s.order[i] = int32(i)
		}
		slices.SortFunc(s.order, func(a, b int32) int { return s.fps[a].compare(&s.fps[b]) })
	}
	s.candidates, err = matchOnDisk(s.candidates[:0], f, s.fps, s.order)
	return err
}

// confirm reads the rows of the candidates.
func (s *search) confirm(f *runFile) error {
	// In the order of the file, each block is read once.
	slices.SortFunc(s.candidates, func(a, b candidate) int { return cmp.Compare(a.row, b.row) })
	s.rows = window{file: f, data: s.rows.data[:0]}

	for _, c := range s.candidates {
		if s.has(c.key) {
			continue
		}

		// A tag is only a part of the fingerprint, so it can match by chance.
		row, err := s.rows.row(int(c.row))
		if err != nil {
			return err
		}
		if *row.fingerprint() != s.fps[c.key] {
			s.missed = append(s.missed, c.key)
			continue
		}

		if s.found == nil {
			s.found = make([]hit, len(s.fps))
		}
		r := row.decode()
		s.found[c.key] = hit{offset: r.Offset, checksum: r.Checksum, ok: true}
		s.hits++
	}
	return nil
}

// count adds the new keys to the statistics, and those of them that cost a read.
func (s *search) count() {
	fresh := len(s.fps) - s.hits

	// If tags were matched on disk, every key cost a read. Otherwise only the chance matches did.
	read := fresh
	if s.order == nil {
		slices.Sort(s.missed)
		read = len(slices.DeleteFunc(slices.Compact(s.missed), s.has))
	}

	s.index.budget.newKeys.Add(int64(fresh))
	s.index.budget.newKeysRead.Add(int64(read))
}
