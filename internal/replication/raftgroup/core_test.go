package raftgroup

import (
	"errors"
	"log/slog"
	"slices"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/goleak"

	"github.com/oncemq/oncemq/internal/replication/catchup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// newLog creates the in-memory log of an unreplicated group.
func newLog(t *testing.T) *raftlog.Log {
	t.Helper()
	log, _ := newLogAndState(t)
	return log
}

func newLogAndState(t *testing.T) (*raftlog.Log, *statefile.File) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	fs, cluster := memfs.New(), [16]byte{1}
	must(fs.MkdirAll("data/groups"))
	state, err := statefile.Create(fs, "data", statefile.NodeIdentity{Cluster: cluster, Node: 1}, [16]byte{1})
	must(err)
	cfg := raftlog.Config{
		FS: fs, Dir: "data/groups/0", State: state, SameBoot: true,
		Identity: seglog.Identity{Cluster: cluster, Replica: 1<<32 | 1, Partition: -1},
	}
	must(raftlog.CreateGroup(cfg, snapshot.Snapshot{
		Cluster: cluster, Index: 1, Term: 1, Members: snapshot.Members{Voters: []uint64{1<<32 | 1}},
	}))
	log, _, err := raftlog.OpenGroup(cfg)
	must(err)
	t.Cleanup(func() { must(errors.Join(log.Close(), state.Close())) })
	return log, state
}

// These options must not change unnoticed: entries are applied as header stubs, which breaks the
// accounting of uncommitted bytes; followers must not assign offsets; and the loop must not wait
// for writes.
func TestRaftConfigKeepsRequiredOptions(t *testing.T) {
	cfg := raftConfig(1, &storage{Log: newLog(t)}, slog.New(slog.DiscardHandler), catchup.DefaultWindow)
	if cfg.MaxUncommittedEntriesSize != 0 || !cfg.DisableProposalForwarding || !cfg.AsyncStorageWrites || !cfg.PreVote || !cfg.CheckQuorum {
		t.Fatalf("%+v", cfg)
	}
}

// failOnly is a StateMachine that supports only Fail.
type failOnly struct{ StateMachine }

func (failOnly) Fail(error) {}

// recordingHost is a Host that supports only ReportCorruption.
type recordingHost struct {
	Host
	reported []error
}

func (h *recordingHost) ReportCorruption(err error) { h.reported = append(h.reported, err) }

// Later failures are consequences of the first, so the first stays the cause.
func TestFirstOfflineCauseIsKept(t *testing.T) {
	host := &recordingHost{}
	l := &Loop[int]{core: &Core{catchUp: new(catchup.Sender), sm: failOnly{}}, logger: slog.New(slog.DiscardHandler), host: host}
	first := errors.New("first")
	l.check(nil)
	l.check(first)
	l.check(errors.New("second"))
	l.goOffline(errors.New("third"))
	if l.core.offline != first || !slices.Equal(host.reported, []error{first}) {
		t.Fatalf("offline cause = %v, reported %v; want only the first error", l.core.offline, host.reported)
	}
}

// A panic that follows a failed log read becomes an error. Any other panic is a bug and propagates.
func TestGuardRecoversOnlyStoragePanics(t *testing.T) {
	broken := errors.New("input/output error")
	st := &storage{}
	if err := st.guard(func() error { st.failed = broken; panic(broken) }); err != broken {
		t.Fatalf("guard after a storage panic = %v, want the storage error", err)
	}
	defer func() {
		if recover() != "bug" {
			t.Fatal("guard swallowed an unrelated panic")
		}
	}()
	_ = (&storage{}).guard(func() error { panic("bug") })
}

func TestOnlyStorageMessagesWithoutEffectAreSkipped(t *testing.T) {
	hard := func(term, vote, commit uint64, responses ...pb.MessageType) *pb.Message {
		m := &pb.Message{Term: &term, Vote: &vote, Commit: &commit}
		for _, r := range responses {
			m.Responses = append(m.Responses, &pb.Message{Type: r.Enum()})
		}
		return m
	}
	with := func(m *pb.Message, index uint64, kind pb.EntryType) *pb.Message {
		m.Entries = []*pb.Entry{{Index: &index, Type: &kind}}
		return m
	}
	snapshot := hard(3, 1, 20)
	snapshot.Snapshot = &pb.Snapshot{}
	var s storedState
	for _, step := range []struct {
		what string
		m    *pb.Message
		want bool
	}{
		{what: "first term", m: hard(2, 0, 1), want: true},
		{what: "vote", m: hard(2, 1, 1), want: true},
		{what: "entry", m: with(hard(2, 1, 2), 5, pb.EntryNormal), want: true},
		{what: "commit", m: hard(2, 1, 3), want: false},
		{what: "commit during a flush", m: hard(2, 1, 4, pb.MsgStorageAppendResp), want: false},
		{what: "commit with a response", m: hard(2, 1, 5, pb.MsgAppResp, pb.MsgStorageAppendResp), want: true},
		{what: "membership entry", m: with(&pb.Message{}, 6, pb.EntryConfChangeV2), want: true},
		{what: "its commit", m: hard(2, 1, 6), want: true},
		{what: "later commit", m: hard(2, 1, 7), want: false},
		{what: "term", m: hard(3, 1, 7, pb.MsgStorageAppendResp), want: true},
		{what: "snapshot", m: snapshot, want: true},
	} {
		if got := s.needs(step.m); got != step.want {
			t.Errorf("%s: needs = %v, want %v", step.what, got, step.want)
		}
	}
}
