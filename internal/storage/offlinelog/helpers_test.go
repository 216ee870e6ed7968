package offlinelog

import (
	"testing"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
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
