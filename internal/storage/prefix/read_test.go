package prefix

import (
	"bytes"
	"errors"
	"io/fs"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

func TestReadsMatchAModel(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 0))
		var files [][][]byte
		var end batch.Offset
		for range 1 + rng.IntN(4) {
			var batches [][]byte
			for range 1 + rng.IntN(12) {
				b := newBatch(end+batch.Offset(rng.IntN(3)), 1+rng.Int32N(3), []int{0, 5, 300}[rng.IntN(3)], rng.Int64N(50)-1)
				batches, end = append(batches, b), header(b).NextOffset()
			}
			files = append(files, batches)
		}
		disk := vfstest.NewDisk(t, testDir)
		check(t, replace(openOn(t, disk), nil, end+2, files...))
		s := openOn(t, disk)
		for range 150 {
			from, limit := batch.Offset(rng.Int64N(int64(end)+4)), batch.Offset(rng.Int64N(2*int64(end)))
			in := slices.DeleteFunc(slices.Concat(files...), func(b []byte) bool {
				return header(b).LastOffset() < from || header(b).LastOffset() >= limit
			})
			checkRead(t, s, in, from, limit, rng.IntN(1<<rng.IntN(16)), rng.IntN(2) == 0)
			checkTimes(t, s, in, from, limit, rng.Int64N(52)-1)
		}
	}
}

// checkRead compares Read, Available and EachBatch with the batches in their range.
func checkRead(t *testing.T, s *Store, in [][]byte, from, limit batch.Offset, maxBytes int, minOne bool) {
	t.Helper()
	want, extent := []byte("x"), Extent{Next: from}
	for i, b := range in {
		if extent.More = extent.Bytes+len(b) > maxBytes && (i > 0 || !minOne); extent.More {
			break
		}
		want, extent.Bytes, extent.Next = append(want, b...), extent.Bytes+len(b), header(b).NextOffset()
		extent.Inside = header(in[0]).BaseOffset < from
	}
	if !extent.More {
		extent.Next = max(from, min(limit, s.Manifest().CleanPoint))
	}
	got, read, err := s.Read([]byte("x"), from, limit, maxBytes, minOne)
	check(t, err)
	available, err := s.Available(from, limit, maxBytes, minOne)
	check(t, err)
	if !bytes.Equal(got, want) || read != extent || available != extent {
		t.Fatalf("[%d, %d) in %d bytes, minOne %t: read %v as %+v, available %+v; want %v as %+v",
			from, limit, maxBytes, minOne, basesOf(got[1:]), read, available, basesOf(want[1:]), extent)
	}
	var each []byte
	check(t, s.EachBatch(from, limit, func(_ batch.Header, b []byte) error { each = append(each, b...); return nil }))
	if all := slices.Concat(in...); !bytes.Equal(each, all) {
		t.Fatalf("EachBatch(%d, %d) = %v, want %v", from, limit, basesOf(each), basesOf(all))
	}
}

func checkTimes(t *testing.T, s *Store, in [][]byte, from, limit batch.Offset, timestamp int64) {
	t.Helper()
	wantFound, wantNewest := limit, int64(-1)
	for _, b := range slices.Backward(in) {
		if wantNewest = max(wantNewest, header(b).MaxTimestamp); header(b).MaxTimestamp >= timestamp {
			wantFound = header(b).BaseOffset
		}
	}
	found, err := s.FindTime(from, limit, timestamp)
	check(t, err)
	newest, err := s.NewestTime(from, limit)
	check(t, err)
	if found != wantFound || newest != wantNewest {
		t.Fatalf("[%d, %d): FindTime(%d) = %d, NewestTime = %d; want %d, %d", from, limit, timestamp, found, newest, wantFound, wantNewest)
	}
}

// A flipped bit anywhere fails Verify, and reads either fail at its block or are unaffected.
func TestEveryCorruptByteIsDetected(t *testing.T) {
	disk := vfstest.NewDisk(t, testDir)
	batches := batchesAt(0, 10, 20)
	check(t, replace(openOn(t, disk), nil, 22, batches))
	f := openOn(t, disk).Manifest().Files[0]
	unread, shortened := 0, 0
	for at := range f.Bytes {
		edit(t, disk, f.Name(), flip(at))
		s := openOn(t, disk)
		data, extent, err := s.Read(nil, 0, noLimit, math.MaxInt, false)
		if extent.More && bytes.Equal(data, slices.Concat(batches[:2]...)) {
			shortened++
			data, _, err = s.Read(nil, extent.Next, noLimit, math.MaxInt, false)
		}
		if err == nil && bytes.Equal(data, slices.Concat(batches...)) {
			unread++
		} else if !isCorruption(err) || len(data) > 0 || s.Corruption() == nil {
			t.Fatalf("byte %d: read %v, error %v, mark %v", at, basesOf(data), err, s.Corruption())
		}
		wantCorruption(t, s.Verify(nil))
		edit(t, disk, f.Name(), flip(at))
		if check(t, s.Verify(nil)); s.Corruption() != nil {
			t.Fatalf("byte %d: mark %v outlasts a successful Verify", at, s.Corruption())
		}
	}
	if shortened != len(batches[2]) {
		t.Errorf("the first block is served for %d corrupt bytes, want the %d of the second", shortened, len(batches[2]))
	}
	if want := fileHeaderSize + 2*blockHeaderSize; unread != want {
		t.Fatalf("reads ignore %d bytes, want the %d of the headers", unread, want)
	}
}

func TestLostFileIsCorruptionAndNotAGap(t *testing.T) {
	for name, lose := range map[string]func(*Store, File){
		"removed":   func(s *Store, f File) { check(t, s.cfg.FS.Remove(s.cfg.path(f.Name()))) },
		"truncated": func(s *Store, f File) { edit(t, s.cfg.FS, f.Name(), func(b []byte) []byte { return b[:len(b)-1] }) },
		"unreadable": func(s *Store, f File) {
			s.cfg.FS = errfs.Wrap(s.cfg.FS, errfs.PathSuffix(f.Name(), errfs.On(errfs.OpRead, errfs.EIO)))
		},
	} {
		s := openOn(t, threeFiles(t))
		f := s.Manifest().Files[1]
		lose(s, f)
		_, _, readErr := s.Read(nil, 60, noLimit, 1000, true)
		_, findErr := s.FindTime(0, noLimit, 105)
		_, digestErr := s.Digest(0, noLimit)
		for _, err := range []error{readErr, findErr, digestErr, s.Verify(nil)} {
			if !isCorruption(err) {
				t.Fatalf("%s: error = %v, want corruption", name, err)
			}
		}
		if check(t, s.Trim(f.Next)); s.Corruption() != nil {
			t.Fatalf("%s: mark %v outlasts its file", name, s.Corruption())
		}
	}
}

func TestLackOfDescriptorsIsNotCorruption(t *testing.T) {
	s := openOn(t, threeFiles(t))
	s.cfg.FS = errfs.NewFileLimit(s.cfg.FS, 0)
	if _, _, err := s.Read(nil, 0, noLimit, 1000, true); err == nil || isCorruption(err) || s.Corruption() != nil {
		t.Fatalf("error = %v, mark %v; want another error", err, s.Corruption())
	}
}

func TestReadSurvivesTheRemovalOfItsNextFile(t *testing.T) {
	for name, read := range map[string]func(*Store) ([]byte, error){
		"Read": func(s *Store) ([]byte, error) {
			data, _, err := s.Read(nil, 0, noLimit, math.MaxInt, false)
			return data, err
		},
		"EachBatch": func(s *Store) (data []byte, err error) {
			err = s.EachBatch(0, noLimit, func(_ batch.Header, b []byte) error { data = append(data, b...); return nil })
			return data, err
		},
	} {
		disk := threeFiles(t)
		var s *Store
		published := false
		s = open(t, configOn(t, disk, errfs.Wrap(disk, vfstest.Injector(func(op errfs.Op) error {
			if op.Kind == errfs.OpOpen && strings.Contains(op.Path, "0100-") && !published {
				published = true
				check(t, replace(s, s.Manifest().Files[1:], 200, batchesAt(110, 198)))
			}
			return nil
		}))))
		data, err := read(s)
		if want := []batch.Offset{0, 10, 20, 30, 40, 50, 110, 198}; err != nil || !slices.Equal(basesOf(data), want) || s.Corruption() != nil {
			t.Fatalf("%s = %v, %v, mark %v; want %v", name, basesOf(data), err, s.Corruption(), want)
		}
	}
}

func TestConcurrentReadsSeeOneManifest(t *testing.T) {
	disk := vfstest.NewDisk(t, testDir)
	s := openOn(t, disk)
	check(t, replace(s, nil, 200, batchesAt(0), batchesAt(100)))
	var done atomic.Bool
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			for !done.Load() {
				data, _, err := s.Read(nil, 0, noLimit, 1000, false)
				if bases := basesOf(data); err != nil || len(bases) != 2 || bases[1] != bases[0]+100 {
					t.Errorf("read = %v, %v", bases, err)
					return
				}
				pin := s.Pin()
				if err := pin.ReadAt(pin.Manifest().Files[1], make([]byte, 8), 0); err != nil {
					t.Error(err)
				}
				pin.Release()
			}
		})
	}
	for i := range batch.Offset(50) {
		check(t, replace(s, s.Manifest().Files, 200, batchesAt(i%7), batchesAt(100+i%7)))
	}
	done.Store(true)
	readers.Wait()
	wantOnlyListed(t, disk, s)
}

func TestReadersDoNotWaitForASync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, faults := threeFiles(t), new(errfs.Faults)
		s := open(t, configOn(t, disk, errfs.Wrap(disk, faults)))
		faults.Set(errfs.Fault{Kinds: []errfs.Kind{errfs.OpSyncDir}, Hang: true})
		trimmed := make(chan error)
		go func() { trimmed <- s.Trim(100) }()
		synctest.Wait()
		pin := s.Pin()
		wantBases(t, s, threeFilesBases...)
		faults.Set()
		check(t, <-trimmed)
		pin.Release()
		wantOnlyListed(t, disk, s)
	})
}

// Only a batch that is returned is read, and it is read straight into the caller's buffer.
func TestLargeBatchIsNotBuffered(t *testing.T) {
	disk, reads := vfstest.NewDisk(t, testDir), 0
	s := open(t, configOn(t, disk, errfs.Wrap(disk, errfs.On(errfs.OpRead, vfstest.Injector(func(errfs.Op) error { reads++; return nil })))))
	large := newBatch(5, 2, 1<<20, 9)
	check(t, replace(s, nil, 20, [][]byte{large}))
	_, tooSmall, err := s.Read(nil, 6, noLimit, 1000, false)
	check(t, err)
	available, err := s.Available(6, noLimit, 1000, true)
	check(t, err)
	found, err := s.FindTime(6, noLimit, 9)
	check(t, err)
	if !tooSmall.More || available.Bytes != len(large) || found != 5 || reads != 3 {
		t.Fatalf("extents %+v and %+v, offset %d after %d reads; want only 3 of the index", tooSmall, available, found, reads)
	}
	dst := make([]byte, 0, len(large))
	got, _, err := s.Read(dst, 6, noLimit, 1000, true)
	if check(t, err); !bytes.Equal(got, large) || &got[0] != &dst[:1][0] {
		t.Fatal("the batch is not in the caller's buffer")
	}
}

func TestReadErrors(t *testing.T) {
	s := openOn(t, threeFiles(t))
	check(t, s.Trim(11))
	_, _, err := s.Read(nil, 10, noLimit, 1000, true)
	wantError(t, err, seglog.ErrOutOfRange)
	stop := errors.New("stop")
	wantError(t, s.EachBatch(0, noLimit, func(batch.Header, []byte) error { return stop }), stop)
	wantError(t, s.Verify(func(int) error { return stop }), stop)
	s.Close()
	_, _, err = s.Read(nil, 11, noLimit, 1000, true)
	wantError(t, err, fs.ErrClosed)
	wantError(t, s.Trim(100), fs.ErrClosed)
}

func TestDigestDependsOnlyOnRecords(t *testing.T) {
	digest := func(start batch.Offset, files ...[][]byte) [32]byte {
		s := openOn(t, vfstest.NewDisk(t, testDir))
		check(t, replace(s, nil, 100, files...))
		check(t, s.Trim(start))
		sum, err := s.Digest(0, noLimit)
		check(t, err)
		return sum
	}
	want := digest(10, batchesAt(0, 10, 20, 30))
	if digest(0, batchesAt(10), batchesAt(20, 30)) != want {
		t.Error("the digest depends on files or on hidden batches")
	}
	for name, got := range map[string][32]byte{
		"a hidden record": digest(11, batchesAt(10, 20, 30)),
		"an offset":       digest(0, append(batchesAt(10, 20), newBatch(31, 2, 10, 30))),
		"a value":         digest(0, append(batchesAt(10, 20), newBatch(30, 2, 11, 30))),
		"a timestamp":     digest(0, append(batchesAt(10, 20), newBatch(30, 2, 10, 31))),
	} {
		if got == want {
			t.Errorf("the digest ignores %s", name)
		}
	}
}

// During a read, a file is replaced and then written again with the same content and name.
func TestReadIsRepeatedIfItsFileWasReplacedAndRestored(t *testing.T) {
	s := openOn(t, vfstest.NewDisk(t, testDir))
	check(t, replace(s, nil, 200, batchesAt(0)))
	calls := 0
	check(t, s.withManifest(func(m *Manifest) error {
		if calls++; calls > 1 {
			return nil
		}
		check(t, replace(s, s.Manifest().Files, 200, batchesAt(1)))
		_, missing := openReader(s.cfg.FS, s.cfg.path(m.Files[0].Name()))
		check(t, replace(s, s.Manifest().Files, 200, batchesAt(0)))
		return missing
	}))
	if calls != 2 {
		t.Errorf("the read ran %d times, want 2", calls)
	}
}

func TestVerifyAcceptsFileThatWasReplacedAndRestored(t *testing.T) {
	var s *Store
	armed := false
	s = openOn(t, errfs.Wrap(vfstest.NewDisk(t, testDir), vfstest.Injector(func(op errfs.Op) error {
		if !armed || op.Kind != errfs.OpOpen {
			return nil
		}
		armed = false
		check(t, replace(s, s.Manifest().Files, 200, batchesAt(1)))
		check(t, replace(s, s.Manifest().Files, 200, batchesAt(0)))
		return fs.ErrNotExist // as between the two
	})))
	check(t, replace(s, nil, 200, batchesAt(0)))
	armed = true
	if err := s.Verify(nil); err != nil || armed {
		t.Errorf("Verify = %v, file opened: %t", err, !armed)
	}
}
