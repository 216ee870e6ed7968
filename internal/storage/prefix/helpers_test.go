package prefix

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

const (
	testDir      = "/p"
	recordedPath = "/recorded"
	noLimit      = batch.Offset(math.MaxInt64)
)

var testIdentity = seglog.Identity{Cluster: [16]byte{1}, Group: 7, Replica: 1<<32 | 1, Topic: [16]byte{2}, Partition: 3}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newBatch returns a batch of count records with values of size bytes.
func newBatch(base batch.Offset, count int32, size int, timestamp int64) []byte {
	b := make([]byte, batch.HeaderSize)
	for i := range count {
		b = record.Append(b, i, fmt.Appendf(nil, "k%d", base+batch.Offset(i)), bytes.Repeat([]byte{'v'}, size))
	}
	batch.PutHeader(b, count, timestamp)
	batch.SetOffsetAndTerm(b, base, 2)
	return b
}

// batchesAt returns batches of two records whose timestamp is their base offset.
func batchesAt(bases ...batch.Offset) (batches [][]byte) {
	for _, base := range bases {
		batches = append(batches, newBatch(base, 2, 10, int64(base)))
	}
	return batches
}

func header(b []byte) batch.Header {
	h, _ := batch.ParseHeader(b)
	return h
}

func basesOf(data []byte) (bases []batch.Offset) {
	for ; len(data) > 0; data = data[header(data).Size:] {
		bases = append(bases, header(data).BaseOffset)
	}
	return bases
}

// configOn returns a Config whose blocks hold two batches of batchesAt, and which records generations
// in a file of the same disk.
func configOn(t testing.TB, disk, through vfs.FS) Config {
	cfg := Config{FS: through, Dir: testDir, Identity: testIdentity, BlockBytes: 250}
	if b, err := readFile(disk, recordedPath); err == nil {
		cfg.Recorded = Generation(be.Uint64(b))
	} else if !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}
	cfg.Record = func(g Generation) error {
		if err := vfs.ReplaceFile(through, recordedPath, be.AppendUint64(nil, uint64(g))); err != nil {
			return err
		}
		return through.SyncDir("/")
	}
	return cfg
}

func open(t testing.TB, cfg Config) *Store {
	t.Helper()
	s, err := Open(cfg, nil)
	check(t, err)
	check(t, s.Recover())
	return s
}

func openOn(t testing.TB, disk vfs.FS) *Store {
	t.Helper()
	return open(t, configOn(t, disk, disk))
}

func readFile(disk vfs.FS, path string) ([]byte, error) {
	file, err := disk.Open(path)
	if err != nil {
		return nil, err
	}
	size, err := file.Size()
	b := make([]byte, size)
	if err == nil && size > 0 {
		_, err = file.ReadAt(b, 0)
	}
	return b, errors.Join(err, file.Close())
}

// edit durably replaces the content of a file in testDir.
func edit(t testing.TB, disk vfs.FS, name string, change func([]byte) []byte) {
	t.Helper()
	b, err := readFile(disk, testDir+"/"+name)
	check(t, err)
	put(t, disk, name, change(b))
}

func put(t testing.TB, disk vfs.FS, name string, content []byte) {
	t.Helper()
	check(t, vfs.ReplaceFile(disk, testDir+"/"+name, content))
	check(t, disk.SyncDir(testDir))
}

func flip(at int64) func([]byte) []byte {
	return func(b []byte) []byte {
		b[at] ^= 0x10
		return b
	}
}

func writeFile(p *Pass, batches [][]byte) (File, error) {
	w := p.NewWriter()
	for _, b := range batches {
		if err := w.Append(b); err != nil {
			return File{}, err
		}
	}
	return w.Finish()
}

// replace publishes one file for each list of batches in place of remove.
func replace(s *Store, remove []File, cleanPoint batch.Offset, files ...[][]byte) error {
	p := s.BeginPass()
	defer p.Close()
	c := Change{Remove: remove, CleanPoint: cleanPoint}
	for _, batches := range files {
		f, err := writeFile(p, batches)
		if err != nil {
			return err
		}
		c.Add = append(c.Add, f)
	}
	return p.Publish(c)
}

// threeFiles returns a disk with a prefix of three files and clean point 200.
func threeFiles(t testing.TB) *memfs.FS {
	disk := vfstest.NewDisk(t, testDir)
	check(t, replace(openOn(t, disk), nil, 200, batchesAt(0, 10, 20, 30, 40, 50), batchesAt(100, 110, 120), batchesAt(190, 198)))
	return disk
}

var threeFilesBases = []batch.Offset{0, 10, 20, 30, 40, 50, 100, 110, 120, 190, 198}

func readAll(t testing.TB, s *Store) []batch.Offset {
	t.Helper()
	data, _, err := s.Read(nil, s.Manifest().Start, noLimit, math.MaxInt, false)
	check(t, err)
	return basesOf(data)
}

func wantBases(t testing.TB, s *Store, want ...batch.Offset) {
	t.Helper()
	if got := readAll(t, s); !slices.Equal(got, want) {
		t.Fatalf("base offsets = %v, want %v", got, want)
	}
}

// wantOnlyListed checks that the directory holds the manifest, its files and nothing else.
func wantOnlyListed(t testing.TB, disk vfs.FS, s *Store) {
	t.Helper()
	var want []string
	for _, f := range s.Manifest().AllFiles() {
		want = append(want, f.Name())
	}
	if s.Manifest().Generation > 0 {
		want = append(want, ManifestName)
	}
	slices.Sort(want)
	got, err := disk.List(testDir)
	check(t, err)
	if !slices.Equal(got, want) {
		t.Fatalf("directory = %v, want %v", got, want)
	}
}

func wantError(t testing.TB, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("error = %v, want %v", err, want)
	}
}

func wantCorruption(t testing.TB, err error) {
	t.Helper()
	if !isCorruption(err) {
		t.Fatalf("error = %v, want corruption", err)
	}
}

// fetch copies the files that r lacks.
func fetch(r *Receiver, from *Pin) error {
	for _, f := range r.Missing() {
		b := make([]byte, f.Bytes)
		if err := from.ReadAt(f, b, 0); err != nil {
			return err
		}
		in, err := r.Create(f)
		if err != nil {
			return err
		}
		for part := range slices.Chunk(b, 300) {
			if _, err := in.Write(part); err != nil {
				return err
			}
		}
		if err := in.Finish(); err != nil {
			return err
		}
	}
	return nil
}
