package seglog

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

func newBufferedFile(t *testing.T) *bufferedFile {
	t.Helper()
	file, err := vfstest.NewDisk(t, testDir).Create(testDir + "/buffered")
	must(t, err)
	return &bufferedFile{directFile: directFile{File: file}}
}

// sendAll returns n bytes at off as they arrive through SendAt.
func sendAll(t *testing.T, f vfs.File, sockets [2]int, off int64, n int) []byte {
	t.Helper()
	got := make([]byte, n+1)
	for at := 0; at < n; {
		sent, err := f.SendAt(uintptr(sockets[0]), off+int64(at), n-at)
		must(t, err)
		if read, err := syscall.Read(sockets[1], got[at:]); read != sent {
			t.Fatalf("SendAt = %d, but %d bytes arrived: %v", sent, read, err)
		}
		at += sent
	}
	return got[:n]
}

func TestBufferedFileReadsLikePlainFile(t *testing.T) {
	sockets, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	must(t, err)
	defer func() { must(t, errors.Join(syscall.Close(sockets[0]), syscall.Close(sockets[1]))) }()
	f, gen := newBufferedFile(t), newEntryGen(1)
	rng, across := gen.rng, 0
	var want []byte
	for range 3000 {
		switch kind := rng.IntN(20); kind {
		case 0:
			must(t, f.flush())
		case 1:
			must(t, f.SyncData())
		case 2:
			want = want[:rng.IntN(len(want)+1)]
			must(t, f.Truncate(int64(len(want))))
		case 3, 4, 5, 6:
			_, err := f.renew(int64(len(want)), 100<<rng.IntN(3))
			must(t, err)
		default:
			b := gen.frame(KindCommand, 2+rng.IntN(60)).Data
			must(t, f.WriteVAt([][]byte{b[:1], b[1:]}, int64(len(want))))
			want = append(want, b...)
		}
		if size, err := f.Size(); size != int64(len(want)) || err != nil {
			t.Fatalf("Size = %d, %v; want %d", size, err, len(want))
		}
		off, got := max(len(want)+10-rng.IntN(300), 0), make([]byte, 1+rng.IntN(200))
		part := want[min(off, len(want)):min(off+len(got), len(want))]
		n, err := f.ReadAt(got, int64(off))
		if !bytes.Equal(got[:n], part) || errors.Is(err, io.EOF) != (n < len(got)) {
			t.Fatalf("ReadAt(%d bytes, %d) = %d, %v; want the %d that were written", len(got), off, n, err, len(part))
		}
		if !bytes.Equal(sendAll(t, f, sockets, int64(off), n), part) {
			t.Fatalf("SendAt(%d, %d) differs from what was written", off, n)
		}
		if start, end := f.bounds(); start < end && int64(off) < start && start < int64(off+n) {
			across++
		}
	}
	if across < 100 {
		t.Fatalf("%d reads spanned the file and the buffer, want at least 100", across)
	}
}

func TestBufferedFileIsReadAndFlushedConcurrently(t *testing.T) {
	f, want := newBufferedFile(t), newEntryGen(2).frame(KindCommand, 100_000).Data
	var written atomic.Int64
	var readers sync.WaitGroup
	steps := make(chan struct{}, 16)
	for range 2 {
		readers.Go(func() {
			for range steps {
				end := written.Load()
				off := max(end-rand.Int64N(500), 0)
				got := make([]byte, end-off)
				if _, err := f.ReadAt(got, off); err != nil || !bytes.Equal(got, want[off:end]) {
					t.Errorf("bytes %d to %d differ from what was written: %v", off, end, err)
				}
				if size, err := f.Size(); size < end || errors.Join(err, f.flush()) != nil {
					t.Errorf("Size = %d, %v; want at least %d, and a flush", size, err, end)
				}
			}
		})
	}
	defer readers.Wait()
	defer close(steps)
	for end := int64(0); end < int64(len(want)); end += 50 {
		if end%1000 == 0 {
			_, err := f.renew(end, 800)
			must(t, err)
		}
		must(t, f.WriteVAt([][]byte{want[end : end+50]}, end))
		written.Store(end + 50)
		steps <- struct{}{}
	}
}

// appendBuffered appends entries that must stay in memory.
func appendBuffered(t *testing.T, l *Log, entries []Entry) {
	t.Helper()
	if ok, err := l.Buffer(64 << 10); !ok || err != nil || !l.Buffers(entries) {
		t.Fatalf("Buffer = %t, %v; want a buffer that takes the entries", ok, err)
	}
	if must(t, l.Append(entries)); l.Buffered() == 0 {
		t.Fatal("the entries are not buffered")
	}
}

// Scrub and Patch open the files by name, and must not take buffered entries for missing ones.
func TestScrubAndPatchSeeBufferedEntries(t *testing.T) {
	entries := newEntryGen(3).randomEntries(30, 200)
	c, peer := newCopy(t, entries[:10], 100), newCopy(t, entries, 100)
	appendBuffered(t, c.Log, entries[10:20])
	if c.scrubAll() != 0 {
		t.Fatal("Scrub reports buffered entries as corrupt")
	}
	c.corruptEntries(4)
	if c.scrubAll() != 1 {
		t.Fatal("Scrub misses the corrupt entry")
	}
	appendBuffered(t, c.Log, entries[20:])
	own, err := c.Lend(20, 0)
	if other, _ := peer.Lend(20, 0); err != nil || !bytes.Equal(own, other) {
		t.Fatalf("Lend of buffered entries differs from that of written ones: %v", err)
	}
	if patched, err := c.Patch(t.Context(), []Lender{peer.Lend}); err != nil || patched.Entries != 1 {
		t.Fatalf("Patch = %+v, %v; want one entry", patched, err)
	}
	peer.wantIntact(c.disk)
}

func TestBufferStaysWithinReservedSpace(t *testing.T) {
	disk, gen := vfstest.NewDisk(t, testDir), newEntryGen(4)
	l := create(t, Config{FS: disk, Dir: testDir, Identity: testIdentity})
	free, total, err := disk.Space(testDir)
	must(t, err)
	disk.SetCapacity(total - free + 32<<10)
	small := []Entry{gen.batch(1, 100)}
	if ok, err := l.Buffer(64 << 10); ok || err != nil || l.Buffers(small) {
		t.Fatalf("Buffer without the space = %t, %v; want no buffer and no error", ok, err)
	}
	if must(t, l.Append(small)); l.Buffered() != 0 {
		t.Fatal("an append is buffered without reserved space")
	}

	disk.SetCapacity(0)
	appendBuffered(t, l, []Entry{gen.batch(1, 20<<10)})
	free, total, err = disk.Space(testDir)
	must(t, err)
	disk.SetCapacity(total - free)
	if err := l.Append([]Entry{gen.batch(1, 60<<10)}); !vfs.IsDiskFull(err) || errors.Is(err, vfs.ErrSync) || l.Buffered() != 0 {
		t.Fatalf("Append beyond the buffer = %v; want a full disk after the buffer is written", err)
	}
}

func TestRollFreesReservedSpace(t *testing.T) {
	entries := newEntryGen(5).randomEntries(10, 200)
	plain, buffered := newCopy(t, entries, 100), newCopy(t, entries[:5], 100)
	appendBuffered(t, buffered.Log, entries[5:])
	must(t, errors.Join(plain.Roll(), buffered.Roll()))
	want, _, _ := plain.disk.Space(testDir)
	if free, _, _ := buffered.disk.Space(testDir); free != want {
		t.Errorf("%d bytes stay reserved", want-free)
	}
	plain.want = segmentFiles(t, plain.disk)
	plain.wantIntact(buffered.disk.CrashClone(0, nil))
}

// Whichever call writes the buffer, a failure is permanent, and readers keep the entries.
func TestFailedBufferWriteFailsLog(t *testing.T) {
	for name, write := range map[string]func(*Log, *entryGen) error{
		"Sync":   func(l *Log, _ *entryGen) error { return l.Sync() },
		"Roll":   func(l *Log, _ *entryGen) error { return l.Roll() },
		"Append": func(l *Log, gen *entryGen) error { return l.Append([]Entry{gen.batch(1, 64<<10)}) },
		"Buffer": func(l *Log, _ *entryGen) error { _, err := l.Buffer(100); return err },
		"Scrub":  func(l *Log, _ *entryGen) error { return l.Scrub(2, func(int) error { return nil }) },
	} {
		gen := newEntryGen(6)
		afterHeader := errfs.On(errfs.OpWrite, errfs.OnIndex(1, errfs.ShortWrite(10, syscall.EIO)))
		l := create(t, Config{FS: errfs.Wrap(vfstest.NewDisk(t, testDir), afterHeader), Dir: testDir, Identity: testIdentity})
		want := gen.batch(1, 100)
		appendBuffered(t, l, []Entry{want})
		if err := write(l, gen); !errors.Is(err, vfs.ErrSync) || !errors.Is(l.Append(nil), vfs.ErrSync) {
			t.Errorf("%s = %v; want vfs.ErrSync, and the same from Append", name, err)
		}
		if got, err := l.Entry(2); err != nil || !bytes.Equal(got.Data, want.Data) {
			t.Errorf("after %s the entry is unreadable or differs: %v", name, err)
		}
	}
}
