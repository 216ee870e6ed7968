package seglog

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

var seedFactor = flag.Int("seglog.seed-factor", 1,
	"multiplier for the number of seeds in random tests; above 1, byte-by-byte tests skip no byte")

// byteStride returns the step of byte-by-byte tests. It is coprime with the record size.
func byteStride() int {
	if *seedFactor > 1 {
		return 1
	}
	return 7
}

// A log is used at random with process and machine crashes between operations. Synced entries
// survive, the log is a prefix of what was appended, and a second recovery changes nothing.
func TestRandomScriptMatchesModel(t *testing.T) {
	for seed := range uint64(8 * *seedFactor) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			s := newScript(t, seed)
			for range 80 {
				s.step()
			}
			checkFrom(t, s.log, s.first, s.entries, s.m.rng)
		})
	}
}

type script struct {
	*modelDriver
	fs *memfs.FS
}

// smallConfig has random segment limits small enough that a script creates many segments. For one
// seed in four an index spans several pages, which a crash keeps or loses independently.
func smallConfig(fs *memfs.FS, seed uint64) Config {
	rng := rand.New(rand.NewPCG(seed, 3))
	cfg := testConfig(fs)
	if seed%4 == 1 {
		cfg.SegmentBytes, cfg.SegmentEntries = 100000, 150+rng.IntN(300)
		return cfg
	}
	cfg.SegmentBytes = 500 + rng.Int64N(3000)
	cfg.SegmentEntries = 1 + rng.IntN(12)
	return cfg
}

func newScript(t testing.TB, seed uint64) *script {
	disk := vfstest.NewDisk(t, testDir)
	return &script{newModelDriver(t, seed, smallConfig(disk, seed)), disk}
}

func (s *script) step() {
	s.t.Helper()
	switch n := s.m.rng.IntN(20); {
	case n == 0:
		s.crash(s.fs.KillClone(), true)
	case n == 1:
		if s.m.rng.IntN(2) == 0 {
			s.fs.WriteBack(50, s.m.rng)
		}
		s.crash(s.fs.CrashClone([]int{0, 100, s.m.rng.IntN(101)}[s.m.rng.IntN(3)], s.m.rng), false)
	case n < 4:
		checkFrom(s.t, s.log, s.first, s.entries, s.m.rng)
	default:
		op := s.next()
		if err := op.do(); err != nil {
			s.t.Fatalf("%s: %v", op.name, err)
		}
		s.finish()
	}
}

// crash switches to the disk that a crash left and recovers the log twice.
func (s *script) crash(disk *memfs.FS, sameBoot bool) {
	s.t.Helper()
	s.fs, s.cfg.FS = disk, disk
	synced := s.last()
	must(s.t, s.modelDriver.open(OpenOptions{RecoveryPoint: s.point, SameBoot: sameBoot, From: s.randomFrom()}))
	if sameBoot && s.last() != synced {
		s.t.Fatalf("last index after a process crash = %d, want %d", s.last(), synced)
	}
	l := s.log
	point, before := l.End(), files(s.t, disk, testDir)
	for _, opt := range []OpenOptions{{RecoveryPoint: point}, {RecoveryPoint: point, SameBoot: true}, {RecoveryPoint: s.point, SameBoot: true}, {RecoveryPoint: s.point}} {
		again, report := open(s.t, s.cfg, opt)
		if report.TruncatedBytes != 0 || report.QuarantineFile != "" || opt.RecoveryPoint == point && report.RewrittenBytes != 0 {
			s.t.Fatalf("second recovery report = %+v, want no repairs", report)
		}
		if !mapsEqual(before, files(s.t, disk, testDir)) {
			s.t.Fatalf("second recovery changed files")
		}
		must(s.t, again.Close())
	}
	// A recovered log is durable.
	lost, report := open(s.t, testConfig(disk.CrashClone(0, nil)), OpenOptions{RecoveryPoint: point})
	if err := s.expected.check(lost); err != nil || report.RewrittenBytes != 0 {
		s.t.Fatalf("recovered log was not durable: %+v, %v", report, err)
	}
	must(s.t, lost.Close())
	s.finish()
}

// The process and the machine crash before each disk operation of a script, including those of
// Open, TruncateSuffix, DropBefore and DiscardCorrupt.
func TestRecoversFromCrashBeforeEveryOperation(t *testing.T) {
	total, kinds := 0, map[string]int{}
	for seed := range uint64(2 * *seedFactor) {
		disk, rng := vfstest.NewDisk(t, testDir), rand.New(rand.NewPCG(seed, 7))
		cfg := smallConfig(disk, seed)
		w := &crashRecorder{disk: disk, rng: rng}
		w.modelDriver = newModelDriver(t, seed, cfg)
		must(t, w.close())
		w.cfg.FS = errfs.Wrap(disk, w) // from here on each operation clones the disk
		must(t, w.modelDriver.open(OpenOptions{RecoveryPoint: w.point}))
		for step := range 16 {
			op := w.next()
			switch { // the first steps remove several segments at once
			case seed == 0 && step < 9 && step%3 != 2:
				op = w.append()
			case seed == 0 && step < 9:
				op = []operation{w.truncate(w.first + 2), w.drop(w.firsts[len(w.firsts)-1]), w.discardEnd(w.first + 1)}[step/3]
			}
			w.during = op.name
			if err := op.do(); err != nil {
				t.Fatalf("seed %d, %s: %v", seed, op.name, err)
			}
			w.finish()
		}
		for _, c := range w.crashes {
			c.check(t, rng, fmt.Sprintf("seed %d, during %s, before %s of %s", seed, c.during, c.op.Kind, c.op.Path))
			kinds[string(c.op.Kind)]++
		}
		total += len(w.crashes)
	}
	t.Logf("%d crashes, by operation: %v", total, kinds)
}

// crash is the disk and the expected state at one moment.
type crash struct {
	expected
	disk     *memfs.FS
	op       errfs.Op
	during   string
	sameBoot bool
	from     raftid.Index
}

// crashRecorder is an injector that clones the disk before each operation and injects nothing.
type crashRecorder struct {
	*modelDriver
	disk    *memfs.FS
	rng     *rand.Rand
	during  string
	crashes []*crash
}

func (w *crashRecorder) String() string { return "watch" }

func (w *crashRecorder) Inject(op errfs.Op) error {
	if reads(op) {
		return nil // nothing changed since the previous operation
	}
	add := func(disk *memfs.FS, sameBoot bool) {
		c := &crash{expected: w.expected, disk: disk, op: op, during: w.during, sameBoot: sameBoot}
		if k := w.rng.IntN(len(w.firsts) + 1); k < len(w.firsts) {
			c.from = w.firsts[k]
		}
		w.crashes = append(w.crashes, c)
	}
	add(w.disk.KillClone(), true)
	for _, percent := range []int{0, 20 + w.rng.IntN(60), 100} {
		add(w.disk.CrashClone(percent, w.rng), false)
	}
	w.disk.WriteBack(20, w.rng)
	return nil
}

// reads reports whether op leaves the disk unchanged.
func reads(op errfs.Op) bool {
	switch op.Kind {
	case errfs.OpRead, errfs.OpOpen, errfs.OpSize, errfs.OpList, errfs.OpClose:
		return true
	}
	return false
}

// check recovers from the crash, crashes again during recovery, and recovers once more.
func (c *crash) check(t *testing.T, rng *rand.Rand, where string) {
	t.Helper()
	disk := c.disk.KillClone()
	var again []*memfs.FS
	var boots []bool
	w := vfstest.Injector(func(op errfs.Op) error {
		if !reads(op) {
			again = append(again, disk.KillClone(), disk.CrashClone(rng.IntN(101), rng))
			boots = append(boots, c.sameBoot, false)
			disk.WriteBack(20, rng)
		}
		return nil
	})
	recovered := func(disk *memfs.FS, cfg Config, sameBoot bool, what string) *Log {
		l, err := c.recover(cfg, OpenOptions{RecoveryPoint: c.point, SameBoot: sameBoot, From: c.from})
		if err != nil {
			t.Fatalf("%s, %s, from %d: %v", where, what, c.from, err)
		}
		return l
	}
	must(t, recovered(disk, testConfig(errfs.Wrap(disk, w)), c.sameBoot, "watched").Close())
	if len(again) > 0 {
		k := rng.IntN(len(again))
		must(t, recovered(again[k], testConfig(again[k]), boots[k], "again").Close())
	}
	l := recovered(c.disk, testConfig(c.disk), c.sameBoot, "once")
	// The recovered log accepts appends.
	m := newEntryGen(1000)
	after := c.expected
	after.entries = c.entries[: l.LastIndex()-1 : l.LastIndex()-1]
	m.resumeAfter(after.entries)
	some := m.randomEntries(5, 300)
	must(t, l.Append(some))
	must(t, l.Sync())
	must(t, l.Close())
	after.entries = append(after.entries, some...)
	after.synced, after.cut = after.last(), 0
	l, err := after.recover(testConfig(c.disk.CrashClone(0, nil)), OpenOptions{RecoveryPoint: c.point, From: c.from})
	if err != nil {
		t.Fatalf("%s: entries appended after recovery: %v", where, err)
	}
	must(t, l.Close())
}
