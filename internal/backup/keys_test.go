package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// startKeyedNode starts a node whose topic "orders" has the idempotency keys 0 to 29, at those offsets.
func startKeyedNode(t *testing.T, policy string) *testNode {
	t.Helper()
	n := startNode(t, memfs.New(), manualCleaning)
	_, err := n.admin.CreateTopic(t.Context(), 1, 1, map[string]*string{
		"dedup.by": new("header"), "cleanup.policy": &policy, "retention.ms": new("-1"), "min.cleanable.dirty.ratio": new("0"),
		"dedup.missing": new("store"), // the records that roll its segments have no key
	}, "orders")
	noError(t, err)
	n.wantStored(0, 30, span(0, 30))
	return n
}

func span(first, next int) (numbers []int) {
	for number := first; number < next; number++ {
		numbers = append(numbers, number)
	}
	return numbers
}

// wantStored sends the idempotency keys from first up to next, checks which of them are stored, and
// waits for the snapshots that they cause.
func (n *testNode) wantStored(first, next int, want []int) {
	n.t.Helper()
	p, c := n.orders()
	var stored []int
	for _, number := range span(first, next) {
		r := &kgo.Record{Topic: "orders", Key: fmt.Append(nil, number%5), Value: []byte("value")}
		r.Headers = []kgo.RecordHeader{{Key: "idempotency-key", Value: fmt.Append(nil, number)}}
		end := p.Status().HighWatermark
		if noError(n.t, n.client.ProduceSync(n.t.Context(), r).FirstErr()); r.Offset == int64(end) {
			stored = append(stored, number)
		}
	}
	if !slices.Equal(stored, want) {
		n.t.Fatalf("of the keys %d to %d, %v were stored, want %v", first, next-1, stored, want)
	}
	for segments := c.Log.Segments().Segments(); !c.Log.HasSnapshot(segments[len(segments)-1].First); {
		<-time.After(time.Millisecond)
	}
}

func TestRestoredTopicKnowsItsKeys(t *testing.T) {
	n, disk := startKeyedNode(t, "delete"), memfs.New()
	n.backUp(disk)
	n.wantStored(25, 70, span(30, 70))
	n.trim(60, 2)
	n.backUp(disk)
	l := storedOrders(t, disk)
	if got := names(t, disk, backupDir+"/files"); l.Segments[0].Start.Offset == 0 || len(got) != 1+len(l.Segments)+len(l.Keys.Runs) {
		t.Fatalf("files = %v, want only the metadata, the newest segments and the runs of %+v", got, l)
	}
	n.wantStored(70, 72, span(70, 72)) // lost with the cluster

	restored, _ := startRestored(t, disk)
	restored.wantStored(0, 72, span(70, 72))
	change := []kadm.AlterConfig{{Name: "dedup.by", Value: new("key")}}
	_, err := restored.admin.AlterTopicConfigs(t.Context(), change, "orders")
	noError(t, err)

	// The restored partition follows the new settings, and learns the keys of the records that it has.
	for p, _ := restored.orders(); p.Status().KeysUnread > 0; {
		<-time.After(time.Millisecond)
	}
	p, before := restored.orders()
	if held := p.Status().KeysHeld; held != int64(before.HighWatermark-before.LogStart) {
		t.Errorf("the topic holds %d keys after the change, want one for each record of %+v", held, before)
	}
}

func TestRestoredCompactedTopicKnowsTheKeysOfRemovedRecords(t *testing.T) {
	n, disk := startKeyedNode(t, "compact"), memfs.New()
	n.backUp(disk)
	n.compact(smallFiles)
	n.wantStored(30, 33, span(30, 33))
	n.backUp(disk)
	if l := storedOrders(t, disk); l.Prefix.IsZero() || len(l.Keys.Runs) == 0 || l.Segments[0].Start.Offset < 30 {
		t.Fatalf("the backup has %+v, want a prefix, key runs and no old segments", l)
	}
	n.restoreCompacted(disk).wantStored(0, 34, []int{33})
}

// The leader flushes and merges all the runs that it has described while the backup copies them.
func TestBackupWhileRunsAreReplaced(t *testing.T) {
	n, disk := startKeyedNode(t, "delete"), memfs.New()
	next, first := 30, n.prefix().Runs[0]
	n.beforeRead = func(adminapi.ReadLogArguments) error {
		for ; next == 30 || slices.Contains(n.prefix().Runs, first); next += 8 {
			n.wantStored(next, next+8, span(next, next+8))
		}
		return nil
	}
	n.backUp(disk)
	n.beforeRead = nil
	restored, _ := startRestored(t, disk)
	restored.wantStored(0, 35, span(30, 35))
}

// editedSource changes the description of the logs.
type editedSource struct {
	*testNode
	edit func(*adminapi.LogRange)
}

func (s editedSource) DescribeLog(ctx context.Context, node int32, a adminapi.DescribeLogArguments) (adminapi.LogRange, error) {
	r, err := s.testNode.DescribeLog(ctx, node, a)
	s.edit(&r)
	return r, err
}

func (n *testNode) backUpWith(disk vfs.FS, edit func(*adminapi.LogRange)) {
	n.t.Helper()
	o := n.options(disk)
	o.Source = editedSource{n, edit}
	_, err := Run(n.t.Context(), o)
	noError(n.t, err)
}

func (n *testNode) describeOrders() (r adminapi.LogRange) {
	n.t.Helper()
	n.backUpWith(memfs.New(), func(found *adminapi.LogRange) { r = *found })
	return r
}

func TestRestoreCutsRunsThatAreAheadOfTheLog(t *testing.T) {
	n, disk := startKeyedNode(t, "delete"), memfs.New()
	earlier := n.describeOrders()
	n.wantStored(30, 50, span(30, 50))
	n.backUpWith(disk, func(r *adminapi.LogRange) { r.End, r.HighWatermark = earlier.End, earlier.HighWatermark })
	if l := storedOrders(t, disk); l.Keys.KeysEnd <= l.End.Offset {
		t.Fatalf("the runs end at offset %d and the log at %d", l.Keys.KeysEnd, l.End.Offset)
	}
	restored, _ := startRestored(t, disk)
	restored.wantStored(0, 50, span(30, 50))
}

// A leader that has written fewer runs than the previous one must not replace them, and a snapshot that
// needs runs which the backup lacks is left out.
func TestBackupKeepsTheRunsThatItsSnapshotsNeed(t *testing.T) {
	n, disk := startKeyedNode(t, "delete"), memfs.New()
	n.backUp(disk)
	before := storedOrders(t, disk)
	n.wantStored(30, 50, span(30, 50))
	n.backUpWith(disk, func(r *adminapi.LogRange) { r.Keys = nil })
	if l := storedOrders(t, disk); !slices.Equal(l.Keys.Runs, before.Keys.Runs) || len(l.Segments) != len(before.Segments) {
		t.Fatalf("the backup has changed from %+v to %+v", before, l)
	}
	restored, _ := startRestored(t, disk)
	restored.wantStored(0, 51, []int{50})
}

func TestBackupOfKeyRunsSurvivesEveryCrash(t *testing.T) {
	n, disk := startKeyedNode(t, "delete"), memfs.New()
	n.backUp(disk)
	n.wantStored(30, 70, span(30, 70))
	n.trim(60, 2)
	var crashes []*memfs.FS
	n.backUp(errfs.Wrap(disk, onChange(func() { crashes = append(crashes, disk.CrashClone(0, nil), disk.KillClone()) })))
	tried := map[int]bool{}
	for _, crashed := range append(crashes, disk) {
		if _, err := restore(t, crashed, nil); err != nil {
			t.Fatal(err)
		}
		if end := int(storedOrders(t, crashed).End.Offset); !tried[end] {
			tried[end] = true
			restored, _ := startRestored(t, crashed)
			restored.wantStored(0, 71, span(end, 71))
		}
	}
	if !tried[30] || !tried[70] || len(tried) != 2 {
		t.Errorf("the crashes left backups that end at %v", tried)
	}
}

// onChange is an errfs.Injector that calls itself before each operation that may change a file.
type onChange func()

func (onChange) String() string { return "onChange" }

func (f onChange) Inject(op errfs.Op) error {
	if !slices.Contains([]errfs.Kind{errfs.OpRead, errfs.OpList, errfs.OpSize, errfs.OpOpen, errfs.OpClose}, op.Kind) {
		f()
	}
	return nil
}

func TestSkipCorruptRemovesTheKeysOfSkippedRecords(t *testing.T) {
	n, disk := startKeyedNode(t, "delete"), memfs.New()
	n.trim(3, 1)
	n.backUp(disk)
	l := storedOrders(t, disk)
	last := len(l.Segments) - 1
	var runs, segments []string
	for _, f := range l.Keys.Runs {
		runs = append(runs, prefixFileName(l.Group, f))
	}
	for _, s := range l.Segments {
		segments = append(segments, segmentName(l.Group, s))
	}
	start := func(segment int) int { return int(l.Segments[segment].Start.Offset) }
	for name, test := range map[string]struct {
		missing   []string
		stored    []int
		forgotten []SkippedRecords
	}{
		"old segment":  {segments[1:2], span(3, start(2)), nil},
		"new segments": {segments[last-1:], span(start(last-1), 30), nil},
		"all segments": {segments, span(0, 30), []SkippedRecords{{"orders", 0, 0, 3}}},
		"runs":         {runs, span(0, 3), []SkippedRecords{{"orders", 0, 0, 3}}},
	} {
		t.Run(name, func(t *testing.T) {
			from, data := disk.KillClone(), memfs.New()
			for _, name := range test.missing {
				noError(t, from.Remove(directory{from, backupDir}.file(name)))
			}
			if _, err := restore(t, from, nil); !errors.Is(err, ErrCorrupt) {
				t.Fatalf("verification = %v, want ErrCorrupt", err)
			}
			r, err := Restore(t.Context(), RestoreOptions{
				BackupFS: from, Dir: backupDir, FS: data, Data: dataDir, SkipCorrupt: true, Random: rand.Reader, Progress: &Progress{},
			})
			if err != nil || !slices.Equal(r.ForgottenKeys, test.forgotten) {
				t.Fatalf("Restore = %+v, %v, want the forgotten keys %v", r, err, test.forgotten)
			}
			startNode(t, data.CrashClone(0, nil)).wantStored(0, 30, test.stored)
		})
	}
}

// Partition 0 gets only copies of a record in partition 1. Its offsets do not change between the runs,
// and it deletes each segment as soon as the next one has a snapshot.
func TestBackupFollowsAPartitionWithoutRecords(t *testing.T) {
	n, disk := startNode(t, memfs.New()), memfs.New()
	_, err := n.admin.CreateTopic(t.Context(), 2, 1, map[string]*string{"dedup.by": new("key"), "dedup.scope": new("topic")}, "orders")
	noError(t, err)
	send := func(partition int32) {
		noError(t, n.client.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Partition: partition, Key: []byte("a")}).FirstErr())
	}
	send(1)
	var copies int64
	for _, total := range []int64{1, 2, 40} {
		for ; copies < total; copies++ {
			send(0)
		}
		n.backUp(disk)
		restored, _ := startRestored(t, disk)
		p, _ := restored.orders()
		if s := p.Status(); s.KeyTotals.Duplicate != total || s.Producers != 1 || s.HighWatermark != 0 {
			t.Errorf("after %d copies, the restored partition has %+v", total, s)
		}
	}
}
