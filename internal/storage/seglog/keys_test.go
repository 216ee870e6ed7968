package seglog

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"math"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// keyed generates a keys frame and its batch, which has one record for three offsets.
func (m *entryGen) keyed(frameSize, batchSize int) []Entry {
	keys, b := m.frame(KindKeys, frameSize), m.batch(3, batchSize)
	binary.BigEndian.PutUint32(b.Data[57:], 1)
	binary.BigEndian.PutUint32(b.Data[17:], crc32.Checksum(b.Data[21:], castagnoli))
	return []Entry{keys, b}
}

// keyedEntries generates all that can follow a keys frame, and a log that ends with one.
func (m *entryGen) keyedEntries() []Entry {
	one := func(kind Kind, size int) []Entry { return []Entry{m.frame(kind, size)} }
	return slices.Concat(one(KindKeySettings, 60), m.keyed(24, 10), m.keyed(48, 300), one(KindDuplicates, 26),
		one(KindKeys, 24), one(KindEmpty, 0), m.keyed(200, 5), []Entry{m.batch(2, 20)}, m.keyed(24, 10), one(KindKeys, 24))
}

// segmentStarts returns the positions in entries at which the later segments start, and checks that
// none starts directly behind a keys frame.
func segmentStarts(t *testing.T, l *Log, entries []Entry) (starts []int) {
	t.Helper()
	for _, s := range l.Segments()[1:] {
		if starts = append(starts, int(s.First-2)); entries[s.First-3].Kind == KindKeys {
			t.Fatalf("segment %d starts behind a keys frame", s.First)
		}
	}
	return starts
}

// A roll is attempted at every position, also right after a crash or a truncation, and the entries
// behind it arrive one by one or together.
func TestRollBehindKeysFrameWaitsForTheNextEntry(t *testing.T) {
	m := newEntryGen(1)
	entries := m.keyedEntries()
	for at := 1; at <= len(entries); at++ {
		for _, before := range []string{"append", "crash", "truncation"} {
			for _, step := range []int{1, len(entries)} {
				disk := vfstest.NewDisk(t, testDir)
				l := create(t, testConfig(disk))
				must(t, l.Append(entries[:at]))
				switch before {
				case "crash":
					must(t, l.Sync())
					l, _ = open(t, testConfig(disk.CrashClone(0, nil)), OpenOptions{})
				case "truncation":
					must(t, l.Append(entries[at:]))
					must(t, l.TruncateSuffix(raftid.Index(at+2)))
				}
				must(t, l.Roll())
				for some := range slices.Chunk(entries[at:], step) {
					must(t, l.Append(some))
				}
				want := []int{at}
				if entries[at-1].Kind == KindKeys {
					want = []int{at + 1}[:min(1, len(entries)-at)]
				}
				if got := segmentStarts(t, l, entries); !slices.Equal(got, want) {
					t.Fatalf("roll at %d after %s: segments start at %v, want %v", at, before, got, want)
				}
			}
		}
	}
}

func TestNoLimitSeparatesKeysFrameFromItsBatch(t *testing.T) {
	m := newEntryGen(2)
	entries := m.keyedEntries()
	var limits []Config
	for n := 1; n < 8; n++ {
		limits = append(limits, Config{SegmentEntries: n}, Config{SegmentBytes: int64(n) * 130}, Config{SegmentKeyBytes: int64(n) * 60})
	}
	for _, cfg := range limits {
		for _, step := range []int{1, 2, 3, len(entries)} {
			cfg.FS, cfg.Dir, cfg.Identity = vfstest.NewDisk(t, testDir), testDir, testIdentity
			l := create(t, cfg)
			for some := range slices.Chunk(entries, step) {
				must(t, l.Append(some))
			}
			if len(segmentStarts(t, l, entries)) == 0 {
				t.Fatalf("limits %+v start no segment", cfg)
			}
			// Only a frame that is written without the next entry makes a segment exceed its limits.
			for _, s := range l.Segments() {
				if step == len(entries) && s.Entries > 2 && (s.Entries > l.cfg.SegmentEntries || s.Bytes > l.cfg.SegmentBytes) {
					t.Fatalf("segment %+v exceeds the limits %+v", s, cfg)
				}
			}
			must(t, l.Close())
			l, _ = open(t, cfg, OpenOptions{SameBoot: true})
			check(t, l, entries, m.rng)
		}
	}
}

// The count includes the frames from before a restart, and not those that were truncated.
func TestKeysFramesOfASegmentAreLimited(t *testing.T) {
	m, cfg := newEntryGen(3), testConfig(vfstest.NewDisk(t, testDir))
	cfg.SegmentKeyBytes = 3 * (frameHeaderSize + 24)
	var entries []Entry
	for range 4 {
		entries = append(entries, m.keyed(24, 10)...)
	}
	l := create(t, cfg)
	must(t, l.Append(entries[:4]))
	must(t, l.Close())
	l, _ = open(t, cfg, OpenOptions{SameBoot: true})
	must(t, l.Append(entries[4:6]))
	must(t, l.TruncateSuffix(4))
	must(t, l.Append(entries[2:6]))
	if _, err := l.Buffer(1 << 10); err != nil || l.Buffers(entries[6:]) || !l.Buffers(entries[7:]) {
		t.Errorf("Buffer = %v; want a buffer that takes a batch, but no frame that causes a roll", err)
	}
	must(t, l.Append(entries[6:]))
	if got := segmentStarts(t, l, entries); !slices.Equal(got, []int{6}) {
		t.Errorf("segments start at %v, want 6", got)
	}
}

// A Raft loop appends to a buffer itself, and must not do the I/O of a roll.
func TestPutOffRollBypassesTheBuffer(t *testing.T) {
	entries := newEntryGen(4).keyed(24, 10)
	l := create(t, testConfig(vfstest.NewDisk(t, testDir)))
	must(t, l.Append(entries[:1]))
	if _, err := l.Buffer(1 << 10); err != nil || !l.Buffers(entries[1:]) {
		t.Fatalf("Buffer = %v; want a buffer that takes the batch", err)
	}
	if must(t, l.Roll()); l.Buffers(entries[1:]) {
		t.Error("the buffer takes a batch that a roll follows")
	}
}

func TestPutOffRollSurvivesAFullDisk(t *testing.T) {
	m := newEntryGen(4)
	entries := slices.Concat(m.keyed(24, 10), m.keyed(24, 10))
	for n, reached := 0, true; reached; n++ {
		armed, full := false, errfs.OnIndex(n, errfs.ShortWrite(7, syscall.ENOSPC))
		l := create(t, testConfig(errfs.Wrap(vfstest.NewDisk(t, testDir), vfstest.Injector(func(op errfs.Op) error {
			if armed && (op.Kind == errfs.OpWrite || op.Kind == errfs.OpCreate) {
				return full.Inject(op)
			}
			return nil
		}))))
		must(t, l.Append(entries[:1]))
		must(t, l.Roll())
		armed = true
		err := l.Append(entries[1:2])
		if reached, armed = full.Reached(), false; reached != vfs.IsDiskFull(err) {
			t.Fatalf("%v: Append = %v", full, err)
		}
		must(t, l.Append(entries[l.LastIndex()-1:2]))
		if got := segmentStarts(t, l, entries); !slices.Equal(got, []int{2}) {
			t.Fatalf("%v: segments start at %v, want 2", full, got)
		}
		must(t, l.Append(entries[2:]))
		check(t, l, entries, m.rng)
	}
}

func fetch(l *Log, from batch.Offset) ([]byte, []Range, error) {
	ranges, err := l.Locate(from, math.MaxInt64, math.MaxInt, true, nil)
	if err != nil {
		return nil, nil, err
	}
	b, err := l.Read(nil, ranges)
	return b, ranges, err
}

func batchBytes(entries []Entry) (b []byte) {
	for _, e := range entries {
		if e.Kind == KindBatch {
			b = append(b, e.Data...)
		}
	}
	return b
}

// Small batches share their reads. Large ones get ranges without frames, which sendfile needs.
func TestFetchOfKeyedBatchesTakesFewReads(t *testing.T) {
	for _, c := range []struct{ batches, frameSize, batchSize, reads int }{
		{3000, 24, 100, 3}, {3, 24, smallBytes, 3}, {3, smallBytes, 100, 3},
	} {
		m, reads := newEntryGen(5), 0
		l := create(t, Config{Dir: testDir, FS: errfs.Wrap(vfstest.NewDisk(t, testDir), vfstest.Hook(func(op errfs.Op) {
			if op.Kind == errfs.OpRead {
				reads++
			}
		}))})
		var entries []Entry
		for range c.batches {
			entries = append(entries, m.keyed(c.frameSize, c.batchSize)...)
		}
		must(t, l.Append(entries))
		got, ranges, err := fetch(l, 0)
		if must(t, err); !bytes.Equal(got, batchBytes(entries)) || reads != c.reads {
			t.Errorf("%+v: %d bytes in %d reads, want %d bytes", c, len(got), reads, len(batchBytes(entries)))
		}
		for _, r := range ranges {
			if r.HasFrames() == (len(ranges) == c.batches) {
				t.Errorf("%+v: HasFrames = %v for a range of %d bytes", c, r.HasFrames(), r.Length)
			}
		}
	}
}

// Whichever byte is corrupt, a consumer gets every batch that does not contain it, and no other.
func TestCorruptFrameHidesNoBatch(t *testing.T) {
	m := newEntryGen(6)
	entries := slices.Concat(m.keyed(4, 1), m.keyed(4, 1), []Entry{m.frame(KindDuplicates, 2)}, m.keyed(4, 1))
	c := newCopy(t, entries, 100)
	for at := int64(headerSize); at < c.Segments()[0].Bytes; at++ {
		c = newCopy(t, entries, 100)
		c.overwrite(0, at, at+1)
		intact := slices.Clone(entries)
		k := slices.IndexFunc(c.view().records, func(r record) bool { return at < r.end() })
		var got []byte
		for from := batch.Offset(0); from < c.NextOffset(); {
			b, _, err := fetch(c.Log, from)
			if err != nil {
				checkCorruption(t, err, testDir)
				from += 3
			}
			got, from = append(got, b...), from+3*batch.Offset(len(b)/len(entries[1].Data))
		}
		if !bytes.Equal(got, batchBytes(slices.Delete(intact, k, k+1))) {
			t.Fatalf("byte %d of entry %d is corrupt: got %d bytes of batches", at, k, len(got))
		}
	}
}

// Gaps stay valid in every path after retention, and so does the largest keys frame.
func TestGapsAndLargeKeysFramesAreValidEverywhere(t *testing.T) {
	m := newEntryGen(7)
	entries := slices.Concat(m.keyed(24, 10), m.keyed(24, 10), m.keyed(0, 10), m.keyed(24, 10), m.keyed(24, 10))
	entries[4].Data = bytes.Repeat([]byte{7}, 6<<20+8)
	c, peer := newCopy(t, entries, 4), newCopy(t, entries, 6)
	c.overwrite(1, 5<<20, 5<<20+1)
	c.corruptEntries(9)
	if c.scrubAll() != 1 {
		t.Fatal("Scrub did not find exactly the corrupt segment")
	}
	_, err := c.Patch(t.Context(), []Lender{peer.Lend})
	must(t, err)
	c.wantIntact(c.disk)
	must(t, c.DropBefore(6))
	must(t, c.Close())
	c.remove(0, indexSuffix)
	got, err := NewSalvage(c.cfg).Read(nil, 7, math.MaxInt, true)
	if must(t, err); !bytes.Equal(got, batchBytes(entries[4:8])) {
		t.Errorf("Salvage read %d bytes, want the batches of the first segment", len(got))
	}
	l, _ := open(t, c.cfg, OpenOptions{SameBoot: true})
	checkFrom(t, l, 6, entries, m.rng)
	for from := l.FirstOffset(); from < l.NextOffset(); from++ {
		want, _ := findTimeLinear(entries, from, l.NextOffset(), 500)
		if got, err := l.FindTime(from, l.NextOffset(), 500); err != nil || got != want {
			t.Errorf("FindTime(%d) = %d, %v, want %d", from, got, err, want)
		}
	}
}

func TestMoreRecordsThanOffsetsIsCorruption(t *testing.T) {
	entries := newEntryGen(8).keyed(24, 10)
	b := entries[1].Data
	binary.BigEndian.PutUint32(b[57:], 4)
	binary.BigEndian.PutUint32(b[17:], crc32.Checksum(b[21:], castagnoli))
	if _, _, err := fetch(newCopy(t, entries, 4).Log, 0); err == nil || !strings.Contains(err.Error(), "recordCount") {
		t.Errorf("fetch = %v, want an invalid record count", err)
	}
}
