package raftlog

import (
	"errors"
	"reflect"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

var opaqueSections = snapshot.Sections{testTag: []byte("opaque")}

// logWithSections returns a log of three segments with three batches each. Their snapshots are at
// the indexes 1, 4 and 7, and have opaqueSections.
func logWithSections(t *testing.T) *Log {
	t.Helper()
	disk := newStateFS(t)
	l := newLog(t, disk, createState(t, disk), 1)
	snap := l.LoadedSnapshot()
	snap.Sections = opaqueSections

	for offset := range batch.Offset(9) {
		if offset%3 == 0 {
			snap.Index = l.segments.LastIndex()
			snap.NextOffset = offset
			must(t, l.segments.Roll())
			must(t, l.AddSnapshot(snap))
		}
		must(t, l.segments.Append([]seglog.Entry{{Kind: seglog.KindBatch, Term: 1, Data: storedBatch(offset, 1, "v")}}))
	}
	must(t, l.segments.Sync())
	return l
}

// wantSections checks that a closed log opens, and has opaqueSections in exactly the given snapshots.
func wantSections(t *testing.T, cfg Config, want ...raftid.Index) {
	t.Helper()
	l, _, err := OpenGroup(cfg)
	must(t, err)
	defer l.Close()
	if got := l.LoadedSnapshot().Sections; !reflect.DeepEqual(got, opaqueSections) {
		t.Errorf("loaded sections = %v, want %v", got, opaqueSections)
	}
	if got := l.snapshots.indexes; !reflect.DeepEqual(got, want) {
		t.Fatalf("snapshots = %v, want %v", got, want)
	}

	for _, index := range want {
		exported, err := l.ExportSnapshot(index + 1)
		must(t, err)
		snap, err := snapshot.Decode("exported", exported, testSchema)
		must(t, err)
		if !reflect.DeepEqual(snap.Sections, opaqueSections) {
			t.Errorf("sections at index %d = %v, want %v", index, snap.Sections, opaqueSections)
		}
	}
}

// snapshotLenders returns a lender of the snapshots of another logWithSections.
func snapshotLenders(t *testing.T) []Lender {
	cfg := logWithSections(t).cfg
	lend := func(index raftid.Index, skip int) ([]byte, error) { return LendSnapshot(cfg, index, skip) }
	return []Lender{{Snapshot: lend}}
}

func TestInstallKeepsSections(t *testing.T) {
	leader := logWithSections(t)
	must(t, leader.DropBefore(5))
	out, _ := sent(t, leader)

	disk := newStateFS(t)
	l := newLog(t, disk, createState(t, disk), 1)
	_, err := receiveSnapshot(t, l, out)
	must(t, errors.Join(err, l.Close()))
	wantSections(t, l.cfg, 4)
}

func TestReclaimKeepsSections(t *testing.T) {
	l := logWithSections(t)
	must(t, errors.Join(l.Reclaim(5), l.Close()))
	wantSections(t, l.cfg, 4, 7)
}

func TestTrimKeepsSections(t *testing.T) {
	l := logWithSections(t)
	logStart := seglog.Entry{Kind: seglog.KindLogStart, Version: payloadVersion, Term: 1, Data: []byte{7: 1}}
	must(t, l.segments.Append([]seglog.Entry{logStart}))

	must(t, l.Trim(1, loadOpaque, func(int) error { return nil }))
	must(t, l.Close())
	wantSections(t, l.cfg, 2, 4, 7)
}

func TestPatchSnapshotKeepsSections(t *testing.T) {
	l := logWithSections(t)
	must(t, l.cfg.FS.Remove(snapshot.Path(l.cfg.Dir, 4)))

	must(t, errors.Join(l.PatchSnapshot(5, snapshotLenders(t)), l.Close()))
	wantSections(t, l.cfg, 1, 4, 7)
}

func TestPatchOfClosedLogKeepsSections(t *testing.T) {
	l := logWithSections(t)
	must(t, l.Close())
	must(t, Closed(l.cfg).QuarantineSnapshots(func(raftid.Index) bool { return true }))
	_, _, openErr := OpenGroup(l.cfg)

	_, err := Patch(t.Context(), l.cfg, openErr, snapshotLenders(t), nil)
	must(t, err)
	wantSections(t, l.cfg, 7)
}

func TestUnknownSectionIsNeitherLoadedNorBorrowed(t *testing.T) {
	l := logWithSections(t)
	first := l.segments.Segments()[0]
	must(t, l.Close())
	older := l.cfg
	older.Sections = snapshot.Schema{snapshot.KeyRunsTag: nil}

	if _, _, err := OpenGroup(older); !errors.As(err, new(*seglog.NewerFormatError)) {
		t.Errorf("OpenGroup = %v, want a *seglog.NewerFormatError", err)
	}
	if _, err := borrowSnapshot(older, first, snapshotLenders(t)); err == nil {
		t.Error("borrowed a snapshot with an unknown section")
	}
	wantSections(t, l.cfg, 1, 4, 7)
}

// A replay reads the snapshot to find out whether the group will open, and otherwise keeps its records.
func TestWALReplayReadsSections(t *testing.T) {
	n := startedWALNode(t, 1, 1<<20)
	l := n.groups[0].log
	snap := l.LoadedSnapshot()
	snap.Sections = opaqueSections
	must(t, l.AddSnapshot(snap))
	n.addToAll(100)

	for missing, schema := range map[int]snapshot.Schema{0: testSchema, 1: nil} {
		state, _ := openState(t, n.mem.CrashClone(0, nil), boot2)
		report, err := ReplayWAL(state, groupDir, schema)
		if err != nil || report.Missing != missing {
			t.Errorf("schema %v: ReplayWAL = %+v, %v, want %d groups missing", schema, report, err, missing)
		}
	}
}

// opaqueState is a ReplayedState that only keeps its sections.
type opaqueState struct{ sections snapshot.Sections }

func loadOpaque(snap snapshot.Snapshot) (ReplayedState, error) {
	return opaqueState{snap.Sections}, nil
}

func (opaqueState) Apply(seglog.Entry, batch.Header) error { return nil }

func (s opaqueState) Encode(snap *snapshot.Snapshot) {
	snap.Body = []byte("opaque")
	snap.Sections = s.sections
}
