package backup

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/offlinelog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// These tests compare what a read_committed consumer gets after a loss with what the plan has named.

// storedBatch is a batch of orders/0.
type storedBatch struct {
	batch.Header
	data []byte
	// committed reports that a read_committed consumer gets the batch's record.
	committed bool
}

// readOrders waits until no transaction is open in orders/0, and returns its batches.
func (n *testNode) readOrders() (batches []storedBatch) {
	p, _ := n.orders()
	for p.Status().OpenTransactions > 0 {
		<-time.After(time.Millisecond)
	}

	for s, at := p.Status(), p.Status().LogStart; at < s.HighWatermark; {
		b, aborted, err := p.Stable().Read(nil, at, 1, true)
		noError(n.t, err)
		h, _ := batch.ParseHeader(b)
		batches = append(batches, storedBatch{Header: h, data: b, committed: !h.Control() && len(aborted) == 0})
		at = h.NextOffset()
	}
	return batches
}

// history is a stopped node and its backup. Two transactions of orders/0 begin in the first segment,
// and end in the second with a commit and an abort. Each of their producers then ends another
// transaction the other way, so the coordinators have forgotten the first outcomes.
type history struct {
	t            *testing.T
	disk, backup *memfs.FS
	dir          string // of orders/0
	batches      []storedBatch
	// commit is the first commit marker.
	commit storedBatch
}

func newHistory(t *testing.T) history {
	l := startLedger(t)
	first, second := l.newProducer("first"), l.newProducer("second")
	send := func(p *kgo.Client) {
		noError(t, p.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: []byte(rand.Text())}).FirstErr())
	}
	noError(t, errors.Join(first.BeginTransaction(), second.BeginTransaction()))

	_, c := l.orders()
	for len(c.Log.Segments().Segments()) < 2 {
		send(first)
		send(second)
	}
	for _, commit := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
		noError(t, errors.Join(first.EndTransaction(t.Context(), commit), first.BeginTransaction()))
		noError(t, errors.Join(second.EndTransaction(t.Context(), !commit), second.BeginTransaction()))
		if commit {
			send(first)
			send(second)
		}
	}

	h := history{t: t, disk: l.fs, backup: memfs.New(), dir: l.groupDir("orders", 0), batches: l.readOrders()}
	l.awaitSnapshot("orders")
	if segments := c.Log.Segments().Segments(); len(segments) != 2 {
		t.Fatalf("segments = %+v, want all markers in the second", segments)
	}
	h.commit = h.batches[slices.IndexFunc(h.batches, func(b storedBatch) bool {
		return b.BaseOffset >= c.Log.Segments().ActiveOffset() && b.Control() && batch.Commits(b.data)
	})]

	_, err := l.run(h.backup, false)
	noError(t, err)
	l.stop()
	return h
}

func (n *testNode) groupDir(name string, partition int) string {
	topic, _ := n.Node().Topics().ByName(name)
	return fmt.Sprintf("%s/groups/%016x", dataDir, topic.Partitions[partition].Group)
}

// corruptCopy returns a copy of a disk in which change has altered some bytes of a file in dir.
func corruptCopy(t *testing.T, disk *memfs.FS, dir string, find []byte, change func([]byte)) *memfs.FS {
	t.Helper()
	copied := disk.KillClone()
	d := directory{fs: copied}
	for _, name := range names(t, copied, dir) {
		whole, err := d.readWhole(dir + "/" + name)
		noError(t, err)
		if at := bytes.Index(whole, find); at >= 0 {
			change(whole[at:][:len(find)])
			noError(t, errors.Join(d.write(dir+"/"+name, whole), copied.SyncDir(dir)))
			return copied
		}
	}
	t.Fatalf("no file in %s has the bytes %x", dir, find)
	return nil
}

// flipOutcome turns a commit marker into an abort marker with a wrong CRC, and vice versa.
func flipOutcome(b []byte) { b[batch.HeaderSize+8] ^= 1 }

// destroyRecords leaves only the header of a batch.
func destroyRecords(b []byte) { clear(b[batch.HeaderSize:]) }

// forEachCorruption corrupts each batch in turn, and each marker in two ways. provable reports that
// the outcome of every transaction can still be read.
func (h history) forEachCorruption(disk *memfs.FS, dir string, test func(t *testing.T, corrupt *memfs.FS, provable bool)) {
	for _, b := range h.batches {
		h.t.Run(fmt.Sprint("destroyed ", b.BaseOffset), func(t *testing.T) {
			test(t, corruptCopy(t, disk, dir, b.data, destroyRecords), !b.Control())
		})
		if b.Control() {
			h.t.Run(fmt.Sprint("flipped ", b.BaseOffset), func(t *testing.T) { test(t, corruptCopy(t, disk, dir, b.data, flipOutcome), true) })
		}
	}
}

// wantOnlyNamedLoss starts a node, and checks that it serves as committed exactly the committed
// records that are neither lost nor undecided. It returns the number of markers.
func (h history) wantOnlyNamedLoss(t *testing.T, disk *memfs.FS, kept offlinelog.OffsetRange, undecided []offlinelog.Transaction) (markers int) {
	t.Helper()
	served := map[batch.Offset]bool{}
	for _, b := range startNode(t, disk).readOrders() {
		served[b.BaseOffset] = b.committed
		if b.Control() {
			markers++
		}
	}

	for _, b := range h.batches {
		at := b.BaseOffset
		named := slices.ContainsFunc(undecided, func(u offlinelog.Transaction) bool {
			return u.Producer == b.ProducerID && u.Offsets.First <= at && at < u.Offsets.Next
		})
		switch {
		case served[at] && !b.committed:
			t.Errorf("offset %d was not committed, but is served", at)
		case !served[at] && b.committed && kept.First <= at && at < kept.Next && !named:
			t.Errorf("offset %d is lost, but the plan keeps %v except for %+v", at, kept, undecided)
		}
	}
	return markers
}

func offlineEnv(t *testing.T, disk vfs.FS) offline.Env {
	boot, err := broker.BootID()
	noError(t, err)
	return offline.Env{FS: disk, Boot: boot}
}

func acceptLoss(t *testing.T, disk vfs.FS, topic string, partition int32) (offline.DiscardPlan, error) {
	accept := func(offline.DiscardPlan) error { return nil }
	return offline.DiscardCorrupt(offlineEnv(t, disk), dataDir, topic, partition, accept, accept)
}

func restoreSkipping(t *testing.T, from, to vfs.FS) Restored {
	o := RestoreOptions{BackupFS: from, Dir: backupDir, SkipCorrupt: true, DryRun: to == nil, Random: rand.Reader, Progress: &Progress{}}
	if to != nil {
		o.FS, o.Data = to, dataDir
	}
	r, err := Restore(t.Context(), o)
	noError(t, err)
	return r
}

// If the marker and the next begin frame are both unreadable, the producer's next marker is no proof.
func TestMarkerOfNextTransactionProvesNothing(t *testing.T) {
	h := newHistory(t)
	abort := h.batches[slices.IndexFunc(h.batches, func(b storedBatch) bool { return b.Control() && !batch.Commits(b.data) })]
	disk := corruptCopy(t, h.disk, h.dir, abort.data, destroyRecords)

	// A begin frame starts with the producer ID and the epoch, as bytes 43 to 52 of a batch do.
	next := h.batches[slices.IndexFunc(h.batches, func(b storedBatch) bool { return b.ProducerID == abort.ProducerID && b.BaseOffset > abort.BaseOffset })]
	disk = corruptCopy(t, disk, h.dir, next.data[43:57], func(b []byte) { clear(b) })

	plan, err := acceptLoss(t, disk, "orders", 0)
	noError(t, err)
	loss := plan.Partition.Loss
	if !slices.ContainsFunc(loss.Undecided(), func(u offlinelog.Transaction) bool { return u.Producer == abort.ProducerID }) {
		t.Errorf("transactions = %+v, want that of producer %d to be undecided", loss.Transactions, abort.ProducerID)
	}
	h.wantOnlyNamedLoss(t, disk, loss.Kept(), loss.Undecided())
}

// startWithOpenTransaction starts a node with an open transaction at offset 2 of both partitions of
// "orders".
func startWithOpenTransaction(t *testing.T) *ledger {
	l := startLedger(t)
	noError(t, l.begin(l.producer))
	return l
}

func wantUndecidedAt2(t *testing.T, undecided []offlinelog.Transaction) {
	t.Helper()
	if len(undecided) != 1 || undecided[0].Offsets != (offlinelog.OffsetRange{First: 2, Next: 3}) {
		t.Errorf("undecided = %+v, want the transaction at offset 2", undecided)
	}
}

// A lost frame may have held the marker of any open transaction.
func TestDiscardWALNamesOpenTransactions(t *testing.T) {
	l := startWithOpenTransaction(t)
	l.create("later", 1)
	noError(t, l.client.ProduceSync(t.Context(), &kgo.Record{Topic: "later", Value: []byte("in a lost frame")}).FirstErr())
	l.commit("orders", 2) // a later frame shows that the lost one was durable
	disk := corruptCopy(t, l.fs, dataDir+"/wal", []byte("in a lost frame"), func(b []byte) { clear(b) })

	plan, err := offline.DiscardWAL(offlineEnv(t, disk), dataDir, func(offline.WALDiscardPlan) error { return nil })
	noError(t, err)
	orders := slices.DeleteFunc(plan.Partitions, func(p offline.DiscardPlan) bool { return p.Partition.Topic != "orders" })
	if len(orders) != 2 {
		t.Fatalf("the plan has %d partitions of orders, want 2", len(orders))
	}
	for _, p := range orders {
		wantUndecidedAt2(t, p.Partition.Loss.Undecided())
	}
}

// A coordinator's lost records may have held a commit whose markers were not written yet.
func TestLossOfCoordinatorNamesOpenTransactions(t *testing.T) {
	l := startWithOpenTransaction(t)
	dirs := []string{l.groupDir(metadata.TransactionsTopic, 0), l.groupDir(metadata.TransactionsTopic, 1)}
	l.stop()
	coordinator := slices.IndexFunc(dirs, func(dir string) bool {
		return slices.ContainsFunc(names(t, l.fs, dir), func(name string) bool {
			whole, err := directory{fs: l.fs}.readWhole(dir + "/" + name)
			return err == nil && strings.HasSuffix(name, ".log") && bytes.Contains(whole, []byte("billing"))
		})
	})
	disk := corruptCopy(t, l.fs, dirs[coordinator], []byte("billing"), func(b []byte) { clear(b) })

	plan, err := acceptLoss(t, disk, metadata.TransactionsTopic, int32(coordinator))
	if err != nil || len(plan.Participants) != 2 || plan.ParticipantsIncomplete {
		t.Fatalf("participants = %+v, incomplete: %t, %v, want both partitions of orders", plan.Participants, plan.ParticipantsIncomplete, err)
	}
	for _, p := range plan.Participants {
		wantUndecidedAt2(t, p.Undecided)
	}
}
