package raftlog

import (
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// The names and sizes of the state file, as docs/design/formats.md defines them.
const (
	stateDir          = "/data"
	statePrefix       = "state-"
	firstStatePath    = stateDir + "/state-0000000000000001"
	syncMarkPath      = stateDir + "/synced"
	stateHeaderBytes  = 32
	stateRewriteBytes = 1 << 20
)

var (
	testNode = statefile.NodeIdentity{Cluster: [16]byte{1, 2, 3}, Node: 7}
	boot1    = [16]byte{0xb1}
	boot2    = [16]byte{0xb2}
)

// testTag is a snapshot section that no real state machine has.
const testTag snapshot.Tag = 900

var testSchema = snapshot.Schema{snapshot.KeyRunsTag: nil, testTag: nil}

func newStateFS(t testing.TB) *memfs.FS {
	t.Helper()
	mem := memfs.New()
	must(t, mem.MkdirAll(stateDir))
	must(t, mem.SyncDir("/"))
	return mem
}

func createState(t testing.TB, fsys vfs.FS) *statefile.File {
	t.Helper()
	s, err := statefile.Create(fsys, stateDir, testNode, boot1)
	must(t, err)
	return s
}

func openState(t testing.TB, fsys vfs.FS, boot [16]byte) (*statefile.File, statefile.Report) {
	t.Helper()
	s, report, err := statefile.Open(fsys, stateDir, boot)
	must(t, err)
	return s, report
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func synced(t testing.TB, s *statefile.File) func(statefile.Position, error) {
	return func(pos statefile.Position, err error) {
		t.Helper()
		must(t, err)
		must(t, s.Sync(pos))
	}
}

// wantPanic checks that f panics with a failed invariant.
func wantPanic(t *testing.T, name string, f func()) {
	t.Helper()
	defer func() {
		t.Helper()
		if text := fmt.Sprint(recover()); !strings.HasPrefix(text, "BUG: ") {
			t.Errorf("%s: recovered %s, want a BUG panic", name, text)
		}
	}()
	f()
}

func wantGroup(t testing.TB, s *statefile.File, g raftid.Group, want statefile.GroupState) {
	t.Helper()
	if got, ok := s.Group(g); !ok || got != want {
		t.Fatalf("group %d = %+v (known: %t), want %+v", g, got, ok, want)
	}
}

// hook is an injector that is called before each operation and injects nothing.
type hook func(errfs.Op)

func (h hook) Inject(op errfs.Op) error { h(op); return nil }

func (h hook) String() string { return "hook" }

// injectEachIf is an injector that returns the result of the function.
type injectEachIf func(errfs.Op) error

func (i injectEachIf) Inject(op errfs.Op) error { return i(op) }

func (i injectEachIf) String() string { return "each if" }

// filesOf returns the content of all files in a directory.
func filesOf(t testing.TB, mem *memfs.FS, dir string) map[string]string {
	t.Helper()
	names, err := mem.List(dir)
	must(t, err)
	files := map[string]string{}
	for _, name := range names {
		f, err := mem.Open(dir + "/" + name)
		must(t, err)
		size, err := f.Size()
		must(t, err)
		b := make([]byte, size)
		if n, err := f.ReadAt(b, 0); n < len(b) {
			t.Fatal(err)
		}
		must(t, f.Close())
		files[name] = string(b)
	}
	return files
}

// exceptSyncMark spares the sync mark, whose errors are not reported.
type exceptSyncMark struct{ errfs.Injector }

func (i exceptSyncMark) Inject(op errfs.Op) error {
	if op.Path == syncMarkPath {
		return nil
	}
	return i.Injector.Inject(op)
}

// stateContent returns the name and the content of the newest state file.
func stateContent(t testing.TB, fsys vfs.FS) (name string, content []byte) {
	t.Helper()
	names, err := fsys.List(stateDir)
	must(t, err)
	name = slices.Max(slices.DeleteFunc(names, func(n string) bool { return !strings.HasPrefix(n, statePrefix) }))
	f, err := fsys.Open(stateDir + "/" + name)
	must(t, err)
	content, err = io.ReadAll(io.NewSectionReader(f, 0, math.MaxInt32))
	must(t, errors.Join(err, f.Close()))
	return name, content
}

// forceRewrite has the state file on a disk rewritten, by filling it with doubts about its first
// replica that cancel each other.
func forceRewrite(t *testing.T, disk vfs.FS, s *statefile.File) {
	t.Helper()
	before, _ := stateContent(t, disk)
	g := s.Groups()[0]
	same := statefile.DoubtChange{Replica: statefile.Replica{Group: g, ID: s.Recorded(g).Replica}, Doubt: s.Recorded(g).Doubt}
	other := same
	other.Doubt.Missing++
	const pairBytes = 128
	must(t, s.SetDoubtsAndCommits(slices.Repeat([]statefile.DoubtChange{other, same}, stateRewriteBytes/pairBytes), nil))
	_, err := s.SyncAll()
	must(t, err)
	if after, _ := stateContent(t, disk); after == before {
		t.Fatal("the state file was not rewritten")
	}
}

// deleting returns the groups that have a delete intent, ascending.
func deleting(s *statefile.File) []raftid.Group {
	return slices.DeleteFunc(s.Groups(), func(g raftid.Group) bool {
		intent, _ := s.Pending(g)
		return intent.Kind != statefile.IntentDelete
	})
}

// hasVoidRecord reports whether the state file voids any of a group's records in the current WAL.
func hasVoidRecord(s *statefile.File, g raftid.Group) bool {
	return s.WALLayout().Valid() && s.Voids(g, s.WALLayout().Start)
}

// Inspected is the part of an offlinelog.Inspection that these tests check.
type Inspected struct {
	Err           error
	Salvageable   bool
	PendingIntent string
	Prefix        prefix.Inspection
}

// InspectForTest is offlinelog.Inspect. That package imports this one, so inspect_test.go sets it.
var InspectForTest func(Config) Inspected
