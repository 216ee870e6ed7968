package transport

import (
	"slices"
	"testing"
	"testing/synctest"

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
