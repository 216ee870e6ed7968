package raftlog

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// compactedLog returns a log on fsys whose records below end are dropped from the segments. Its
// prefix has a file for each of the kept offsets.
func compactedLog(t testing.TB, fsys vfs.FS, end batch.Offset, kept ...batch.Offset) *Log {
	t.Helper()
	l := newLog(t, fsys, createState(t, fsys), 1)
	must(t, fsys.SyncDir("/"))
	for offset := range end {
		must(t, l.segments.Append([]seglog.Entry{{Kind: seglog.KindBatch, Term: 1, Data: storedBatch(offset, 1, "v")}}))
	}
	must(t, errors.Join(l.segments.Roll(), l.segments.Sync()))
	snap := l.LoadedSnapshot()
	snap.Index, snap.NextOffset = l.segments.LastIndex(), end
	snap.Sections = snapshot.Sections{testTag: []byte("compacted")}
	must(t, l.AddSnapshot(snap))
	publish(t, l, prefix.Change{CleanPoint: end}, kept...)
	must(t, l.DropBefore(snap.Index+1))
	return l
}

func publish(t testing.TB, l *Log, change prefix.Change, kept ...batch.Offset) {
	t.Helper()
	pass := l.prefix.BeginPass()
	defer pass.Close()
	for _, offset := range kept {
		w := pass.NewWriter()
		must(t, w.Append(storedBatch(offset, 1, "v")))
		f, err := w.Finish()
		must(t, err)
		change.Add = append(change.Add, f)
	}
	must(t, pass.Publish(change))
}

// describeLog returns a log's snapshot index, first offset, and its verified prefix and key runs.
func describeLog(t testing.TB, l *Log) string {
	t.Helper()
	must(t, l.prefix.Verify(nil))
	var kept []batch.Offset
	for _, f := range l.prefix.Manifest().Files {
		kept = append(kept, f.First)
	}
	return fmt.Sprintf("index %d from %d with %v", l.snapshots.oldest(), l.FirstOffset(), kept) + describeKeys(l.prefix.Manifest())
}

func prefixFiles(t testing.TB, l *Log) []string {
	t.Helper()
	names, err := l.cfg.FS.List(l.cfg.Dir)
	must(t, err)
	return slices.DeleteFunc(names, func(name string) bool { return !prefix.OwnsFile(name) || name == prefix.ManifestName })
}

// reopenLog opens the log of compactedLog on another disk.
func reopenLog(t testing.TB, fsys vfs.FS) (*Log, error) {
	t.Helper()
	state, _ := openState(t, fsys, boot2)
	cfg := logConfig(fsys, state, 1)
	cfg.SameBoot = false
	l, _, err := OpenGroup(cfg)
	return l, err
}

// receiveSnapshot downloads the files of a snapshot in small parts and installs it. It returns the
// bytes that it has copied.
func receiveSnapshot(t testing.TB, l *Log, out OutgoingSnapshot) (copied int, err error) {
	t.Helper()
	b, err := snapshot.Decode("sent", out.Snapshot.GetData(), testSchema)
	must(t, errors.Join(err, CheckManifest(b)))
	if out.Files != nil && l.installing == nil {
		must(t, l.BeginDownload(b.Manifest))
	}
	for m := l.MissingFiles(); m.Bytes > 0; m = l.MissingFiles() {
		data, err := out.Files.Read(m.Next, 100)
		must(t, err)
		copied += len(data)
		if err := l.WriteDownload(m.Next, data); err != nil {
			return copied, err
		}
	}
	if err := l.install(b); err != nil {
		return copied, vfs.WrapDiskFull(err)
	}
	l.EndDownload()
	return copied, nil
}

const (
	logBefore  = "index 5 from 0 with [1 3]"
	logAfter   = "index 10 from 0 with [1 6 8]"
	keyedAfter = "index 10 from 9 with [] run 0-5 run 5-11 keys to 11"
)

// installCases returns snapshots for the log logBefore, by the log that each leaves.
func installCases(t *testing.T) map[string]OutgoingSnapshot {
	t.Helper()
	with, err := compactedLog(t, newStateFS(t), 9, 1, 6, 8).PinSnapshot()
	must(t, err)
	b, err := snapshot.Decode("sent", with.Snapshot.GetData(), testSchema)
	must(t, err)
	b.Manifest = nil
	keyed, _ := sent(t, keyedLog(t, newStateFS(t)))
	return map[string]OutgoingSnapshot{logAfter: with, keyedAfter: keyed, "index 10 from 9 with []": {Snapshot: b.AsReceived().ToRaft()}}
}

// wantAfterCrash checks that a crash now leaves one of the wanted logs, without stray files.
func wantAfterCrash(t *testing.T, mem *memfs.FS, rng *rand.Rand, when any, want ...string) {
	t.Helper()
	for _, disk := range []*memfs.FS{mem.KillClone(), mem.CrashClone(0, rng), mem.CrashClone(50, rng)} {
		l, err := reopenLog(t, disk)
		if err != nil {
			t.Fatalf("crash at %v: %v", when, err)
		}
		if got := describeLog(t, l); !slices.Contains(want, got) || len(prefixFiles(t, l)) != len(l.prefix.Manifest().AllFiles()) {
			t.Fatalf("crash at %v leaves %q in %v, want one of %q", when, got, prefixFiles(t, l), want)
		}
	}
}

func TestTransferAndInstallSurviveEveryCrash(t *testing.T) {
	for after, out := range installCases(t) {
		mem, rng, armed := newStateFS(t), rand.New(rand.NewPCG(1, 2)), false
		l := compactedLog(t, errfs.Wrap(mem, hook(func(op errfs.Op) {
			if armed {
				wantAfterCrash(t, mem, rng, op, logBefore, after)
			}
		})), 4, 1, 3)
		armed = true
		_, err := receiveSnapshot(t, l, out)
		must(t, err)
		armed = false
		wantAfterCrash(t, mem, rng, "the end", after)
		if got := describeLog(t, l); got != after || len(prefixFiles(t, l)) != len(l.prefix.Manifest().AllFiles()) {
			t.Errorf("installed %q in %v, want %q", got, prefixFiles(t, l), after)
		}
	}
}

// After a full disk the transfer or install is repeated. Any other error ends the process.
func TestTransferAndInstallSurviveEveryError(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for after, out := range installCases(t) {
		for _, failure := range []errfs.Injector{errfs.EIO, errfs.ShortWrite(20, syscall.ENOSPC)} {
			for n := 0; ; n++ {
				mem, armed, injector := newStateFS(t), false, errfs.OnIndex(n, failure)
				l := compactedLog(t, errfs.Wrap(mem, injectEachIf(func(op errfs.Op) error {
					switch {
					case !armed:
						return nil
					case failure == errfs.EIO:
						return injector.Inject(op)
					}
					return mayNeedSpace{exceptSyncMark{injector}}.Inject(op)
				})), 4, 1, 3)
				armed = true
				_, err := receiveSnapshot(t, l, out)
				if armed = false; !injector.Reached() {
					if must(t, err); n < 8 {
						t.Fatalf("only %d operations", n)
					}
					break
				}
				wantAfterCrash(t, mem, rng, injector, logBefore, after)
				if errors.Is(err, vfs.ErrDiskFull) {
					_, err = receiveSnapshot(t, l, out)
				}
				if err == nil {
					wantAfterCrash(t, mem, rng, injector, after)
				} else if failure != errfs.EIO {
					t.Fatalf("%s: %v", injector, err)
				}
			}
		}
	}
}

func TestDownloadKeepsFilesOfEarlierSnapshot(t *testing.T) {
	sender := compactedLog(t, newStateFS(t), 9, 1, 6, 7)
	first, err := sender.PinSnapshot()
	must(t, err)
	files := sender.prefix.Manifest().Files
	publish(t, sender, prefix.Change{Remove: files[2:]}, 8)
	second, err := sender.PinSnapshot()
	must(t, err)

	l := compactedLog(t, newStateFS(t), 4, 1, 3)
	b, err := snapshot.Decode("sent", first.Snapshot.GetData(), testSchema)
	must(t, errors.Join(err, l.BeginDownload(b.Manifest)))
	for _, f := range files[1:] { // the second is there only because of the pin
		data, err := first.Files.Read(FilePart{File: f.SHA256}, 1<<20)
		must(t, err)
		data[70] ^= 1
		if err := l.WriteDownload(FilePart{File: f.SHA256}, data); !errors.Is(err, prefix.ErrMismatch) {
			t.Fatalf("write of a changed file = %v, want prefix.ErrMismatch", err)
		}
		data[70] ^= 1
		must(t, l.WriteDownload(FilePart{File: f.SHA256, Position: 1}, data[1:])) // out of order
		must(t, l.WriteDownload(FilePart{File: f.SHA256}, data))
	}
	pass := l.prefix.BeginPass()
	defer pass.Close()
	copied, err := receiveSnapshot(t, l, second)
	if must(t, err); int64(copied) != files[0].Bytes || describeLog(t, l) != logAfter || len(prefixFiles(t, l)) != 3 {
		t.Errorf("copied %d bytes for %q in %v, want one file for %q", copied, describeLog(t, l), prefixFiles(t, l), logAfter)
	}
	if err := pass.Publish(prefix.Change{CleanPoint: 20}); !errors.Is(err, prefix.ErrSuperseded) {
		t.Errorf("pass from before the install = %v, want ErrSuperseded", err)
	}
	if first.Files.Release(); len(prefixFiles(t, sender)) != 3 {
		t.Errorf("sender keeps %v after the release", prefixFiles(t, sender))
	}
}

// The log starts above the log start offset only as far as the prefix reaches.
func TestGapBeforeLogIsCorruption(t *testing.T) {
	for want, damage := range map[string]func(*testing.T, *Log, vfs.FS){
		"compacted prefix ends at 2": func(t *testing.T, l *Log, _ vfs.FS) { must(t, l.prefix.Cut(2)) },
		prefix.ManifestName: func(t *testing.T, l *Log, mem vfs.FS) {
			must(t, mem.Remove(l.cfg.Dir+"/"+prefix.ManifestName))
		},
		".prefix": func(t *testing.T, l *Log, mem vfs.FS) { must(t, mem.Remove(l.cfg.Dir+"/"+prefixFiles(t, l)[0])) },
		"but 2 was written": func(t *testing.T, l *Log, _ vfs.FS) {
			must(t, l.cfg.State.RecordManifest(1, logReplica, 2))
		},
	} {
		mem := newStateFS(t)
		damage(t, compactedLog(t, mem, 4, 1, 3), mem)
		if _, err := reopenLog(t, mem.KillClone()); !IsCorruption(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("OpenGroup = %v, want corruption with %q", err, want)
		}
	}
}

func TestSnapshotHasManifestOnlyIfPrefixReachesIt(t *testing.T) {
	l := compactedLog(t, newStateFS(t), 9, 1, 6)
	must(t, l.TrimPrefix(3))
	out, err := l.PinSnapshot()
	if must(t, err); out.LogStart != 3 || out.Files == nil {
		t.Errorf("snapshot = %+v, want one with files from offset 3", out)
	}
	b, err := snapshot.Decode("sent", out.Snapshot.GetData(), testSchema)
	must(t, errors.Join(err, CheckManifest(b)))
	for _, change := range []func(*snapshot.Snapshot){
		func(b *snapshot.Snapshot) { b.NextOffset++ }, func(b *snapshot.Snapshot) { b.LogStart-- }, func(b *snapshot.Snapshot) { b.Manifest = b.Manifest[1:] },
	} {
		changed := b
		if change(&changed); CheckManifest(changed) == nil {
			t.Errorf("CheckManifest accepts %+v", changed)
		}
	}
	must(t, l.prefix.Cut(8))
	if out, err = l.PinSnapshot(); err != nil || out.LogStart != 9 || out.Files != nil {
		t.Errorf("snapshot = %+v, %v, want one without files from offset 9", out, err)
	}
}

// A borrowed snapshot must not move the log start offset to the first segment, past the prefix.
func TestBorrowedSnapshotKeepsPrefix(t *testing.T) {
	peer := compactedLog(t, newStateFS(t), 4, 3)
	lenders := []Lender{{
		Entries:  peer.segments.Lend,
		Snapshot: func(index raftid.Index, skip int) ([]byte, error) { return LendSnapshot(peer.cfg, index, skip) },
	}}
	for _, open := range []bool{true, false} {
		mem := newStateFS(t)
		l := compactedLog(t, mem, 4, 1, 3)
		must(t, mem.Remove(snapshot.Path(l.cfg.Dir, 5)))
		if open {
			must(t, l.PatchSnapshot(6, lenders))
		} else {
			must(t, borrowNewestSnapshot(l.cfg, lenders, func(change func() error) error { return change() }))
		}
		l, err := reopenLog(t, mem.KillClone())
		if must(t, err); l.LoadedSnapshot().LogStart != 0 {
			t.Errorf("log start offset = %d, want 0", l.LoadedSnapshot().LogStart)
		}
	}
}
