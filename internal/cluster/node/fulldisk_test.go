package node_test

import (
	"context"
	"errors"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// smallDiskConfig suits a disk of a few MiB: a segment holds 64 batches of 16 KiB.
func smallDiskConfig() node.Config {
	cfg := nodetest.Config
	cfg.Settings.SegmentEntries = 64
	cfg.Settings.DiskLowWaterBytes, cfg.Settings.DiskReserveBytes = 256<<10, 256<<10
	return cfg
}

// smallDisk is a disk of 8 MiB, and a page each for the sync mark and the identity.
func smallDisk() *memfs.FS {
	mem := memfs.New()
	mem.SetCapacity(8<<20 + 2*4096)
	return mem
}

// openWithReserve opens a node and waits until its reserve is allocated.
func openWithReserve(t testing.TB, mem *memfs.FS, cfg node.Config) *nodetest.Node {
	t.Helper()
	n := nodetest.OpenWith(t, mem, cfg)
	nodetest.Advance(time.Second)
	return n
}

// send submits a 16 KiB batch and returns the channel for its result.
func send(
	t testing.TB, n *nodetest.Node, topic *metadata.Topic, id batch.ProducerID, sequence batch.Sequence,
) nodetest.Acks {
	t.Helper()
	d := make(nodetest.Acks, 1)
	nodetest.Submit(t, n, topic, nodetest.SubmissionOf(t, id, sequence, d, nodetest.Text16KiB))
	return d
}

// sendUntil sends a batch every 10 ms, starting at sequence from, and returns the sequence of the
// first that fails with want.
func sendUntil(
	t testing.TB, n *nodetest.Node, topic *metadata.Topic, id batch.ProducerID, from batch.Sequence, want error,
) batch.Sequence {
	t.Helper()
	for i := from; i < from+10_000; i++ {
		a := nodetest.Await(t, send(t, n, topic, id, i))
		if errors.Is(a.Err, want) {
			return i
		}
		if a.Err != nil || a.Base != batch.Offset(i) {
			t.Fatalf("batch %d: %+v", i, a)
		}
		time.Sleep(10 * time.Millisecond)
	}
	t.Fatalf("no batch failed with %v", want)
	return 0
}

func checkSpace(t testing.TB, mem *memfs.FS, least int64) {
	t.Helper()
	if free, _, err := mem.Space("/"); err != nil || free < least {
		t.Fatalf("free bytes = %d, %v, want at least %d", free, err, least)
	}
}

// Producers fill the disk. New batches are rejected before the disk is actually full, while
// retries, reads, DeleteRecords and topic deletion continue. Freed space lets the rejected batch
// in, once and without a restart.
func TestLowDiskSpaceRejectsOnlyNewBatches(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		mem := smallDisk()
		n := openWithReserve(t, mem, smallDiskConfig())
		defer nodetest.Close(t, n)
		id := nodetest.ProducerID(t, n)
		other, topic := nodetest.Create(t, n, "other", 1), nodetest.Create(t, n, "payments", 1)
		if a := nodetest.Await(t, send(t, n, other, id, 0)); a.Err != nil {
			t.Fatal(a.Err)
		}
		next := sendUntil(t, n, topic, id, 0, partition.ErrDiskFull)
		for round := range 3 {
			checkSpace(t, mem, 100<<10)
			for i := range batch.Sequence(5) {
				if a := nodetest.Await(t, send(t, n, topic, id, next-1-i)); a.Err != nil || a.Base != batch.Offset(next-1-i) || a.Decision.Outcome != dedupe.Duplicate {
					t.Fatalf("round %d: retry of batch %d: %+v", round, next-1-i, a)
				}
			}
			if a := nodetest.Await(t, send(t, n, other, id, 1)); !errors.Is(a.Err, partition.ErrDiskFull) {
				t.Fatalf("round %d: produce to the other partition = %+v, want ErrDiskFull", round, a)
			}
			if _, err := n.CreateTopic(t.Context(), node.NewTopic{Name: "more", Partitions: 1, Replication: -1}, false); !errors.Is(err, partition.ErrDiskFull) {
				t.Fatalf("round %d: CreateTopic = %v, want ErrDiskFull", round, err)
			}
			nodetest.ReadAll(t, n, topic)
			if round == 2 {
				break
			}
			p, _ := n.Partition(topic.ID, 0)
			if start, err := p.DeleteRecords(t.Context(), -1); err != nil || start != batch.Offset(next) {
				t.Fatalf("round %d: delete records: %d, %v, want %d", round, start, err, next)
			}
			nodetest.Advance(10 * time.Second)
			next = sendUntil(t, n, topic, id, next, partition.ErrDiskFull)
		}
		nodetest.DeleteTopic(t, n, "payments")
		nodetest.Advance(10 * time.Second)
		if a := nodetest.Await(t, send(t, n, other, id, 1)); a.Err != nil || a.Base != 1 {
			t.Fatalf("after the other topic was deleted: %+v", a)
		}
		if all, _ := nodetest.ReadAll(t, n, other); len(all) < 2*len(nodetest.Text16KiB) {
			t.Fatalf("read %d bytes, want two batches", len(all))
		}
	})
}

// Another program fills the disk, so a write fails partway. Accepted batches complete when space is
// freed, the first time from the reserve. None fails or is stored twice, and the node keeps
// running.
func TestAcceptedBatchesSurviveFullDisk(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		mem := smallDisk()
		cfg := smallDiskConfig()
		cfg.Settings.DiskLowWaterBytes = 1 // accept batches until a write fails
		n := openWithReserve(t, mem, cfg)
		defer nodetest.Close(t, n)
		w := &nodetest.DiskFiller{Mem: mem}
		id := nodetest.ProducerID(t, n)
		topic := nodetest.Create(t, n, "payments", 1)
		w.Fill(t, 40<<10)
		// Two 16 KiB batches fit on the disk, and a few more in the reserve.
		next := sendUntil(t, n, topic, id, 0, partition.ErrDiskFull)
		if next < 2 || next > 4 {
			t.Fatalf("%d batches were accepted, want 2 to 4", next)
		}
		nodetest.Advance(2 * diskspace.MinFullDuration)
		for w.Fill(t, 0); ; next++ { // use up the released reserve too
			d := send(t, n, topic, id, next)
			nodetest.Advance(time.Second)
			select {
			case a := <-d:
				if a.Err != nil || a.Base != batch.Offset(next) {
					t.Fatalf("batch %d: %+v", next, a)
				}
				continue
			default:
			}
			testParked(t, n, w, topic, id, next, d)
			return
		}
	})
}

// testParked keeps a batch waiting for disk space for a minute, and then frees space.
func testParked(
	t *testing.T, n *nodetest.Node, w *nodetest.DiskFiller, topic *metadata.Topic, id batch.ProducerID, waits batch.Sequence, ack nodetest.Acks,
) {
	retry := send(t, n, topic, id, waits)
	if a := nodetest.Await(t, send(t, n, topic, id, waits+1)); !errors.Is(a.Err, partition.ErrDiskFull) {
		t.Fatalf("new batch = %+v, want ErrDiskFull", a)
	}
	nodetest.Advance(time.Minute)
	if len(ack) > 0 || len(retry) > 0 {
		t.Fatal("a batch was acknowledged before it was written")
	}
	nodetest.ReadAll(t, n, topic)
	w.Clear(t)
	nodetest.Advance(2 * diskspace.MinFullDuration)
	for _, d := range []nodetest.Acks{ack, retry} {
		if a := <-d; a.Err != nil || a.Base != batch.Offset(waits) {
			t.Fatalf("parked batch = %+v, want success", a)
		}
	}
	if a := nodetest.Await(t, send(t, n, topic, id, waits+1)); a.Err != nil || a.Base != batch.Offset(waits)+1 {
		t.Fatalf("the next batch: %+v", a)
	}
	if _, offsets := nodetest.ReadAll(t, n, topic); len(offsets) != int(waits)+2 {
		t.Fatalf("batches %v", offsets)
	}
}

// A node restarts on a full disk without a reserve. Close does not wait for space. Open waits if it
// needs any, and then continues by itself.
func TestRestartOnFullDisk(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		mem := smallDisk()
		cfg := smallDiskConfig()
		cfg.Settings.DiskLowWaterBytes = 1
		n := openWithReserve(t, mem, cfg)
		w := &nodetest.DiskFiller{Mem: mem}
		id := nodetest.ProducerID(t, n)
		topic := nodetest.Create(t, n, "payments", 1)
		if a := nodetest.Await(t, send(t, n, topic, id, 0)); a.Err != nil {
			t.Fatal(a.Err)
		}
		if err := mem.Remove(nodetest.Config.Dir + "/" + diskspace.ReserveFile); err != nil {
			t.Fatal(err)
		}
		w.Fill(t, 0)
		d := send(t, n, topic, id, 1)
		nodetest.Advance(time.Minute)
		if err := n.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
		if a := <-d; !errors.Is(a.Err, raftgroup.ErrStopped) {
			t.Errorf("parked batch = %+v, want ErrStopped", a)
		}

		opened := make(chan *nodetest.Node)
		go func() {
			n, err := nodetest.TryOpen(t.Context(), nodetest.Env(t, mem, 1), cfg)
			if err != nil {
				t.Errorf("start: %v", err)
			}
			opened <- n
		}()
		nodetest.Advance(time.Minute)
		w.Clear(t)
		n = <-opened
		nodetest.Advance(2 * diskspace.MinFullDuration)
		for i := range batch.Sequence(3) {
			if a := nodetest.Await(t, send(t, n, topic, id, i)); a.Err != nil || a.Base != batch.Offset(i) {
				t.Errorf("batch %d after the restart: %+v", i, a)
			}
		}
		nodetest.Close(t, n)
	})
}

// A new topic's partitions do not fit on the disk, despite the low-water mark. The topic exists,
// and its partitions are created when space is freed, or removed if the topic is deleted first.
func TestCreateTopicOnFullDisk(t *testing.T) {
	t.Parallel()
	for _, removed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			mem := smallDisk()
			cfg := smallDiskConfig()
			cfg.Settings.DiskLowWaterBytes = 1
			n := openWithReserve(t, mem, cfg)
			w := &nodetest.DiskFiller{Mem: mem}
			id := nodetest.ProducerID(t, n)
			w.Fill(t, 0)
			if err := mem.Remove(nodetest.Config.Dir + "/" + diskspace.ReserveFile); err != nil {
				t.Fatal(err)
			}
			w.Fill(t, 8192) // enough for the metadata, too little for the partitions
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			_, err := n.CreateTopic(ctx, node.NewTopic{Name: "payments", Partitions: 3, Replication: -1}, false)
			cancel()
			// A partition that did fit may be waiting to write its first entry.
			if !errors.Is(err, partition.ErrDiskFull) && !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("CreateTopic = %v, want the partitions to fail", err)
			}
			topic, ok := n.Topics().ByName("payments")
			if !ok {
				t.Fatal("the topic does not exist")
			}
			if removed {
				w.Clear(t)
				nodetest.DeleteTopic(t, n, "payments")
				nodetest.Advance(time.Minute)
				if left := nodetest.GroupDirs(t, mem); len(left) > 0 {
					t.Errorf("unexpected group directories %v", left)
				}
			} else {
				nodetest.Advance(time.Minute)
				w.Clear(t)
				nodetest.Advance(time.Minute)
				if a := nodetest.Await(t, send(t, n, topic, id, 0)); a.Err != nil || a.Base != 0 {
					t.Errorf("produce after freeing space = %+v", a)
				}
			}
			nodetest.Close(t, n)
			nodetest.Close(t, nodetest.OpenWith(t, mem, cfg))
		})
	}
}

// toggledInjector injects errors only while on is set.
type toggledInjector struct {
	errfs.Injector
	on atomic.Bool
}

func (s *toggledInjector) Inject(op errfs.Op) error {
	if s.on.Load() {
		return s.Injector.Inject(op)
	}
	return nil
}

// Removing a topic's files starts with a write. If that fails on a full disk, the removal resumes
// when space is freed.
func TestRemovalResumesAfterFullDisk(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		mem := memfs.New()
		full := &toggledInjector{Injector: errfs.PathSuffix("state-0000000000000001.tmp", errfs.On(errfs.OpWrite, errfs.ENOSPC))}
		n := nodetest.OpenWith(t, errfs.Wrap(mem, full), smallDiskConfig())
		defer nodetest.Close(t, n)
		nodetest.Create(t, n, "payments", 3)
		full.on.Store(true)
		nodetest.DeleteTopic(t, n, "payments")
		nodetest.Advance(time.Minute)
		if left := nodetest.GroupDirs(t, mem); len(left) != 3 {
			t.Errorf("unexpected group directories %v", left)
		}
		full.on.Store(false)
		nodetest.Advance(2 * diskspace.MinFullDuration)
		if left := nodetest.GroupDirs(t, mem); len(left) != 0 {
			t.Errorf("group directories after freeing space = %v, want none", left)
		}
	})
}

// A failure to create a partition is not fatal unless written data was lost. The partition is
// offline until a retry succeeds.
func TestFailedPartitionCreationIsRetried(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		bad := &toggledInjector{Injector: errfs.On(errfs.OpCreate, errfs.Fail(syscall.EMFILE))}
		n := nodetest.OpenWith(t, errfs.Wrap(memfs.New(), bad), smallDiskConfig())
		defer nodetest.Close(t, n)
		id := nodetest.ProducerID(t, n)
		bad.on.Store(true)
		if _, err := n.CreateTopic(t.Context(), node.NewTopic{Name: "payments", Partitions: 2, Replication: -1}, false); !errors.Is(err, raftgroup.ErrOffline) || !errors.Is(err, syscall.EMFILE) {
			t.Fatalf("CreateTopic = %v, want the partitions to fail", err)
		}
		topic, _ := n.Topics().ByName("payments")
		if a := nodetest.Produce(t, n, topic, id, 0); !errors.Is(a.Err, raftgroup.ErrOffline) {
			t.Errorf("produce = %+v, want ErrOffline", a)
		}
		nodetest.Advance(2 * node.RetryInterval)
		bad.on.Store(false)
		nodetest.Advance(node.RetryInterval)
		if a := nodetest.Produce(t, n, topic, id, 0); a.Err != nil || a.Base != 0 {
			t.Errorf("produce after the retry = %+v", a)
		}
	})
}

// A full disk triggers retention at once, so expired records free space.
func TestFullDiskTriggersRetention(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		mem := smallDisk()
		cfg := smallDiskConfig()
		cfg.Settings.RetentionInterval, cfg.Settings.Retention = 1000*time.Hour, time.Hour
		n := openWithReserve(t, mem, cfg)
		defer nodetest.Close(t, n)
		id, topic := nodetest.ProducerID(t, n), nodetest.Create(t, n, "payments", 1)
		for i := range batch.Sequence(200) {
			if a := nodetest.Await(t, send(t, n, topic, id, i)); a.Err != nil {
				t.Fatal(a.Err)
			}
		}
		nodetest.Advance(2 * time.Hour)
		w := &nodetest.DiskFiller{Mem: mem}
		w.Fill(t, cfg.Settings.DiskLowWaterBytes-4096)
		nodetest.Advance(10 * time.Second)
		checkSpace(t, mem, 3<<20)
		if a := nodetest.Await(t, send(t, n, topic, id, 200)); a.Err != nil || a.Base != 200 {
			t.Errorf("produce after retention = %+v", a)
		}
	})
}

// A start that runs out of space in the state file or the metadata log releases the reserve.
func TestStartOnFullDiskUsesReserve(t *testing.T) {
	t.Parallel()
	for _, suffix := range []string{"state-0000000000000001", datadir.GroupName(datadir.MetadataGroup) + "/00000000000000000002.log"} {
		synctest.Test(t, func(t *testing.T) {
			mem := memfs.New()
			n := nodetest.Open(t, mem, 1)
			topic, id := nodetest.Create(t, n, "payments", 1), nodetest.ProducerID(t, n)
			if a := nodetest.Produce(t, n, topic, id, 0); a.Err != nil {
				t.Fatal(a.Err)
			}
			nodetest.Advance(2 * time.Second) // until the reserve is allocated
			left := mem.KillClone()
			nodetest.Close(t, n)
			full := errfs.OnIndex(0, errfs.ENOSPC)
			given := false
			n = nodetest.Open(t, errfs.Wrap(left, injectorPair{
				errfs.PathSuffix(suffix, errfs.On(errfs.OpWrite, full)),
				errfs.PathSuffix(diskspace.ReserveFile, errfs.On(errfs.OpRemove, nodetest.OnOp(func(errfs.Op) {
					given = true
				}))),
			}), 1)
			if a := nodetest.Produce(t, n, topic, id, 0); a.Err != nil || a.Base != 0 || !full.Reached() || !given {
				t.Errorf("%s: %+v, hit the full disk: %v, released the reserve: %v", suffix, a, full.Reached(), given)
			}
			nodetest.Close(t, n)
		})
	}
}

// injectorPair applies two injectors.
type injectorPair [2]errfs.Injector

func (b injectorPair) Inject(op errfs.Op) error { return errors.Join(b[0].Inject(op), b[1].Inject(op)) }

func (b injectorPair) String() string { return b[0].String() + ", " + b[1].String() }
