package raftlog

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/pacing"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// freeingDisk is a pacing.Freer whose steps wait for the test.
type freeingDisk struct {
	*pacing.Freer
	mem    *memfs.FS
	inject func(errfs.Op) error // may be nil
	steps  []func()
	fatal  error // with which the node would exit
}

func newFreeingDisk(t *testing.T, unitBytes int64) *freeingDisk {
	d := &freeingDisk{mem: newStateFS(t)}

	// The clock stops after one sync, so that each step has one unit and nothing rests.
	pacer := pacing.New(pacing.Config{Now: func() time.Time { return time.Unix(1, 0) }})
	pacer.ObserveSync(pacer.Now())

	injector := injectEachIf(func(op errfs.Op) error {
		if d.inject == nil {
			return nil
		}
		return d.inject(op)
	})
	d.Freer = pacing.NewFreer(pacing.FreerConfig{
		FS: errfs.Wrap(d.mem, injector), Pacer: pacer, UnitBytes: unitBytes,
		Fatal: func(err error) { d.fatal = err },
		Go:    func(step func()) { d.steps = append(d.steps, step) },
	})
	return d
}

// step takes up to n steps.
func (d *freeingDisk) step(n int) {
	for ; n > 0 && len(d.steps) > 0; n-- {
		next := d.steps[0]
		d.steps = d.steps[1:]
		next()
	}
}

// finish takes all steps. It checks that they were safe and have freed everything.
func (d *freeingDisk) finish(t *testing.T) memfs.Removals {
	t.Helper()
	for len(d.steps) > 0 {
		d.step(1)
	}

	r := d.mem.Removals()
	if r.Unsafe != nil || r.Open > 0 {
		t.Fatalf("after the last step: %+v", r)
	}
	return r
}

// eachCrash calls check for what power losses and a kill may leave now.
func (d *freeingDisk) eachCrash(t *testing.T, rng *rand.Rand, check func(*memfs.FS, [16]byte)) {
	t.Helper()
	for _, percent := range []int{0, 50, 100} {
		disk := d.mem.CrashClone(percent, rng)
		must(t, disk.Removals().Unsafe)
		check(disk, boot2)
	}
	check(d.mem.KillClone(), boot1)
}

// deletion is a call that removes files of a log.
type deletion struct {
	name    string
	prepare func(testing.TB, vfs.FS) *Log
	run     func(*testing.T, *Log) error
	// states are the results of describeFiles that a crash may leave. The last is the final one.
	states []string
}

const deletedLog = "deleted"

func deletions(t *testing.T) []deletion {
	compacted := func(t testing.TB, fsys vfs.FS) *Log { return compactedLog(t, fsys, 4, 1, 3) }
	const (
		whole        = "index 1 from 0 with [], entries 2 to 11"
		compactedOld = logBefore + ", entries 6 to 5"
		keyedRuns    = "index 10 from 9 with [] run 0-5 run 5-11 run 11-14 keys to 14"
		keyedOld     = keyedRuns + ", entries 11 to 15"
	)

	all := []deletion{
		{"retention", threeSegments(6), func(_ *testing.T, l *Log) error { return l.DropBefore(8) }, []string{
			whole, "index 4 from 3 with [], entries 5 to 11", "index 7 from 6 with [], entries 8 to 11",
		}},
		{"trim", threeSegments(1), func(_ *testing.T, l *Log) error {
			return l.Trim(1, loadOpaque, func(int) error { return nil })
		}, []string{whole, "index 2 from 1 with [], entries 3 to 11"}},
		{"truncation", withSuffix, func(_ *testing.T, l *Log) error { return l.truncateNow(16) }, []string{
			keyedRuns + ", entries 11 to 18", keyedOld,
		}},
		{"deletion of the topic", keyedLog, func(t *testing.T, l *Log) error {
			return errors.Join(l.Close(), DeleteGroups(t.Context(), []Config{l.cfg})[0])
		}, []string{keyedOld, deletedLog}},
		{"replaced prefix files", compacted, func(_ *testing.T, l *Log) error { return replacePrefix(l) }, []string{
			compactedOld, "index 5 from 0 with [2], entries 6 to 5",
		}},
		{"merged key runs", keyedLog, func(_ *testing.T, l *Log) error { return mergeRuns(l) }, []string{
			keyedOld, "index 10 from 9 with [] run 0-14 keys to 14, entries 11 to 15",
		}},
	}
	for after, out := range installCases(t) {
		all = append(all, deletion{"install of " + after, compacted, func(t *testing.T, l *Log) error {
			_, err := receiveSnapshot(t, l, out)
			return err
		}, []string{compactedOld, after + ", entries 11 to 10"}})
	}
	return all
}

// threeSegments prepares a log whose segments have a snapshot and three batches each. A last entry
// moves its log start offset.
func threeSegments(logStart byte) func(testing.TB, vfs.FS) *Log {
	return func(t testing.TB, fsys vfs.FS) *Log {
		l := newLog(t, fsys, createState(t, fsys), 1)
		must(t, fsys.SyncDir("/"))

		snap := l.LoadedSnapshot()
		for offset := range batch.Offset(9) {
			if offset > 0 && offset%3 == 0 {
				snap.Index, snap.NextOffset = l.segments.LastIndex(), offset
				must(t, errors.Join(l.segments.Roll(), l.AddSnapshot(snap)))
			}
			must(t, appendBatch(l, offset))
		}

		last := seglog.Entry{Kind: seglog.KindLogStart, Version: payloadVersion, Term: 1, Data: []byte{7: logStart}}
		must(t, errors.Join(l.segments.Append([]seglog.Entry{last}), l.segments.Sync()))
		return l
	}
}

// withSuffix returns a keyedLog with three more entries, of which two have segments of their own.
func withSuffix(t testing.TB, fsys vfs.FS) *Log {
	l := keyedLog(t, fsys)
	must(t, errors.Join(appendBatch(l, 14), l.segments.Roll(), appendBatch(l, 15), l.segments.Roll(), appendBatch(l, 16)))
	must(t, l.segments.Sync())
	return l
}

func appendBatch(l *Log, offset batch.Offset) error {
	return l.segments.Append([]seglog.Entry{{Kind: seglog.KindBatch, Term: 1, Data: storedBatch(offset, 1, "v")}})
}

// replacePrefix replaces all prefix files by one with offset 2.
func replacePrefix(l *Log) error {
	pass := l.prefix.BeginPass()
	defer pass.Close()

	w := pass.NewWriter()
	if err := w.Append(storedBatch(2, 1, "v")); err != nil {
		return err
	}
	file, err := w.Finish()
	if err != nil {
		return err
	}
	return pass.Publish(prefix.Change{Remove: l.prefix.Manifest().Files, Add: []prefix.File{file}})
}

// mergeRuns replaces all key runs by one.
func mergeRuns(l *Log) error {
	keys, m := l.prefix.Keys(), l.prefix.Manifest()
	w := keys.NewWriter()
	if _, err := w.Write(make([]byte, 250)); err != nil {
		return err
	}
	run, err := w.Finish(0, m.KeysEnd, 1)
	if err != nil {
		return err
	}
	defer run.Release()
	return keys.Publish(prefix.KeyChange{Remove: m.Runs, Add: []*prefix.Run{run}, End: m.KeysEnd})
}

// describeFiles starts on a disk, reads all of group 1, and describes it. It completes a deletion.
func describeFiles(t *testing.T, disk *memfs.FS, boot [16]byte) string {
	t.Helper()
	state, report := openState(t, disk, boot)
	cfg := logConfig(disk, state, 1)
	cfg.SameBoot = report.SameBoot
	if !state.HasReplica(1) {
		must(t, DeleteGroups(t.Context(), []Config{cfg})[0])
		if names, err := disk.List(cfg.Dir); !errors.Is(err, fs.ErrNotExist) {
			t.Fatalf("the deleted log has the files %v, %v", names, err)
		}
		return deletedLog
	}

	l, found, err := OpenGroup(cfg)
	must(t, err)
	if files := prefixFiles(t, l); len(found.CorruptSnapshots) > 0 || len(files) != len(l.prefix.Manifest().AllFiles()) {
		t.Fatalf("the start has found %+v, and left %v", found, files)
	}

	first, last := l.snapshots.oldest()+1, l.segments.LastIndex()
	for i := first; i <= last; i++ {
		_, err := l.segments.Entry(i)
		must(t, err)
	}
	return fmt.Sprintf("%s, entries %d to %d", describeLog(t, l), first, last)
}

// start returns a disk with the deletion's log, on which nothing is being freed.
func (c deletion) start(t *testing.T) (*freeingDisk, *Log) {
	d := newFreeingDisk(t, 32)
	l := c.prepare(t, d)
	d.finish(t)
	return d, l
}

// A crash before any operation of a deletion, or of the steps that free its files, leaves each file
// whole or gone.
func TestDeletionInStepsSurvivesEveryCrash(t *testing.T) {
	for _, c := range deletions(t) {
		t.Run(c.name, func(t *testing.T) {
			d, l := c.start(t)
			rng, allowed := rand.New(rand.NewPCG(1, 2)), c.states
			d.inject = func(op errfs.Op) error {
				d.eachCrash(t, rng, func(disk *memfs.FS, boot [16]byte) {
					if got := describeFiles(t, disk, boot); !slices.Contains(allowed, got) {
						t.Errorf("a crash before %v leaves %q, want one of %q", op, got, allowed)
					}
				})
				return nil
			}
			defer func() { d.inject = nil }() // the log is closed after the test

			before := d.mem.Removals()
			must(t, c.run(t, l))
			allowed = c.states[len(c.states)-1:]
			if after := d.finish(t); after.Steps == before.Steps {
				t.Errorf("none of %d files was freed in steps", after.Total-before.Total)
			}
			must(t, d.inject(errfs.Op{Path: "the end"}))
		})
	}
}

// The kernel reports a failed directory sync once. Even if the Freer is the one to get that error, the
// node must exit or the log fail before it relies on the directory again.
func TestDeletionInStepsReportsEveryFailedDirectorySync(t *testing.T) {
	for _, c := range deletions(t) {
		t.Run(c.name, func(t *testing.T) {
			for n := 0; ; n++ {
				d, l := c.start(t)
				failure := errfs.OnIndex(n, errfs.EIO)
				d.inject = errfs.On(errfs.OpSyncDir, errfs.PathSuffix(l.cfg.Dir, failure)).Inject
				err := c.run(t, l)
				d.inject = nil
				if !failure.Reached() {
					must(t, err)
					if n == 0 {
						t.Fatal("the directory was never synced")
					}
					return
				}

				// The steps come before any later sync could make the removal durable.
				d.step(math.MaxInt)
				must(t, d.mem.Removals().Unsafe)

				if err = errors.Join(err, d.fatal); err == nil {
					err = errors.Join(appendBatch(l, l.segments.NextOffset()), l.segments.Roll(), l.segments.Sync())
				}
				if !errors.Is(err, syscall.EIO) {
					t.Errorf("after %v, the deletion and the next roll return %v", failure, err)
				}
			}
		})
	}
}

// A follower drops segments, truncates its log and installs snapshots at random, while earlier files
// are still being freed. It crashes before the operations that change the disk meanwhile.
func TestFollowerSurvivesCrashesWhileFilesAreFreed(t *testing.T) {
	var installs, cuts, crashes int
	for seed := range testsize.Pick[uint64](2, 4) {
		d := newFreeingDisk(t, 512)
		c := newFollowerScript(t, seed, d.mem, d)
		c.wal = seed%2 == 0
		must(t, c.open(boot1))

		d.inject = func(op errfs.Op) error {
			if op.Kind != errfs.OpRead && d.mem.Removals().Partial > 0 && c.crashRNG.IntN(*groupStride) == 0 {
				crashes++
				d.eachCrash(t, c.crashRNG, func(disk *memfs.FS, boot [16]byte) { c.checkDisk(t, disk, boot) })
			}
			return nil
		}
		for range 60 {
			must(t, c.step(boot1))
			d.step(c.crashRNG.IntN(4))
		}

		must(t, c.close())
		d.finish(t)
		installs, cuts = installs+c.installs, cuts+c.cuts
	}

	if installs == 0 || cuts == 0 || crashes == 0 {
		t.Fatalf("%d installs, %d truncations and %d crashes, want none to be 0", installs, cuts, crashes)
	}
}
