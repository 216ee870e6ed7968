package seglog

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// fewInodes is a disk that can create only a number of further files.
type fewInodes struct {
	vfs.FS
	free int64
}

func (d *fewInodes) Create(name string) (vfs.File, error) {
	if d.free == 0 {
		return nil, syscall.ENOSPC
	}
	d.free--
	return d.FS.Create(name)
}

func (d *fewInodes) Remove(name string) error {
	err := d.FS.Remove(name)
	if err == nil {
		d.free++
	}
	return err
}

func (d *fewInodes) FreeInodes(string) (int64, error) { return d.free, nil }

// A segment has two files, so a roll with one free inode fails halfway.
func TestSoftLimitsLetAppendContinueWithoutInodes(t *testing.T) {
	for free := range int64(2) {
		for _, soft := range []bool{false, true} {
			t.Run(fmt.Sprintf("%d inodes, soft limits %t", free, soft), func(t *testing.T) {
				disk := &fewInodes{FS: vfstest.NewDisk(t, testDir), free: 2}
				cfg := testConfig(disk)
				cfg.SegmentEntries = 5
				cfg.AlignedFrom = 2
				cfg.SoftLimits = soft
				l := create(t, cfg)

				gen := newEntryGen(1)
				var entries []Entry
				for range 16 {
					entries = append(entries, gen.frame(KindCommand, 8))
				}

				disk.free = free
				err := l.Append(entries[:12])
				if !soft {
					if !vfs.IsDiskFull(err) {
						t.Errorf("Append = %v, want a full disk", err)
					}
					return
				}
				must(t, err)
				if disk.free != free {
					t.Errorf("%d inodes are free, want %d as before", disk.free, free)
				}

				disk.free = 2
				must(t, l.Append(entries[12:]))
				must(t, l.Sync())
				must(t, l.Close())

				l, _ = open(t, cfg, OpenOptions{})
				if got, segments := len(all(t, l)), l.Segments(); got != 16 || len(segments) != 2 || segments[1].First != 17 {
					t.Errorf("%d entries in the segments %v, want 16 and a second segment at index 17", got, segments)
				}
			})
		}
	}
}
