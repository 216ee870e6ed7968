package controller

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/testutil/replicatest"
)

// metadataStack is a Controller on a real log, state file and flushers.
type metadataStack struct {
	t        *testing.T
	state    *statefile.File
	flushers *raftlog.Flushers
	log      *raftlog.Log
	metadata *Controller
	shown    atomic.Pointer[Controller] // the same Controller, for the loop goroutine
	open     atomic.Bool                // startup is complete
	mu       sync.Mutex
	created  []string // topic names in notification order
	nodes    atomic.Pointer[metadata.View]
}

func openMetadataStack(t *testing.T, fs vfs.FS, fatal func(error)) *metadataStack {
	t.Helper()
	s := openMetadataFiles(t, fs)
	s.startMetadata(fatal)
	return s
}

func openMetadataFiles(t *testing.T, fs vfs.FS) *metadataStack {
	t.Helper()
	must(t, fs.MkdirAll("data/groups"))
	state, _, err := statefile.Open(fs, "data", [16]byte{1})
	if errors.Is(err, statefile.ErrNotExist) {
		state, err = statefile.Create(fs, "data", statefile.NodeIdentity{Cluster: testCluster, Node: 1}, [16]byte{1})
	}
	must(t, err)
	cfg := raftlog.Config{
		FS: fs, Dir: "data/groups/0", State: state, SameBoot: true, SegmentBytes: segmentBytes,
		Identity: seglog.Identity{Cluster: testCluster, Replica: testReplica, Partition: -1},
	}
	if _, exists := state.Group(0); !exists {
		must(t, raftlog.CreateGroup(cfg, snapshot.Snapshot{
			Cluster: testCluster, Index: 1, Term: 1,
			Members: snapshot.Members{Voters: []uint64{uint64(testReplica)}}, Body: metadata.New().AppendTo(nil),
		}))
	}
	log, _, err := raftlog.OpenGroup(cfg)
	must(t, err)
	return &metadataStack{t: t, state: state, log: log}
}

func (s *metadataStack) startMetadata(fatal func(error)) {
	s.t.Helper()
	s.flushers = raftlog.NewFlushers(2, s.state, raftlog.Events{Fatal: fatal, Full: func(error) {}})
	var err error
	cfg := raftgroup.Config{Log: s.log, Flushers: s.flushers, Clock: replicatest.NewClock(), Logger: quiet(), Host: testHost{}}
	s.metadata, err = Open(testReplica, cfg, Listener{
		Topic: s.onTopic, Deleted: s.onDeleted, Nodes: func(v *metadata.View) { s.nodes.Store(v) },
	})
	must(s.t, err)
	s.shown.Store(s.metadata)
}

// onTopic is the Listener's Topic.
func (s *metadataStack) onTopic(topic *metadata.Topic) {
	if shown, ok := s.view().ByID(topic.ID); ok && shown.Equal(topic) {
		s.t.Errorf("View shows topic %s before the Listener got it", topic.Name)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.created = append(s.created, topic.Name)
}

// onDeleted is the Listener's Deleted.
func (s *metadataStack) onDeleted(topic *metadata.Topic) {
	if _, shown := s.view().ByID(topic.ID); !shown && s.open.Load() {
		// at startup the View never showed it
		s.t.Errorf("View dropped topic %s before the Listener got its deletion", topic.Name)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.created = append(s.created, "deleted "+topic.Name)
}

// view returns the current View, or an empty one before the Controller is open.
func (s *metadataStack) view() *metadata.View {
	if m := s.shown.Load(); m != nil {
		return m.View()
	}
	return metadata.New().View()
}

func (s *metadataStack) notified() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.created)
}

func (s *metadataStack) close() {
	s.t.Helper()
	must(s.t, s.metadata.Close())
	s.flushers.Close()
	must(s.t, s.state.Close())
}

func (s *metadataStack) held() int {
	return s.metadata.loop.HeldBytes()
}

func registerCommand(nonce uint32) *metadata.RegisterNode {
	c := &metadata.RegisterNode{Node: 1, Host: "localhost", Port: 9092}
	binary.BigEndian.PutUint32(c.Nonce[:], nonce+1)
	return c
}

func topicCommand(n int) *metadata.CreateTopic {
	return &metadata.CreateTopic{ID: metadata.ID{byte(n + 1), 1}, Name: fmt.Sprint("topic-", n), Rules: 1, Partitions: [][]int32{{1}}}
}

// bootstrap creates the cluster and registers its only node.
func (s *metadataStack) bootstrap() {
	s.t.Helper()
	must(s.t, s.metadata.WaitOpen(s.t.Context()))
	_, err := s.metadata.Propose(s.t.Context(), &metadata.CreateCluster{ID: testCluster, FirstProducerIDBlock: 100})
	must(s.t, err)
	first, err := s.metadata.Propose(s.t.Context(), registerCommand(0))
	must(s.t, err)
	if first.ProducerIDBlock != 100 {
		s.t.Fatalf("first producer ID block = %d, want 100", first.ProducerIDBlock)
	}
}

// Each proposer gets the result of its own command, however many are in flight, and the results
// survive a restart.
func TestEachProposerGetsItsOwnResult(t *testing.T) {
	fs := replicatest.NewGateFS()
	s := openMetadataStack(t, fs, func(err error) { t.Errorf("fatal: %v", err) })
	s.bootstrap()
	open := fs.Block()
	const topics = 40
	var all sync.WaitGroup
	propose := func(n int) {
		all.Go(func() {
			result, err := s.metadata.Propose(t.Context(), topicCommand(n))
			if err != nil || result.Rejected != nil || result.Topic == nil || result.Topic.Name != fmt.Sprint("topic-", n) {
				t.Errorf("topic %d: %+v, %v", n, result, err)
				return
			}
			if _, shown := s.metadata.View().ByID(result.Topic.ID); !shown || !slices.Contains(s.notified(), result.Topic.Name) {
				t.Errorf("topic %d is not published when Propose returns", n)
			}
		})
	}
	propose(0)
	<-fs.Blocked
	for n := 1; n < topics; n++ {
		propose(n)
	}
	if _, early := s.metadata.View().ByName("topic-0"); early {
		t.Error("topic is visible before the fsync")
	}
	open()
	all.Wait()
	if again, err := s.metadata.Propose(t.Context(), &metadata.CreateTopic{ID: metadata.ID{99}, Name: "topic-3", Rules: 1, Partitions: [][]int32{{1}}}); err != nil || !errors.Is(again.Rejected, metadata.ErrTopicExists) {
		t.Fatalf("duplicate topic name: %+v, %v; want ErrTopicExists", again, err)
	}
	replicatest.WaitFor(t, func() bool { return s.held() == 0 })
	notified := s.notified()
	s.close()

	s = openMetadataStack(t, fs, func(err error) { t.Errorf("fatal: %v", err) })
	must(t, s.metadata.WaitOpen(t.Context()))
	if again := s.notified(); !slices.Equal(again, notified) {
		t.Errorf("notifications after restart = %v, want %v", again, notified)
	}
	if next, err := s.metadata.Propose(t.Context(), registerCommand(1)); err != nil || next.ProducerIDBlock != 101 {
		t.Fatalf("next producer ID block = %d, %v; want 101", next.ProducerIDBlock, err)
	}
	s.close()
}

// A command with an unknown outcome never gets an error that means "not accepted"; a later command
// does. A caller that stops waiting leaks nothing.
func TestErrorsDistinguishUnknownOutcomeFromNotAccepted(t *testing.T) {
	fs := replicatest.NewGateFS()
	var fatal atomic.Bool
	s := openMetadataStack(t, fs, func(error) { fatal.Store(true) })
	s.bootstrap()
	open := fs.Block()
	ended := make(chan error, 2)
	propose := func(ctx context.Context, n int) {
		_, err := s.metadata.Propose(ctx, topicCommand(n))
		ended <- err
	}
	go propose(t.Context(), 0)
	<-fs.Blocked
	canceled, cancel := context.WithCancelCause(t.Context())
	errTimeout := errors.New("caller timed out")
	cancel(errTimeout)
	propose(canceled, 1)
	if err := <-ended; !errors.Is(err, errTimeout) {
		t.Errorf("Propose with a canceled context = %v, want its cause", err)
	}
	broken := errors.New("input/output error")
	fs.SyncErr.Store(&broken)
	open()
	if err := <-ended; !errors.Is(err, raftgroup.ErrStopped) || errors.Is(err, raftgroup.ErrOffline) || errors.Is(err, raftgroup.ErrNotLeader) {
		t.Errorf("accepted proposal after a failed fsync = %v, want only ErrStopped", err)
	}
	if _, err := s.metadata.Propose(t.Context(), topicCommand(2)); !errors.Is(err, raftgroup.ErrOffline) {
		t.Errorf("Propose on an offline replica = %v, want ErrOffline", err)
	}
	_ = s.metadata.Close()
	if _, err := s.metadata.Propose(t.Context(), topicCommand(3)); !errors.Is(err, raftgroup.ErrStopped) {
		t.Errorf("Propose after Close = %v, want ErrStopped", err)
	}
	s.flushers.Close()
	if !fatal.Load() || s.held() != 0 || len(s.notified()) != 0 || len(s.metadata.sm.flight) != 0 {
		t.Fatalf("fatal = %v, %d bytes held, notifications %v; want true and nothing left", fatal.Load(), s.held(), s.notified())
	}
}

// An unknown command stops the replica, because skipping it would make the metadata diverge.
func TestUnknownCommandFailsApply(t *testing.T) {
	m := &stateMachine{raft: &raftgroup.Core{}, state: metadata.New()}
	for name, data := range map[string][]byte{
		"a batch":            replicatest.Batch(-1, -1, -1, 1, nil),
		"a clock entry":      raftlog.EncodeCommand(seglog.KindClock, make([]byte, 8)),
		"an unknown command": raftlog.EncodeCommand(seglog.KindCommand, []byte("\xff\xff{}")),
		"an unknown version": {0xff, byte(seglog.KindCommand), 0, 2, 0, 1},
	} {
		err := m.Apply(replicatest.NewClock().Now(), &pb.Entry{Index: new(uint64(2)), Data: data})
		if !errors.Is(err, raftgroup.ErrNewerLog) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Until the term's first entry is applied, the metadata may lack committed commands, so nothing is
// proposed.
func TestProposalBeforeReadyIsRejected(t *testing.T) {
	fs := replicatest.NewGateFS()
	s := openMetadataStack(t, fs, func(err error) { t.Errorf("fatal: %v", err) })
	s.bootstrap()
	s.close()
	s = openMetadataFiles(t, fs)
	open := fs.Block()
	s.startMetadata(func(err error) { t.Errorf("fatal: %v", err) })
	<-fs.Blocked
	if _, err := s.metadata.Propose(t.Context(), registerCommand(5)); !errors.Is(err, raftgroup.ErrNotLeader) {
		t.Errorf("Propose before ready = %v, want ErrNotLeader", err)
	}
	open()
	must(t, s.metadata.WaitOpen(t.Context()))
	s.close()
}

// The Listener gets creations and deletions in log order, and after a restart again those still in
// the log.
func TestListenerGetsCreationsAndDeletionsInOrder(t *testing.T) {
	fs := replicatest.NewGateFS()
	s := openMetadataStack(t, fs, func(err error) { t.Errorf("fatal: %v", err) })
	s.bootstrap()
	s.open.Store(true)
	propose := func(c metadata.Command) metadata.Result {
		t.Helper()
		result, err := s.metadata.Propose(t.Context(), c)
		must(t, err)
		return result
	}
	propose(topicCommand(1))
	propose(topicCommand(2))
	if r := propose(&metadata.DeleteTopic{Name: "topic-1", ID: topicCommand(1).ID, Time: 7}); r.Rejected != nil || r.Deleted == nil {
		t.Fatalf("%+v", r)
	}
	if _, shown := s.metadata.View().ByName("topic-1"); shown {
		t.Fatal("View shows a deleted topic")
	}
	if r := propose(&metadata.DeleteTopic{Name: "topic-1", ID: topicCommand(1).ID, Time: 8}); !errors.Is(r.Rejected, metadata.ErrUnknownTopic) {
		t.Fatalf("%+v", r)
	}
	want := []string{"topic-1", "topic-2", "deleted topic-1"}
	if notified := s.notified(); !slices.Equal(notified, want) {
		t.Fatalf("unexpected notifications %v", notified)
	}
	s.close()
	s = openMetadataStack(t, fs, func(err error) { t.Errorf("fatal: %v", err) })
	must(t, s.metadata.WaitOpen(t.Context()))
	if notified := s.notified(); !slices.Equal(notified, want) {
		t.Fatalf("unexpected notifications after restart: %v", notified)
	}
	s.close()
}

// The metadata group keeps only its newest snapshot and the entries after it, and restarts from
// them.
func TestRestartResumesFromNewestSnapshot(t *testing.T) {
	setSegmentBytes(t, 2000)
	fs := replicatest.NewGateFS()
	s := openMetadataStack(t, fs, func(err error) { t.Errorf("fatal: %v", err) })
	s.bootstrap()
	segments := func(atMost int) {
		t.Helper()
		names := func(suffix string) int {
			all, err := fs.List("data/groups/0")
			must(t, err)
			return len(slices.DeleteFunc(all, func(name string) bool { return !strings.HasSuffix(name, suffix) }))
		}
		replicatest.WaitFor(t, func() bool { return names(".log") <= atMost && names(".base") == names(".log") })
	}
	const topics = 60
	for n := range topics {
		_, err := s.metadata.Propose(t.Context(), topicCommand(n))
		must(t, err)
	}
	segments(2)
	if snapshot := s.log.Segments().FirstIndex(); snapshot < topics/2 {
		t.Fatalf("log still starts at index %d", snapshot)
	}
	for n := range topics / 2 {
		_, err := s.metadata.Propose(t.Context(), &metadata.DeleteTopic{Name: fmt.Sprint("topic-", n), ID: topicCommand(n).ID})
		must(t, err)
	}
	view := s.metadata.View()
	s.close()
	s = openMetadataStack(t, fs, func(err error) { t.Errorf("fatal: %v", err) })
	must(t, s.metadata.WaitOpen(t.Context()))
	if again := s.metadata.View(); len(again.All()) != topics/2 || !reflect.DeepEqual(again.All(), view.All()) {
		t.Fatalf("%d topics after a restart", len(again.All()))
	}
	notified := map[string]bool{}
	for _, name := range s.notified() {
		notified[name] = true
	}
	for _, topic := range view.All() {
		if !notified[topic.Name] {
			t.Errorf("no notification for %s after restart", topic.Name)
		}
	}
	s.metadata.ScheduleMaintenance(raftgroup.TaskExpireProducers | raftgroup.TaskRetention | raftgroup.TaskRetrySnapshots)
	segments(2)
	s.close()
}
