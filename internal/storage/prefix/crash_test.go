package prefix

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// intentPath exists while an install is pending.
const intentPath = "/intent"

// change is one atomic change of a prefix, which may be repeated after an error.
type change struct {
	name  string
	empty bool // it starts without a prefix, and not from threeFiles with key runs
	run   func(*Store) error
}

func changes(t *testing.T) []change {
	sender := openOn(t, vfstest.NewDisk(t, testDir))
	check(t, replace(sender, nil, 400, batchesAt(100, 110, 120), batchesAt(300, 310, 320)))
	check(t, flush(sender, 50, 80))
	check(t, flush(sender, 80, 500))
	onlyKeys := openOn(t, withRuns(t, vfstest.NewDisk(t, testDir)))
	return []change{
		{name: "first flush", empty: true, run: func(s *Store) error { return flush(s, 0, 10) }},
		{name: "flush", run: func(s *Store) error { return flush(s, 80, 90) }},
		{name: "merge", run: func(s *Store) error { return replaceRuns(s.Keys(), KeyChange{Remove: s.Manifest().Runs}, 5, 80) }},
		{name: "expiry", run: func(s *Store) error { return s.Keys().Publish(KeyChange{Remove: s.Manifest().Runs[:1], End: 85}) }},
		{name: "cut of keys", run: func(s *Store) error { // the new run has the bytes of the old one
			return replaceRuns(s.Keys(), KeyChange{Remove: s.Manifest().Runs[1:], Cut: true}, 50, 60)
		}},
		{name: "first install of keys", empty: true, run: func(s *Store) error { return install(s, onlyKeys.Pin()) }},
		{name: "first pass", empty: true, run: func(s *Store) error { return replace(s, nil, 50, batchesAt(0, 10, 20)) }},
		{name: "pass", run: func(s *Store) error { return replace(s, s.Manifest().Files[1:], 300, batchesAt(110, 198, 250)) }},
		{name: "trim", run: func(s *Store) error { return s.Trim(115) }},
		{name: "cut", run: func(s *Store) error { return s.Cut(115) }},
		{name: "first install", empty: true, run: func(s *Store) error { return install(s, sender.Pin()) }},
		{name: "install", run: func(s *Store) error { return install(s, sender.Pin()) }},
		{name: "install without a prefix", run: func(s *Store) error { return install(s, New(Config{}).Pin()) }},
	}
}

func install(s *Store, from *Pin) error {
	r, err := s.Receive(from.Manifest())
	if err != nil {
		return err
	}
	defer r.Close()
	disk := s.cfg.FS
	syncRoot := func() error { return disk.SyncDir("/") }
	for _, step := range []func() error{
		func() error { return fetch(r, from) }, r.Stage,
		func() error { return vfs.ReplaceFile(disk, intentPath, nil) }, syncRoot,
		r.Promote,
		func() error { return disk.Remove(intentPath) }, syncRoot,
	} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

func (c change) disk(t *testing.T) *memfs.FS {
	if c.empty {
		return vfstest.NewDisk(t, testDir)
	}
	return withRuns(t, threeFiles(t))
}

// states returns the state before and after the change.
func (c change) states(t *testing.T) (before, after string) {
	s := openOn(t, c.disk(t))
	before = stateOf(t, s)
	check(t, c.run(s))
	if after = stateOf(t, s); after == before {
		t.Fatalf("%s changes nothing", c.name)
	}
	return before, after
}

func stateOf(t *testing.T, s *Store) string {
	t.Helper()
	m := s.Manifest()
	return fmt.Sprint(m.Start, m.CleanPoint, m.Floor, readAll(t, s), keysOf(m))
}

// restart opens a disk as a node does after a crash. It returns the state and whether an install was
// pending.
func restart(t *testing.T, disk *memfs.FS) (state string, pending bool) {
	t.Helper()
	_, err := readFile(disk, intentPath)
	if pending = err == nil; pending {
		check(t, disk.SyncDir("/"))
		check(t, errors.Join(PromoteReceived(configOn(t, disk, disk)), disk.Remove(intentPath), disk.SyncDir("/")))
	}
	s := openOn(t, disk)
	check(t, s.Verify(nil))
	wantOnlyListed(t, disk, s)
	if got := configOn(t, disk, disk).Recorded; got != s.Manifest().Generation {
		t.Fatalf("recorded generation = %d, want %d", got, s.Manifest().Generation)
	}
	return stateOf(t, s), pending
}

// crashes returns what a power cut or a kill may leave of a disk.
func crashes(disk *memfs.FS, rng *rand.Rand) []*memfs.FS {
	return []*memfs.FS{disk.CrashClone(0, nil), disk.CrashClone(50, rng), disk.CrashClone(50, rng), disk.KillClone()}
}

func TestCrashAtEachOperationLeavesTheOldOrTheNewPrefix(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, c := range changes(t) {
		before, after := c.states(t)
		disk := c.disk(t)
		var s *Store
		s = open(t, configOn(t, disk, errfs.Wrap(disk, vfstest.Injector(func(op errfs.Op) error {
			if s == nil {
				return nil
			}
			visible := s.Manifest().Generation > s.cfg.Recorded
			for _, crashed := range crashes(disk, rng) {
				got, pending := restart(t, crashed)
				if got != after && (got != before || pending || visible) {
					t.Fatalf("%s, crash before %v: state = %s, want %s or else %s", c.name, op, got, after, before)
				}
				if again, _ := restart(t, crashed.CrashClone(0, nil)); again != got {
					t.Fatalf("%s, crash before %v: state = %s, but %s after another power cut", c.name, op, got, again)
				}
			}
			return nil
		}))))
		check(t, c.run(s))
		if got, _ := restart(t, disk.CrashClone(0, nil)); got != after {
			t.Fatalf("%s is not durable: state = %s, want %s", c.name, got, after)
		}
	}
}

func TestErrorAtEachOperationIsRetriableOrFatal(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	for _, c := range changes(t) {
		before, after := c.states(t)
		for _, fault := range []errfs.Injector{errfs.EIO, errfs.ShortWrite(7, syscall.ENOSPC)} {
			for n, reached := 0, true; reached; n++ {
				disk, injector := c.disk(t), errfs.OnIndex(n, fault)
				s := openOn(t, disk)
				var failed errfs.Op
				s.cfg = configOn(t, disk, errfs.Wrap(disk, vfstest.Injector(func(op errfs.Op) error {
					err := injector.Inject(op)
					if err != nil {
						failed = op
					}
					return err
				})))
				err := c.run(s)
				reached = injector.Reached()
				where := fmt.Sprintf("%s, %v at %v: error %v", c.name, fault, failed, err)
				for _, crashed := range crashes(disk, rng) {
					if got, _ := restart(t, crashed); got != after && (got != before || err == nil) {
						t.Fatalf("%s; state after a crash = %s", where, got)
					}
				}
				s.cfg.FS = disk
				checkRetry(t, where, c, s, failed, err, after)
			}
		}
	}
}

// checkRetry checks that a failed fsync of the prefix is permanent, and that a retry succeeds after
// any other error.
func checkRetry(t *testing.T, where string, c change, s *Store, failed errfs.Op, err error, after string) {
	t.Helper()
	own := len(failed.Path) >= len(testDir) && failed.Path[:len(testDir)] == testDir
	if own && (failed.Kind == errfs.OpSyncDir || failed.Kind == errfs.OpSyncData && !vfs.IsDiskFull(err)) {
		if retry := s.Trim(1000); !errors.Is(err, vfs.ErrSync) || !errors.Is(retry, vfs.ErrSync) {
			t.Fatalf("%s, then %v; want ErrSync twice", where, retry)
		}
		return
	}
	if err != nil {
		if err := c.run(s); err != nil {
			t.Fatalf("%s; retry: %v", where, err)
		}
	}
	if got := stateOf(t, s); got != after {
		t.Fatalf("%s; state after the retry = %s, want %s", where, got, after)
	}
}

func TestFullDiskKeepsThePrefixAndFreesWhatItWrote(t *testing.T) {
	disk := threeFiles(t)
	s := openOn(t, disk)
	disk.SetCapacity(64 << 10)
	large := [][]byte{newBatch(200, 1, 100<<10, 0)}
	if err := replace(s, nil, 300, large); !vfs.IsDiskFull(err) {
		t.Fatalf("error = %v, want a full disk", err)
	}
	wantOnlyListed(t, disk, s)
	disk.SetCapacity(0)
	check(t, replace(s, nil, 300, large))
	wantBases(t, s, append(slices.Clone(threeFilesBases), 200)...)
}
