package seglog

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"slices"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// shareFrameBytes is about the payload of a frame that accepts one range and delivers another.
const shareFrameBytes = 30

// shared generates batches of one record, each followed by a number of share frames.
func (m *entryGen) shared(batches, batchSize, frames int) (entries []Entry) {
	for range batches {
		entries = append(entries, m.batch(1, batchSize))
		for range frames {
			entries = append(entries, m.frame(KindShare, shareFrameBytes))
		}
	}
	return entries
}

// countedLog returns a log with the entries, and the number of its reads from now on.
func countedLog(t *testing.T, entries []Entry, perSegment int) (*Log, *int) {
	reads := new(int)
	disk := errfs.Wrap(vfstest.NewDisk(t, testDir), vfstest.Hook(func(op errfs.Op) {
		if op.Kind == errfs.OpRead {
			*reads++
		}
	}))

	l := create(t, Config{Dir: testDir, FS: disk, SegmentEntries: perSegment})
	for part := range slices.Chunk(entries, 100) {
		must(t, l.Append(part))
	}
	*reads = 0
	return l, reads
}

func TestSmallBatchesBetweenShareFramesAreReadTogether(t *testing.T) {
	entries := newEntryGen(1).shared(500, 100, 2)
	l, reads := countedLog(t, entries, 10_000)

	got, _, err := fetch(l, 0)
	must(t, err)
	if !bytes.Equal(got, batchBytes(entries)) || *reads != 1 {
		t.Errorf("got %d bytes in %d reads, want %d bytes in one", len(got), *reads, len(batchBytes(entries)))
	}
}

// A run of frames may end before a batch, a segment's end or the log's end, or span segments.
func TestRunsOfShareFramesHideNoBatch(t *testing.T) {
	for _, frames := range []int{longRun - 1, longRun, longRun + 1, longRun + 3*recordsPerRead} {
		for _, perSegment := range []int{300, longRun + 50, 10_000} {
			m := newEntryGen(2)
			entries := slices.Concat(m.shared(3, 10, frames), m.shared(2, 10, 0), m.shared(2, 10, frames))
			l, _ := countedLog(t, entries, perSegment)

			want := batchBytes(entries)
			for from := range l.NextOffset() {
				got, _, err := fetch(l, from)
				must(t, err)
				if rest := want[int(from)*len(entries[0].Data):]; !bytes.Equal(got, rest) {
					t.Errorf("runs of %d frames in segments of %d entries: got %d bytes from offset %d, want %d",
						frames, perSegment, len(got), from, len(rest))
				}
			}
		}
	}
}

func TestLongRunOfFramesIsSkippedInTheIndex(t *testing.T) {
	const frames = 400 * recordsPerRead
	m := newEntryGen(3)
	entries := slices.Concat(m.shared(1, 10, frames), m.shared(300, 10, 0))
	l, reads := countedLog(t, entries, frames+100)
	if len(l.Segments()) != 2 {
		t.Fatalf("the log has %d segments, want a sealed and an active one", len(l.Segments()))
	}

	got, _, err := fetch(l, 0)
	must(t, err)
	if !bytes.Equal(got, batchBytes(entries)) || *reads > 40 {
		t.Errorf("got %d bytes in %d reads, want %d bytes in at most 40", len(got), *reads, len(batchBytes(entries)))
	}
}

func TestShortRunsOfFramesCostNoSearch(t *testing.T) {
	m := newEntryGen(3)
	sealed := m.shared(100, 10, recordsPerRead)
	l, reads := countedLog(t, slices.Concat(sealed, m.shared(200, 10, 0)), len(sealed))

	_, err := l.Locate(0, l.NextOffset(), 1<<20, true, nil)
	must(t, err)
	if chunks := len(sealed) / recordsPerRead; *reads < chunks || *reads > chunks+20 {
		t.Errorf("Locate took %d reads for an index of %d chunks", *reads, chunks)
	}
}

func TestReadsAmongShareFramesKeepTheirLimits(t *testing.T) {
	for seed := range uint64(3) {
		m := newEntryGen(seed)
		var entries []Entry
		for range 20 {
			entries = append(entries, m.shared(m.rng.IntN(10), m.rng.IntN(200), m.rng.IntN(4))...)
			entries = append(entries, m.shared(1, 10, m.rng.IntN(40))...)
			entries = append(entries, m.any(1000))
		}

		l, _ := countedLog(t, entries, 2*recordsPerRead)
		check(t, l, entries, m.rng)
	}
}

// The index has no checksum. Whichever field is wrong, a read fails or returns the right batches.
func TestWrongIndexAmongShareFramesGivesNoWrongBatch(t *testing.T) {
	entries := newEntryGen(4).shared(6, 10, 1)
	want := batchBytes(entries)
	l, _ := countedLog(t, entries, 100)

	records := l.view().records
	for i, right := range records {
		for _, change := range []func(*record){
			func(r *record) { r.offset++ }, func(r *record) { r.offset-- },
			func(r *record) { r.position++ }, func(r *record) { r.position = 0 },
			func(r *record) { r.length++ }, func(r *record) { r.length = maxFramedBytes },
			func(r *record) { r.kind = KindBatch }, func(r *record) { r.kind = KindShare },
		} {
			change(&records[i])
			if ranges, err := l.locate(request{limit: l.NextOffset(), maxBytes: 1 << 20}, nil); err == nil {
				if got, _ := l.read(nil, ranges); !bytes.HasPrefix(want, got) {
					t.Errorf("record %d is %+v: the read returned wrong batches", i, records[i])
				}
			}
			records[i] = right
		}
	}
}

// ReadChunk leaves a corrupt record to the consumer's CRC check, but never returns a part of a frame.
func TestReadChunkPassesOnNoMoreThanTheCorruptByte(t *testing.T) {
	entries := newEntryGen(5).shared(3, 1, 1)
	want := batchBytes(entries)
	failures := 0
	for at, end := int64(headerSize), newCopy(t, entries, 100).Segments()[0].Bytes; at < end; at++ {
		c := newCopy(t, entries, 100)
		c.overwrite(0, at, at+1)
		ranges, err := c.Locate(0, c.NextOffset(), 1<<20, true, nil)
		must(t, err)

		got, err := readChunks(ranges)
		wrong := 0
		for i := range got {
			if got[i] != want[i] {
				wrong++
			}
		}
		if err != nil {
			failures++
			if _, _ = c.Read(nil, ranges); ranges[0].MaySend() {
				t.Errorf("byte %d is corrupt: the next fetch would fail in the same way", at)
			}
		}
		if wrong > 1 || err == nil && len(got) != len(want) {
			t.Errorf("byte %d is corrupt: got %d bytes, %d of them wrong, and %v", at, len(got), wrong, err)
		}
	}
	if failures == 0 {
		t.Error("ReadChunk found no corrupt header")
	}
}

// BenchmarkFetchBesideShareFrames sends fetches of up to 1 MiB to a socket, from logs with a number
// of share frames after each batch. Compare each result with that for no frames.
func BenchmarkFetchBesideShareFrames(b *testing.B) {
	for _, c := range []struct{ batches, size, frames int }{
		{60000, 110, 0}, {60000, 110, 1},
		{8000, 1 << 10, 0}, {8000, 1 << 10, 2},
		{2000, 16 << 10, 0}, {2000, 16 << 10, 1}, {2000, 16 << 10, 100},
		{128, 256 << 10, 0}, {128, 256 << 10, 2}, {128, 256 << 10, 2000},
	} {
		b.Run(fmt.Sprintf("batch=%d/frames=%d", c.size, c.frames), func(b *testing.B) {
			l := create(b, Config{FS: vfs.OS(), Dir: b.TempDir(), Identity: testIdentity, SegmentBytes: 1 << 30})
			for part := range slices.Chunk(newEntryGen(1).shared(c.batches, c.size, c.frames), 500) {
				must(b, l.Append(part))
			}

			socket := drainedSocket(b)
			b.SetBytes(int64(c.batches * c.size))
			buffer := make([]byte, maxFramedBytes)
			for b.Loop() {
				for from := batch.Offset(0); from < l.NextOffset(); {
					from = sendFetch(b, l, from, socket, buffer)
				}
			}
			must(b, l.Close())
		})
	}
}

// drainedSocket returns a blocking socket whose peer reads all that is sent.
func drainedSocket(b *testing.B) *os.File {
	ends, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	must(b, err)
	socket, peer := os.NewFile(uintptr(ends[0]), "socket"), os.NewFile(uintptr(ends[1]), "peer")
	b.Cleanup(func() { must(b, socket.Close()) })

	go func() {
		defer peer.Close()
		_, _ = io.CopyBuffer(struct{ io.Writer }{io.Discard}, struct{ io.Reader }{peer}, make([]byte, 1<<20))
	}()
	return socket
}

// sendFetch does what a fetch of fresh batches does: it copies the ranges with frames, and uses sendfile
// for the others. It returns the next offset.
func sendFetch(b *testing.B, l *Log, from batch.Offset, socket *os.File, buffer []byte) batch.Offset {
	ranges, err := l.Locate(from, l.NextOffset(), 1<<20, true, nil)
	must(b, err)

	for _, r := range ranges {
		if !r.MaySend() {
			b.Fatal("a header does not match the index")
		}

		for sent, n := 0, 0; sent < r.Length; sent += n {
			if r.HasFrames() {
				chunk, failed := r.ReadChunk(buffer, sent, len(buffer))
				must(b, failed)
				n, err = socket.Write(chunk)
			} else {
				n, err = r.Send(socket.Fd(), sent)
			}
			must(b, err)
		}
	}

	_, next := ranges[len(ranges)-1].Offsets()
	return next
}
