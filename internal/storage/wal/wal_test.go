package wal

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

const dataDir = "/data"

var testSalt = Salt{1, 15: 2}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func record(group raftid.Group, data ...[]byte) *Record {
	return &Record{Group: group, Replica: 7, End: seglog.RecoveryPoint{Segment: 2, Index: 9, Position: 1 << 20}, Data: data}
}

// fixture is a WAL whose files have two blocks each.
type fixture struct {
	*Ring
	t      testing.TB
	fs     vfs.FS
	mem    *memfs.FS
	writer *Writer
	end    *EndMark
}

func newFixture(t testing.TB, files int) *fixture {
	t.Helper()
	mem := memfs.New()
	must(t, errors.Join(mem.MkdirAll(dataDir), mem.SyncDir("/")))
	f := &fixture{NewRing(testSalt, int64(files)*minFileBytes), t, mem, mem, NewWriter(mem, dataDir, testSalt), NewEndMark(mem, dataDir, testSalt)}
	layout := f.Layout()
	for ; int(layout.Files) < files; layout.Files++ {
		must(t, Prepare(mem, dataDir, int(layout.Files), minFileBytes))
	}
	f.Recorded(layout)
	return f
}

// write writes a frame for each payload.
func (f *fixture) write(payloads ...[]byte) (slots []Slot) {
	f.t.Helper()
	for _, payload := range payloads {
		r := record(1, payload)
		slots = append(slots, f.Take(FrameBytes(r.Size())))
		must(f.t, f.writer.Write(slots[len(slots)-1], []*Record{r}))
		f.end.Set(slots[len(slots)-1].Sequence)
	}
	return slots
}

func (f *fixture) overwrite(file int, at int64, b []byte) {
	f.t.Helper()
	vfstest.Overwrite(f.t, f.mem, fileName(dataDir, file), at, b)
}

// read returns the frames of the records, and whether the WAL is corrupt.
func (f *fixture) read() (frames []Sequence, corrupt bool) {
	f.t.Helper()
	contents, err := Scan(f.fs, dataDir, f.Layout())
	must(f.t, err)
	must(f.t, contents.Visit(func(frame Sequence, _ *Record) error {
		frames = append(frames, frame)
		return nil
	}))
	return frames, contents.Corruption != nil
}

// These say whether a read of the WAL reports corruption.
const withCorruption, noCorruption = true, false

func (f *fixture) want(what string, corrupt bool, frames ...Sequence) {
	f.t.Helper()
	if got, gotCorrupt := f.read(); gotCorrupt != corrupt || !slices.Equal(got, frames) {
		f.t.Fatalf("%s: frames %v, corrupt %t; want %v, %t", what, got, gotCorrupt, frames, corrupt)
	}
}

// The next release must replay what this one has written.
func TestFrameFormat(t *testing.T) {
	want, err := hex.DecodeString("4f4d5731" + "00000000" + "01000000000000000000000000000002" + "0000000000000005" + "0000002b" +
		"0000000000000003" + "0000000000000007" + "0000000000000002" + "0000000000000009" + "00100000" + "00000003" + "616263")
	must(t, err)
	binary.BigEndian.PutUint32(want[4:], crc32.Checksum(want[8:], crc32.MakeTable(crc32.Castagnoli)))
	want = append(want, make([]byte, 4096-len(want))...)
	used := bytes.Repeat([]byte{0xff}, 2*BlockBytes)
	if got := appendFrame(used[:0], testSalt, Slot{Sequence: 5}, []*Record{record(3, []byte("a"), []byte("bc"))}); !bytes.Equal(got, want) {
		t.Fatalf("frame of %d bytes starts with %x, want %x and zeros", len(got), got[:100], want[:100])
	}
	// An overlap record has the layout of any other record, for a Raft group that does not exist.
	overlap := &Record{Group: 1<<64 - 1, End: seglog.RecoveryPoint{Index: 3, Position: seglog.HeaderBytes}}
	want = appendFrame(nil, testSalt, Slot{Sequence: 5}, []*Record{overlap, record(3, nil)})
	if got := appendFrame(nil, testSalt, Slot{Sequence: 5, Overlap: 3}, []*Record{record(3, nil)}); !bytes.Equal(got, want) {
		t.Fatalf("overlapping frame starts with %x, want %x", got[:120], want[:120])
	}
}

func TestWrittenRecordsAreDurable(t *testing.T) {
	const exact = BlockBytes - frameHeaderBytes - 2*recordHeaderBytes - 1
	for i, size := range []int{0, exact, exact + 1, exact + BlockBytes - recordHeaderBytes} {
		f := newFixture(t, 2)
		want := []*Record{record(3, bytes.Repeat([]byte("x"), size)), record(4, []byte("y"))}
		slot := f.Take(FrameBytes(want[0].Size() + want[1].Size()))
		slot.Overlap = i % 2
		must(t, f.writer.Write(slot, want))
		contents, err := Scan(f.mem.CrashClone(0, nil), dataDir, f.Layout())
		must(t, err)
		must(t, contents.Visit(func(_ Sequence, r *Record) error {
			if w := want[0]; r.Group != w.Group || r.Replica != w.Replica || r.End != w.End || !bytes.Equal(r.Data[0], w.Data[0]) {
				t.Errorf("size %d: the record of group %d differs", size, w.Group)
			}
			want = want[1:]
			return nil
		}))
		if len(want) > 0 || contents.Corruption != nil {
			t.Errorf("size %d: %d records are missing, %v", size, len(want), contents.Corruption)
		}
	}
}

// A changed byte is corruption in every frame, also the last, and harmless in the padding.
func TestEveryCorruptByteHasItsVerdict(t *testing.T) {
	f := newFixture(t, 2)
	payload := []byte("payload")
	for _, slot := range f.write(payload, payload, payload) {
		frame := appendFrame(nil, testSalt, slot, []*Record{record(1, payload)})
		end := frameHeaderBytes + recordHeaderBytes + len(payload)
		others := slices.Delete([]Sequence{1, 2, 3}, int(slot.Sequence)-1, int(slot.Sequence))
		for at := range end + 8 {
			for _, bits := range []byte{1, 0x80} {
				f.overwrite(slot.File, slot.Position+int64(at), []byte{frame[at] ^ bits})
				if at < end {
					f.want("corrupt frame", withCorruption, others...)
				} else {
					f.want("corrupt padding", noCorruption, 1, 2, 3)
				}
			}
			f.overwrite(slot.File, slot.Position, frame)
		}
	}
}

// Frames 2 to 4 are in flight together, and any of them can be lost. That is corruption only if the
// end mark, or a frame that began later, shows that the lost one was durable.
func TestLostFrameAmongOverlappingOnes(t *testing.T) {
	overlaps := []int{0, 0, 1, 2, 2} // frame 5 begins once frame 2 is durable
	for lost := range 1 << len(overlaps) {
		for mark := range Sequence(len(overlaps) + 1) {
			f := newFixture(t, 3)
			var valid, whole []Sequence
			proved := mark
			for i, overlap := range overlaps {
				slot := f.Take(BlockBytes)
				if slot.Overlap = overlap; lost>>i&1 == 1 {
					continue
				}
				must(t, f.writer.Write(slot, []*Record{record(1, nil)}))
				valid, proved = append(valid, slot.Sequence), max(proved, Sequence(i-overlap))
				if len(whole) == i {
					whole = valid
				}
			}
			f.end.Set(mark)
			if what := fmt.Sprintf("lost %05b, end mark %d", lost, mark); proved > Sequence(len(whole)) {
				f.want(what, withCorruption, valid...)
			} else {
				f.want(what, noCorruption, whole...)
			}
		}
	}
}

// The last frame is lost without a trace. The end mark shows that after a process crash, and after a
// power loss once it is synced.
func TestLostLastFrameIsCorruptionIfMarked(t *testing.T) {
	for name, c := range map[string]struct {
		crash   func(*fixture) *memfs.FS
		corrupt bool
	}{
		"process crash": {func(f *fixture) *memfs.FS { return f.mem.KillClone() }, true},
		"power loss":    {func(f *fixture) *memfs.FS { return f.mem.CrashClone(0, nil) }, false},
		"power loss after a sync": {func(f *fixture) *memfs.FS {
			must(t, SyncEnd(f.mem, dataDir))
			return f.mem.CrashClone(0, nil)
		}, true},
	} {
		f := newFixture(t, 2)
		last := f.write(nil, nil)[1]
		f.mem = c.crash(f)
		f.fs = f.mem
		f.want(name+", intact", false, 1, 2)
		f.overwrite(last.File, last.Position, make([]byte, BlockBytes))
		f.want(name, c.corrupt, 1)
	}
}

func TestCorruptEndMarkClaimsNoFrame(t *testing.T) {
	f := newFixture(t, 2)
	f.write(nil, nil)
	file, err := f.mem.Open(endMarkPath(dataDir))
	must(t, err)
	for bit := range 8 * endMarkBytes {
		mark := appendEndMark(nil, testSalt, 2)
		mark[bit/8] ^= 1 << (bit % 8)
		_, err := file.WriteAt(mark, 0)
		must(t, err)
		f.want("corrupt end mark", noCorruption, 1, 2)
	}
}

func TestLostFileIsCorruption(t *testing.T) {
	for file, left := range [][]Sequence{{3}, {1, 2}, {1, 2, 3}} {
		name := fileName(dataDir, file)
		for what, lose := range map[string]func(*fixture){
			"missing":    func(f *fixture) { must(t, f.mem.Remove(name)) },
			"unreadable": func(f *fixture) { f.fs = errfs.Wrap(f.mem, errfs.PathSuffix(name, errfs.On(errfs.OpRead, errfs.EIO))) },
			"short": func(f *fixture) {
				handle, err := f.mem.Open(name)
				must(t, err)
				must(t, errors.Join(handle.Truncate(50), handle.Close()))
			},
		} {
			f := newFixture(t, 3)
			f.write(nil, nil, nil)
			lose(f)
			f.want(what+" "+name, true, left...)
		}
	}
}

func TestOtherReadErrorIsNotCorruption(t *testing.T) {
	f := newFixture(t, 2)
	if _, err := Scan(errfs.Wrap(f.mem, errfs.Fail(syscall.EACCES)), dataDir, f.Layout()); !errors.Is(err, syscall.EACCES) {
		t.Fatalf("Scan = %v, want EACCES", err)
	}
}

func TestReusedFileHidesObsoleteFrames(t *testing.T) {
	f := newFixture(t, 2)
	f.write(nil, nil, nil, nil)
	layout := f.Layout()
	layout.Start = 4
	f.Recorded(layout)
	if slot := f.write(nil)[0]; slot.File != 0 || slot.Position != 0 {
		t.Fatalf("frame 5 is at %+v, want the start of file 0", slot)
	}
	f.want("reused file", noCorruption, 4, 5)
	layout.Start, layout.Salt = 1, Salt{9}
	f.Recorded(layout)
	f.want("another salt", noCorruption)
}

// A client's payload has a frame at a block boundary, with everything right but the salt. The frame
// around it is intact at first, and then torn.
func TestPayloadCannotImitateFrame(t *testing.T) {
	for _, sequence := range []Sequence{1, 2, 3} {
		f := newFixture(t, 2)
		fake := appendFrame(nil, Salt{}, Slot{Sequence: sequence}, []*Record{record(2, []byte("fake"))})
		f.write(append(make([]byte, BlockBytes-frameHeaderBytes-recordHeaderBytes), fake...))
		f.want("intact", noCorruption, 1)
		f.overwrite(0, 0, make([]byte, 512))
		must(t, f.mem.Remove(endMarkPath(dataDir)))
		f.want("torn", noCorruption)
	}
}

func TestPrepareLeavesNoFileOnFullDisk(t *testing.T) {
	f := newFixture(t, 2)
	f.mem.SetCapacity(2*minFileBytes + 2*BlockBytes) // one block has the end mark
	if err := Prepare(f.mem, dataDir, 2, minFileBytes); !vfs.IsDiskFull(err) {
		t.Fatalf("Prepare = %v, want ENOSPC", err)
	}
	if free, _, _ := f.mem.Space(dataDir); free != BlockBytes {
		t.Errorf("%d bytes are free, want %d", free, BlockBytes)
	}
	f.write(nil, nil, nil, nil) // prepared files need no more space
}

func TestRingSizes(t *testing.T) {
	for _, limit := range []int64{-1, 0, 16<<10 - 1} {
		if NewRing(testSalt, limit) != nil {
			t.Errorf("a limit of %d has a ring", limit)
		}
	}
	for _, limit := range []int64{16 << 10, 100_000, 1<<20 + 1, 256 << 20, 1 << 40} {
		r := NewRing(testSalt, limit)
		layout := r.Layout()
		if layout.Files = 1; !layout.Valid() || r.Limit() > limit || r.Limit() <= limit-r.fileBytes() || r.Room(BlockBytes) != 0 {
			t.Errorf("limit %d: files of %d bytes up to %d, room for %d", limit, layout.FileBytes, r.Limit(), r.Room(BlockBytes))
		}
	}
}

// Random frames, checkpoints and new files never overwrite a needed frame or exceed the limit.
func TestRingOverwritesOnlyObsoleteFrames(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for _, limit := range []int64{16 << 10, 50 << 10, 200 << 10} {
		r, blocks := NewRing(testSalt, limit), map[Slot]Sequence{}
		reused, refused := 0, 0
		for range 3000 {
			layout, size := r.Layout(), (1+rng.Int64N(2))*BlockBytes
			switch {
			case rng.IntN(30) == 0:
				layout.Start += Sequence(rng.Uint64N(uint64(r.Next()-layout.Start) + 1))
			case r.WantsFile() && rng.IntN(2) == 0:
				layout.Files++
			case r.Room(size) == 0:
				if refused++; layout.Files > 0 && layout.Start == r.Next() {
					t.Fatal("no room in an empty ring")
				}
			default:
				slot := r.Take(size)
				for at := slot.Position; at < slot.Position+size; at += BlockBytes {
					block := Slot{File: slot.File, Position: at}
					if blocks[block] >= layout.Start || at >= r.fileBytes() || slot.File >= int(layout.Files) {
						t.Fatalf("%+v overwrites frame %d or is outside %+v", slot, blocks[block], layout)
					}
					reused += min(int(blocks[block]), 1)
					blocks[block] = slot.Sequence
				}
			}
			r.Recorded(layout)
		}
		if size := int64(r.Layout().Files) * r.fileBytes(); size != r.Limit() || reused == 0 || refused == 0 {
			t.Errorf("limit %d: %d bytes of files, %d blocks reused, %d frames refused", limit, size, reused, refused)
		}
	}
}

// FuzzScan checks that any file is read or reported as corrupt, and that the records of a frame that
// is read are within their segments and encode to the same frame.
func FuzzScan(f *testing.F) {
	frame := appendFrame(nil, testSalt, Slot{Sequence: 1}, []*Record{record(1, []byte("a")), record(2, nil)})
	overlapMark := binary.BigEndian.AppendUint64(nil, overlapGroup) // its other fields are ignored
	f.Add(frame[:120], false)
	f.Add(frame[:frameHeaderBytes+2*recordHeaderBytes+1], true)
	f.Add(frame[:60], true)
	f.Fuzz(func(t *testing.T, b []byte, repair bool) {
		if b = slices.Clone(b[:min(len(b), minFileBytes)]); repair && len(b) >= frameHeaderBytes {
			binary.BigEndian.PutUint32(b[32:], uint32(len(b)-frameHeaderBytes))
			binary.BigEndian.PutUint32(b[4:], crc32.Checksum(b[8:], castagnoli))
		}
		w := newFixture(t, 2)
		w.overwrite(0, 0, b)
		contents, err := Scan(w.mem, dataDir, w.Layout())
		must(t, err)
		var records []*Record
		err = contents.Visit(func(_ Sequence, r *Record) error {
			if r.Position() < seglog.HeaderBytes {
				t.Errorf("record at position %d overwrites the segment's header", r.Position())
			}
			records = append(records, &Record{r.Group, r.Replica, r.End, [][]byte{slices.Clone(r.Data[0])}})
			return nil
		})
		if _, corrupt := errors.AsType[*CorruptionError](err); corrupt || len(contents.frames) != 1 || bytes.Contains(b, overlapMark) {
			return
		}
		must(t, err)
		slot, again := contents.frames[0], appendFrame(nil, testSalt, contents.frames[0], records)
		if !bytes.HasPrefix(b[slot.Position:], bytes.TrimRight(again, "\x00")) {
			t.Fatalf("the records of %x encode to %x", b, again)
		}
	})
}

// However many files there are, and whether or not frames keep coming, all earlier frames are
// erased, and never one that is needed.
func TestRingErasesOnlyObsoleteFrames(t *testing.T) {
	for seed := range uint64(200) {
		rng, r := rand.New(rand.NewPCG(seed, 1)), NewRing(Salt{}, 8<<20)
		layout := r.Layout()
		layout.Files = 1 + rng.Uint32N(4)
		r.Recorded(layout)
		frames, erasing := make([][]Sequence, layout.Files), -1
		size, perStep := int64(BlockBytes)<<rng.IntN(9), rng.IntN(4)
		write := func(count int) {
			for ; count > 0 && r.Room(size) > 0; count-- {
				slot := r.Take(size)
				if slot.File == erasing {
					t.Fatalf("seed %d: %+v is in the file being erased", seed, slot)
				}
				frames[slot.File] = append(frames[slot.File], slot.Sequence)
			}
		}
		write(1 + rng.IntN(20))
		requested := r.Next()
		r.RequestErase()
		for range 12 {
			start := r.Next()
			write(perStep)
			layout.Start = start
			r.Recorded(layout)
			if file, ok := r.BeginErase(); ok {
				if slices.Max(frames[file]) >= start {
					t.Fatalf("seed %d: erasing frames %v with the start %d", seed, frames[file], start)
				}
				erasing = file
				write(perStep)
				frames[file], erasing = nil, -1
				r.EndErase(true)
			}
		}
		if slices.ContainsFunc(slices.Concat(frames...), func(s Sequence) bool { return s < requested }) {
			t.Fatalf("seed %d: frames %v remain, want none below %d", seed, frames, requested)
		}
	}
}
