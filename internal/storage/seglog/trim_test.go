package seglog

import (
	"errors"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// The stored recovery point may still name the segment that a trim has replaced, and a crash may
// leave that segment beside its copy.
func TestTrimmedLogOpensWithEarlierRecoveryPoint(t *testing.T) {
	mem := memfs.New()
	cfg := Config{FS: mem, Dir: "/"}
	l, err := Create(cfg, 1, 0, 0)
	must(t, err)
	must(t, l.Append([]Entry{{Kind: KindEmpty, Version: 1, Term: 1}, {Kind: KindEmpty, Version: 1, Term: 2}}))
	must(t, l.Sync())
	point := l.End()
	must(t, l.Roll())
	trim, err := l.BeginTrim(2, func(int) error { return nil })
	must(t, err)
	must(t, trim.Commit(func() {}))
	overlapping := mem.CrashClone(0, nil)
	must(t, l.SettleTrims(".base"))
	must(t, l.Close())
	for _, cfg.FS = range []*memfs.FS{overlapping, mem.CrashClone(0, nil)} {
		l, report, err := Open(cfg, OpenOptions{RecoveryPoint: point})
		must(t, err)
		if s := l.Segments()[0]; s.First != 2 || s.Entries != 1 || s.PreviousTerm != 1 {
			t.Errorf("first segment = %+v after %+v, want entry 2 after term 1", s, report)
		}
		must(t, l.Close())
	}
}

func (c *logCopy) trim(first raftid.Index) {
	c.t.Helper()
	trim, err := c.BeginTrim(first, func(int) error { return nil })
	must(c.t, err)
	must(c.t, trim.Commit(func() {}))
	must(c.t, c.SettleTrims(".base"))
	c.want = segmentFiles(c.t, c.disk)
}

func TestPatchRepairsTrimmedSegmentFromTrimmedLender(t *testing.T) {
	entries := newEntryGen(3).randomEntries(40, 200)
	c, lender := newCopy(t, entries, 10), newCopy(t, entries, 7)
	c.trim(5)
	lender.trim(5)
	c.corruptEntries(5, 11)
	c.scrubAll()
	_, err := c.Patch(t.Context(), []Lender{lender.Lend})
	must(t, err)
	c.wantIntact(c.disk)
}

// A patch creates missing files, but must not bring back a segment that a trim has replaced.
func TestTrimDuringPatchLeavesOnlyTheCopy(t *testing.T) {
	entries := newEntryGen(3).randomEntries(40, 200)
	c, lender := newCopy(t, entries, 10), newCopy(t, entries, 7)
	c.corruptEntries(3)
	c.scrubAll()
	_, err := c.Patch(t.Context(), []Lender{func(from raftid.Index, skip int) ([]byte, error) {
		if c.FirstIndex() < 6 {
			c.trim(6)
		}
		return lender.Lend(from, skip)
	}})
	if !errors.Is(err, ErrOutOfRange) || c.Corrupt() {
		t.Errorf("Patch = %v and Corrupt = %t, want %v and false", err, c.Corrupt(), ErrOutOfRange)
	}
	c.wantIntact(c.disk)
}
