package transport

import (
	"slices"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/storage/seglog"
)

// Ordinary messages overtake a full bulk queue and still have all of their own space. A bulk message
// never overtakes an ordinary one.
func TestBulkMessagesYieldToOrdinaryOnes(t *testing.T) {
	const early, late, bulk = 1, 2, 3
	q := newQueue(4 * mib)
	push := func(group seglog.GroupID) {
		t.Helper()
		for range 2 {
			if q.push(item{group: group, size: mib}) != queued {
				t.Fatalf("message of group %d was dropped", group)
			}
		}
	}
	push(early)
	accepted := 0
	for q.pushBulk(item{group: bulk, size: mib}, bulkMax) == queued {
		accepted++
	}
	if accepted != bulkMax/mib {
		t.Errorf("%d bulk messages accepted, want %d", accepted, bulkMax/mib)
	}
	push(late)
	var order []seglog.GroupID
	for batch, _, _ := q.take(nil, 0); len(batch) > 0; batch, _, _ = q.take(nil, 0) {
		for _, i := range batch {
			order = append(order, i.group)
		}
	}
	want := append([]seglog.GroupID{early, early, bulk, late, bulk, late}, slices.Repeat([]seglog.GroupID{bulk}, accepted-2)...)
	if !slices.Equal(order, want) || q.bulkBytes != 0 {
		t.Errorf("order = %v with %d bytes left, want %v", order, q.bulkBytes, want)
	}
}

// The metadata group's appends overtake a full queue, in order. Bulk messages still wait for all
// earlier appends.
func TestMetadataAppendsOvertakeFullQueue(t *testing.T) {
	q := newQueue(2 * mib)
	appendOf := func(group seglog.GroupID, index uint64) item {
		return item{group: group, message: &pb.Message{Type: pb.MsgApp.Enum(), Index: &index}, size: mib}
	}
	results := []pushResult{
		q.push(appendOf(1, 3)), q.push(appendOf(1, 4)), q.push(appendOf(1, 0)), q.pushBulk(appendOf(1, 5), bulkMax),
		q.push(appendOf(metadataGroup, 1)), q.push(appendOf(metadataGroup, 2)),
	}
	if want := []pushResult{queued, queued, queueFull, queued, queued, queued}; !slices.Equal(results, want) {
		t.Errorf("results = %v, want %v", results, want)
	}
	var order []uint64
	for batch, _, _ := q.take(nil, 0); len(batch) > 0; batch, _, _ = q.take(nil, 0) {
		for _, i := range batch {
			order = append(order, i.message.GetIndex())
		}
	}
	if want := []uint64{1, 2, 3, 4, 5}; !slices.Equal(order, want) {
		t.Errorf("order = %v, want %v", order, want)
	}
	if q.push(appendOf(metadataGroup, 6)); q.idle() {
		t.Error("the queue is idle with a metadata append, so a direct write could overtake it")
	}
}

// While a link is stalled, bulk notifications fill only their own queue, and others overtake them.
func TestBulkNotificationsLeaveRoomForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const urgent, bulk = 1, 2
		w := newTestNetwork(true)
		a, b := w.pair(t)
		thaw, body := w.freeze(a.id), make([]byte, chunkBytes)
		for sent := 0; a.transport.NotifyBulk(b.id, bulk, body); sent += len(body) {
			if limit := int(a.config.Memory.PeerQueue()); sent > limit+mib {
				t.Fatalf("%d bytes were accepted, want about %d", sent, limit)
			}
		}
		if !a.transport.Notify(b.id, urgent, nil) {
			t.Fatal("the urgent notification was dropped")
		}
		thaw()
		if first := b.await(t, "notified"); first.kind != urgent && b.await(t, "notified").kind != urgent {
			t.Error("the urgent notification waited for more than the write in progress")
		}
	})
}
