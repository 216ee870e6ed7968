package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/storage/cleaner"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// smallFiles is the size of prefix files of about five records.
const smallFiles = 500

// startCompactedNode starts a node whose topic "orders" has a prefix of several files with the keys
// a0 to a19, and the key "last" in its log.
func startCompactedNode(t *testing.T) *testNode {
	t.Helper()
	n := startNode(t, memfs.New(), manualCleaning)
	_, err := n.admin.CreateTopic(t.Context(), 1, 1, map[string]*string{
		"cleanup.policy": new("compact,delete"), "retention.ms": new("-1"), "min.cleanable.dirty.ratio": new("0"), "delete.retention.ms": new("0"),
	}, "orders")
	noError(t, err)
	n.put("a", 20)
	n.compact(smallFiles)
	n.put("last", 1)
	return n
}

func manualCleaning(cfg *broker.Config) {
	cfg.Settings["log.cleaner.backoff.ms"], cfg.Settings["log.cleaner.enable"] = "3600000", "false"
}

// put gives new values to count keys that start with name, in one batch each.
func (n *testNode) put(name string, count int) {
	n.t.Helper()
	for i := range count {
		n.send(fmt.Sprint(name, i), []byte(rand.Text()))
	}
}

func (n *testNode) send(key string, value []byte) {
	n.t.Helper()
	noError(n.t, n.client.ProduceSync(n.t.Context(), &kgo.Record{Topic: "orders", Key: []byte(key), Value: value}).FirstErr())
}

func (n *testNode) orders() (*partition.Replica, partition.Committed) {
	n.t.Helper()
	topic, _ := n.Node().Topics().ByName("orders")
	p, _ := n.Node().Partition(topic.ID, 0)
	c, err := p.Committed(n.t.Context())
	noError(n.t, err)
	return p, c
}

func (n *testNode) prefix() prefix.Manifest {
	_, c := n.orders()
	return c.Log.Prefix().Manifest()
}

// decide fills the active segment with the key "filler0", and has the leader raise the target to
// its end.
func (n *testNode) decide() {
	n.t.Helper()
	p, c := n.orders()
	for c.Log.Segments().ActiveOffset() < c.HighWatermark {
		n.put("filler", 1)
	}
	for p.Status().Compaction.Target < c.HighWatermark {
		p.ApplyCompaction(math.MaxInt64, 0)
		<-time.After(time.Millisecond)
	}
}

// clean runs the passes that are due, and waits until the log no longer has the cleaned segments.
func (n *testNode) clean(fileBytes int64) {
	n.t.Helper()
	p, c := n.orders()
	for p.Cleaning().Due {
		_, err := p.Clean(n.t.Context(), cleaner.Options{MapBytes: 1 << 16, FileBytes: fileBytes})
		noError(n.t, err)
	}
	for c.Log.Segments().FirstOffset() < n.prefix().CleanPoint {
		<-time.After(time.Millisecond)
	}
}

func (n *testNode) compact(fileBytes int64) {
	n.t.Helper()
	n.decide()
	n.clean(fileBytes)
}

// dropTombstones has the leader raise the floor to its clean point, and cleans.
func (n *testNode) dropTombstones() {
	n.t.Helper()
	p, _ := n.orders()
	for cleanPoint := n.prefix().CleanPoint; p.Status().Compaction.Floor < cleanPoint; <-time.After(time.Millisecond) {
		p.ApplyCompaction(cleanPoint, 0)
	}
	n.clean(smallFiles)
}

// table returns the value of each key after a read of the whole topic, and the number of records.
func (n *testNode) table() (values map[string]string, records int64) {
	n.t.Helper()
	p, c := n.orders()
	values = map[string]string{}
	for at := c.LogStart; at < c.HighWatermark; {
		b, err := p.Read(nil, at, 1, true)
		h, ok := batch.ParseHeader(b)
		if !ok {
			n.t.Fatalf("no batch at offset %d: %v", at, err)
		}
		for r, err := range record.All(b[batch.HeaderSize:], h) {
			noError(n.t, err)
			if values[string(r.Key)], records = string(r.Value), records+1; r.Value == nil {
				delete(values, string(r.Key))
			}
		}
		at = h.NextOffset()
	}
	return values, records
}

func wantTable(t *testing.T, n *testNode, want map[string]string) {
	t.Helper()
	if got, _ := n.table(); !maps.Equal(got, want) {
		t.Fatalf("table = %v, want %v", got, want)
	}
}

// restoreCompacted checks that a backup restores to the node's present table.
func (n *testNode) restoreCompacted(from vfs.FS) *testNode {
	n.t.Helper()
	data := memfs.New()
	_, err := restore(n.t, from, data)
	noError(n.t, err)
	restored := startNode(n.t, data.CrashClone(0, nil), manualCleaning)
	want, _ := n.table()
	wantTable(n.t, restored, want)
	return restored
}

func storedOrders(t *testing.T, disk vfs.FS) storedLog {
	t.Helper()
	m, err := directory{disk, backupDir}.readManifest()
	noError(t, err)
	return m.Logs[slices.IndexFunc(m.Logs, func(l storedLog) bool { return l.Topic == "orders" })]
}

func TestRestoredPrefixKeepsRecordsAndProducers(t *testing.T) {
	n, disk := startCompactedNode(t), memfs.New()
	id, err := n.Node().ProducerIDFor(t.Context(), security.Anonymous)
	noError(t, err)
	sent := rawclient.Idempotent(id, 0, 0, []byte("replaced"))
	sent.Keys = [][]byte{[]byte("a0")}
	offsetAt := func(n *testNode) batch.Offset {
		c, err := rawclient.Dial(n.Addr(), rawclient.Options{})
		noError(t, err)
		defer c.Close()
		r, err := c.Produce(9, rawclient.Topic{Name: "orders"}, 0, sent.Bytes())
		if err != nil || r.Code != 0 {
			t.Fatalf("produce: %+v, %v", r, err)
		}
		return r.Base
	}
	original := offsetAt(n)
	n.put("a", 3)
	n.compact(smallFiles)
	if _, records := n.table(); n.backUp(disk).Records != records {
		t.Errorf("the summary does not count the %d records that remain", records)
	}
	restored := n.restoreCompacted(disk)
	wantContents(t, restored, n.contents())
	if retry := offsetAt(restored); retry != original {
		t.Errorf("the retry of a batch that was compacted away got offset %d, want %d", retry, original)
	}
	restored.send("a5", nil)
	restored.compact(smallFiles)
	restored.dropTombstones()
	again := memfs.New()
	restored.backUp(again)
	restored.restoreCompacted(again)
}

// The tombstone comes and goes between two runs, so no run sees it.
func TestDeletedKeyStaysDeleted(t *testing.T) {
	n, disk := startCompactedNode(t), memfs.New()
	n.backUp(disk)
	n.send("a1", nil)
	n.put("b", 2)
	n.compact(smallFiles)
	n.dropTombstones()
	if slices.ContainsFunc(n.prefix().Files, func(f prefix.File) bool { return f.OldestTombstone >= 0 }) {
		t.Fatal("the source still has the tombstone")
	}
	n.backUp(disk)
	if values, _ := n.restoreCompacted(disk).table(); values["a1"] != "" || values["a2"] == "" {
		t.Errorf("table = %v, want a2 but not a1", values)
	}
}

func TestBackupFollowsThePrefix(t *testing.T) {
	n, disk := startCompactedNode(t), memfs.New()
	var read []adminapi.FilePart
	n.beforeRead = func(a adminapi.ReadLogArguments) error {
		if a.File != nil {
			read = append(read, *a.File)
		}
		return nil
	}
	n.backUp(disk)
	unchanged := n.prefix().Files[0]
	for round := range 4 {
		n.put("b", 20)
		n.backUp(disk) // the next run can continue the log, and must still drop it
		n.compact(smallFiles)
		read = nil
		n.backUp(disk)
		if len(read) == 0 || slices.Contains(read, adminapi.FilePart{SHA256: unchanged.SHA256}) {
			t.Fatalf("round %d read %d files, want only the changed ones", round, len(read))
		}
		files, segments := len(n.prefix().Files), len(storedOrders(t, disk).Segments)
		if got := names(t, disk, backupDir+"/files"); segments > 2 || len(got) != 1+files+segments {
			t.Fatalf("round %d: files = %v, want the metadata, %d prefix files and at most 2 segments", round, got, files)
		}
	}
	read = nil
	if n.backUp(disk); len(read) > 0 {
		t.Errorf("a run without changes read %d files", len(read))
	}
	n.restoreCompacted(disk)

	for _, start := range []batch.Offset{unchanged.Next + 1, n.prefix().CleanPoint} {
		n.trim(int64(start), 2)
		n.backUp(disk)
		n.wantRestores(disk)
		if l := storedOrders(t, disk); slices.Contains(l.Prefix.Files, unchanged) || l.Prefix.IsZero() != (start == n.prefix().CleanPoint) {
			t.Errorf("from offset %d the backup has the prefix %+v", start, l.Prefix)
		}
	}
}

func TestCleanerRunsDuringABackup(t *testing.T) {
	for name, during := range map[string]func(adminapi.ReadLogArguments) bool{
		"log":    func(a adminapi.ReadLogArguments) bool { return a.File == nil && !a.Snapshot },
		"prefix": func(a adminapi.ReadLogArguments) bool { return a.File != nil },
	} {
		t.Run(name, func(t *testing.T) {
			n, disk := startCompactedNode(t), memfs.New()
			want, _ := n.table()
			replaceAllFiles := sync.OnceFunc(func() {
				n.put("a", 20)
				n.compact(smallFiles)
			})
			n.beforeRead = func(a adminapi.ReadLogArguments) error {
				if during(a) {
					replaceAllFiles()
				}
				return nil
			}
			n.backUp(disk)
			if name == "log" { // the copy starts again; pinned files let it finish
				want, _ = n.table()
			}
			restored, _ := startRestored(t, disk)
			wantTable(t, restored, want)
		})
	}
}

// leaderChange is a Source whose first leader fails when a prefix file is read.
type leaderChange struct {
	*testNode
	next *testNode
}

func (s *leaderChange) ReadLog(ctx context.Context, node int32, a adminapi.ReadLogArguments) (adminapi.Chunk, error) {
	if a.File != nil && s.testNode != s.next {
		s.testNode = s.next
		return adminapi.Chunk{}, errors.New("not leader")
	}
	return s.testNode.ReadLog(ctx, node, a)
}

// A copy of the node stands for a replica that cleans later, and into other files.
func TestNewLeaderHasAnotherPrefix(t *testing.T) {
	n, during := startCompactedNode(t), memfs.New()
	n.backUp(during)
	between := during.KillClone()
	n.send("a1", nil)
	n.put("b", 40)
	n.decide()
	slow := startNode(t, n.fs.KillClone(), manualCleaning)
	n.clean(smallFiles)

	o := n.options(during)
	o.Source = &leaderChange{n, slow}
	_, err := Run(t.Context(), o)
	noError(t, err)
	slow.restoreCompacted(during)

	n.backUp(between)
	slow.backUp(between)
	if got := storedOrders(t, between).Prefix; !slices.Equal(got.Files, n.prefix().Files) {
		t.Errorf("prefix = %+v, want that of the leader that has cleaned further", got)
	}
	slow.restoreCompacted(between)
	slow.put("c", 1)
	slow.compact(3 * smallFiles)
	slow.backUp(between)
	wantContents(t, slow.restoreCompacted(between), slow.contents())
}

func TestCorruptPrefixOfTheSourceIsNotCopied(t *testing.T) {
	n, disk := startCompactedNode(t), memfs.New()
	topic, _ := n.Node().Topics().ByName("orders")
	vfstest.FlipBit(t, n.fs, fmt.Sprintf("%s/groups/%016x/%s", dataDir, topic.Partitions[0].Group, n.prefix().Files[1].Name()), 100)
	o := n.options(disk)
	o.Timeout = 0
	if _, err := Run(t.Context(), o); !errors.Is(err, ErrUnavailable) || !errors.Is(err, partition.ErrCorrupt) {
		t.Fatalf("error = %v, want the node's report of corruption", err)
	}
	if left := names(t, disk, backupDir+"/files"); len(left) > 0 {
		t.Errorf("files = %v, want none", left)
	}
}

func TestRestoreOfCorruptCompactedBackup(t *testing.T) {
	n, intact := startCompactedNode(t), memfs.New()
	n.backUp(intact)
	l := storedOrders(t, intact)
	file, cleanPoint, end := l.Prefix.Files[1], int64(l.Prefix.CleanPoint), int64(l.End.Offset)
	all, _ := n.table()
	for name, want := range map[string]SkippedRecords{
		prefixFileName(l.Group, file):       {"orders", 0, 0, int64(file.Next)},
		segmentName(l.Group, l.Segments[0]): {"orders", 0, cleanPoint, end},
	} {
		d, data := directory{intact.KillClone(), backupDir}, memfs.New()
		vfstest.FlipBit(t, d.fs, d.file(name), 100)
		wantRejected(t, d.fs, ErrCorrupt, name)
		if _, err := restore(t, d.fs, nil); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("verification with %s corrupt: %v", name, err)
		}
		r, err := Restore(t.Context(), RestoreOptions{
			BackupFS: d.fs, Dir: backupDir, FS: data, Data: dataDir, SkipCorrupt: true, Random: rand.Reader, Progress: &Progress{},
		})
		if err != nil || !slices.Equal(r.Skipped, []SkippedRecords{want}) {
			t.Fatalf("%s: skipped %+v, %v; want %+v", name, r.Skipped, err, want)
		}
		restored := startNode(t, data, manualCleaning)
		restored.put("new", 1)
		restored.compact(smallFiles)
		if values, _ := restored.table(); values["a19"] != all["a19"] || (values["a0"] == "") != (want.From == 0) || (values["last0"] == "") == (want.From == 0) {
			t.Errorf("%s: table = %v", name, values)
		}
	}
}

func TestBackupWithoutPrefixKeepsFormat1(t *testing.T) {
	for n, want := range map[*testNode]int{startFilledNode(t): plainFormat, startCompactedNode(t): prefixFormat} {
		d := directory{memfs.New(), backupDir}
		n.backUp(d.fs)
		text, err := d.readWhole(d.join(manifestName))
		noError(t, err)
		if s := string(text); !strings.HasPrefix(s, fmt.Sprintf(`{"format":%d,`, want)) || strings.Contains(s, `"prefix"`) != (want == prefixFormat) {
			t.Errorf("manifest = %s, want format %d", s, want)
		}
	}
}
