package offlinelog

import (
	"encoding/binary"
	"fmt"
	"path/filepath"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// site is an entry or a segment header in a file.
type site struct {
	path     string
	position int64
	length   int64
	offset   batch.Offset // of the entry, or the first one of the segment
	next     batch.Offset
}

// newTrimmed returns a closed group with segments of three batches, and its sites. An entry after
// the last batch but one moves the log start to start. No segment has been dropped.
func newTrimmed(t *testing.T, segments int, start batch.Offset) (*closedGroup, []site) {
	t.Helper()
	mem := vfstest.NewDisk(t, stateDir)
	c := newGroupScript(t, 1, mem, 2500)
	c.beginTerm()
	for offset := range batch.Offset(3 * segments) {
		if offset > 0 && offset%3 == 0 {
			c.roll()
		}
		if int(offset) == 3*segments-1 {
			c.putLogStart(start)
		}
		c.putRecord("a record")
	}
	p := &closedGroup{groupScript: c, disk: mem, firsts: c.firsts()}
	c.close()
	p.disk = mem.CrashClone(100, c.crashRNG) // makes the index files and the recovery point durable
	var sites []site
	for _, first := range p.firsts {
		path := c.path(first, ".log")
		content := []byte(vfstest.ReadDir(t, mem, c.cfg.Dir)[filepath.Base(path)])
		for index, at := first-1, int64(0); at < int64(len(content)); index++ {
			s := site{path: path, position: at, length: 12 + int64(binary.BigEndian.Uint32(content[at+8:]))}
			if s.offset, s.next = c.states[index-1].nextOffset, c.states[index-1].nextOffset; index >= first {
				s.offset = c.states[index-2].nextOffset
			}
			sites, at = append(sites, s), at+s.length
		}
	}
	return p, sites
}

// flip returns a copy of the disk with one bit flipped in each site, at a byte chosen by n.
func (p *closedGroup) flip(t *testing.T, n int64, sites ...site) *memfs.FS {
	t.Helper()
	disk := p.disk.KillClone()
	for _, s := range sites {
		f, err := disk.Open(s.path)
		must(t, err)
		b, at := []byte{0}, s.position+n%s.length
		_, err = f.ReadAt(b, at)
		must(t, err)
		_, err = f.WriteAt([]byte{b[0] ^ 4}, at)
		must(t, err)
		must(t, f.SyncData())
		must(t, f.Close())
	}
	return disk
}

// discardTrimmedAndCheck repairs the group and verifies the announced loss against the true log
// start.
func (p *closedGroup) discardTrimmedAndCheck(t *testing.T, disk *memfs.FS, start batch.Offset, what string, sites ...site) {
	t.Helper()
	loss := p.inspect(t, disk, boot1).Loss
	p.discardAndCheck(t, disk, boot1, what)
	if loss.Head.First != start || loss.Kept().First < start {
		t.Fatalf("%s: loss = %+v, but the log start was %d", what, loss, start)
	}
	if end := p.end().nextOffset; loss.Tail.Next != end {
		t.Fatalf("%s: loss = %+v, but the log ended at offset %d", what, loss, end)
	}
	live := func(s site) bool { return s.next > start }
	if !slices.ContainsFunc(sites, live) && (loss.Records() > 0 || loss.Truncates) {
		t.Fatalf("%s: corruption below the log start %d loses %+v", what, start, loss)
	}
}

// The entry that moved the log start is itself corrupt, in any byte.
func TestDiscardRecoversCorruptLogStartEntry(t *testing.T) {
	p, sites := newTrimmed(t, 2, 4)
	entry := sites[len(sites)-2]
	for n := range entry.length {
		p.discardTrimmedAndCheck(t, p.flip(t, n, entry), 4, fmt.Sprint("byte ", n), entry)
	}
	disk := p.flip(t, 47, entry)
	vfstest.Overwrite(t, disk, entry.path, entry.position+18, []byte{0xee})
	if i := p.inspect(t, disk, boot1); i.LogStart != 0 || i.Log.LogStartLimit != 5 {
		t.Errorf("beyond correction: log start = %d, limit = %d, want 0 and 5", i.LogStart, i.Log.LogStartLimit)
	}
}

// Without index files, a corrupt record below the log start still costs no live record.
func TestDiscardBelowLogStartWithoutIndex(t *testing.T) {
	p, sites := newTrimmed(t, 2, 5)
	for _, s := range sites {
		if s.next == s.offset || s.next > 5 {
			continue
		}
		disk := p.flip(t, s.length-1, s)
		for _, first := range p.firsts {
			must(t, disk.Remove(p.path(first, ".idx")))
		}
		p.discardTrimmedAndCheck(t, disk, 5, fmt.Sprintf("%+v", s), s)
	}
}
