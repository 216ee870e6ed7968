package offlinelog

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/keyindex"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// closedGroup is a closed group, usually of three segments, with its model.
type closedGroup struct {
	*groupScript
	disk   *memfs.FS
	firsts []raftid.Index
	names  []string // file names
}

func newClosedGroup(t testing.TB) *closedGroup {
	t.Helper()
	mem := vfstest.NewDisk(t, stateDir)
	c := builtGroup(t, mem, 3)
	p := &closedGroup{groupScript: c, disk: mem, firsts: c.firsts()}
	c.close()
	p.names = slices.Sorted(maps.Keys(vfstest.ReadDir(t, mem, c.cfg.Dir)))
	return p
}

// on returns the group's configuration on another disk.
func (p *closedGroup) on(t testing.TB, fsys vfs.FS, boot [16]byte) raftlog.Config {
	t.Helper()
	state, report := openState(t, fsys, boot)
	cfg := p.cfg
	cfg.FS, cfg.State, cfg.SameBoot = fsys, state, report.SameBoot
	return cfg
}

// inspect runs Inspect on a disk that fails the test on any write.
func (p *closedGroup) inspect(t testing.TB, disk *memfs.FS, boot [16]byte) Inspection {
	t.Helper()
	fsys := errfs.Wrap(disk, vfstest.ReadOnly(t))
	state, report, err := statefile.Read(fsys, stateDir, boot)
	must(t, err)
	cfg := p.cfg
	cfg.FS, cfg.State, cfg.SameBoot = fsys, state, report.SameBoot
	return Inspect(cfg)
}

const emptyBody = "no producers."

// testRules is the LossRules of a state that is opaque. A snapshot that is made up has emptyBody.
type testRules struct{}

func (testRules) KeyRows(dst []keyindex.Row, frame []byte, h batch.Header) []keyindex.Row {
	return testKeyRows(dst, frame, h)
}

func (testRules) Empty() []byte { return []byte(emptyBody) }

func (testRules) Rewind(later snapshot.Snapshot, _ batch.Offset, _ Loss, entries EntryWalk) (raftlog.ReplayedState, error) {
	return testState{later.Sections}, entries(func(seglog.Entry, batch.Header) error { return nil })
}

func (testRules) Load(snap snapshot.Snapshot) (raftlog.ReplayedState, error) {
	return testState{snap.Sections}, nil
}

type testState struct{ sections snapshot.Sections }

func (testState) Apply(seglog.Entry, batch.Header) error { return nil }

func (s testState) Encode(snap *snapshot.Snapshot) {
	snap.Body = []byte(emptyBody)
	snap.Sections = s.sections
}

func (testRules) ForgetLost(_ snapshot.Snapshot, _ Loss, _ batch.Offset, entries EntryWalk) ([]seglog.Entry, error) {
	return nil, entries(func(seglog.Entry, batch.Header) error { return nil })
}

// discardAsPlanned confirms whatever Inspect announces.
func discardAsPlanned(cfg raftlog.Config) error {
	return DiscardCorrupt(cfg, testRules{}, Inspect(cfg).Loss, nil)
}

// discardAndCheck checks that Inspect agrees with OpenGroup, and that DiscardCorrupt leaves a group
// that opens with everything outside the announced loss. It returns the outcome.
func (p *closedGroup) discardAndCheck(t *testing.T, disk *memfs.FS, boot [16]byte, what string) string {
	t.Helper()
	i := p.inspect(t, disk, boot)
	probe := disk.KillClone()
	l, _, err := raftlog.OpenGroup(p.on(t, probe, boot))
	if (err == nil) != (i.Err == nil) {
		t.Fatalf("%s: Inspect error = %v, OpenGroup error = %v", what, i.Err, err)
	}
	if err == nil {
		must(t, l.Close())
	} else if found, ok := errors.AsType[*seglog.CorruptionError](err); ok {
		listed := slices.ContainsFunc(i.Log.Findings, func(f seglog.Finding) bool { return f.File == found.File })
		if reported, ok := errors.AsType[*seglog.CorruptionError](i.Err); !ok || reported.File != found.File && !listed {
			t.Fatalf("%s: Inspect error = %v, OpenGroup error = %v", what, i.Err, err)
		}
	}
	cfg := p.on(t, disk, boot)
	if i.Err == nil && len(i.Log.Findings) == 0 {
		if err := discardAsPlanned(cfg); err == nil || !strings.Contains(err.Error(), "not corrupt") {
			t.Fatalf("%s: DiscardCorrupt of an intact group = %v, want a rejection", what, err)
		}
		return "healthy"
	}
	if !i.Salvageable {
		t.Fatalf("%s: not salvageable: %v", what, i.Err)
	}
	before := sizeOf(t, disk, cfg.Dir, ".log", ".cut")
	must(t, discardAsPlanned(cfg))
	if after := sizeOf(t, disk, cfg.Dir, ".log", ".cut"); after < before {
		t.Fatalf("%s: log and quarantine files shrank from %d to %d bytes", what, before, after)
	}
	return p.checkDiscarded(t, cfg, i.Loss, what)
}

func sizeOf(t testing.TB, disk *memfs.FS, dir string, suffixes ...string) (size int) {
	t.Helper()
	for name, content := range vfstest.ReadDir(t, disk, dir) {
		if slices.Contains(suffixes, filepath.Ext(name)) {
			size += len(content)
		}
	}
	return size
}

// checkDiscarded opens and checks a group after DiscardCorrupt.
func (p *closedGroup) checkDiscarded(t *testing.T, cfg raftlog.Config, loss Loss, what string) string {
	t.Helper()
	if after := Inspect(cfg); after.Err != nil || after.Salvageable || after.PendingIntent != "" {
		t.Fatalf("%s: Inspect after DiscardCorrupt = %+v, want a healthy group", what, after)
	}
	l, _, err := raftlog.OpenGroup(cfg)
	must(t, err)
	defer l.Close()
	first, last := l.Segments().FirstIndex(), lastBeforeLostRange(l)
	result := "head"
	if original := p.lastOriginal(l); original < last {
		result, last = "end", original
		if first > p.firsts[0] {
			result = "head and end"
		}
	} else if last != p.last() {
		t.Fatalf("%s: log ends at %d of %d, but the expiry watermarks were not raised", what, last, p.last())
	}
	for i := first; i <= last; i++ {
		entry, err := l.Segments().Entry(i)
		must(t, err)
		if !p.holds(i, entry) {
			t.Fatalf("%s: entry %d differs from the original", what, i)
		}
	}
	p.checkLoss(t, l, loss, what)
	if last < p.last() && !loss.Truncates || loss.Tail.Next > p.end().nextOffset {
		t.Fatalf("%s: %d of %d entries are left, but the announced loss is %+v", what, last, p.last(), loss)
	}
	snap := l.LoadedSnapshot()
	s := modelState{body: snap.Body, nextOffset: snap.NextOffset, logStart: snap.LogStart}
	if string(snap.Body) == emptyBody {
		result += ", empty state"
	} else if want := p.snap(snap.Index); !bytes.Equal(snap.Body, want.Body) || snap.NextOffset != want.NextOffset || snap.LogStart < want.LogStart {
		t.Fatalf("%s: snapshot = %+v, want %+v", what, snap, want)
	}
	if start := l.Segments().FirstOffset(); start > s.logStart && logStartOf(t, l) < start {
		t.Fatalf("%s: log start offset %d is below the first stored offset %d", what, logStartOf(t, l), start)
	}
	return result
}

// lastOriginal returns the index of the last entry that DiscardCorrupt did not append.
func (p *closedGroup) lastOriginal(l *raftlog.Log) raftid.Index {
	last := lastBeforeLostRange(l)
	if e, err := l.Segments().Entry(last); err != nil || e.Kind != seglog.KindRaiseWatermarks {
		return last
	}
	if logStartOf(p.t, l) > 0 {
		return last - 2
	}
	return last - 1
}

// lastBeforeLostRange returns the last index of the log, without the lost ranges at its end. A call
// that is repeated after a crash may append the range again.
func lastBeforeLostRange(l *raftlog.Log) raftid.Index {
	for last := l.Segments().LastIndex(); ; last-- {
		if e, err := l.Segments().Entry(last); err != nil || e.Kind != seglog.KindLostRange {
			return last
		}
	}
}

// checkLoss verifies that the log serves exactly the offsets that were announced.
func (p *closedGroup) checkLoss(t *testing.T, l *raftlog.Log, loss Loss, what string) {
	t.Helper()
	if served := (OffsetRange{logStartOf(t, l), l.Segments().NextOffset()}); served != loss.Kept() {
		t.Fatalf("%s: the log serves %v, but the announced loss is %+v", what, served, loss)
	}
}

// change returns a copy of the disk with one file of the group replaced, or removed for nil.
func (p *closedGroup) change(t testing.TB, name string, change func([]byte) []byte) *memfs.FS {
	t.Helper()
	disk := p.disk.KillClone()
	path := filepath.Join(p.cfg.Dir, name)
	content := []byte(vfstest.ReadDir(t, disk, p.cfg.Dir)[name])
	must(t, disk.Remove(path))
	if b := change(content); b != nil {
		vfstest.Write(t, disk, path, b)
	}
	return disk.CrashClone(100, p.crashRNG) // makes the change durable
}

// Each file is removed, or truncated to various lengths.
func TestDiscardRepairsAnyMissingOrShortFile(t *testing.T) {
	p := newClosedGroup(t)
	seen := map[string]int{}
	for _, name := range p.names {
		size := len(vfstest.ReadDir(t, p.disk, p.cfg.Dir)[name])
		for _, boot := range [][16]byte{boot1, boot2} {
			disk := p.change(t, name, func([]byte) []byte { return nil })
			seen[p.discardAndCheck(t, disk, boot, name+" is missing")]++
			for length := 0; length < size; length += 1 + size/20 {
				disk := p.change(t, name, func(b []byte) []byte { return b[:length] })
				seen[p.discardAndCheck(t, disk, boot, fmt.Sprintf("%s has %d bytes of %d", name, length, size))]++
			}
		}
	}
	t.Logf("%v", seen)
	if len(seen) < 3 {
		t.Errorf("outcomes = %v, want at least 3", seen)
	}
}

// With no valid snapshot, the log is kept and starts from an empty producer state, even if older
// segments are missing.
func TestDiscardWithoutValidSnapshotKeepsLog(t *testing.T) {
	p := newClosedGroup(t)
	for _, bad := range []bool{true, false} {
		for kept := range p.firsts {
			disk := p.disk.KillClone()
			for n, first := range p.firsts {
				must(t, disk.Remove(p.path(first, snapshot.Suffix)))
				if bad {
					vfstest.Write(t, disk, p.path(first, snapshot.Suffix), []byte("OMQBASE1 no more"))
				}
				if n < kept {
					must(t, disk.Remove(p.path(first, ".log")))
					must(t, disk.Remove(p.path(first, ".idx")))
				}
			}
			if result := p.discardAndCheck(t, disk, boot1, fmt.Sprint("corrupt snapshots: ", bad)); !strings.HasSuffix(result, "end, empty state") {
				t.Fatalf("corrupt snapshots %v, %d segments missing: unexpected outcome %s", bad, kept, result)
			}
			if _, there := vfstest.ReadDir(t, disk, p.cfg.Dir)[filepath.Base(p.path(p.firsts[2], snapshot.Suffix))+vfs.QuarantineSuffix]; there != bad {
				t.Fatalf("corrupt snapshot quarantined = %v, want %v", there, bad)
			}
		}
	}
}

// The recovery point or commit index in the state file is beyond the end of the log.
func TestDiscardRepairsLogShorterThanStateFile(t *testing.T) {
	p := newClosedGroup(t)
	const beyond = 5
	for _, what := range []string{"recovery point", "commit"} {
		disk := p.disk.KillClone()
		state, _ := openState(t, disk, boot1)
		if what == "recovery point" {
			_, err := state.SetRecoveryPoint(1, seglog.RecoveryPoint{Index: p.last() + beyond, Segment: p.firsts[2], Position: 1 << 20})
			must(t, err)
		} else {
			p.cfg.Alone = true // only a membership entry gives a partition a commit record
			_, err := state.SetCommit(1, p.last()+beyond)
			must(t, err)
		}
		must(t, state.Close())
		if result := p.discardAndCheck(t, disk, boot1, what); result != "end" {
			t.Fatalf("%s: %s", what, result)
		}
	}
}

// The last segment is missing and only its snapshot shows it. Its entries are lost, and with them
// their producer state.
func TestDiscardDetectsLostLastSegmentBySnapshot(t *testing.T) {
	mem := vfstest.NewDisk(t, stateDir)
	c := builtGroup(t, mem, 3)
	p := &closedGroup{groupScript: c, disk: mem, firsts: c.firsts()}
	must(t, errors.Join(c.log.Close(), c.cfg.State.Close())) // no recovery point was written yet
	must(t, mem.Remove(p.path(p.firsts[2], ".log")))
	if result := p.discardAndCheck(t, mem, boot1, "no recovery point"); result != "end" {
		t.Fatalf("%s", result)
	}
}

// corruptCase is a group with one kind of corruption.
type corruptCase struct {
	name  string
	group *closedGroup
	disk  *memfs.FS
}

// cases returns a case for each kind of corruption.
func (p *closedGroup) cases(t testing.TB) []corruptCase {
	t.Helper()
	flip := func(at int) func([]byte) []byte {
		return func(b []byte) []byte { b[at] ^= 1; return b }
	}
	segment := func(n int) string { return filepath.Base(p.path(p.firsts[n], ".log")) }
	noSnapshots := p.disk.KillClone()
	for _, first := range p.firsts {
		must(t, noSnapshots.Remove(p.path(first, snapshot.Suffix)))
	}
	return []corruptCase{
		{"an entry of the last segment", p, p.change(t, segment(2), flip(150))},
		{"the header of the last segment", p, p.change(t, segment(2), flip(30))},
		{"the header of an old segment", p, p.change(t, segment(1), flip(30))},
		{"an entry of an old segment", p, p.change(t, segment(0), flip(150))},
		{"the last segment is missing", p, p.change(t, segment(2), func([]byte) []byte { return nil })},
		{"an old segment is missing", p, p.change(t, segment(1), func([]byte) []byte { return nil })},
		{"no snapshots", p, noSnapshots},
	}
}

func TestDiscardRejectsUnsafeRepairs(t *testing.T) {
	p := newClosedGroup(t)
	corrupt := p.cases(t)[0].disk
	for name, change := range map[string]func(*testing.T, *memfs.FS, *raftlog.Config){
		"three voters": func(t *testing.T, disk *memfs.FS, cfg *raftlog.Config) {
			for _, first := range p.firsts {
				snap := p.snap(first - 1)
				snap.Members.Voters = []uint64{1, 2, uint64(logReplica)}
				must(t, snapshot.Write(disk, cfg.Dir, snap))
			}
		},
		"a learner": func(t *testing.T, disk *memfs.FS, cfg *raftlog.Config) {
			for _, first := range p.firsts {
				snap := p.snap(first - 1)
				snap.Members.Learners = []uint64{9}
				must(t, snapshot.Write(disk, cfg.Dir, snap))
			}
		},
		"three replicas in the metadata, and no valid snapshot": func(t *testing.T, disk *memfs.FS, cfg *raftlog.Config) {
			for _, first := range p.firsts {
				vfstest.Overwrite(t, disk, p.path(first, snapshot.Suffix), 20, []byte{0xee})
			}
			must(t, disk.Remove(p.path(p.firsts[0], ".log")))
			cfg.InitialSnapshot = new(p.snap(1))
			cfg.InitialSnapshot.Members.Voters = []uint64{1, 2, uint64(logReplica)}
		},
		"another replica's files": func(t *testing.T, disk *memfs.FS, cfg *raftlog.Config) { cfg.Identity.Replica++ },
		"lost vote": func(t *testing.T, disk *memfs.FS, cfg *raftlog.Config) {
			must(t, cfg.State.Close())
			must(t, disk.Remove(firstStatePath))
			cfg.State = createState(t, disk)
			must(t, cfg.State.CreateReplica(1, logReplica, 1))
		},
		"a foreign file": func(t *testing.T, disk *memfs.FS, cfg *raftlog.Config) {
			vfstest.Write(t, disk, cfg.Dir+"/2.log", []byte("x"))
		},
	} {
		disk := corrupt.KillClone()
		cfg := p.on(t, disk, boot1)
		change(t, disk, &cfg)
		before := fmt.Sprint(vfstest.ReadDir(t, disk, cfg.Dir))
		i := Inspect(cfg)
		if err := discardAsPlanned(cfg); i.Salvageable || i.Err == nil || err == nil {
			t.Errorf("%s: %+v, %v", name, i.Err, err)
		}
		if fmt.Sprint(vfstest.ReadDir(t, disk, cfg.Dir)) != before {
			t.Errorf("%s: files changed", name)
		}
	}
	metadataCfg := p.on(t, corrupt.KillClone(), boot1)
	metadataCfg.Identity.Group = 0
	if i := Inspect(metadataCfg); i.Err == nil || i.Salvageable {
		t.Errorf("metadata group: Inspect = %+v, want an error and not salvageable", i)
	}
}

// ReadGroup returns what startup would rebuild the state from, and changes nothing.
func TestReadGroupReturnsReplayableState(t *testing.T) {
	p := newClosedGroup(t)
	for _, test := range []struct {
		name string
		disk *memfs.FS
		last raftid.Index
	}{
		{"whole", p.disk, p.last()},
		{"corrupt end", p.change(t, filepath.Base(p.path(p.firsts[2], ".log")), func(b []byte) []byte { b[len(b)-1] ^= 1; return b }), p.last() - 1},
		{"corrupt snapshot", p.change(t, filepath.Base(p.path(p.firsts[2], snapshot.Suffix)), func(b []byte) []byte { return b[:9] }), p.last()},
	} {
		fsys := errfs.Wrap(test.disk, vfstest.ReadOnly(t))
		state, report, err := statefile.Read(fsys, stateDir, boot1)
		must(t, err)
		cfg := p.cfg
		cfg.FS, cfg.State, cfg.SameBoot = fsys, state, report.SameBoot
		var s modelState
		index := raftid.Index(0)
		var entries []seglog.Entry
		snap, err := raftlog.ReadGroup(cfg, func(e seglog.Entry) error {
			e.Data = bytes.Clone(e.Data)
			entries = append(entries, e)
			return nil
		})
		must(t, err)
		s, index = modelState{body: snap.Body, nextOffset: snap.NextOffset, logStart: snap.LogStart}, snap.Index
		for _, e := range entries {
			index++
			s = s.after(e)
		}
		if index != test.last || !bytes.Equal(s.body, p.states[index-1].body) {
			t.Fatalf("%s: read up to %d, want %d with the model's state", test.name, index, test.last)
		}
		stop := errors.New("enough")
		if _, err := raftlog.ReadGroup(cfg, func(seglog.Entry) error { return stop }); !errors.Is(err, stop) {
			t.Fatalf("%s: ReadGroup = %v, want the error of visit", test.name, err)
		}
	}
}
