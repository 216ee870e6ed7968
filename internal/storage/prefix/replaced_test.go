package prefix

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// withReplacedFiles returns the disk of a store that was closed while a pin kept two replaced files.
// One of them overlaps its replacement, and the other has none.
func withReplacedFiles(t *testing.T) (disk *memfs.FS, bases []batch.Offset) {
	disk = threeFiles(t)
	s := openOn(t, disk)
	pin := s.Pin()
	check(t, replace(s, s.Manifest().Files[:2], 200, batchesAt(30, 50)))
	s.Close()
	pin.Release()
	return disk, []batch.Offset{30, 50, 190, 198}
}

// repairManifest repairs a prefix whose manifest is lost, and returns the resulting base offsets.
func repairManifest(t *testing.T, disk *memfs.FS) (Inspection, []batch.Offset) {
	t.Helper()
	s, found := inspect(t, configOn(t, disk, disk))
	check(t, s.Repair(0, 0, nil))
	return found, readAll(t, openOn(t, disk))
}

func TestReplacedFilesDoNotReturnWithoutTheManifest(t *testing.T) {
	for name, lose := range map[string]func(vfs.FS){
		"missing": func(disk vfs.FS) { check(t, disk.Remove(testDir+"/"+ManifestName)) },
		"zeroed":  func(disk vfs.FS) { edit(t, disk, ManifestName, func(b []byte) []byte { clear(b); return b }) },
		"truncated": func(disk vfs.FS) {
			edit(t, disk, ManifestName, func(b []byte) []byte { return b[:len(b)-manifestFileSize] })
		},
	} {
		disk, want := withReplacedFiles(t)
		lose(disk)
		if found, got := repairManifest(t, disk); !slices.Equal(got, want) || !found.Unproven {
			t.Errorf("%s manifest: base offsets %v, unproven: %t, want %v and true", name, got, found.Unproven, want)
		}
	}
}

// A crash can come before the files are set aside. Only a wrong generation or count then spoils the proof.
func TestCorruptManifestStillProvesItsFiles(t *testing.T) {
	original, want := withReplacedFiles(t)
	names, err := original.List(testDir)
	check(t, err)
	for _, name := range names {
		if before, ok := strings.CutSuffix(name, temporarySuffix); ok {
			check(t, original.Rename(testDir+"/"+name, testDir+"/"+before))
		}
	}
	manifest, err := readFile(original, testDir+"/"+ManifestName)
	check(t, err)

	unproven := 0
	for at := range int64(len(manifest)) {
		disk := original.KillClone()
		edit(t, disk, ManifestName, flip(at))
		if found, got := repairManifest(t, disk); found.Unproven {
			unproven++
		} else if !slices.Equal(got, want) {
			t.Fatalf("byte %d: base offsets %v, want %v", at, got, want)
		}
	}
	if unproven != 8+4 {
		t.Errorf("%d corrupt bytes leave the prefix unproven, want those of the generation and the count", unproven)
	}
}

func TestMissingFileLeavesCorruptManifestUnproven(t *testing.T) {
	disk := threeFiles(t)
	check(t, disk.Remove(testDir+"/"+openOn(t, disk).Manifest().Files[1].Name()))
	edit(t, disk, ManifestName, flip(0))
	if found, _ := repairManifest(t, disk); !found.Unproven {
		t.Error("the prefix counts as proven, although a file is missing")
	}
}

func TestReplacedFileCanBeListedAgain(t *testing.T) {
	disk := threeFiles(t)
	s := openOn(t, disk)
	pin := s.Pin()
	check(t, replace(s, s.Manifest().Files[:1], 200))

	r, err := s.Receive(pin.Manifest())
	check(t, errors.Join(err, r.Stage(), r.Promote()))
	wantOnlyListed(t, disk, s)
	wantBases(t, openOn(t, disk.CrashClone(0, nil)), threeFilesBases...)
}

func TestReplacedFileCanBeWrittenAgain(t *testing.T) {
	disk := threeFiles(t)
	s := openOn(t, disk)
	pin := s.Pin()
	check(t, replace(s, s.Manifest().Files[1:2], 200))
	check(t, replace(s, nil, 200, batchesAt(100, 110, 120)))

	pin.Release()
	wantOnlyListed(t, disk, s)
	wantBases(t, s, threeFilesBases...)
}
