//go:build integration

package node_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// After DeleteTopic the topic is unusable even through a retained replica, and its files are soon
// removed. Other topics are unaffected, and the partition capacity is freed.
func TestDeleteTopic(t *testing.T) {
	t.Parallel()
	fs := memfs.New()
	limited := nodetest.Config
	limited.PartitionsMax = 4
	n := nodetest.OpenWith(t, fs, limited)
	id := nodetest.ProducerID(t, n)
	stays := nodetest.Create(t, n, "stays", 1)
	for range 3 { // exceeds the limit unless capacity is freed
		gone := nodetest.Create(t, n, "gone", 3)
		for _, topic := range []*metadata.Topic{stays, gone} {
			if a := nodetest.Produce(t, n, topic, id, 0); a.Err != nil {
				t.Fatal(a.Err)
			}
		}
		held, _ := n.Partition(gone.ID, 0)
		nodetest.DeleteTopic(t, n, "gone")
		if _, ok := n.Topics().ByName("gone"); ok {
			t.Fatal("deleted topic still exists")
		}
		if _, ok := n.Partition(gone.ID, 0); ok {
			t.Fatal("partition of the deleted topic still exists")
		}
		if err := held.Submit(&partition.Submission{Done: make(nodetest.Acks, 1)}); !errors.Is(err, raftgroup.ErrStopped) {
			t.Fatalf("Submit to a deleted partition = %v, want ErrStopped", err)
		}
		if err := n.DeleteTopic(t.Context(), gone); !errors.Is(err, metadata.ErrUnknownTopic) {
			t.Fatalf("second DeleteTopic = %v, want ErrUnknownTopic", err)
		}
		n.AwaitRemoval()
		if left := nodetest.GroupDirs(t, fs); len(left) != 1 {
			t.Fatalf("unexpected group directories %v", left)
		}
	}
	nodetest.Close(t, n)
	n = nodetest.OpenWith(t, fs, limited)
	defer nodetest.Close(t, n)
	if _, err := n.CreateTopic(t.Context(), node.NewTopic{Name: "more", Partitions: 4, Replication: -1}, false); !errors.Is(err, metadata.ErrInvalidPartitions) {
		t.Fatalf("CreateTopic above the limit = %v, want ErrInvalidPartitions", err)
	}
	if a := nodetest.Produce(t, n, stays, id, 0); a.Err != nil || a.Base != 0 || a.Decision.Outcome != dedupe.Duplicate {
		t.Fatalf("retry on the remaining topic = %+v, want a duplicate", a)
	}
	if all := n.Topics().All(); len(all) != 1 || len(nodetest.GroupDirs(t, fs)) != 1 {
		t.Fatalf("topics = %v, group directories = %v, want one each", all, nodetest.GroupDirs(t, fs))
	}
}

// A recreated topic is new and starts at offset 0. Soon after the deletion it accepts producers
// that survived it; later it requires sequence 0, like any new topic.
func TestRecreatedTopicAcceptsSurvivingProducers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		fs := memfs.New()
		const expiration = 3 * time.Minute
		short := nodetest.Config
		short.Settings.ProducerExpiration, short.Settings.ProducerEvictionMinAge = expiration, expiration
		n := nodetest.OpenWith(t, fs, short)
		for round, wait := range []time.Duration{0, expiration - time.Second, expiration} {
			id := nodetest.ProducerID(t, n)
			old := nodetest.Create(t, n, "payments", 1)
			for i := range batch.Sequence(3) {
				if a := nodetest.Produce(t, n, old, id, i); a.Err != nil || a.Base != batch.Offset(i) {
					t.Fatalf("round %d: %+v", round, a)
				}
			}
			nodetest.DeleteTopic(t, n, "payments")
			time.Sleep(wait)
			if round == 1 { // the deletion time survives a restart
				nodetest.Close(t, n)
				n = nodetest.OpenWith(t, fs, short)
			}
			created := nodetest.Create(t, n, "payments", 1)
			if created.ID == old.ID {
				t.Fatal("the new topic has the id of the old one")
			}
			a := nodetest.Produce(t, n, created, id, 3)
			if lived := wait < expiration; lived != (a.Err == nil) || lived && a.Base != 0 {
				t.Fatalf("after %v: surviving producer got %+v", wait, a)
			}
			if a := nodetest.Produce(t, n, created, nodetest.ProducerID(t, n)+1<<32, 1); !errors.Is(a.Err, partition.ErrRejected) {
				t.Fatalf("after %v: producer of a later block at sequence 1 got %+v, want a rejection", wait, a)
			}
			nodetest.DeleteTopic(t, n, "payments")
			time.Sleep(2 * expiration)
		}
		nodetest.Close(t, n)
	})
}

// After a backward clock step, a deletion in the future counts as recent.
func TestFutureDeletionCountsAsRecent(t *testing.T) {
	t.Parallel()
	fs := memfs.New()
	e := nodetest.Env(t, fs, 1)
	now := time.Now()
	e.Clock = fixedClock(now)
	n, err := nodetest.TryOpen(t.Context(), e, nodetest.Config)
	if err != nil {
		t.Fatal(err)
	}
	nodetest.Create(t, n, "payments", 1)
	nodetest.DeleteTopic(t, n, "payments")
	nodetest.Close(t, n)
	e.Clock = fixedClock(now.Add(-100 * 24 * time.Hour))
	if n, err = nodetest.TryOpen(t.Context(), e, nodetest.Config); err != nil {
		t.Fatal(err)
	}
	defer nodetest.Close(t, n)
	if topic := nodetest.Create(t, n, "payments", 1); topic.ProducerIDFloor == 0 {
		t.Error("ProducerIDFloor = 0, want it raised")
	}
}

// Goroutines concurrently create, fill and delete a few topics. After a restart, the files on disk
// match the metadata.
func TestConcurrentCreateAndDelete(t *testing.T) {
	t.Parallel()
	fs := memfs.New()
	n := nodetest.Open(t, fs, 1)
	id := nodetest.ProducerID(t, n)
	var all sync.WaitGroup
	for worker := range 8 {
		all.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(worker), 1))
			for range 40 {
				name := fmt.Sprint("topic-", rng.IntN(3))
				topic, err := n.CreateTopic(t.Context(), node.NewTopic{Name: name, Partitions: 1 + rng.Int32N(4), Replication: -1}, false)
				switch {
				case err == nil:
					if p, ok := n.Partition(topic.ID, 0); ok {
						d := make(nodetest.Acks, 1)
						if p.Submit(nodetest.Submission(t, id+batch.ProducerID(rng.IntN(1000)), 0, d)) == nil {
							<-d
						}
					}
				case !errors.Is(err, metadata.ErrTopicExists):
					t.Error(err)
				}
				if topic, ok := n.Topics().ByName(name); ok {
					if err := n.DeleteTopic(t.Context(), topic); err != nil && !errors.Is(err, metadata.ErrUnknownTopic) {
						t.Error(err)
					}
				}
			}
		})
	}
	all.Wait()
	nodetest.Create(t, n, "last", 2)
	nodetest.Close(t, n)
	checkAfterDeletion(t, fs)
	n = nodetest.Open(t, fs, 1)
	defer nodetest.Close(t, n)
	n.AwaitRemoval()
	partitions := 0
	for _, topic := range n.Topics().All() {
		partitions += len(topic.Partitions)
	}
	if left := nodetest.GroupDirs(t, fs); len(left) != partitions {
		t.Errorf("%d group directories, want %d: %v", len(left), partitions, left)
	}
}

// checkAfterDeletion checks that exactly the recreated topics have a ProducerIDFloor.
func checkAfterDeletion(t *testing.T, fs vfs.FS) {
	t.Helper()
	dir := nodetest.DirOn(fs, 1)
	if err := errors.Join(dir.ReadState(), dir.ReadIdentity()); err != nil {
		t.Fatal(err)
	}
	deleted := map[string]bool{}
	again, state0 := 0, metadata.New()
	_, err := raftlog.ReadGroup(dir.MetadataConfig(), func(e seglog.Entry) error {
		if e.Kind != seglog.KindCommand {
			return nil
		}
		result, err := state0.Apply(e.Data)
		switch created := result.Topic; {
		case result.Deleted != nil:
			deleted[result.Deleted.Name] = true
		case created != nil:
			if deleted[created.Name] {
				again++
			}
			if deleted[created.Name] != (created.ProducerIDFloor > 0) {
				t.Errorf("%s: recreated = %v, but ProducerIDFloor = %d", created.Name, deleted[created.Name], created.ProducerIDFloor)
			}
		}
		return err
	})
	if err != nil || again == 0 {
		t.Errorf("recreated topics = %d, %v, want some", again, err)
	}
}

// A Raft group without a topic is logged and kept, whatever its state, since the metadata may have
// lost data.
func TestOrphanedGroupIsNotRemoved(t *testing.T) {
	t.Parallel()
	fs := memfs.New()
	n := nodetest.Open(t, fs, 1)
	nodetest.Create(t, n, "payments", 1)
	cfg := n.Parts().Dir.GroupConfig(77, [16]byte{1}, 0)
	cfg.Identity.Replica = replicaOn(1)
	cfg.InitialSnapshot = &snapshot.Snapshot{
		Cluster: cfg.Identity.Cluster, Group: cfg.Identity.Group, Index: 1, Term: 1,
		Body: dedupe.New(dedupe.RulesVersion, 0).AppendTo(nil),
	}
	cfg.InitialSnapshot.Members.Voters = []uint64{uint64(cfg.Identity.Replica)}
	created, err := n.OpenGroup(cfg, n.Env.Logger)
	if err = errors.Join(err, created.Close()); err != nil {
		t.Fatal(err)
	}
	nodetest.Close(t, n)
	if err := fs.MkdirAll(filepath.Join(nodetest.Config.Dir, "groups", fmt.Sprintf("%016x", 78))); err != nil {
		t.Fatal(err)
	}
	var log logtest.Buffer
	e := nodetest.Env(t, fs, 1)
	e.Logger = log.Logger()
	if n, err = nodetest.TryOpen(t.Context(), e, nodetest.Config); err != nil {
		t.Fatal(err)
	}
	defer nodetest.Close(t, n)
	n.AwaitRemoval()
	if left := nodetest.GroupDirs(t, fs); len(left) != 3 {
		t.Errorf("unexpected group directories %v", left)
	}
	if got := log.Count("orphaned partition directory"); got != 2 {
		t.Errorf("%d orphans logged, want 2:\n%s", got, &log)
	}
}

func TestFailedRemovalIsRetriedAtNextStart(t *testing.T) {
	t.Parallel()
	mem := memfs.New()
	var log logtest.Buffer
	e := nodetest.Env(t, errfs.Wrap(mem, errfs.PathSuffix(".base", errfs.On(errfs.OpRemove, errfs.EIO))), 1)
	e.Logger = log.Logger()
	n, err := nodetest.TryOpen(t.Context(), e, nodetest.Config)
	if err != nil {
		t.Fatal(err)
	}
	nodetest.Create(t, n, "gone", 2)
	nodetest.Create(t, n, "stays", 1)
	nodetest.DeleteTopic(t, n, "gone")
	n.AwaitRemoval()
	if got := log.Count("failed to remove files"); got != 2 || len(nodetest.GroupDirs(t, mem)) != 3 {
		t.Errorf("%d failures logged with directories %v, want 2 and 3:\n%s", got, nodetest.GroupDirs(t, mem), &log)
	}
	nodetest.Close(t, n)
	n = nodetest.Open(t, mem, 1)
	defer nodetest.Close(t, n)
	n.AwaitRemoval()
	if left := nodetest.GroupDirs(t, mem); len(left) != 1 {
		t.Errorf("unexpected group directories %v", left)
	}
}

func TestDeleteTopicWithCanceledContext(t *testing.T) {
	t.Parallel()
	n := nodetest.Open(t, memfs.New(), 1)
	defer nodetest.Close(t, n)
	topic := nodetest.Create(t, n, "payments", 1)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := n.DeleteTopic(ctx, topic); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	if _, ok := n.Topics().ByName("payments"); !ok {
		t.Error("topic was deleted despite the canceled context")
	}
}

// The machine crashes before each disk operation while a topic is created, filled, deleted,
// recreated, refilled and trimmed, with segments rolling and being removed. Everything acknowledged
// survives, and nothing deleted remains.
func TestCrashDuringTopicLifecycle(t *testing.T) {
	t.Parallel()
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	for at := rand.IntN(*nodetest.Stride); ; at += *nodetest.Stride {
		rng := rand.New(rand.NewPCG(seed, uint64(at)))
		if !crashInLifecycle(t, at, []int{0, 50}[rng.IntN(2)], rng) {
			if at < 100 {
				t.Fatalf("the script has only %d operations", at)
			}
			return
		}
	}
}

// topicHistory is what was acknowledged: creations, deletions, and the batches of the latest topic.
type topicHistory struct {
	id                                   batch.ProducerID
	created, deletionsStarted, deletions int
	batches                              batch.Sequence
	batchesPerTopic                      batch.Sequence
	logStart                             batch.Offset
}

func crashInLifecycle(t *testing.T, at, percent int, rng *rand.Rand) bool {
	mem := memfs.New()
	var mu sync.Mutex
	acked := topicHistory{batchesPerTopic: 8}
	var atCrash topicHistory
	var left *memfs.FS
	count := 0
	fs := errfs.Wrap(mem, nodetest.OnOp(func(op errfs.Op) {
		mu.Lock()
		defer mu.Unlock()
		if op.Kind == errfs.OpSpace {
			return
		}
		if count == at {
			left, atCrash = mem.CrashClone(percent, rng), acked
		}
		count++
	}))
	note := func(f func()) { mu.Lock(); defer mu.Unlock(); f() }

	cfg := nodetest.Config
	cfg.Settings.SegmentEntries = 4
	n := nodetest.OpenWith(t, fs, cfg)
	id := nodetest.ProducerID(t, n)
	note(func() { acked.id = id })
	var topic *metadata.Topic
	for round := range batch.Sequence(2) {
		topic = nodetest.Create(t, n, "topic", 2)
		note(func() { acked.created++ })
		for i := range acked.batchesPerTopic {
			if a := nodetest.Produce(t, n, topic, id, acked.batchesPerTopic*round+i); a.Err != nil {
				t.Fatal(a.Err)
			}
			note(func() { acked.batches++ })
		}
		if round == 0 {
			note(func() { acked.deletionsStarted++ })
			nodetest.DeleteTopic(t, n, "topic")
			note(func() { acked.deletions++; acked.batches = 0 })
			n.AwaitRemoval()
		}
	}
	p, _ := n.Partition(topic.ID, 0)
	for _, before := range []batch.Offset{5, -1} {
		start, err := p.DeleteRecords(t.Context(), before)
		if err != nil {
			t.Fatal(err)
		}
		note(func() { acked.logStart = start })
		p.ScheduleMaintenance(raftgroup.TaskRetention)
	}
	nodetest.Close(t, n)
	if left == nil {
		return false
	}
	atCrash.check(t, left, fmt.Sprintf("crash before operation %d, keeping %d%% of unsynced data", at, percent))
	return true
}

func (l topicHistory) check(t *testing.T, fs *memfs.FS, when string) {
	t.Helper()
	n, err := nodetest.TryOpen(t.Context(), nodetest.Env(t, fs, 2), nodetest.Config)
	if err != nil {
		t.Fatalf("%s: %v", when, err)
	}
	defer nodetest.Close(t, n)
	topic, there := n.Topics().ByName("topic")
	must := l.created > l.deletionsStarted
	may := must || l.created == l.deletions || l.deletionsStarted > l.deletions
	if must && !there || there && !may {
		t.Fatalf("%s: topic exists = %v, acknowledged: %+v", when, there, l)
	}
	n.AwaitRemoval()
	want := 0
	if there {
		want = 2
	}
	if left := nodetest.GroupDirs(t, fs); len(left) != want {
		t.Fatalf("%s: group directories = %v, topic exists = %v", when, left, there)
	}
	if !there {
		topic = nodetest.Create(t, n, "topic", 2)
	}
	if !must {
		return
	}
	// An unacknowledged batch may have been stored and pushed the fifth out of the producer's
	// window.
	if p, ok := n.Partition(topic.ID, 0); !ok || p.Status().LogStart < l.logStart || p.Status().NextOffset < batch.Offset(l.batches) {
		t.Fatalf("%s: status = %+v, acknowledged: %+v", when, p.Status(), l)
	}
	for i := max(0, l.batches-4); i < l.batches; i++ {
		if a := nodetest.Produce(t, n, topic, l.id, l.batchesPerTopic*batch.Sequence(l.deletions)+i); a.Err != nil || a.Base != batch.Offset(i) || a.Decision.Outcome != dedupe.Duplicate {
			t.Fatalf("%s: retry of batch %d of %+v: %+v", when, i, l, a)
		}
	}
}
