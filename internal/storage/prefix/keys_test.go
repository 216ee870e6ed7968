package prefix

import (
	"bytes"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// runContent is the same for all runs that start at first.
func runContent(first batch.Offset) []byte { return bytes.Repeat(fmt.Append(nil, first, " "), 50) }

func writeRun(w *RunWriter, first, next batch.Offset) (*Run, error) {
	if _, err := w.Write(runContent(first)); err != nil {
		return nil, err
	}
	return w.Finish(first, next, 1)
}

// replaceRuns publishes c with a new run for the offsets [first, next).
func replaceRuns(k *Keys, c KeyChange, first, next batch.Offset) error {
	run, err := writeRun(k.NewWriter(), first, next)
	if err != nil {
		return err
	}
	defer run.Release()
	c.Add, c.End = []*Run{run}, next
	return k.Publish(c)
}

func flush(s *Store, first, next batch.Offset) error {
	return replaceRuns(s.Keys(), KeyChange{}, first, next)
}

// withRuns adds two key runs that end at offset 80.
func withRuns(t testing.TB, disk *memfs.FS) *memfs.FS {
	s := openOn(t, disk)
	check(t, flush(s, 0, 40))
	check(t, flush(s, 50, 80))
	return disk
}

// keysOf gives the offsets of each key run as a half-open range, and the end of the keys.
func keysOf(m Manifest) string {
	var text string
	for _, f := range m.Runs {
		text += fmt.Sprintf("run [%d, %d), ", f.First, f.Next)
	}
	return fmt.Sprint(text, "end ", m.KeysEnd)
}

func wantKeys(t *testing.T, m Manifest, want string) {
	t.Helper()
	if got := keysOf(m); got != want {
		t.Fatalf("key runs and their end = %s, want %s", got, want)
	}
}

func readRun(r *Run) ([]byte, error) {
	reader, err := r.Open()
	if err != nil {
		return nil, err
	}
	defer reader.Close()
	b := make([]byte, r.Bytes)
	return b, reader.ReadAt(b, 0)
}

func TestKeyRunsAloneAreNoPrefix(t *testing.T) {
	disk := withRuns(t, vfstest.NewDisk(t, testDir))
	s := openOn(t, disk)
	before := s.Manifest()
	check(t, s.Trim(60))
	check(t, s.Keys().Publish(KeyChange{End: 70}))
	if m := s.Manifest(); m.Compacted() || m.Generation != before.Generation || m.Bytes() != 0 || m.KeyBytes() != 250 {
		t.Fatalf("manifest = %+v, want the same one, without a prefix", m)
	}
	check(t, replace(s, nil, 200, batchesAt(50, 100)))
	wantBases(t, s, 100) // the trim applies to the first prefix
	check(t, s.Trim(300))
	check(t, s.Cut(10))
	wantKeys(t, openOn(t, disk).Manifest(), "run [0, 40), run [50, 80), end 80")
}

func TestInvalidKeyChangesAreRejected(t *testing.T) {
	disk := withRuns(t, threeFiles(t))
	s := openOn(t, disk)
	k, m := s.Keys(), s.Manifest()
	overlapping, err := writeRun(k.NewWriter(), 70, 90)
	check(t, err)
	released, err := writeRun(k.NewWriter(), 80, 90)
	check(t, err)
	released.Release()
	for name, c := range map[string]KeyChange{
		"overlap":        {Add: []*Run{overlapping}, End: 90},
		"beyond the end": {Remove: m.Runs[1:], Add: []*Run{overlapping}},
		"released":       {Add: []*Run{released}, End: 90},
		"unlisted":       {Remove: []File{overlapping.File}},
		"prefix file":    {Remove: m.Files[:1]},
		"cut in a run":   {End: 60, Cut: true},
	} {
		if k.Publish(c) == nil {
			t.Errorf("%s: change was published", name)
		}
	}
	overlapping.Release()
	if _, err := writeRun(k.NewWriter(), 90, 90); err == nil {
		t.Error("run without offsets was finished")
	}
	if _, err := k.NewWriter().Finish(90, 91, 1); err == nil {
		t.Error("run without bytes was finished")
	}
	wantKeys(t, s.Manifest(), keysOf(m))
	wantOnlyListed(t, disk, s)
	swapped := Manifest{CleanPoint: 200, KeysEnd: 200, Files: m.Runs, Runs: m.Files[2:]}
	_, err = DecodeManifest("x", swapped.AppendTo(nil))
	wantCorruption(t, err)
}

func TestKeysBelowCoversWhatIsNeeded(t *testing.T) {
	m := openOn(t, withRuns(t, vfstest.NewDisk(t, testDir))).Manifest()
	for needed, want := range map[batch.Offset]string{
		0:  "end 0",
		1:  "run [0, 40), end 40",
		50: "run [0, 40), end 50",
		51: "run [0, 40), run [50, 80), end 80",
	} {
		wantKeys(t, m.KeysBelow(needed), want)
	}
}

func TestHeldRunOutlivesItsManifestAndAnInstall(t *testing.T) {
	disk := withRuns(t, vfstest.NewDisk(t, testDir))
	s := openOn(t, disk)
	k := s.Keys()
	runs, end := k.Hold()
	again, _ := k.Hold()
	again[1].Release()
	pin := s.Pin()
	check(t, flush(s, 80, 90))
	if end != 80 || pin.Outdated() {
		t.Fatalf("end = %d, outdated = %v; want 80, and a pin that a flush leaves current", end, pin.Outdated())
	}
	check(t, k.Publish(KeyChange{Remove: []File{runs[0].File}}))
	if !pin.Outdated() {
		t.Fatal("pin of a removed run is not outdated")
	}
	pin.Release()
	check(t, install(s, New(Config{}).Pin()))
	wantError(t, replaceRuns(k, KeyChange{}, 90, 100), ErrSuperseded)
	runs[0].Release()
	runs[0].Release()
	for _, r := range []*Run{again[0], runs[1]} {
		b, err := readRun(r)
		if check(t, err); !bytes.Equal(b, runContent(r.First)) {
			t.Fatalf("run %s has %q", r.Name(), b)
		}
		r.Release()
		_, err = readRun(r)
		wantError(t, err, fs.ErrClosed)
	}
	wantKeys(t, s.Manifest(), "end 0")
	wantOnlyListed(t, disk, s)
}

func TestLostRunIsCorruption(t *testing.T) {
	disk := withRuns(t, vfstest.NewDisk(t, testDir))
	s := openOn(t, disk)
	runs, _ := s.Keys().Hold()
	edit(t, disk, runs[0].Name(), func(b []byte) []byte { return b[1:] })
	_, err := readRun(runs[0])
	if wantCorruption(t, err); s.Corruption() == nil {
		t.Fatal("a short run was not recorded as corrupt")
	}
	r, err := s.Receive(s.Manifest())
	if check(t, err); !slices.Equal(r.Missing(), []File{runs[0].File}) {
		t.Fatalf("a receiver lacks %v, want the corrupt run", r.Missing())
	}
	if check(t, s.Keys().Publish(KeyChange{Remove: []File{runs[0].File}})); s.Corruption() != nil {
		t.Fatal("corruption outlasts its run")
	}
	if wantCorruption(t, runs[1].Corruptf(3, "bad block")); s.Corruption() == nil {
		t.Fatal("Corruptf recorded nothing")
	}
	check(t, disk.Remove(testDir+"/"+runs[1].Name()))
	_, err = Open(configOn(t, disk, disk), nil)
	wantCorruption(t, err)
}

// Flushes change the manifest more often than a large file can be verified.
func TestVerificationEndsDespiteFlushes(t *testing.T) {
	disk := withRuns(t, threeFiles(t))
	s := openOn(t, disk)
	for _, f := range []File{s.Manifest().Files[0], s.Manifest().Runs[0]} {
		edit(t, disk, f.Name(), flip(60))
		reads := 0
		wantCorruption(t, s.VerifyFile(f, func(int) error {
			if reads++; reads > 1 {
				return fs.ErrInvalid
			}
			return s.Keys().Publish(KeyChange{End: s.Manifest().KeysEnd + 1})
		}))
	}
}

type closedGate struct{}

func (closedGate) BeginWrite(int64) bool { return false }
func (closedGate) EndWrite(int64)        {}

func TestOnlyMergesStopAtTheGate(t *testing.T) {
	disk := vfstest.NewDisk(t, testDir)
	cfg := configOn(t, disk, disk)
	cfg.Gate = closedGate{}
	s := open(t, cfg)
	if _, err := writeRun(s.Keys().NewMergeWriter(), 0, 10); !vfs.IsDiskFull(err) {
		t.Fatalf("merge = %v, want a full disk", err)
	}
	check(t, flush(s, 0, 10))
	wantOnlyListed(t, disk, s)
}

func TestPassesFlushesAndMergesLoseNoChange(t *testing.T) {
	const steps = 30
	disk := withRuns(t, vfstest.NewDisk(t, testDir))
	s := openOn(t, disk)
	var group sync.WaitGroup
	for _, step := range []func(batch.Offset) error{
		func(i batch.Offset) error { return replace(s, s.Manifest().Files, 10*i+10, batchesAt(10*i)) },
		func(i batch.Offset) error { return flush(s, 80+i, 81+i) },
		func(batch.Offset) error {
			runs := s.Manifest().Runs
			return replaceRuns(s.Keys(), KeyChange{Remove: runs}, 0, runs[len(runs)-1].Next)
		},
		func(batch.Offset) (err error) {
			runs, _ := s.Keys().Hold()
			for _, r := range runs {
				if _, failed := readRun(r); failed != nil {
					err = failed
				}
				r.Release()
			}
			return err
		},
	} {
		group.Go(func() {
			for i := range batch.Offset(steps) {
				if err := step(i); err != nil {
					t.Error(err)
				}
			}
		})
	}
	group.Wait()
	wantOnlyListed(t, disk, s)
	s = openOn(t, disk.CrashClone(0, nil))
	wantBases(t, s, 10*steps-10)
	check(t, s.Verify(nil))
	if m := s.Manifest(); m.KeysEnd != 80+steps || m.Runs[0].First != 0 || m.Runs[len(m.Runs)-1].Next != m.KeysEnd {
		t.Fatalf("key runs = %s, want them to reach from 0 to %d", keysOf(m), 80+steps)
	}
}
