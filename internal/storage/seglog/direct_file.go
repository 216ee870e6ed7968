package seglog

import (
	"fmt"
	"sync/atomic"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// A direct write covers whole blocks. It begins with the bytes that its first block already has, as
// the kernel's write of that page would, and zeros fill its last block. Whichever sectors a power
// loss tears, the earlier entries stay as they were, and trailing zeros are a clean end.

const (
	blockBytes = vfs.DirectAlignment

	// A segment file is extended ahead of its direct writes, by a part of its size and up to a limit.
	// The kernel could not otherwise complete them in the background, and the file system would
	// interleave the small extents of all logs.
	aheadDivisor, aheadBytesMax = 4, 8 << 20
)

// directFile is a segment file that may be appended to past the page cache. The calls that change or
// sync it must not be concurrent.
type directFile struct {
	vfs.File
	direct atomic.Pointer[Direct] // nil if appends must go through the page cache

	// The disk has space up to reserved, and the file reaches at least up to extended. Both are
	// multiples of blockBytes.
	reserved, extended int64
	// durable means that every change through this handle has been synced.
	durable bool

	// partial has the bytes of the last block after a direct write that ended at end. They are not in
	// the page cache, so the next one would otherwise read them from the disk.
	partial []byte
	end     int64 // 0 after any other change of the file's bytes
}

func blockStart(position int64) int64 { return position - position%blockBytes }
func blockEnd(position int64) int64   { return blockStart(position + blockBytes - 1) }

// reserve makes certain that the blocks with the bytes [from, to) have disk space. It fails on a file
// system that copies on write.
func (f *directFile) reserve(from, to int64) error {
	from, to = max(blockStart(from), f.reserved), blockEnd(to)
	if from >= to {
		return nil
	}

	err := f.Reserve(from, to-from)
	if err == nil {
		f.reserved = to
	}
	return err
}

// extend reports whether the file has reserved space for the bytes [from, to), after extending it
// if necessary.
func (f *directFile) extend(d *Direct, from, to int64) bool {
	if to <= f.extended {
		return true
	}

	// The write's own space comes first, so that MayReserve counts nothing where reservations fail.
	if f.reserve(from, to) != nil {
		return false
	}
	ahead := min(to/aheadDivisor, aheadBytesMax)
	to = blockEnd(to + ahead)
	if !d.cfg.MayReserve(ahead) || f.reserve(from, to) != nil {
		return false
	}

	// A synced write does not promise to make an earlier change of the size durable.
	f.durable = false
	if f.Allocate(to) != nil {
		return false
	}
	f.extended = to
	return true
}

// appendDirectly writes bufs at off, which only zeros follow, unless that is left to the page cache.
// The write has its disk space and may include the sync, so an error is vfs.ErrSync.
func (f *directFile) appendDirectly(bufs [][]byte, off int64, syncFollows bool) (done bool, _ error) {
	d := f.direct.Load()
	size := sizeOf(bufs)
	if d == nil || !d.suits(off, size, syncFollows) {
		return false, nil
	}

	before := off % blockBytes
	staging := d.takeBuffer(before + size)
	if staging == nil {
		return false, nil
	}
	defer d.returnBuffer(staging)

	head := staging.bytes[:before]
	if !f.extend(d, off, off+size) || !f.readHead(head, off) {
		return false, nil
	}

	// The write can take the place of the sync if it is the only change, and has only one part.
	durability := vfs.Durability(syncFollows && f.durable && before+size <= stagingBytesMax)
	f.noteChange()
	if err := f.writeBlocks(head, bufs, blockStart(off), durability); err != nil {
		return false, fmt.Errorf("write past the page cache: %w: %w", vfs.ErrSync, err)
	}

	f.durable = durability == vfs.Synced
	f.end = off + size
	d.written.Add(size)
	return true, nil
}

// readHead fills head with the bytes before off, and reports whether they are readable.
func (f *directFile) readHead(head []byte, off int64) bool {
	if off == f.end {
		copy(head, f.partial)
		return true
	}
	return readFull(f.File, head, blockStart(off)) == nil
}

// writeBlocks writes the bytes in staging and then bufs at a block's start, and sets f.partial.
func (f *directFile) writeBlocks(staging []byte, bufs [][]byte, at int64, durability vfs.Durability) error {
	for _, b := range bufs {
		for len(b) > 0 {
			if len(staging) == cap(staging) {
				if err := vfs.WriteDirect(f.File, staging, at, durability); err != nil {
					return err
				}
				at += int64(len(staging))
				staging = staging[:0]
			}

			n := min(len(b), cap(staging)-len(staging))
			staging = append(staging, b[:n]...)
			b = b[n:]
		}
	}

	// The rest of the buffer has the entries of earlier writes, which must not reach this file.
	filled := int64(len(staging))
	f.partial = append(f.partial[:0], staging[blockStart(filled):]...)
	staging = staging[:blockEnd(filled)]
	clear(staging[filled:])
	return vfs.WriteDirect(f.File, staging, at, durability)
}

// noteChange must precede every change of the file's bytes.
func (f *directFile) noteChange() {
	f.durable = false
	f.end = 0
}

func (f *directFile) WriteAt(p []byte, off int64) (int, error) {
	f.noteChange()
	return f.File.WriteAt(p, off)
}

func (f *directFile) WriteVAt(bufs [][]byte, off int64) error {
	f.noteChange()
	return f.File.WriteVAt(bufs, off)
}

func (f *directFile) Truncate(size int64) error {
	f.noteChange()
	f.reserved, f.extended = 0, 0
	f.partial = nil
	return f.File.Truncate(size)
}

// SyncData has nothing to do after a direct write that included the sync.
func (f *directFile) SyncData() error {
	if f.durable && f.end != 0 {
		return nil
	}

	err := f.File.SyncData()
	f.durable = err == nil
	return err
}

func sizeOf(bufs [][]byte) (size int64) {
	for _, b := range bufs {
		size += int64(len(b))
	}
	return size
}
