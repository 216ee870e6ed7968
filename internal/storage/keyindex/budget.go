package keyindex

import (
	"sync"
	"sync/atomic"
)

// Budget limits the memory of a node's indexes. It is safe for concurrent use.
//
// Tags that are cached or being loaded get at most seven eighths of the limit, and memtables the
// rest. Beyond the limit, a merge takes up to 12 MiB for the tags of its run, and a lookup holds
// those of the run that it is searching, even if they are evicted.
type Budget struct {
	limit         atomic.Int64
	tagBytes      atomic.Int64 // cached or not
	cachedBytes   atomic.Int64 // changed under mu
	memtableBytes atomic.Int64
	memtables     atomic.Int64

	newKeys, newKeysRead atomic.Int64

	mu            sync.Mutex // guards the following fields and each cacheEntry
	cached        []*cacheEntry
	clock         uint64 // counts lookups
	reservedBytes int64  // the sum of cacheEntry.reserved
}

// cacheEntry is the Budget's state for one run.
type cacheEntry struct {
	tags     *tags // nil unless cached
	slot     int   // index in Budget.cached
	lastUse  uint64
	reserved int64 // bytes for the tags that are being loaded
	retired  bool  // the run has left its index, so its tags are never cached again
	loading  bool  // a merge is about to cache the tags, so lookups do not load them

	// A run without room counts the keys that it has looked up on disk since a time.
	diskKeys  int
	diskSince uint64
}

// Stats describes the indexes of a node.
type Stats struct {
	// Bytes is the memory of memtables and tags.
	Bytes int64
	// NewKeys counts the keys that were looked up and are in no run, and NewKeysRead those of them
	// that needed a read of a run.
	NewKeys, NewKeysRead int64
}

// NewBudget returns a budget of limit bytes.
func NewBudget(limit int64) *Budget {
	b := &Budget{}
	b.limit.Store(limit)
	return b
}

// Stats returns the current figures.
func (b *Budget) Stats() Stats {
	return Stats{Bytes: b.tagBytes.Load() + b.memtableBytes.Load(), NewKeys: b.newKeys.Load(), NewKeysRead: b.newKeysRead.Load()}
}

// exceededBy reports whether the memtables are over their part of the limit, and one of this size
// has more than an equal allowance of that part.
func (b *Budget) exceededBy(memtableBytes int64) bool {
	part := b.limit.Load() - b.cachedBytes.Load()
	return b.memtableBytes.Load() > part && memtableBytes*b.memtables.Load() > part
}

// fits reports whether there is room for further tags. The caller holds mu.
func (b *Budget) fits(bytes int64) bool {
	limit := b.limit.Load()
	return b.cachedBytes.Load()+b.reservedBytes+bytes <= limit-limit/8
}

// setReserved replaces the reservation of e. The caller holds mu.
func (b *Budget) setReserved(e *cacheEntry, bytes int64) {
	b.reservedBytes += bytes - e.reserved
	e.reserved = bytes
}

// reserve reserves room for a run's tags until cache or loaded, unless that needs an eviction.
func (b *Budget) reserve(e *cacheEntry, bytes int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.fits(bytes) {
		return false
	}
	b.setReserved(e, bytes)
	return true
}

// use appends a reference to the tags of each run, or nil if they are not cached.
func (b *Budget) use(dst []*tags, runs []*run) []*tags {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.clock++
	for _, r := range runs {
		r.cache.lastUse = b.clock
		if r.cache.tags != nil {
			r.cache.tags.references.Add(1)
		}
		dst = append(dst, r.cache.tags)
	}
	return dst
}

// touch marks runs as used by a lookup, which keeps it from evicting one of them for another.
func (b *Budget) touch(runs []*run) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.clock++
	for _, r := range runs {
		r.cache.lastUse = b.clock
	}
}

// hold returns a reference to the tags of a run, or nil if they are not cached.
func (b *Budget) hold(e *cacheEntry) *tags {
	b.mu.Lock()
	defer b.mu.Unlock()
	if e.tags != nil {
		e.tags.references.Add(1)
	}
	return e.tags
}

// tagBytesPerDiskKey is about how many bytes of tags can be loaded for the cost of looking up one
// key on disk.
const tagBytesPerDiskKey = 1 << 10

// admit reports whether a lookup of keys should load tags of this size. If so, their room is
// reserved until cache or loaded.
//
// Without room, the run uses the disk until that has cost as much as loading. It may then evict
// tags that were not used meanwhile, or are much larger and so save fewer reads per byte. Busy runs
// that do not all fit therefore do not evict each other in turn.
func (b *Budget) admit(e *cacheEntry, bytes int64, keys int) bool {
	var evicted []*tags
	defer func() { releaseTags(evicted) }()
	b.mu.Lock()
	defer b.mu.Unlock()
	if e.retired || e.loading {
		return false
	}
	if b.fits(bytes) {
		b.setReserved(e, bytes)
		return true
	}
	if e.diskKeys == 0 {
		e.diskSince = b.clock
	}
	e.diskKeys += keys
	if int64(e.diskKeys) < 64+bytes/tagBytesPerDiskKey {
		return false
	}
	e.diskKeys = 0
	var idle, larger []*cacheEntry
	var evictable int64
	for _, other := range b.cached {
		switch {
		case other.lastUse < e.diskSince:
			idle = append(idle, other)
		case other.tags.bytes >= 3*bytes:
			larger = append(larger, other)
		default:
			continue
		}
		evictable += other.tags.bytes
	}
	if !b.fits(bytes - evictable) {
		return false
	}
	for victims := append(idle, larger...); !b.fits(bytes); victims = victims[1:] {
		evicted = append(evicted, b.evict(victims[0]))
	}
	b.setReserved(e, bytes)
	return true
}

// cache keeps a reference to a run's tags if there is room.
func (b *Budget) cache(e *cacheEntry, t *tags) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.setReserved(e, 0)
	if e.retired || e.tags != nil || !b.fits(t.bytes) {
		return
	}
	t.references.Add(1)
	e.tags, e.slot, e.lastUse, e.diskKeys = t, len(b.cached), b.clock, 0
	b.cached = append(b.cached, e)
	b.cachedBytes.Add(t.bytes)
}

// loaded ends the reservation for a run's tags, and lets lookups load those of a merged run.
func (b *Budget) loaded(e *cacheEntry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	e.loading = false
	b.setReserved(e, 0)
}

// drop evicts the tags of runs, for good if retire is set. The caller must release the result, and
// should hold no lock then: unmapping takes milliseconds.
func (b *Budget) drop(runs []*run, retire bool) (evicted []*tags) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, r := range runs {
		r.cache.retired = r.cache.retired || retire
		if r.cache.tags != nil {
			evicted = append(evicted, b.evict(&r.cache))
		}
	}
	return evicted
}

// evict returns the cache's reference to the tags of e. The caller holds mu.
func (b *Budget) evict(e *cacheEntry) *tags {
	last := len(b.cached) - 1
	b.cached[e.slot] = b.cached[last]
	b.cached[e.slot].slot = e.slot
	b.cached[last] = nil
	b.cached = b.cached[:last]
	t := e.tags
	e.tags = nil
	b.cachedBytes.Add(-t.bytes)
	return t
}
