package prefix

import (
	"errors"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

func TestEmptyPrefixDoesNotTouchTheDisk(t *testing.T) {
	disk := errfs.Wrap(vfstest.NewDisk(t, testDir), vfstest.Injector(func(op errfs.Op) error {
		t.Errorf("unexpected %v", op)
		return nil
	}))
	s, err := Open(Config{FS: disk, Dir: testDir}, []string{"00000000000000000002.log"})
	check(t, err)
	r, err := s.Receive(Manifest{})
	check(t, err)
	check(t, errors.Join(s.Recover(), s.Trim(50), s.Cut(10), s.Verify(nil), r.Stage(), r.Promote()))
	wantBases(t, s)
	s.Pin().Release()
	s.Close()
}

func TestOpenRejectsWhatIsLost(t *testing.T) {
	for name, lose := range map[string]func(vfs.FS, *Store){
		"missing manifest": func(disk vfs.FS, s *Store) { check(t, disk.Remove(s.cfg.path(ManifestName))) },
		"corrupt manifest": func(disk vfs.FS, _ *Store) { edit(t, disk, ManifestName, flip(50)) },
		"empty manifest":   func(disk vfs.FS, _ *Store) { put(t, disk, ManifestName, nil) },
		"missing file":     func(disk vfs.FS, s *Store) { check(t, disk.Remove(s.cfg.path(s.Manifest().Files[1].Name()))) },
		"older manifest": func(disk vfs.FS, s *Store) {
			edit(t, disk, ManifestName, func(old []byte) []byte { check(t, s.Trim(5)); return old })
		},
		"foreign manifest": func(disk vfs.FS, s *Store) {
			put(t, disk, ManifestName, encodeManifestFile(seglog.Identity{Cluster: testIdentity.Cluster, Group: 8}, s.Manifest()))
		},
	} {
		disk := threeFiles(t)
		lose(disk, openOn(t, disk))
		if _, err := Open(configOn(t, disk, disk), nil); !isCorruption(err) {
			t.Errorf("%s: error = %v, want corruption", name, err)
		}
	}
}

func TestNewerFormatIsNotCorruption(t *testing.T) {
	for _, at := range []int{9, manifestHeaderSize + manifestFixedSize} { // version, file type
		disk := threeFiles(t)
		edit(t, disk, ManifestName, func(b []byte) []byte {
			b[at] += 2
			return be.AppendUint32(b[:len(b)-4], checksum(b[:len(b)-4]))
		})
		_, openErr := Open(configOn(t, disk, disk), nil)
		_, salvageErr := OpenSalvage(configOn(t, disk, disk))
		for _, err := range []error{openErr, salvageErr} {
			if _, ok := errors.AsType[*seglog.FormatError](err); !ok {
				t.Errorf("byte %d: error = %v, want a newer format", at, err)
			}
		}
	}
}

func TestTrimRemovesWholeFilesAndHidesTheRest(t *testing.T) {
	disk := threeFiles(t)
	s := openOn(t, disk)
	check(t, errors.Join(s.Trim(111), s.Trim(3)))
	wantOnlyListed(t, disk, s)
	s = openOn(t, disk)
	wantBases(t, s, 110, 120, 190, 198)
	check(t, s.Trim(300))
	if m := s.Manifest(); m.Start != 300 || m.CleanPoint != 300 || len(m.Files) > 0 {
		t.Fatalf("manifest = %+v, want none of its offsets left", m)
	}
	wantOnlyListed(t, disk, s)
}

func TestTrimDuringAPassStaysInEffect(t *testing.T) {
	for _, disk := range []vfs.FS{vfstest.NewDisk(t, testDir), threeFiles(t)} {
		s := openOn(t, disk)
		p, old := s.BeginPass(), s.Manifest().Files
		a, errA := writeFile(p, batchesAt(10))
		b, errB := writeFile(p, batchesAt(100, 120))
		check(t, errors.Join(errA, errB, s.Trim(110), p.Publish(Change{Remove: old, Add: []File{a, b}, CleanPoint: 200})))
		wantBases(t, s, 120)
		wantOnlyListed(t, disk, s)
	}
}

func TestInvalidChangesAreRejected(t *testing.T) {
	disk := threeFiles(t)
	s := openOn(t, disk)
	p, listed := s.BeginPass(), s.Manifest().Files
	overlapping, err := writeFile(p, batchesAt(45))
	check(t, err)
	beyond, err := writeFile(p, batchesAt(300))
	check(t, err)
	_, err = writeFile(p, batchesAt(100, 110, 120)) // equals a listed file, which must outlast the pass
	check(t, err)
	for name, c := range map[string]Change{
		"overlap": {Add: []File{overlapping}}, "beyond the clean point": {Add: []File{beyond}, CleanPoint: 301},
		"unlisted": {Remove: []File{beyond}}, "not written": {Remove: listed[:1], Add: listed[:1]},
	} {
		if p.Publish(c) == nil {
			t.Errorf("%s: no error", name)
		}
	}
	good := newBatch(0, 1, 5, 0)
	for name, batches := range map[string][][]byte{
		"no batch": nil, "out of order": batchesAt(10, 20, 30, 11), "short": {good[:len(good)-1]},
		"two as one": {slices.Concat(batchesAt(0, 10)...)}, "bad CRC": {flip(62)(slices.Clone(good))},
	} {
		if _, err := writeFile(p, batches); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
	check(t, p.NewWriter().Append(newBatch(0, 1, 1000, 0))) // left for Close
	p.Close()
	wantBases(t, s, threeFilesBases...)
	wantOnlyListed(t, disk, s)
}

func TestCutLowersEverythingToTheEnd(t *testing.T) {
	disk := vfstest.NewDisk(t, testDir)
	s := openOn(t, disk)
	p := s.BeginPass()
	w := p.NewWriter()
	for _, b := range batchesAt(10, 20, 30) {
		check(t, w.Append(b))
	}
	w.NoteTombstone(31)
	w.NoteTombstone(21)
	f, err := w.Finish()
	check(t, errors.Join(err, p.Publish(Change{Add: []File{f}, Start: 5, CleanPoint: 50, Floor: 40}), s.Cut(31)))
	wantError(t, p.Publish(Change{CleanPoint: 60}), ErrSuperseded)
	wantBases(t, s, 10, 20)
	if m := s.Manifest(); m.Start != 5 || m.CleanPoint != 31 || m.Floor != 31 || m.Files[0].OldestTombstone != 21 || m.Files[0].Next != 31 {
		t.Fatalf("manifest = %+v", m)
	}
	check(t, s.Cut(8))
	if m := s.Manifest(); m.Start != 8 || m.CleanPoint != 8 {
		t.Fatalf("manifest = %+v, want the start at the clean point", m)
	}
	check(t, s.Cut(2))
	if m := openOn(t, disk).Manifest(); m.Start != 2 || m.CleanPoint != 2 || len(m.Files) > 0 {
		t.Fatalf("manifest = %+v, want an empty one at offset 2", m)
	}
	wantOnlyListed(t, disk, s)
}

func TestCutBetweenFilesExtendsTheLastBatch(t *testing.T) {
	disk := threeFiles(t)
	s := openOn(t, disk)
	before, err := s.Digest(0, 80)
	check(t, errors.Join(err, s.CheckCut(80)))
	wantOnlyListed(t, disk, s)
	check(t, s.Cut(80))
	wantOnlyListed(t, disk, s)
	data, _, err := s.Read(nil, 79, noLimit, 1000, true)
	check(t, err)
	h, err := batch.CheckCompacted(data)
	check(t, err)
	if after, err := s.Digest(0, 80); h.BaseOffset != 50 || h.NextOffset() != 80 || after != before || err != nil {
		t.Fatalf("last batch = %+v, digest equal: %t, %v", h, after == before, err)
	}
}

func TestTransferResumesAndSupersedesPasses(t *testing.T) {
	senderDisk, disk := threeFiles(t), vfstest.NewDisk(t, testDir)
	sender, s := openOn(t, senderDisk), openOn(t, disk)
	check(t, errors.Join(replace(s, nil, 150, batchesAt(7), batchesAt(100, 110, 120)), s.Trim(1), s.Trim(2)))
	pin := sender.Pin()
	check(t, sender.Trim(200))
	first, err := s.Receive(pin.Manifest())
	check(t, err)
	if len(first.Missing()) != 2 || first.Stage() == nil {
		t.Fatalf("missing = %v, want 2 files that keep Stage from succeeding", first.Missing())
	}
	check(t, fetch(first, pin))
	pin.Release()
	wantOnlyListed(t, senderDisk, sender)

	r, err := s.Receive(pin.Manifest())
	check(t, err)
	first.Close()
	before := s.BeginPass()
	check(t, r.Stage())
	during := s.BeginPass()
	for _, err := range []error{s.Trim(50), s.Cut(50), during.Publish(Change{CleanPoint: 160}), first.Promote()} {
		wantError(t, err, ErrSuperseded)
	}
	wantBases(t, s, 7, 100, 110, 120)
	during = s.BeginPass()
	check(t, errors.Join(r.Promote(), r.Promote()))
	r.Close()
	wantError(t, before.Publish(Change{CleanPoint: 300}), ErrSuperseded)
	wantError(t, during.Publish(Change{CleanPoint: 300}), ErrSuperseded)
	wantOnlyListed(t, disk, s)
	wantBases(t, openOn(t, disk), threeFilesBases...)
	if got := s.Manifest().Generation; got != 4 {
		t.Fatalf("generation = %d, want the receiver's next one", got)
	}

	r, err = s.Receive(Manifest{})
	check(t, errors.Join(err, r.Stage(), r.Promote()))
	wantBases(t, openOn(t, disk))
}

func TestWrongBytesAreNotReceived(t *testing.T) {
	senderDisk, disk := threeFiles(t), vfstest.NewDisk(t, testDir)
	pin, s := openOn(t, senderDisk).Pin(), openOn(t, disk)
	r, err := s.Receive(pin.Manifest())
	check(t, err)
	f := r.Missing()[0]
	in, err := r.Create(f)
	check(t, err)
	_, err = in.Write(make([]byte, f.Bytes+1))
	wantError(t, err, ErrMismatch)
	if pin.ReadAt(f, make([]byte, 2), f.Bytes-1) == nil || pin.ReadAt(File{}, nil, 0) == nil {
		t.Error("a pin reads outside its files")
	}
	edit(t, senderDisk, r.Missing()[2].Name(), flip(100))
	wantError(t, fetch(r, pin), ErrMismatch)
	r.Close()
	wantOnlyListed(t, disk, s)
}

func TestCorruptFileIsReceivedAgain(t *testing.T) {
	disk := threeFiles(t)
	pin, s := openOn(t, threeFiles(t)).Pin(), openOn(t, disk)
	edit(t, disk, s.Manifest().Files[0].Name(), flip(100))
	wantCorruption(t, s.Verify(nil))
	r, err := s.Receive(pin.Manifest())
	check(t, errors.Join(err, fetch(r, pin), r.Stage(), r.Promote(), s.Verify(nil)))
	wantOnlyListed(t, disk, s)
}

func TestClosedStoreLeavesTheDirectoryAlone(t *testing.T) {
	disk := threeFiles(t)
	s := openOn(t, disk)
	pin := s.Pin()
	check(t, s.Trim(200))
	s.Close()
	pin.Release()
	if names, _ := disk.List(testDir); len(names) != 4 {
		t.Fatalf("directory = %v, want the pinned files too", names)
	}
	wantOnlyListed(t, disk, openOn(t, disk))
}
