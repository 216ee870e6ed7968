package offlinelog

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

const (
	stateDir       = "/data"
	firstStatePath = stateDir + "/state-0000000000000001"
	logReplica     = raftid.Replica(1<<32 | 1)
	// testTag is a snapshot section that no real state machine has.
	testTag snapshot.Tag = 900
)

var (
	testNode = statefile.NodeIdentity{Cluster: [16]byte{1, 2, 3}, Node: 7}
	boot1    = [16]byte{0xb1}
	boot2    = [16]byte{0xb2}
)

func logConfig(fsys vfs.FS, state *statefile.File) raftlog.Config {
	return raftlog.Config{
		FS: fsys, Dir: "groups/b", State: state, SameBoot: true,
		Sections: snapshot.Schema{snapshot.KeyRunsTag: nil, testTag: nil},
		Identity: seglog.Identity{Cluster: testNode.Cluster, Group: 1, Replica: logReplica},
	}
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

// storedBatch returns a batch of one record with its offset and term set.
func storedBatch(offset batch.Offset, term batch.Term, payload string) []byte {
	b := append(make([]byte, batch.HeaderSize), payload...)
	binary.BigEndian.PutUint32(b[8:], uint32(len(b)-12))
	b[16] = 2
	binary.BigEndian.PutUint64(b[43:], ^uint64(0))
	binary.BigEndian.PutUint16(b[51:], ^uint16(0))
	binary.BigEndian.PutUint32(b[53:], ^uint32(0))
	binary.BigEndian.PutUint32(b[57:], 1)
	batch.SetOffsetAndTerm(b, offset, term)
	binary.BigEndian.PutUint32(b[17:], crc32.Checksum(b[21:], crc32.MakeTable(crc32.Castagnoli)))
	return b
}

// injectEachIf is an injector that returns the result of the function.
type injectEachIf func(errfs.Op) error

func (i injectEachIf) Inject(op errfs.Op) error { return i(op) }

func (i injectEachIf) String() string { return "each if" }

// hook returns an injector that calls f before each operation and injects nothing.
func hook(f func(errfs.Op)) injectEachIf {
	return func(op errfs.Op) error { f(op); return nil }
}

// readOnly returns an injector that fails the test on any operation that modifies the disk.
func readOnly(t testing.TB) injectEachIf {
	return hook(func(op errfs.Op) {
		if !slices.Contains([]errfs.Kind{errfs.OpOpen, errfs.OpRead, errfs.OpSize, errfs.OpList, errfs.OpClose}, op.Kind) {
			t.Errorf("%v on a read-only disk", op)
		}
	})
}

// termOf returns the term with which a log was opened.
func termOf(l *raftlog.Log) uint64 {
	hard, _, _ := l.InitialState()
	return hard.GetTerm()
}

// logStartOf returns the log start offset that a replay of an open log arrives at.
func logStartOf(t testing.TB, l *raftlog.Log) batch.Offset {
	t.Helper()
	return replayUpTo(t, l, l.Segments().LastIndex()).LogStart
}

// replayUpTo returns the log start offset and the membership after an entry of an open log.
func replayUpTo(t testing.TB, l *raftlog.Log, last raftid.Index) snapshot.Snapshot {
	t.Helper()
	snap := l.LoadedSnapshot()
	for snap.Index < last {
		e, err := l.Segments().Entry(snap.Index + 1)
		must(t, err)
		must(t, raftlog.AdvanceSnapshot(&snap, e, batch.Header{}))
	}
	return snap
}
