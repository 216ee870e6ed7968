package seglog

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// modelDriver uses a log at random in every way that its contract allows, and tracks the expected
// content as a slice of entries.
type modelDriver struct {
	t   testing.TB
	m   *entryGen
	cfg Config
	log *Log // nil while closed
	// Limits for one append: the number of entries and the bytes per entry.
	most, size int
	direct     *Direct
	expected
}

// expected is what must be true of the disk at one moment, even during an operation.
type expected struct {
	entries  []Entry      // all that may exist, from entry 2, including removed ones
	synced   raftid.Index // all entries up to this one must exist
	first    raftid.Index // the first index is between first and maxFirst
	maxFirst raftid.Index
	firsts   []raftid.Index // first indexes of the existing segments
	point    RecoveryPoint  // the stored recovery point
	// cut is the start index of an unfinished TruncateSuffix or DiscardCorrupt that must be
	// repeated, or 0.
	cut     raftid.Index
	discard bool
}

func (k *expected) last() raftid.Index { return raftid.Index(len(k.entries)) + 1 }

// operation is one use of the log. It can be retried after a retriable error.
type operation struct {
	name string
	do   func() error
}

func newModelDriver(t testing.TB, seed uint64, cfg Config) *modelDriver {
	u := &modelDriver{t: t, m: newEntryGen(seed), cfg: cfg, most: 9, size: 400, direct: newTestDirect(1)}
	if cfg.SegmentEntries > 100 {
		u.most, u.size = 250, 20
	}
	u.log = create(t, cfg)
	u.point, u.synced, u.first, u.maxFirst, u.firsts = u.log.End(), 1, 2, 2, []raftid.Index{2}
	return u
}

// next chooses an operation.
func (u *modelDriver) next() operation {
	switch n := u.m.rng.IntN(30); {
	case n < 9:
		return u.append()
	case n < 14:
		return u.sync()
	case n < 17:
		return operation{"roll", func() error {
			err := u.log.Roll()
			if err == nil {
				u.synced = u.last()
			}
			return err
		}}
	case n < 20:
		return u.drop(u.firsts[u.m.rng.IntN(len(u.firsts))])
	case n < 23:
		return u.truncate(u.randomIndex(0))
	case n < 25:
		return u.discardEnd(u.randomIndex(1))
	case n < 27:
		return u.reopen()
	default:
		return operation{"check", u.check}
	}
}

// finish updates the model after a successful operation.
func (u *modelDriver) finish() {
	if u.log == nil {
		return
	}
	u.firsts = u.firsts[:0:0]
	for _, s := range u.log.Segments() {
		u.firsts = append(u.firsts, s.First)
	}
	u.synced = max(u.synced, u.firsts[len(u.firsts)-1]-1) // a sealed segment is durable
	u.first, u.maxFirst = u.firsts[0], u.firsts[0]
}

func (u *modelDriver) append() operation {
	some := u.m.randomEntries(u.m.rng.IntN(u.most), 1+u.m.rng.IntN(u.size))
	// a prefix may be written even on failure
	u.entries = append(u.entries[:len(u.entries):len(u.entries)], some...)
	return operation{fmt.Sprintf("append %d entries", len(some)), func() error {
		// Direct writes and others take turns.
		if u.log.AllowDirect(u.direct); len(some)%3 == 0 {
			u.log.UsePageCache()
		}
		return u.log.Append(u.entries[u.log.LastIndex()-1:])
	}}
}

func (u *modelDriver) sync() operation {
	keep := u.m.rng.IntN(3) == 0 // recovery points are stored lazily
	return operation{"sync", func() error {
		if err := u.log.Sync(); err != nil {
			return err
		}
		if u.synced = u.last(); keep {
			u.point = u.log.End()
		}
		return nil
	}}
}

func (u *modelDriver) drop(first raftid.Index) operation {
	return operation{fmt.Sprintf("drop before %d", first), func() error {
		u.maxFirst = max(u.maxFirst, first)
		u.firsts = slices.DeleteFunc(slices.Clone(u.firsts), func(i raftid.Index) bool { return i < first })
		return u.log.DropBefore(first)
	}}
}

// cutFrom records that the entries from i on are about to be removed. Segments that start before
// limit remain.
func (u *modelDriver) cutFrom(i, limit raftid.Index) {
	u.cut = i
	u.synced = min(u.synced, i-1)
	if u.point.Index >= i || u.point.Segment >= limit {
		u.point = RecoveryPoint{}
	}
	u.firsts = slices.DeleteFunc(slices.Clone(u.firsts), func(first raftid.Index) bool { return first >= limit })
}

// wasCut records that the removal is complete.
func (u *modelDriver) wasCut() {
	if u.cut <= u.last() {
		u.entries = u.entries[: u.cut-2 : u.cut-2]
	}
	u.synced, u.cut, u.discard = u.last(), 0, false
	u.m.resumeAfter(u.entries)
}

// randomIndex returns an index from least entries after the first one to just beyond the end, often
// at a segment start.
func (u *modelDriver) randomIndex(least raftid.Index) raftid.Index {
	i := u.first + least + raftid.Index(u.m.rng.IntN(int(u.last()-u.first)+3))
	if k := u.m.rng.IntN(3 * len(u.firsts)); k < len(u.firsts) {
		i = max(u.firsts[k], u.first+least)
	}
	return i
}

func (u *modelDriver) truncate(i raftid.Index) operation {
	return operation{fmt.Sprintf("truncate from %d", i), func() error {
		u.cutFrom(i, i+1)
		err := u.log.TruncateSuffix(i)
		if err == nil && i <= u.last() {
			u.wasCut()
		}
		if err == nil {
			u.cut = 0
		}
		return err
	}}
}

// discardEnd syncs and closes the log, discards a suffix, and reopens it.
func (u *modelDriver) discardEnd(i raftid.Index) operation {
	i = min(i, u.last()+1)
	boot := u.m.rng.IntN(2) == 0
	return operation{fmt.Sprintf("discard from %d", i), func() error {
		if u.log != nil {
			if err := u.log.Sync(); err != nil {
				return err
			}
			u.synced = u.last()
			if err := u.close(); err != nil {
				return err
			}
		}
		if i > u.first {
			u.discard = true
			u.cutFrom(i, i)
			if err := DiscardCorrupt(u.cfg, i); err != nil {
				return err
			}
			u.wasCut()
		}
		return u.open(OpenOptions{RecoveryPoint: u.point, SameBoot: boot})
	}}
}

func (u *modelDriver) reopen() operation {
	boot, keep, from := u.m.rng.IntN(2) == 0, u.m.rng.IntN(2) == 0, u.randomFrom()
	return operation{fmt.Sprintf("open from %d", from), func() error {
		if u.log != nil {
			end := u.log.End()
			if err := u.close(); err != nil {
				return err
			}
			if keep && u.synced == u.last() {
				u.point = end
			}
		}
		return u.open(OpenOptions{RecoveryPoint: u.point, SameBoot: boot, From: from})
	}}
}

// randomFrom returns the first index of a random segment, or 0.
func (u *modelDriver) randomFrom() raftid.Index {
	if k := u.m.rng.IntN(len(u.firsts) + 1); k < len(u.firsts) {
		return u.firsts[k]
	}
	return 0
}

func (u *modelDriver) close() error {
	l := u.log
	u.log = nil
	return l.Close()
}

// open opens the log. Recovered entries are durable.
func (u *modelDriver) open(opt OpenOptions) error {
	l, _, err := Open(u.cfg, opt)
	if err != nil {
		return err
	}
	u.log = l
	if last := l.LastIndex(); last < u.synced || last > u.last() {
		return fmt.Errorf("last index = %d, want between synced %d and appended %d", last, u.synced, u.last())
	}
	u.entries = u.entries[: l.LastIndex()-1 : l.LastIndex()-1]
	u.synced = u.last()
	u.m.resumeAfter(u.entries)
	return nil
}

// check reads everything.
func (u *modelDriver) check() error {
	for i := u.log.FirstIndex(); i <= u.log.LastIndex(); i++ {
		e, err := u.log.Entry(i)
		if err != nil {
			return err
		}
		if !equal(e, u.entries[i-2]) {
			u.t.Fatalf("entry %d differs from the appended one", i)
		}
		if term, err := u.log.Term(i); err != nil || term != e.Term {
			return errors.Join(err, errorUnless(term == e.Term, "term of entry %d: %d", i, term))
		}
	}
	from := u.log.FirstOffset()
	ranges, err := u.log.Locate(from, u.log.NextOffset(), 1<<30, true, nil)
	if err != nil {
		return err
	}
	b, err := u.log.Read(nil, ranges)
	if err != nil {
		return err
	}
	return errorUnless(holds(b, u.entries, int64(from)), "read from offset %d returned wrong batches", from)
}

func errorUnless(right bool, format string, args ...any) error {
	if right {
		return nil
	}
	return fmt.Errorf(format, args...)
}

// check verifies that l is consistent with the expected state.
func (k *expected) check(l *Log) error {
	first, last := l.FirstIndex(), l.LastIndex()
	if first < k.first || first > k.maxFirst || last < k.synced || last > k.last() {
		return fmt.Errorf("log has entries %d to %d, want first in [%d, %d] and last in [%d, %d]",
			first, last, k.first, k.maxFirst, k.synced, k.last())
	}
	for i := first; i <= last; i++ {
		e, err := l.Entry(i)
		if err != nil {
			return err
		}
		if !equal(e, k.entries[i-2]) {
			return fmt.Errorf("entry %d differs from the appended one", i)
		}
	}
	return nil
}

// recover opens a crashed log as raftlog does: it repeats an unfinished removal.
func (k *expected) recover(cfg Config, opt OpenOptions) (*Log, error) {
	if k.cut > 0 && k.discard {
		if err := DiscardCorrupt(cfg, k.cut); err != nil {
			return nil, err
		}
	}
	l, _, err := Open(cfg, opt)
	if err == nil && k.cut > 0 && !k.discard {
		err = l.TruncateSuffix(k.cut)
	}
	if err == nil {
		err = k.check(l)
	}
	if err == nil && k.cut > 0 && l.LastIndex() >= k.cut {
		err = fmt.Errorf("last index = %d after truncation from entry %d", l.LastIndex(), k.cut)
	}
	return l, err
}
