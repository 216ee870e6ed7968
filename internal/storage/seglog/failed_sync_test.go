package seglog

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// unsyncedTail is a log of entries 2 to 7, of which 2 to 4 were synced. It has no recovery point.
type unsyncedTail struct {
	disk *memfs.FS
	ends map[raftid.Index]int64 // position after each entry
}

var unsyncedSegment = segmentName(testDir, 2, logSuffix)

// newUnsyncedTail returns the log as a process leaves it that ends before or after a failed fsync.
func newUnsyncedTail(t *testing.T, syncFails bool) unsyncedTail {
	t.Helper()
	u := unsyncedTail{disk: vfstest.NewDisk(t, testDir), ends: map[raftid.Index]int64{}}
	l, err := Create(testConfig(u.disk), 2, 1, 0)
	must(t, err)
	for i := raftid.Index(2); i <= 7; i++ {
		must(t, l.Append([]Entry{{Kind: KindCommand, Version: 1, Term: 1, Data: []byte(strings.Repeat("x", 100))}}))
		if u.ends[i] = int64(l.End().Position); i == 4 {
			must(t, l.Sync())
		}
	}
	if syncFails {
		u.disk.FailSync(syscall.EIO)
		if err := l.Sync(); !errors.Is(err, vfs.ErrSync) {
			t.Fatalf("Sync = %v, want vfs.ErrSync", err)
		}
	}
	u.disk = u.disk.KillClone()
	return u
}

// lose replaces the end of entry i with zeros, as the eviction of a page that was never written
// does.
func (u unsyncedTail) lose(t *testing.T, i raftid.Index) {
	t.Helper()
	vfstest.Overwrite(t, u.disk, unsyncedSegment, u.ends[i]-50, make([]byte, 50))
}

// In the same boot, a bad entry is corruption exactly if a sync of it has succeeded. That does not
// depend on the process having seen the failure. Inspect agrees with Open.
func TestOnlySyncedEntriesCanBeCorrupt(t *testing.T) {
	for _, syncFails := range []bool{true, false} {
		for lost := raftid.Index(2); lost <= 7; lost++ {
			t.Run(fmt.Sprintf("sync fails %v, entry %d", syncFails, lost), func(t *testing.T) {
				u := newUnsyncedTail(t, syncFails)
				u.lose(t, lost)
				found, err := Inspect(testConfig(u.disk), OpenOptions{SameBoot: true})
				must(t, err)
				l, report, err := Open(testConfig(u.disk), OpenOptions{SameBoot: true})
				if _, corrupt := errors.AsType[*CorruptionError](err); corrupt != (lost <= 4) || corrupt != (len(found.Findings) > 0) {
					t.Fatalf("Open = %v and Inspect found %+v; want corruption only up to entry 4", err, found.Findings)
				}
				if lost <= 4 {
					return
				}
				must(t, err)
				if l.LastIndex() != lost-1 || report.QuarantineFile == "" || report.TruncatedBytes != found.TornBytes {
					t.Errorf("log ends at %d with %+v, want %d and %d quarantined bytes", l.LastIndex(), report, lost-1, found.TornBytes)
				}
				must(t, l.Close())
			})
		}
	}
}

// A start whose own fsync fails does not claim that the tail is durable, and one that succeeds
// does.
func TestRecoveryIndexesTailOnlyAfterItsSync(t *testing.T) {
	for _, syncFails := range []bool{true, false} {
		u := newUnsyncedTail(t, true)
		if syncFails {
			u.disk.FailSync(syscall.EIO)
		}
		_, report, err := Open(testConfig(u.disk), OpenOptions{SameBoot: true})
		if errors.Is(err, vfs.ErrSync) != syncFails || len(report.RebuiltIndexes) > 0 {
			t.Fatalf("Open = %+v, %v with a failing sync: %v", report, err, syncFails)
		}
		u.disk = u.disk.KillClone()
		u.lose(t, 6)
		_, _, err = Open(testConfig(u.disk), OpenOptions{SameBoot: true})
		if _, corrupt := errors.AsType[*CorruptionError](err); corrupt == syncFails || syncFails && err != nil {
			t.Errorf("second Open = %v after a failed sync: %v", err, syncFails)
		}
	}
}

// A page that only the cache has is evicted before each read of a start in turn. The log never
// opens with an entry that it cannot read, and the loss is never called corruption.
func TestEvictionDuringRecovery(t *testing.T) {
	for at, reached := 0, true; reached; at++ {
		u, reads := newUnsyncedTail(t, true), 0
		reached = false
		cfg := testConfig(u.disk)
		cfg.FS = errfs.Wrap(u.disk, vfstest.Hook(func(op errfs.Op) {
			switch {
			case filepath.Ext(op.Path) != logSuffix:
			case op.Kind == errfs.OpWrite:
				reads = at + 1 // a dirty page is not evicted
			case op.Kind == errfs.OpRead:
				if reads++; reads == at+1 {
					u.lose(t, 6)
					reached = true
				}
			}
		}))
		l, _, err := Open(cfg, OpenOptions{SameBoot: true})
		if _, corrupt := errors.AsType[*CorruptionError](err); err != nil && !corrupt {
			l, _, err = Open(testConfig(u.disk), OpenOptions{SameBoot: true})
		}
		must(t, err)
		if _, err := l.Entries(2, l.LastIndex()+1, 1<<20); err != nil || reached && l.LastIndex() != 5 {
			t.Fatalf("eviction before read %d: log ends at %d, read = %v; want entries 2 to 5", at, l.LastIndex(), err)
		}
		must(t, l.Close())
	}
}
