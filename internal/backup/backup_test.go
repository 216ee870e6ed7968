package backup

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// beforeEach is an errfs.Injector that calls a function before each operation.
type beforeEach func()

func (f beforeEach) Inject(errfs.Op) error {
	f()
	return nil
}

func (beforeEach) String() string { return "hook" }

// failAt returns a file system whose operation i fails, and a function that reports whether it has.
func failAt(fsys vfs.FS, i int, fail errfs.Injector) (_ vfs.FS, failed func() bool) {
	failure := errfs.OnIndex(i, fail)
	return errfs.Wrap(fsys, failure), failure.Reached
}

// crashes returns a file system that records what a crash before each operation would leave.
func crashes(fsys *memfs.FS) (vfs.FS, *[]*memfs.FS) {
	var mu sync.Mutex
	var left []*memfs.FS
	rng := rand.New(rand.NewPCG(1, 2))
	return errfs.Wrap(fsys, beforeEach(func() {
		mu.Lock()
		defer mu.Unlock()
		left = append(left, fsys.CrashClone([]int{0, 50, 100}[len(left)%3], rng))
	})), &left
}

func TestLaterRunCopiesOnlyWhatIsNew(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	n.backUp(disk)
	for _, records := range []int{0, 1, 12} {
		n.produce("orders", records)
		o := n.options(disk)
		_, err := Run(t.Context(), o)
		noError(t, err)
		if copied := o.Progress.Bytes.Load(); (copied == 0) != (records == 0) || copied > int64(500*records) {
			t.Fatalf("copied %d bytes for %d new records", copied, records)
		}
		if part := o.Progress.Part(); part != 1 {
			t.Fatalf("progress = %v, want 1", part)
		}
	}
	n.wantRestores(disk)
}

func TestBatchLargerThanAChunk(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	noError(t, n.client.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: make([]byte, adminapi.ChunkBytesMax+1)}).FirstErr())
	n.backUp(disk)
	n.wantRestores(disk)
}

func TestBackupDropsTheRecordsThatTheClusterHasDeleted(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	n.backUp(disk)
	first := names(t, disk, backupDir+"/files")
	n.trim(15, 2)
	if s := n.backUp(disk); s.Records != 5 || s.Topics != 1 {
		t.Fatalf("summary = %+v, want 5 records in 1 topic", s)
	}
	if left := names(t, disk, backupDir+"/files"); len(left) >= len(first) {
		t.Fatalf("files = %v, want no deleted segment of %v", left, first)
	}
	n.wantRestores(disk)

	n.produce("orders", 30)
	n.trim(48, 35) // leaves a gap after the backup's last entry
	n.backUp(disk)
	n.wantRestores(disk)
}

func TestClusterChangesDuringARun(t *testing.T) {
	changes := map[string]func(*testNode){
		"retention overtakes the copy": func(n *testNode) {
			n.produce("orders", 30)
			n.trim(48, 35)
		},
		"erasing replaces the segment being copied": func(n *testNode) {
			n.produce("orders", 30)
			n.trim(18, 2)
			topic, _ := n.Node().Topics().ByName("orders")
			p, _ := n.Node().Partition(topic.ID, 0)
			noError(n.t, p.Erase(func(int) error { return nil }))
			if first := p.Segments().FirstOffset(); first != 18 {
				n.t.Errorf("segments start at offset %d, want 18", first)
			}
		},
		"topic is created": func(n *testNode) {
			n.create("late", 1)
			n.produce("late", 2)
		},
		"topic is replaced": func(n *testNode) {
			_, err := n.admin.DeleteTopic(n.t.Context(), "orders")
			noError(n.t, err)
			n.create("orders", 1)
		},
	}
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			n, disk := startFilledNode(t), memfs.New()
			var once sync.Once
			n.beforeRead = func(a adminapi.ReadLogArguments) error {
				if a.From > 5 && a.To > 20 { // in the middle of orders/0
					once.Do(func() { change(n) })
				}
				return nil
			}
			n.backUp(disk)
			once.Do(func() { t.Fatal("the cluster was not changed") })
			n.wantRestores(disk)
		})
	}
}

// A consumer commits the end of the log before every read of the backup.
func TestCommittedOffsetsAreNotAheadOfTheRecords(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	var mu sync.Mutex
	end := int64(20)
	n.beforeRead = func(adminapi.ReadLogArguments) error {
		mu.Lock()
		defer mu.Unlock()
		n.produce("orders", 1)
		end++
		n.commit("orders", end)
		return nil
	}
	n.backUp(disk)
	if r, err := restore(t, disk, nil); err != nil || len(r.Lowered) > 0 {
		t.Fatalf("lowered offsets = %v, %v, want none", r.Lowered, err)
	}
}

func TestUnavailablePartition(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	var reads atomic.Int64
	n.beforeRead = func(adminapi.ReadLogArguments) error {
		if reads.Add(1)%5 == 0 {
			return errors.New("not leader")
		}
		return nil
	}
	before := n.backUp(disk)
	n.wantRestores(disk)

	n.produce("orders", 20)
	n.create("late", 1)
	n.produce("late", 1)
	n.beforeRead = func(a adminapi.ReadLogArguments) error {
		if a.From > 30 || a.From == 2 {
			return errors.New("not leader")
		}
		return nil
	}
	o := n.options(disk)
	if _, err := Run(t.Context(), o); !errors.Is(err, ErrUnavailable) {
		t.Fatalf("error = %v, want ErrUnavailable", err)
	}
	o.SkipUnavailable = true
	_, err := Run(t.Context(), o)
	noError(t, err)
	_, r := startRestored(t, disk)
	stale := slices.DeleteFunc(r.Backup.Partitions, func(p Partition) bool { return !p.Stale })
	if len(stale) != 2 || stale[0].AsOf != nil || stale[1].End != 20 || !stale[1].AsOf.Equal(before.AsOf) {
		t.Fatalf("stale partitions = %+v, want late/0 never copied and orders/0 as before", stale)
	}
	n.beforeRead = nil
	n.backUp(disk)
	n.wantRestores(disk)
}

// prepareSecondRun returns a backup of 20 records, whose next run appends to, creates and removes
// files and leaves 15.
func prepareSecondRun(t *testing.T) (*testNode, *memfs.FS) {
	n, disk := startFilledNode(t), memfs.New()
	n.backUp(disk)
	n.produce("orders", 10)
	n.trim(15, 2)
	return n, disk
}

// wantValidAndResumable checks that a backup is that of either run, and that another run works.
func wantValidAndResumable(t *testing.T, n *testNode, disk vfs.FS) (records int64) {
	t.Helper()
	r, err := restore(t, disk, nil)
	if records = r.Backup.Records; err != nil || records != 20 && records != 15 {
		t.Fatalf("the backup has %d records, %v; want 20 or 15", records, err)
	}
	n.backUp(disk)
	if r, err = restore(t, disk, nil); err != nil || r.Backup.Records != 15 {
		t.Fatalf("after another run the backup has %d records, %v; want 15", r.Backup.Records, err)
	}
	return records
}

func TestRunSurvivesEveryCrash(t *testing.T) {
	n, disk := prepareSecondRun(t)
	recording, left := crashes(disk)
	n.backUp(recording)
	for _, crashed := range *left {
		wantValidAndResumable(t, n, crashed)
	}
	if records := wantValidAndResumable(t, n, disk.CrashClone(0, nil)); records != 15 {
		t.Fatal("a completed run is not durable")
	}
	recording, left = crashes(memfs.New())
	n.backUp(recording)
	for _, crashed := range *left { // during the first run
		n.backUp(crashed)
	}
}

func TestRunSurvivesEveryError(t *testing.T) {
	n, disk := prepareSecondRun(t)
	for i := 0; ; i++ {
		clone := disk.KillClone()
		failing, failed := failAt(clone, i, errfs.ShortWrite(3, syscall.ENOSPC))
		_, err := Run(t.Context(), n.options(failing))
		if err == nil && !failed() {
			return
		}
		if !vfs.IsDiskFull(err) {
			t.Fatalf("operation %d failed, but the error is %v", i, err)
		}
		wantValidAndResumable(t, n, clone.KillClone())
	}
}

func TestInterruptedRunRemovesItsFiles(t *testing.T) {
	n, disk := prepareSecondRun(t)
	before := names(t, disk, backupDir+"/files")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	n.create("late", 1)
	n.beforeRead = func(a adminapi.ReadLogArguments) error {
		if a.From == 2 && !a.Snapshot { // the new partition has its file
			cancel()
		}
		return nil
	}
	if _, err := Run(ctx, n.options(disk)); !errors.Is(err, context.Canceled) {
		t.Fatalf("error = %v, want context.Canceled", err)
	}
	if after := names(t, disk, backupDir+"/files"); !slices.Equal(after, before) {
		t.Fatalf("files = %v, want %v", after, before)
	}
}

func TestRunRejectsUnusableDirectory(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	older := n.fs.KillClone()
	n.produce("orders", 3)
	n.backUp(disk)
	wantError := func(source *testNode, disk vfs.FS, want string) {
		t.Helper()
		before := names(t, disk, backupDir+"/files")
		if _, err := Run(t.Context(), source.options(disk)); err == nil || !strings.Contains(err.Error(), want) {
			t.Fatalf("error = %v, want %q", err, want)
		}
		if after := names(t, disk, backupDir+"/files"); !slices.Equal(after, before) {
			t.Fatalf("files = %v, want %v", after, before)
		}
	}
	for _, path := range []string{"/photos", "/files/photos", "/manifest"} {
		foreign := memfs.New()
		noError(t, foreign.MkdirAll(backupDir+path))
		wantError(n, foreign, "neither empty nor a backup")
	}
	held, err := lock(disk, backupDir)
	noError(t, err)
	wantError(n, disk, "in use")
	if _, err := restore(t, disk, nil); !errors.Is(err, ErrInUse) {
		t.Fatalf("restore during a run: error = %v, want ErrInUse", err)
	}
	noError(t, held.Close())

	restored, _ := startRestored(t, disk)
	wantError(restored, disk, "holds a backup of cluster")

	// The cluster loses records, and then reuses their indexes and offsets.
	rolledBack := startNode(t, older)
	wantError(rolledBack, disk, ErrDiverged.Error())
	rolledBack.produce("orders", 5)
	wantError(rolledBack, disk, ErrDiverged.Error())

	older = n.fs.KillClone()
	n.create("late", 1)
	n.backUp(disk)
	wantError(startNode(t, older), disk, "late/0 was not deleted")

	noError(t, disk.Remove(backupDir+"/files/"+names(t, disk, backupDir+"/files")[1]))
	wantError(n, disk, "is missing")
}
