package diskspace

import (
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// countedInodes is a file system that reports a number of free inodes.
type countedInodes struct {
	vfs.FS
	free *atomic.Int64
}

func (c countedInodes) FreeInodes(string) (int64, error) { return c.free.Load(), nil }

func TestFailedWriteNamesWhatIsMissing(t *testing.T) {
	for name, test := range map[string]struct {
		inodes, bytes        int64
		wantInodes, bytesLow bool
	}{
		"no inodes":                    {inodes: 0, bytes: diskSize / 2, wantInodes: true},
		"too few inodes for a segment": {inodes: 2, bytes: diskSize / 2, wantInodes: true},
		"no inodes and few bytes":      {inodes: 0, bytes: 2 << 20, wantInodes: true, bytesLow: true},
		"few bytes":                    {inodes: 1000, bytes: 2 << 20, bytesLow: true},
		"no block to make inodes from": {inodes: 0, bytes: 0, bytesLow: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var inodes atomic.Int64
				inodes.Store(test.inodes)
				f := startMonitor(t, func(mem *memfs.FS) vfs.FS { return countedInodes{mem, &inodes} })
				f.ReleaseReserve()
				f.fill(t, test.bytes)
				if advance(time.Minute); f.OutOfInodes() {
					t.Error("out of inodes before any write has failed")
				}

				// The lack of inodes outlasts the time for which the disk counts as full.
				f.ReportFull(syscall.ENOSPC)
				advance(time.Minute)
				named := f.log.Count("out of inodes; no file can be created") == 1 && f.log.Count(InodeAdvice) > 0
				if f.OutOfInodes() != test.wantInodes || named != test.wantInodes || f.log.Count("disk space low") > 0 != test.bytesLow {
					t.Errorf("OutOfInodes = %t, want %t, and low disk space: %t. Log:\n%s", f.OutOfInodes(), test.wantInodes, test.bytesLow, &f.log)
				}

				inodes.Store(1000)
				if advance(time.Minute); f.OutOfInodes() {
					t.Error("still out of inodes after 1,000 were freed")
				}
			})
		})
	}
}

// The reserve may be the first file that a node fails to create.
func TestReserveWaitsForInodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var inodes atomic.Int64
		var faults errfs.Faults
		faults.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpCreate}, Errno: syscall.ENOSPC})
		f := startMonitor(t, func(mem *memfs.FS) vfs.FS { return countedInodes{errfs.Wrap(mem, &faults), &inodes} })
		if advance(time.Minute); !f.OutOfInodes() || f.Full() || faults.Hits() != 1 {
			t.Errorf("OutOfInodes = %t and Full = %t after %d attempts, want true and false after 1", f.OutOfInodes(), f.Full(), faults.Hits())
		}

		faults.Set()
		inodes.Store(1000)
		if advance(time.Minute); !f.ReleaseReserve() {
			t.Error("no reserve after inodes were freed")
		}
	})
}
