package keyindex

import (
	"cmp"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
)

const (
	// backlogMemtables is how many full memtables may wait for a flush before the index is behind.
	backlogMemtables = 8
	// runsMax is the number of runs at which the index is behind, which bounds the memory for their
	// list. It takes failing merges, or more than 30 billion keys within the window.
	runsMax = 4096
)

// Options changes the sizes of an index for tests. A zero field selects the default.
type Options struct {
	MemtableRows int // rows at which a memtable is written: 65,536
	RunRows      int // the most rows that a merge combines: 16 Mi
	TagBits      int // 16
}

// Index holds the keys of one replica.
//
// Flush, Merge, Lookup.Run and the functions that Seal and Close return wait for the disk, and may
// run on any goroutine. All other methods belong to one goroutine, the loop. Between the loop's
// calls, other goroutines may open and use their own Lookup.
type Index struct {
	keys         *prefix.Keys
	budget       *Budget
	memtableRows int
	runRows      int64
	tagMask      uint16

	// Only the loop changes these fields.
	active   *memtable    // nil or not empty
	added    batch.Offset // all rows below it have been added
	lastFull bool         // the previous memtable was full, so the next one starts at full size
	// replacedBelow is the offset below which prepends have replaced the rows of all memtables.
	replacedBelow batch.Offset

	flushMu, mergeMu iolock.Mutex
	closed           atomic.Bool // set under mu

	// sealed has the memtables before active, oldest first. It is replaced under mu.
	sealed atomic.Pointer[[]*memtable]
	// prepends has those that a lookup may need, oldest first. It is replaced under mu.
	prepends atomic.Pointer[[]*prepend]

	mu        sync.Mutex // guards the following fields; never held during I/O
	runs      []*run     // in offset order; the slice is replaced, never changed
	retired   []*run     // no longer in the manifest, and not yet removed
	end       batch.Offset
	sealedEnd batch.Offset // sealed and runs have all rows below it
	floor     batch.Offset // only the loop changes it
	lookups   []*Lookup    // the open ones, oldest first
	wantTags  bool         // lookups are expected, so new runs keep their tags
	mergeDue  bool         // the plan for runs and floor is not empty
	// prepended counts the calls of Prepend, and prependsWritten those whose rows are in runs.
	prepended, prependsWritten int
}

// run is a run of an Index.
type run struct {
	*prefix.Run
	layout  atomic.Pointer[layout] // nil until the header is read
	cache   cacheEntry
	readers int // lookups that use the file; guarded by Index.mu
}

func (r *run) open() (*runFile, error) {
	f, err := openRun(r.Run, r.layout.Load())
	if err == nil {
		r.layout.Store(f.layout)
	}
	return f, err
}

// Open returns the index of the runs in the current manifest. It does not touch the disk. The
// caller must call Close.
func Open(keys *prefix.Keys, budget *Budget, o Options) *Index {
	x := &Index{
		keys:         keys,
		budget:       budget,
		memtableRows: cmp.Or(o.MemtableRows, 1<<16),
		runRows:      int64(cmp.Or(o.RunRows, 16<<20)),
		tagMask:      fullTagMask << (16 - cmp.Or(o.TagBits, 16)),
	}
	invariant.Check(x.memtableRows <= memtableRowsMax, "memtable of %d rows", x.memtableRows)

	held, end := keys.Hold()
	for _, r := range held {
		x.runs = append(x.runs, &run{Run: r})
	}
	x.added = end
	x.end = end
	x.sealedEnd = end

	x.sealed.Store(new([]*memtable))
	x.prepends.Store(new([]*prepend))
	x.planMerge()
	return x
}

// Add copies applied rows, which are in offset order. It skips those that the index has, so the log
// may be replayed from any earlier entry.
func (x *Index) Add(rows []Row) {
	if x.closed.Load() {
		return
	}

	rows = rows[sort.Search(len(rows), func(i int) bool { return rows[i].Offset >= x.added }):]
	for len(rows) > 0 {
		if x.active == nil {
			x.active = &memtable{}
			x.budget.memtables.Add(1)
		}
		m := x.active

		n := min(len(rows), x.memtableRows-len(m.rows))
		if need := len(m.rows) + n; need > cap(m.rows) {
			if x.lastFull {
				// This memtable will probably fill too, so it is not grown in steps.
				need = x.memtableRows
			}
			before := m.bytes()
			m.grow(need)
			x.budget.memtableBytes.Add(m.bytes() - before)
		}

		m.add(rows[:n])
		rows = rows[n:]
		x.added = m.end()
		if len(m.rows) == x.memtableRows {
			x.seal()
		}
	}
}

// seal hands all added rows to the next flush.
func (x *Index) seal() {
	x.mu.Lock()
	defer x.mu.Unlock()

	x.sealedEnd = x.added
	if x.active != nil {
		// Find reads the list without the lock, so it is replaced and not changed.
		sealed := append(slices.Clone(*x.sealed.Load()), x.active)
		x.sealed.Store(&sealed)
		x.lastFull = len(x.active.rows) == x.memtableRows
		x.active = nil
	}
}

// Seal declares that all rows below end have been added. The result makes them and the prepended
// ones durable, and may be called any number of times.
func (x *Index) Seal(end batch.Offset) (prepare func() error) {
	x.added = max(x.added, end)
	x.seal()
	return func() error { return x.flush(end) }
}

// SetFloor raises the key floor, which must be an applied one: the rows below it are deleted.
func (x *Index) SetFloor(floor batch.Offset) {
	if floor <= x.floor {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.floor = floor
	x.planMerge()
}

// FlushDue reports whether Flush has work. It seals the memtable early if the budget is exceeded.
func (x *Index) FlushDue() bool {
	x.mu.Lock()
	due := x.sealedEnd > x.end || x.prependsWritten < x.prepended
	x.mu.Unlock()

	if !due && x.overBudget() {
		x.seal()
		due = true
	}
	return due && !x.closed.Load()
}

func (x *Index) overBudget() bool { return x.active != nil && x.budget.exceededBy(x.active.bytes()) }

// Behind reports that the disk does not keep up, so that further rows would exceed the limits of
// memory. Add still takes them.
func (x *Index) Behind() bool {
	x.mu.Lock()
	defer x.mu.Unlock()

	rows := 0
	for _, m := range x.unflushed() {
		rows += len(m.rows)
	}
	for _, p := range x.unwrittenPrepends() {
		rows += len(p.table.rows)
	}
	return rows >= backlogMemtables*x.memtableRows || rows > 0 && x.overBudget() || len(x.runs) >= runsMax
}

// unflushed returns the sealed memtables that no run has. The caller holds mu.
func (x *Index) unflushed() []*memtable {
	sealed := *x.sealed.Load()
	return sealed[countBelow(sealed, x.end):]
}

func countBelow(tables []*memtable, end batch.Offset) (n int) {
	for n < len(tables) && tables[n].end() <= end {
		n++
	}
	return n
}

// dropFlushed drops the memtables that no lookup needs. The caller holds mu.
func (x *Index) dropFlushed() {
	// A lookup that began before a flush may not have searched the new run, and needs the memtables
	// instead.
	end := x.end
	prependsWritten := x.prependsWritten
	if len(x.lookups) > 0 {
		end = x.lookups[0].end
		prependsWritten = x.lookups[0].prependsWritten
	}
	x.dropSealed(countBelow(*x.sealed.Load(), end))
	x.dropPrepends(prependsWritten)
}

// dropSealed drops the oldest n sealed memtables. The caller holds mu.
func (x *Index) dropSealed(n int) {
	if n == 0 {
		return
	}

	sealed := *x.sealed.Load()
	for _, m := range sealed[:n] {
		x.budget.memtableBytes.Add(-m.bytes())
		x.budget.memtables.Add(-1)
	}

	rest := slices.Clone(sealed[n:])
	x.sealed.Store(&rest)
}

// DropTags frees the tags, and keeps those of new runs out of memory until the next lookup.
func (x *Index) DropTags() {
	x.mu.Lock()
	x.wantTags = false
	evicted := x.budget.drop(x.runs, false)
	x.mu.Unlock()
	releaseTags(evicted)
}

// Close frees the memory, and makes jobs fail with fs.ErrClosed. The result removes the files that
// only the index has kept. It need not be called if the store is closed too.
func (x *Index) Close() (release func()) {
	x.seal()
	x.mu.Lock()
	x.closed.Store(true)
	x.dropSealed(len(*x.sealed.Load()))
	x.dropPrepends(x.prepended)
	evicted := x.budget.drop(x.runs, true)
	x.runs, x.retired, x.mergeDue = nil, append(x.retired, x.runs...), false
	x.mu.Unlock()
	releaseTags(evicted)
	return x.releaseRetired
}

// takeRetired returns a retired run that no lookup reads, or nil.
func (x *Index) takeRetired() *run {
	x.mu.Lock()
	defer x.mu.Unlock()
	i := slices.IndexFunc(x.retired, unread)
	if i < 0 {
		return nil
	}
	r := x.retired[i]
	x.retired = slices.Delete(x.retired, i, i+1)
	return r
}

func unread(r *run) bool { return r.readers == 0 }

func (x *Index) releaseRetired() {
	for r := x.takeRetired(); r != nil; r = x.takeRetired() {
		r.Release()
	}
}
