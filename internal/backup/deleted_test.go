package backup

import (
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// deleteOrders deletes the topic "orders", and its committed offsets as the coordinator's next sweep
// would.
func (n *testNode) deleteOrders() {
	n.t.Helper()
	if n.committedIn("orders") >= 0 {
		_, err := n.admin.DeleteOffsets(n.t.Context(), "billing", map[string]map[int32]struct{}{"orders": {0: {}}})
		noError(n.t, err)
	}

	deleted, err := n.admin.DeleteTopic(n.t.Context(), "orders")
	noError(n.t, errors.Join(err, deleted.Err))
	n.client.PurgeTopicsFromClient("orders")
}

// committedIn returns the offset of the consumer group "billing" in partition 0, or -1.
func (n *testNode) committedIn(topic string) int64 {
	n.t.Helper()
	offsets, err := n.admin.FetchOffsets(n.t.Context(), "billing")
	noError(n.t, err)
	if o, found := offsets.Lookup(topic, 0); found {
		return o.At
	}
	return -1
}

// wantOrders checks the end of a topic's partition 0, and the offset of "billing" in it.
func (n *testNode) wantOrders(name string, end, committed int64) {
	n.t.Helper()
	topic, exists := n.Node().Topics().ByName(name)
	if !exists {
		n.t.Fatalf("topic %s does not exist", name)
	}

	p, _ := n.Node().Partition(topic.ID, 0)
	if gotEnd, got := int64(p.Status().HighWatermark), n.committedIn(name); gotEnd != end || got != committed {
		n.t.Errorf("%s ends at %d with the committed offset %d, want %d and %d", name, gotEnd, got, end, committed)
	}
}

// undelete only verifies the backup if to is nil.
func undelete(t *testing.T, from, to vfs.FS, topics ...Undeletion) (Restored, error) {
	o := RestoreOptions{BackupFS: from, Dir: backupDir, DryRun: to == nil, Undelete: topics, Random: rand.Reader, Progress: &Progress{}}
	if to != nil {
		o.FS, o.Data = to, dataDir
	}
	return Restore(t.Context(), o)
}

func startUndeleted(t *testing.T, from vfs.FS, topics ...Undeletion) (*testNode, Restored) {
	t.Helper()
	data := memfs.New()
	r, err := undelete(t, from, data, topics...)
	noError(t, err)
	return startNode(t, data.CrashClone(0, nil), manualCleaning), r
}

func prune(disk vfs.FS, topics ...string) (Summary, error) {
	_, s, err := Prune(PruneOptions{FS: disk, Dir: backupDir, Topics: topics, Confirm: func([]DeletedTopic) error { return nil }})
	return s, err
}

// backUpAndDelete returns a backup that keeps the deleted topic of startFilledNode, and its log 0.
func backUpAndDelete(t *testing.T) (*testNode, *memfs.FS, storedLog) {
	n, disk := startFilledNode(t), memfs.New()
	n.backUp(disk)
	l := storedOrders(t, disk)
	n.deleteOrders()
	n.backUp(disk)
	return n, disk, l
}

func TestDeletedTopicIsKeptAndRestoredOnlyOnRequest(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	n.setOnOrders(metadata.Settings{"hidden:setting": "kept", "max.message.bytes": "5000"})
	before := n.contents()
	first := n.backUp(disk)
	n.deleteOrders()

	for range 3 {
		s := n.backUp(disk)
		if len(s.DeletedTopics) != 1 || s.Topics != 0 || len(s.DroppedTopics) > 0 {
			t.Fatalf("summary = %+v, want only a deleted topic", s)
		}
		kept := s.DeletedTopics[0]
		if kept.Records != 20 || kept.PartitionCount != 2 || !kept.AsOf.Equal(first.AsOf) || !slices.Equal(kept.Groups, []string{"billing"}) {
			t.Fatalf("deleted topic = %+v, want all of it as of the first run", kept)
		}
	}

	without, r := startRestored(t, disk)
	wantContents(t, without, n.contents())
	if len(r.Backup.DeletedTopics) != 1 || len(r.Undeleted) > 0 {
		t.Errorf("result = %+v, want orders listed as left out", r)
	}

	with, r := startUndeleted(t, disk, Undeletion{Topic: "orders"})
	wantContents(t, with, before)
	with.wantOrders("orders", 20, 7)
	if len(r.Backup.DeletedTopics) > 0 || len(r.Undeleted) != 1 || r.Backup.Records != 20 {
		t.Errorf("result = %+v, want orders listed as undeleted", r)
	}

	// The topic is an ordinary one again: it outlasts a restart and a backup, and can be deleted.
	with.produce("orders", 1)
	with.stop()
	with = startNode(t, with.fs)
	with.wantOrders("orders", 21, 7)
	again := memfs.New()
	with.backUp(again)
	with.deleteOrders()
	if s := with.backUp(again); len(s.DeletedTopics) != 1 {
		t.Errorf("summary = %+v, want orders deleted again", s)
	}
}

func TestEachDeletedTopicOfANameIsKept(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	s := n.backUp(disk)
	for _, records := range []int{3, 5} {
		n.deleteOrders()
		n.create("orders", 1)
		n.produce("orders", records)
		n.commit("orders", int64(records-1))
		s = n.backUp(disk)
	}
	if len(s.DeletedTopics) != 2 {
		t.Fatalf("deleted topics = %v, want two", s.DeletedTopics)
	}
	first, second := s.DeletedTopics[0].String(), s.DeletedTopics[1].String()

	for want, u := range map[string]Undeletion{
		"choose one of these":  {Topic: "orders", As: "old"},
		"already exists":       {Topic: first},
		"is reserved":          {Topic: first, As: metadata.ConflictsTopic},
		"must contain only":    {Topic: first, As: "a/b"},
		ErrNoSuchTopic.Error(): {Topic: "order"},
	} {
		data := memfs.New()
		if _, err := undelete(t, disk, data, u); err == nil || !strings.Contains(err.Error(), want) || len(names(t, data, dataDir)) > 0 {
			t.Errorf("%+v: error = %v, want %q and no files", u, err, want)
		}
	}

	restored, _ := startUndeleted(t, disk, Undeletion{Topic: second, As: "second"}, Undeletion{Topic: first, As: "first"})
	restored.wantOrders("first", 20, 7)
	restored.wantOrders("second", 3, 2)
	restored.wantOrders("orders", 5, 4)

	if s, err := prune(disk, first); err != nil || len(s.DeletedTopics) != 1 || s.DeletedTopics[0].String() != second || s.Records != 5 {
		t.Errorf("after pruning %s: %+v, %v", first, s, err)
	}
	n.wantRestores(disk)
}

func TestUndeletedTopicHasItsKeysAndItsPrefix(t *testing.T) {
	n, disk := startKeyedNode(t, "compact"), memfs.New()
	n.compact(smallFiles)
	want, _ := n.table()
	n.backUp(disk)
	n.deleteOrders()
	n.backUp(disk)

	restored, _ := startUndeleted(t, disk, Undeletion{Topic: "orders"})
	wantTable(t, restored, want)
	restored.wantStored(0, 31, []int{30})
}

func TestShareGroupResumesInAnUndeletedTopic(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	n.setShareOffset(5)
	n.backUp(disk)
	n.deleteOrders()
	deleted, err := n.admin.DeleteGroup(t.Context(), "workers")
	noError(t, errors.Join(err, deleted.Err))
	n.backUp(disk)

	restored, _ := startUndeleted(t, disk, Undeletion{Topic: "orders"})
	if first := restored.work(19); first != 5 {
		t.Errorf("the first record has offset %d, want 5", first)
	}
}

func TestUndeleteNamesTheGroupsThatLoseTheirOffsets(t *testing.T) {
	_, disk, _ := backUpAndDelete(t)
	m, err := directory{disk, backupDir}.readManifest()
	noError(t, err)
	for name := range filesOf(m.Logs) {
		noError(t, disk.Remove(directory{disk, backupDir}.file(name)))
	}

	r, err := Restore(t.Context(), RestoreOptions{
		BackupFS: disk, Dir: backupDir, DryRun: true, SkipCorrupt: true, Undelete: []Undeletion{{Topic: "orders"}}, Progress: &Progress{},
	})
	if err != nil || !slices.Equal(r.Undeleted[0].LostGroups, []string{"billing"}) {
		t.Errorf("undeleted topics = %+v, %v, want billing without offsets", r.Undeleted, err)
	}
}

func TestUndeletedTopicEndsItsOpenTransactions(t *testing.T) {
	l, disk := startLedger(t), memfs.New()
	noError(t, l.begin(l.newProducer("left open")))
	_, err := l.run(disk, false)
	noError(t, err)
	l.deleteOrders()
	s, err := l.run(disk, false)
	noError(t, err)

	restored, r := startUndeleted(t, disk, Undeletion{Topic: "orders"})
	if got := restored.committedBatches(); got != [2]int{1, 1} {
		t.Errorf("committed batches = %v, want one in each partition", got)
	}
	if s.TornTransactions || !r.Backup.TornTransactions {
		t.Errorf("torn transactions: backup %t, restore %t; want only the restore", s.TornTransactions, r.Backup.TornTransactions)
	}
}

// The topic is deleted before each call of a run in turn.
func TestTopicDeletedDuringARunIsKept(t *testing.T) {
	for at := 1; ; at++ {
		n, disk := startFilledNode(t), memfs.New()
		n.backUp(disk)
		n.produce("orders", 3)

		var mu sync.Mutex
		calls := 0
		call := func() {
			mu.Lock()
			defer mu.Unlock()
			if calls++; calls == at {
				n.deleteOrders()
			}
		}
		n.beforeRead = func(adminapi.ReadLogArguments) error { call(); return nil }
		n.backUpWith(disk, func(*adminapi.LogRange) { call() })
		if calls < at {
			return
		}

		restored, r := startUndeleted(t, disk, Undeletion{Topic: "orders"})
		restored.wantOrders("orders", max(r.Undeleted[0].Records, 20), 7)
	}
}

func TestDeletedTopicOutlastsEveryCrashAndErrorOfARun(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	n.backUp(disk)
	n.deleteOrders()
	wantKept := func(disk vfs.FS) {
		t.Helper()
		if s := n.backUp(disk); len(s.DeletedTopics) != 1 || s.DeletedTopics[0].Records != 20 || len(s.DeletedTopics[0].Groups) != 1 {
			t.Fatalf("deleted topics = %+v, want orders with its records and its group", s.DeletedTopics)
		}
		_, err := undelete(t, disk, nil, Undeletion{Topic: "orders"})
		noError(t, err)
	}

	recording, left := crashes(disk.KillClone())
	n.backUp(recording)
	for _, crashed := range *left {
		wantKept(crashed)
	}

	for i := 0; ; i++ {
		clone := disk.KillClone()
		failing, failed := failAt(clone, i, errfs.Fail(syscall.ENOSPC))
		if _, err := Run(t.Context(), n.options(failing)); !failed() {
			noError(t, err)
			return
		}
		wantKept(clone.KillClone())
	}
}

func TestRunFailsIfTheClusterForgetsADeletion(t *testing.T) {
	n, disk := startNode(t, memfs.New()), memfs.New()
	n.create("orders", 1)
	n.backUp(disk)
	older := n.fs.KillClone()
	_, err := n.admin.DeleteTopic(t.Context(), "orders")
	noError(t, err)
	n.backUp(disk)

	if _, err := Run(t.Context(), startNode(t, older).options(disk)); !errors.Is(err, ErrDiverged) {
		t.Errorf("error = %v, want ErrDiverged", err)
	}
}

func TestCorruptDeletedTopicIsReportedAndCanBePruned(t *testing.T) {
	for name, harm := range map[string]func(t *testing.T, disk vfs.FS, path string){
		"missing": func(t *testing.T, disk vfs.FS, path string) { noError(t, disk.Remove(path)) },
		"flipped": func(t *testing.T, disk vfs.FS, path string) {
			nodetest.RewriteFile(t, disk, path, func(b []byte) []byte { b[len(b)-1] ^= 1; return b })
		},
	} {
		t.Run(name, func(t *testing.T) {
			n, disk, l := backUpAndDelete(t)
			harm(t, disk, directory{disk, backupDir}.file(segmentName(l.Group, l.Segments[0])))

			_, runErr := Run(t.Context(), n.options(disk))
			_, verifyErr := restore(t, disk, nil)
			for _, err := range []error{runErr, verifyErr} {
				if !errors.Is(err, ErrCorrupt) || !errors.As(err, new(*DeletedTopicError)) {
					t.Errorf("error = %v, want ErrCorrupt in a deleted topic", err)
				}
			}
			if _, err := undelete(t, disk, memfs.New(), Undeletion{Topic: "orders"}); !errors.Is(err, ErrCorrupt) {
				t.Errorf("undelete: error = %v, want ErrCorrupt", err)
			}
			n.wantRestores(disk)

			_, err := prune(disk, "orders")
			noError(t, err)
			n.backUp(disk)
		})
	}
}

// A reader of the formats up to transactionsFormat would remove the files of a deleted topic.
func TestOnlyABackupWithDeletedTopicsHasTheirFormat(t *testing.T) {
	_, disk, _ := backUpAndDelete(t)
	format := func() int {
		m, err := directory{disk, backupDir}.readManifest()
		noError(t, err)
		return m.Format
	}

	kept := format()
	_, err := prune(disk)
	if noError(t, err); kept <= transactionsFormat || format() != plainFormat {
		t.Errorf("format = %d, and %d after pruning", kept, format())
	}
}

func TestPruneRemovesOnlyWhatIsSelectedAndConfirmed(t *testing.T) {
	n, disk, _ := backUpAndDelete(t)
	n.create("live", 1)
	noticed := n.backUp(disk).DeletedTopics[0].Noticed
	before := names(t, disk, backupDir+"/files")

	errDeclined := errors.New("declined")
	for name, test := range map[string]struct {
		options PruneOptions
		listed  int
		err     error
	}{
		"declined":    {PruneOptions{NoticedBefore: noticed.Add(time.Second)}, 0, errDeclined},
		"dry run":     {PruneOptions{DryRun: true}, 1, nil},
		"too recent":  {PruneOptions{NoticedBefore: noticed}, 0, nil},
		"not deleted": {PruneOptions{Topics: []string{"orders", "live"}}, 0, ErrNoSuchTopic},
	} {
		o := test.options
		o.FS, o.Dir = disk, backupDir
		o.Confirm = func([]DeletedTopic) error { return errDeclined }

		pruned, _, err := Prune(o)
		if !errors.Is(err, test.err) || len(pruned) != test.listed {
			t.Errorf("%s: Prune = %v, %v, want %d topics and %v", name, pruned, err, test.listed, test.err)
		}
		if after := names(t, disk, backupDir+"/files"); !slices.Equal(after, before) {
			t.Fatalf("%s: files = %v, want %v", name, after, before)
		}
	}
}

// After any crash or error the backup is intact, and a second call erases the topic durably.
func TestPruneSurvivesEveryCrashAndError(t *testing.T) {
	_, disk, l := backUpAndDelete(t)
	group, _, _ := strings.Cut(segmentName(l.Group, l.Segments[0]), "-")
	wantErased := func(disk *memfs.FS) {
		t.Helper()
		_, err := restore(t, disk, nil)
		noError(t, err)
		if _, err := prune(disk, "orders"); err != nil && !errors.Is(err, ErrNoSuchTopic) {
			t.Fatal(err)
		}

		disk = disk.CrashClone(0, nil)
		r, err := restore(t, disk, nil)
		files := names(t, disk, backupDir+"/files")
		if noError(t, err); len(r.Backup.DeletedTopics) > 0 || strings.Contains(strings.Join(files, " "), group+"-") {
			t.Fatalf("the backup has %v in %v, want nothing of orders", r.Backup.DeletedTopics, files)
		}
	}

	recording, left := crashes(disk.KillClone())
	_, err := prune(recording, "orders")
	noError(t, err)
	for _, crashed := range *left {
		wantErased(crashed)
	}

	for i := 0; ; i++ {
		clone := disk.KillClone()
		failing, failed := failAt(clone, i, errfs.Fail(syscall.EIO))
		if _, err := prune(failing, "orders"); failed() == (err == nil) {
			t.Fatalf("operation %d failed: %t, but the error is %v", i, failed(), err)
		}
		if wantErased(clone.KillClone()); !failed() {
			return
		}
	}
}

// The clock of these runs is decades behind the cluster's.
func TestSlowClockDoesNotAgeADeletedTopic(t *testing.T) {
	hourAgo := time.Now().Add(-time.Hour)
	_, disk, _ := backUpAndDelete(t)

	pruned, _, err := Prune(PruneOptions{FS: disk, Dir: backupDir, NoticedBefore: hourAgo, DryRun: true})
	if err != nil || len(pruned) > 0 {
		t.Errorf("Prune = %v, %v, want no topic, because the deletion was less than an hour ago", pruned, err)
	}
}

func TestDeletedOffsetsTopicCanBeUndeleted(t *testing.T) {
	n, disk := startFilledNode(t), memfs.New()
	n.backUp(disk)
	deleted, err := n.admin.DeleteTopic(t.Context(), metadata.OffsetsTopic)
	noError(t, errors.Join(err, deleted.Err))
	n.backUp(disk)

	restored, _ := startUndeleted(t, disk, Undeletion{Topic: metadata.OffsetsTopic})
	restored.wantOrders("orders", 20, 7)
}

func TestTopicKeepsItsKeysUnderAnotherName(t *testing.T) {
	n, disk := startKeyedNode(t, "compact"), memfs.New()
	n.backUp(disk)
	n.deleteOrders()
	n.backUp(disk)
	renamed, _ := startUndeleted(t, disk, Undeletion{Topic: "orders", As: "old"})

	// wantStored sends to "orders", so the topic gets that name back in the same way.
	disk = memfs.New()
	renamed.backUp(disk)
	deleted, err := renamed.admin.DeleteTopic(t.Context(), "old")
	noError(t, errors.Join(err, deleted.Err))
	renamed.backUp(disk)

	restored, _ := startUndeleted(t, disk, Undeletion{Topic: "old", As: "orders"})
	restored.wantStored(0, 31, []int{30})
}
