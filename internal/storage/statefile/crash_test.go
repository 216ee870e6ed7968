package statefile

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

var stateSeeds = flag.Int("state.seeds", testsize.Pick(3, 8),
	"number of random scripts in the state file crash and fault tests")

// groupRecord is everything that the state file holds for a group.
type groupRecord struct {
	GroupState
	intent stateRecord
}

// stateScript drives a state file at random and tracks what it must hold.
type stateScript struct {
	rng      *rand.Rand // for the script
	crashRNG *rand.Rand // for the crashes
	state    *File
	// history holds the expected groups after each call, including the running one.
	history []map[raftid.Group]groupRecord
	// synced is the last element of history that was synced.
	synced int
	// written holds the file's last sequence for each element of history.
	written []uint64
	// full is called when a call hits a full disk, before it is retried.
	full func(error)
}

func newStateScript(seed uint64) *stateScript {
	return &stateScript{
		rng:      rand.New(rand.NewPCG(seed, 1)),
		crashRNG: rand.New(rand.NewPCG(seed, 2)),
		history:  []map[raftid.Group]groupRecord{{}},
		full:     func(error) {},
	}
}

// step makes one random call.
func (c *stateScript) step() error {
	err := c.call()
	c.written = append(c.written, c.state.written)
	return err
}

// call records the expected state first, so that a crash inside the call can be checked.
func (c *stateScript) call() error {
	now := maps.Clone(c.history[len(c.history)-1])
	g := raftid.Group(c.rng.IntN(6))
	state := now[g]
	if !state.Live {
		now[g] = groupRecord{GroupState: GroupState{Replica: state.Replica + 70, Live: true, Term: 1}}
		c.history = append(c.history, now)
		err := c.state.CreateReplica(g, now[g].Replica, 1)
		for errors.Is(err, vfs.ErrDiskFull) { // the next write completes it
			c.full(err)
			err = c.state.appendAndSync()
		}
		if err == nil {
			c.synced = len(c.history) - 1
		}
		return err
	}
	call := c.choose(g, &state)
	now[g] = state
	c.history = append(c.history, now)
	pos, err := call()
	for errors.Is(err, vfs.ErrDiskFull) {
		c.full(err)
		pos, err = call()
	}
	if err == nil && c.rng.IntN(3) == 0 {
		if err = c.state.Sync(pos); err == nil {
			c.synced = len(c.history) - 1
		}
	}
	return err
}

// choose changes state and returns the call that makes the same change.
func (c *stateScript) choose(g raftid.Group, state *groupRecord) func() (Position, error) {
	switch c.rng.IntN(5) {
	default:
		if state.Vote != 0 || c.rng.IntN(2) == 0 {
			state.Term, state.Vote = state.Term+1, 0
		}
		state.Vote = uint64(c.rng.IntN(3))
		term, vote := state.Term, state.Vote
		return func() (Position, error) { return c.state.SetVote(g, term, vote) }
	case 2:
		state.Commit += raftid.Index(c.rng.IntN(3))
		commit := state.Commit
		return func() (Position, error) { return c.state.SetCommit(g, commit) }
	case 3:
		if d := raftid.Index(c.rng.IntN(3)); d > 0 {
			state.RecoveryPoint = seglog.RecoveryPoint{Index: state.RecoveryPoint.Index + d, Segment: 2, Position: c.rng.Uint32()}
		}
		point := state.RecoveryPoint
		return func() (Position, error) { return c.state.SetRecoveryPoint(g, point) }
	case 4:
		record := c.chooseIntent(g, state)
		return func() (Position, error) { return c.state.append(record) }
	}
}

// chooseIntent starts an intent or ends the pending one. Group 0 is never deleted.
func (c *stateScript) chooseIntent(g raftid.Group, state *groupRecord) stateRecord {
	active := state.intent
	if active.intent == IntentDelete {
		*state = groupRecord{GroupState: GroupState{Replica: state.Replica}}
		return stateRecord{recordType: recordReplica, group: g, replica: state.Replica, life: replicaDeleted}
	}
	state.intent = stateRecord{recordType: recordIntent, group: g, intent: IntentDelete}
	if g > 0 && c.rng.IntN(3) == 0 {
		return state.intent
	}
	if active.intent != 0 {
		state.intent = stateRecord{}
		return stateRecord{recordType: recordDone, group: g}
	}
	state.intent.intent = []IntentKind{IntentTruncate, IntentDiscard}[c.rng.IntN(2)]
	state.intent.index = 2 + raftid.Index(c.rng.IntN(int(state.RecoveryPoint.Index)+3))
	state.Commit = min(state.Commit, state.intent.index-1)
	if state.RecoveryPoint.Index >= state.intent.index || state.RecoveryPoint.Segment >= state.intent.index {
		state.RecoveryPoint = seglog.RecoveryPoint{}
	}
	return state.intent
}

func (c *stateScript) groups() map[raftid.Group]groupRecord { return stateGroups(c.state) }

func stateGroups(s *File) map[raftid.Group]groupRecord {
	groups := map[raftid.Group]groupRecord{}
	for _, g := range s.Groups() {
		state, _ := s.Group(g)
		groups[g] = groupRecord{state, s.table.intents[g].record}
	}
	for g, state := range s.table.groups {
		if !state.created() && state.Replica > 70 {
			// a crash interrupted the creation of the next replica
			groups[g] = groupRecord{GroupState: GroupState{Replica: state.Replica - 70}}
		}
	}
	return groups
}

// find returns the element of the history, at or after from, that the state file matches.
func (c *stateScript) find(s *File, from int) (int, bool) {
	groups := stateGroups(s)
	for i := len(c.history) - 1; i >= from; i-- {
		if maps.Equal(groups, c.history[i]) {
			return i, true
		}
	}
	return 0, false
}

// checkCrash opens a crashed disk and checks that it holds a prefix of the writes with everything
// synced, that reopening changes nothing, and that the file is usable.
func (c *stateScript) checkCrash(t *testing.T, mem *memfs.FS, boot [16]byte, from int) {
	t.Helper()
	s, _ := openState(t, mem, boot)
	if _, ok := c.find(s, from); !ok {
		t.Fatalf("state after the crash:\n%v\nsynced:\n%v\nwritten:\n%v", stateGroups(s), c.history[from], c.history[len(c.history)-1])
	}
	held := stateGroups(s)
	must(t, s.file.Close())
	before := stateBytes(t, mem)
	s, report := openState(t, mem.CrashClone(c.crashRNG.IntN(101), c.crashRNG), boot)
	if report.TruncatedBytes != 0 || !maps.Equal(stateGroups(s), held) {
		t.Fatalf("reopen: report %+v, state %v, want no truncation and %v", report, stateGroups(s), held)
	}
	if after := stateBytes(t, mem); !bytes.Equal(before, after) {
		t.Fatal("reopening changed the file")
	}
	pos, err := s.SetVote(0, 1_000_000, 5)
	must(t, err)
	must(t, s.Sync(pos))
	must(t, s.Close())
}

// stateBytes returns the content of the newest state file.
func stateBytes(t *testing.T, mem *memfs.FS) []byte {
	t.Helper()
	names, err := mem.List(stateDir)
	must(t, err)
	return vfstest.Read(t, mem, stateDir+"/"+names[len(names)-2]) // the last is the sync mark
}

// The machine or the process crashes before each file operation of a random script.
func TestStateSurvivesEveryCrash(t *testing.T) {
	for seed := range uint64(*stateSeeds) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			mem := vfstest.NewDisk(t, stateDir)
			c := newStateScript(seed)
			crashCheck := func(errfs.Op) {
				if c.synced == 0 { // the group that checkCrash uses may not exist yet
					return
				}
				c.checkCrash(t, mem.CrashClone(0, nil), boot2, c.synced)
				c.checkCrash(t, mem.CrashClone(100, nil), boot2, c.synced)
				c.checkCrash(t, mem.CrashClone(c.crashRNG.IntN(101), c.crashRNG), boot2, c.synced)
				c.checkCrash(t, mem.KillClone(), boot1, len(c.history)-2)
			}
			c.state = createState(t, errfs.Wrap(mem, vfstest.Hook(crashCheck)))
			must(t, c.state.CreateReplica(0, 70, 1))
			c.history = append(c.history, c.groups())
			c.synced = 1
			for range 60 {
				must(t, c.step())
			}
			must(t, c.state.Close())
		})
	}
}

// A crash during Create leaves no state file or a complete one.
func TestCreateStateIsAtomic(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	rng := rand.New(rand.NewPCG(1, 1))
	crashes := 0
	crashCheck := func(errfs.Op) {
		for _, percent := range []int{0, 50, 100} {
			crashes++
			clone := mem.CrashClone(percent, rng)
			s, _, err := Open(clone, stateDir, boot2)
			if errors.Is(err, ErrNotExist) {
				s, err = Create(clone, stateDir, testNode, boot2)
			}
			must(t, err)
			must(t, s.CreateReplica(1, 70, 1))
		}
		// After a process crash the next process sees the file, although its name is not durable.
		// Once it has opened the file, the machine may crash.
		clone := mem.KillClone()
		if _, _, err := Open(clone, stateDir, boot1); err == nil {
			openState(t, clone.CrashClone(0, nil), boot2)
		}
	}
	createState(t, errfs.Wrap(mem, vfstest.Hook(crashCheck)))
	crashCheck(errfs.Op{})
	if _, _, err := Open(mem.CrashClone(0, nil), stateDir, boot2); err != nil {
		t.Fatalf("the file is not durable when Create returns: %v", err)
	}
	if crashes < 20 {
		t.Fatalf("only %d crashes", crashes)
	}
}

// The file reaches its rewrite size, and the machine crashes before each operation of the rewrite.
func TestStateRewriteSurvivesEveryCrash(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	c := newStateScript(1)
	armed, checked := false, 0
	crashCheck := func(op errfs.Op) {
		if !armed {
			return
		}
		checked++
		for _, percent := range []int{0, 50, 100} {
			c.checkCrash(t, mem.CrashClone(percent, c.crashRNG), boot2, c.synced)
		}
		c.checkCrash(t, mem.KillClone(), boot1, len(c.history)-2)
	}
	c.state = createState(t, errfs.Wrap(mem, vfstest.Hook(crashCheck)))
	for len(c.history) < 200 {
		must(t, c.step())
	}
	for i := raftid.Index(1000); c.state.end < minStateRewriteBytes-2*recordSize(recordRecoveryPoint); i++ {
		_, err := c.state.SetRecoveryPoint(1, seglog.RecoveryPoint{Index: i, Segment: 2})
		must(t, err)
	}
	must(t, c.state.Sync(Position(c.state.written)))
	c.history = append(c.history, c.groups())
	c.synced = len(c.history) - 1
	armed = true
	for c.state.generation == 1 {
		must(t, c.step())
	}
	for range 5 {
		must(t, c.step())
	}
	armed = false
	if size := c.state.end; size > 10_000 {
		t.Fatalf("size after the rewrite = %d, want at most 10000", size)
	}
	if checked < 10 {
		t.Fatalf("only %d crashes", checked)
	}
	must(t, c.state.Close())
	names, err := mem.List(stateDir)
	must(t, err)
	if len(names) != 2 {
		t.Fatalf("files = %v, want one generation and the sync mark", names)
	}
}

// Each operation of a script, an open and a rewrite fails once, with an error or a short write.
// Each call succeeds or returns a permanent error with the file name, and the next process finds
// everything synced.
func TestStateSurvivesEveryError(t *testing.T) {
	for _, failure := range []errfs.Injector{errfs.EIO, errfs.ShortWrite(45, syscall.EIO)} {
		for n := 0; ; n++ {
			injector := errfs.OnIndex(n, failure)
			stateUntilError(t, injector)
			if !injector.Reached() {
				if n < 25 {
					t.Fatalf("only %d operations", n)
				}
				break
			}
		}
	}
}

func stateUntilError(t *testing.T, injector *errfs.Index) {
	t.Helper()
	mem := vfstest.NewDisk(t, stateDir)
	faulty := errfs.Wrap(mem, injector)
	c := newStateScript(3)
	err := func() (err error) {
		if c.state, err = Create(faulty, stateDir, testNode, boot1); err != nil {
			return err
		}
		if err := c.step(); err != nil {
			return errors.Join(err, c.state.Close())
		}
		for i := range 20 {
			if err := c.step(); err != nil {
				if later := c.state.FinishRecovery(); later == nil {
					t.Fatalf("%s: write succeeded after %v", injector, err)
				}
				return errors.Join(err, c.state.Close())
			}
			if i == 10 {
				c.state.mu.Lock()
				c.state.rewrite()
				err := c.state.err
				c.state.mu.Unlock()
				if err != nil {
					return err
				}
			}
		}
		if err := c.state.Close(); err != nil {
			return err
		}
		c.state, _, err = Open(faulty, stateDir, boot1)
		return err
	}()
	if err != nil && !strings.Contains(err.Error(), stateDir) {
		t.Fatalf("%s: error %q has no path", injector, err)
	}
	for _, clone := range []*memfs.FS{mem.KillClone(), mem.CrashClone(0, nil), mem.CrashClone(100, nil)} {
		s, _, err := Open(clone, stateDir, boot2)
		if errors.Is(err, ErrNotExist) && c.synced == 0 {
			continue
		}
		must(t, err)
		if _, ok := c.find(s, c.synced); !ok {
			t.Fatalf("%s: state = %v, want at least the synced %v", injector, stateGroups(s), c.history[c.synced])
		}
	}
}

// Each byte of a small file is flipped. Open reports corruption, ignores it (padding), or
// truncates: the last write, or after a machine crash the writes that no later record proves
// durable.
func TestFlippedByteNeverYieldsUnwrittenState(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	c := newStateScript(5)
	c.state = createState(t, mem)
	for range 25 {
		must(t, c.step())
	}
	must(t, c.state.Close())
	content := stateBytes(t, mem)
	proven := c.provenBy(t, content)
	outcomes := map[string]int{}
	for _, boot := range [][16]byte{boot1, boot2} {
		for i := range content {
			for _, mask := range []byte{0x01, 0x80, 0xff} {
				flipped := slices.Clone(content)
				flipped[i] ^= mask
				clone := vfstest.NewDisk(t, stateDir)
				vfstest.Write(t, clone, stateDir+"/"+stateName(1), flipped)
				s, report, err := Open(clone, stateDir, boot)
				if _, corrupt := errors.AsType[*CorruptionError](err); corrupt {
					outcomes["corrupt"]++
					continue
				}
				must(t, err) // never a newer format: the CRC is checked first
				outcome, from := "harmless", len(c.history)-1
				if report.TruncatedBytes > 0 && boot == boot1 {
					outcome, from = "torn tail", len(c.history)-2
				} else if report.TruncatedBytes > 0 {
					outcome, from = "torn tail", proven
				}
				outcomes[outcome]++
				if _, ok := c.find(s, from); !ok {
					t.Fatalf("byte %d of %d ^ %#x: %s with unexpected state %v", i, len(content), mask, outcome, stateGroups(s))
				}
			}
		}
	}
	t.Logf("%d bytes: %v", len(content), outcomes)
	if len(outcomes) != 3 {
		t.Errorf("outcomes = %v, want all three", outcomes)
	}
}

// A rewritten file is durable before it gets its name, and its records say so, with or without a
// machine crash.
func TestFlippedByteInRewrittenFileIsNeverTornTail(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	s := createState(t, mem)
	for g := range raftid.Group(5) {
		must(t, s.CreateReplica(g, 70, 1))
	}
	s.rewrite()
	must(t, s.Close())
	content := stateBytes(t, mem)
	want := stateGroups(s)
	for i := range content {
		flipped := slices.Clone(content)
		flipped[i] ^= 0x10
		clone := vfstest.NewDisk(t, stateDir)
		vfstest.Write(t, clone, stateDir+"/"+stateName(1), flipped)
		s, report, err := Open(clone, stateDir, boot2)
		if _, corrupt := errors.AsType[*CorruptionError](err); corrupt {
			continue
		}
		must(t, err)
		if report.TruncatedBytes != 0 || !maps.Equal(stateGroups(s), want) {
			t.Fatalf("byte %d: %+v, %v", i, report, stateGroups(s))
		}
	}
}

// provenBy returns the newest element of the history that the file proves durable.
func (c *stateScript) provenBy(t *testing.T, content []byte) int {
	t.Helper()
	r, err := recoverState("test", content, 0, func(*stateTable) bool { return true })
	must(t, err)
	proven := 0
	for i, written := range c.written {
		if written <= r.last.durable {
			proven = i + 1
		}
	}
	if proven < len(c.history)/2 {
		t.Fatalf("the file proves only %d of %d calls", proven, len(c.history))
	}
	return proven
}

func FuzzOpenState(f *testing.F) {
	mem := vfstest.NewDisk(f, stateDir)
	s := createState(f, mem)
	must(f, s.CreateReplica(1, 70, 1))
	_, err := s.SetRecoveryPoint(1, seglog.RecoveryPoint{Index: 3, Segment: 2})
	must(f, err)
	file := s.file
	b := make([]byte, s.end)
	_, err = file.ReadAt(b, 0)
	must(f, err)
	f.Add(b, true)
	f.Add(b[:len(b)-20], false)
	f.Add([]byte{}, false)
	must(f, s.appendAndSync(layoutRecord(1, 2)))
	s.VoidWALRecords(1, 5)
	must(f, s.appendAndSync())
	f.Add([]byte(vfstest.ReadDir(f, mem, stateDir)[stateName(1)]), true)
	f.Fuzz(func(t *testing.T, b []byte, repair bool) {
		if repair {
			b = repairCRCs(b)
		}
		mem := vfstest.NewDisk(t, stateDir)
		vfstest.Write(t, mem, stateDir+"/"+stateName(1), b)
		for _, boot := range [][16]byte{boot1, boot2} {
			s, _, err := Open(mem.KillClone(), stateDir, boot)
			if err != nil {
				_, corruption := errors.AsType[*CorruptionError](err)
				_, newer := errors.AsType[*seglog.NewerFormatError](err)
				if !corruption && !newer {
					t.Fatalf("unexpected error %v", err)
				}
				continue
			}
			groups := stateGroups(s)
			must(t, s.FinishRecovery())
			s.mu.Lock()
			s.rewrite()
			s.mu.Unlock()
			must(t, s.Close())
			if live := s.table.live + s.table.wal.size(); live != s.end {
				t.Fatalf("live size %d, rewritten size %d", live, s.end)
			}
			if !maps.Equal(groups, stateGroups(s)) {
				t.Fatal("rewrite changed the state")
			}
		}
	})
}

// repairCRCs fixes the records of b where their lengths allow, so that fuzzing gets past the CRC
// check.
func repairCRCs(b []byte) []byte {
	b = slices.Clone(b)
	var previous uint32
	for pos := 0; len(b)-pos >= stateHeaderSize; {
		record := b[pos:]
		copy(record, stateMagic)
		record[4], record[5], record[6] = 0, 0, 0
		end := stateHeaderSize + int(record[7])
		if end > len(record) {
			break
		}
		copy(record[24:], []byte{byte(previous >> 24), byte(previous >> 16), byte(previous >> 8), byte(previous)})
		previous = recordCRC(record[:end])
		copy(record[28:], []byte{byte(previous >> 24), byte(previous >> 16), byte(previous >> 8), byte(previous)})
		pos += aligned(end)
	}
	return b
}

// slowSyncFS reports each file sync and blocks it until it is released.
type slowSyncFS struct {
	vfs.FS
	started chan struct{}
	release chan struct{}
}

func (f *slowSyncFS) Create(name string) (vfs.File, error) {
	file, err := f.FS.Create(name)
	return &slowSyncFile{file, f}, err
}

type slowSyncFile struct {
	vfs.File
	fs *slowSyncFS
}

func (f *slowSyncFile) SyncData() error {
	f.fs.started <- struct{}{}
	<-f.fs.release
	return f.File.SyncData()
}

// While one flusher's fdatasync runs, thirty others write and wait. One more fdatasync serves them
// all.
func TestConcurrentSyncsShareOneFsync(t *testing.T) {
	fsys := &slowSyncFS{FS: vfstest.NewDisk(t, stateDir), started: make(chan struct{}, 100), release: make(chan struct{}, 100)}
	fsys.release <- struct{}{}
	s := createState(t, fsys)
	<-fsys.started
	const groups = 30
	for g := range raftid.Group(groups + 1) {
		fsys.release <- struct{}{}
		must(t, s.CreateReplica(g, 70, 1))
		<-fsys.started
	}

	var flushers, written sync.WaitGroup
	vote := func(g raftid.Group) {
		pos, err := s.SetVote(g, 2, 70)
		written.Done()
		if err == nil {
			err = s.Sync(pos)
		}
		if err != nil {
			t.Error(err)
		}
	}
	written.Add(1)
	flushers.Go(func() { vote(groups) })
	<-fsys.started // the first fdatasync is running
	for g := range raftid.Group(groups) {
		written.Add(1)
		flushers.Go(func() { vote(g) })
	}
	written.Wait() // all have written, and the running sync covers none of them
	fsys.release <- struct{}{}
	<-fsys.started // the second fdatasync
	fsys.release <- struct{}{}
	flushers.Wait()
	if extra := len(fsys.started); extra != 0 {
		t.Fatalf("%d extra syncs, want two in total", extra)
	}
	must(t, s.err)
}

// The file reaches its rewrite size during a sync. The next sync replaces it.
func TestRewriteWaitsForRunningSync(t *testing.T) {
	fsys := &slowSyncFS{FS: vfstest.NewDisk(t, stateDir), started: make(chan struct{}, 100), release: make(chan struct{}, 100)}
	for range 2 {
		fsys.release <- struct{}{}
	}
	s := createState(t, fsys)
	<-fsys.started
	must(t, s.CreateReplica(1, 70, 1))
	<-fsys.started

	pos, err := s.SetVote(1, 2, 70)
	must(t, err)
	var flusher sync.WaitGroup
	flusher.Go(func() {
		if err := s.Sync(pos); err != nil {
			t.Error(err)
		}
	})
	<-fsys.started
	for i := raftid.Index(2); s.end < minStateRewriteBytes+1000; i++ {
		if pos, err = s.SetRecoveryPoint(1, seglog.RecoveryPoint{Index: i, Segment: 2}); err != nil {
			t.Fatal(err)
		}
	}
	if s.generation != 1 {
		t.Fatal("file was replaced during a sync")
	}
	fsys.release <- struct{}{}
	flusher.Wait()
	fsys.release <- struct{}{}
	must(t, s.Sync(pos))
	if s.generation != 2 || s.end > 1000 {
		t.Fatalf("generation %d with %d bytes, want 2 with at most 1000", s.generation, s.end)
	}
	must(t, s.Close())
}

// Many goroutines vote, set recovery points and read across several rewrites.
func TestSyncedVotesSurviveConcurrentRewrites(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	s := createState(t, mem)
	const workers, rounds = 8, 500
	var done sync.WaitGroup
	for w := range raftid.Group(workers) {
		must(t, s.CreateReplica(w, 70, 1))
		done.Go(func() {
			for round := range uint64(rounds) {
				pos, err := s.SetVote(w, 2+round, 70)
				for range 10 {
					if err == nil {
						state, _ := s.Group(w)
						_, err = s.SetRecoveryPoint(w, seglog.RecoveryPoint{Index: state.RecoveryPoint.Index + 1, Segment: 2})
					}
				}
				if err == nil && round%10 == 9 {
					err = s.Sync(pos)
				}
				if err != nil {
					t.Error(err)
					return
				}
				_ = s.Groups()
			}
		})
	}
	done.Wait()
	if s.generation < 3 {
		t.Fatalf("only %d generations", s.generation)
	}
	// The last round of each worker was synced.
	s, _ = openState(t, mem.CrashClone(0, nil), boot2)
	for w := range raftid.Group(workers) {
		if state, _ := s.Group(w); state.Term != 1+rounds || state.Vote != 70 {
			t.Fatalf("group %d: state = %+v, want the last vote", w, state)
		}
	}
}

func BenchmarkSetVote(b *testing.B) {
	s := createState(b, vfstest.NewDisk(b, stateDir))
	must(b, s.CreateReplica(1, 70, 1))
	b.ReportAllocs()
	for term := uint64(2); b.Loop(); term++ {
		if _, err := s.SetVote(1, term, 70); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkOpenState(b *testing.B) {
	mem := vfstest.NewDisk(b, stateDir)
	s := createState(b, mem)
	for g := range raftid.Group(10_000) {
		must(b, s.CreateReplica(g, 70, 1))
		for i := raftid.Index(2); i < 8; i++ {
			_, err := s.SetRecoveryPoint(g, seglog.RecoveryPoint{Index: i, Segment: 2})
			must(b, err)
		}
	}
	must(b, s.Close())
	b.SetBytes(s.end)
	for b.Loop() {
		s, _ := openState(b, mem, boot1)
		must(b, s.Close())
	}
}
