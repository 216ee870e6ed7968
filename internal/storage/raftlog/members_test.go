package raftlog

import (
	"slices"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

const otherReplica = uint64(logReplica) + 1<<32

func changeOf(kind pb.ConfChangeType, id uint64) []*pb.ConfChangeSingle {
	return []*pb.ConfChangeSingle{{Type: kind.Enum(), NodeId: new(id)}}
}

// moveHere are the changes by which the group moves from otherReplica to logReplica.
func moveHere() []*pb.ConfChangeV2 {
	return []*pb.ConfChangeV2{
		{Changes: changeOf(pb.ConfChangeAddLearnerNode, uint64(logReplica))},
		{
			Transition: pb.ConfChangeTransitionJointExplicit.Enum(),
			Changes:    slices.Concat(changeOf(pb.ConfChangeAddNode, uint64(logReplica)), changeOf(pb.ConfChangeAddLearnerNode, otherReplica)),
		},
		{},
		{Changes: changeOf(pb.ConfChangeRemoveNode, otherReplica)},
	}
}

// movedGroup is a group that otherReplica founded. It is its own Sink.
type movedGroup struct {
	t        *testing.T
	disk     *memfs.FS
	cfg      Config
	log      *Log
	flushers *Flushers
	writer   *Writer
	flushed  *memfs.FS // what a power cut would have left when the last responses were delivered
}

func newMovedGroup(t *testing.T) *movedGroup {
	g := &movedGroup{t: t, disk: newStateFS(t)}
	g.cfg = Config{
		FS: g.disk, Dir: stateDir + "/1", State: createState(t, g.disk), SameBoot: true,
		Identity: seglog.Identity{Cluster: [16]byte{1}, Group: 1, Replica: logReplica},
	}
	must(t, CreateGroup(g.cfg, snapshot.Snapshot{Cluster: [16]byte{1}, Group: 1, Index: 1, Term: 1, Members: snapshot.Members{Voters: []uint64{otherReplica}}}))
	g.open()
	return g
}

func (g *movedGroup) open() {
	var err error
	g.log, _, err = OpenGroup(g.cfg)
	must(g.t, err)
	g.flushers = NewFlushers(0, g.cfg.State, Events{})
	g.writer = g.flushers.NewWriter(g.log, g)
}

func (g *movedGroup) Flushed([]*pb.Message, []raftid.Index) { g.flushed = g.disk.CrashClone(0, nil) }

func (g *movedGroup) Failed(err error) { g.t.Error(err) }

// store flushes entries from index first on, with a commit index. A nil change is an empty entry.
func (g *movedGroup) store(term, first, commit uint64, changes ...*pb.ConfChangeV2) {
	m := &pb.Message{Type: pb.MsgStorageAppend.Enum(), Term: &term, Commit: &commit}
	for i, change := range changes {
		e := &pb.Entry{Index: new(first + uint64(i)), Term: &term}
		if change != nil {
			e.Type, e.Data = pb.EntryConfChangeV2.Enum(), snapshot.EncodeChange(change)
		}
		m.Entries = append(m.Entries, e)
	}
	g.writer.Submit(m)
	g.flushers.Step()
}

// restart reopens the group after a power cut, and returns its commit index.
func (g *movedGroup) restart(disk *memfs.FS) uint64 {
	g.disk, g.cfg.FS, g.cfg.SameBoot = disk, disk, false
	g.cfg.State, _ = openState(g.t, disk, boot2)
	g.open()
	return g.log.hard.GetCommit()
}

func TestCommitOfMembershipEntriesSurvivesPowerCut(t *testing.T) {
	g, move := newMovedGroup(t), moveHere()
	for _, step := range []struct {
		what                string
		term, first, commit uint64
		changes             []*pb.ConfChangeV2
		want                uint64
	}{
		{what: "an uncommitted entry", term: 2, first: 2, commit: 2, changes: []*pb.ConfChangeV2{nil, move[0]}, want: 1},
		{what: "its commit, after a restart", term: 2, first: 0, commit: 3, changes: nil, want: 3},
		{what: "an entry together with its commit", term: 2, first: 4, commit: 5, changes: []*pb.ConfChangeV2{move[1], nil}, want: 4},
		{what: "a second entry, which implies the commit of the first", term: 2, first: 6, commit: 5, changes: move[2:], want: 6},
		{what: "the commit of an entry that replaces the last", term: 3, first: 7, commit: 7, changes: []*pb.ConfChangeV2{nil}, want: 6},
	} {
		g.store(step.term, step.first, step.commit, step.changes...)
		if got := g.restart(g.flushed); got != step.want {
			t.Fatalf("after %s: commit index = %d, want %d", step.what, got, step.want)
		}
	}
}

func TestInvalidMembershipIsAnError(t *testing.T) {
	if err := (snapshot.Members{Voters: []uint64{1}, Learners: []uint64{1}}).Check(); err == nil {
		t.Error("a voter that is also a learner was accepted")
	}
	for _, change := range []*pb.ConfChangeV2{{}, {Changes: changeOf(pb.ConfChangeRemoveNode, 1)}, {Changes: changeOf(9, 2)}} {
		if got, err := (snapshot.Members{Voters: []uint64{1}}).After(change); err == nil {
			t.Errorf("After(%v) = %+v, want an error", change, got)
		}
	}
	automatic := &pb.ConfChangeV2{Changes: moveHere()[1].GetChanges()}
	for _, data := range [][]byte{{0xff}, {15 << 3, 1}, snapshot.EncodeChange(automatic)} {
		if got, err := snapshot.DecodeChange(data); err == nil {
			t.Errorf("snapshot.DecodeChange(%x) = %v, want an error", data, got)
		}
	}
}
