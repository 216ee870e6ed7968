package transport

import (
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// Ordinary messages overtake a full bulk queue and still have all of their own space. A bulk message
// never overtakes an ordinary one.
func TestBulkMessagesYieldToOrdinaryOnes(t *testing.T) {
	const early, late, bulk = 1, 2, 3
	q := newQueue(4 * mib)
	push := func(group raftid.Group) {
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
	var order []raftid.Group
	for batch, _, _ := q.take(nil, 0); len(batch) > 0; batch, _, _ = q.take(nil, 0) {
		for _, i := range batch {
			order = append(order, i.group)
		}
	}
	want := append([]raftid.Group{early, early, bulk, late, bulk, late}, slices.Repeat([]raftid.Group{bulk}, accepted-2)...)
	if !slices.Equal(order, want) || q.bulkBytes != 0 {
		t.Errorf("order = %v with %d bytes left, want %v", order, q.bulkBytes, want)
	}
}

// The metadata group's appends overtake a full queue, in order. Bulk messages still wait for all
// earlier appends.
func TestMetadataAppendsOvertakeFullQueue(t *testing.T) {
	q := newQueue(2 * mib)
	appendOf := func(group raftid.Group, index uint64) item {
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

func testAppend(group raftid.Group, index uint64, size int) item {
	return item{group: group, message: &pb.Message{Type: pb.MsgApp.Enum(), Index: &index}, size: size}
}

// A small append gets into the next write, even if other Raft groups have filled the queue.
func TestSmallAppendsOvertakeFullQueue(t *testing.T) {
	const bulk, payments = 1, 2
	q := newQueue(4 * mib)
	q.push(testAppend(payments, 1, mib))
	for q.push(testAppend(bulk, 0, mib)) == queued {
	}
	q.take(nil, 0) // the large append of the payments no longer holds up their small ones
	q.push(testAppend(bulk, 0, mib))

	if got := q.push(testAppend(payments, 2, kib)); got != queued {
		t.Fatalf("push = %v, want the small append queued", got)
	}
	if batch, _, _ := q.take(nil, 0); len(batch) != 2 || batch[0].group != payments {
		t.Errorf("next write = %v, want the small append and then a large one", batch)
	}

	q = newQueue(4 * mib)
	if q.push(testAppend(payments, 1, kib)); q.idle() {
		t.Error("the queue is idle with a small append, so a direct write could overtake it")
	}
}

// Whatever the sizes, a Raft group's appends stay in order, a bulk message follows the earlier ones,
// and small appends leave room in each write for a large one.
func TestAppendsOfOneGroupStayInOrder(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 0))
		q := newQueue(1 << 30)
		live := map[raftid.Group][]uint64{} // queued appends, except for bulk ones
		isBulk := map[uint64]bool{}

		take := func() {
			waiting := len(q.items)
			batch, _, _ := q.take(nil, 0)
			if waiting > 0 && len(q.items) == waiting {
				t.Fatalf("seed %d: a write took none of %d ordinary items", seed, waiting)
			}

			for _, i := range batch {
				index, earlier := i.message.GetIndex(), live[i.group]
				if len(earlier) > 0 && earlier[0] < index {
					t.Fatalf("seed %d: append %d has overtaken append %d", seed, index, earlier[0])
				}
				if !isBulk[index] {
					live[i.group] = earlier[1:]
				}
			}
		}

		for index := range uint64(2000) {
			group := 1 + raftid.Group(rng.IntN(20))
			size := smallAppendBytes
			if rng.IntN(1+int(seed*seed)) == 0 {
				size += rng.IntN(mib)
			}

			if isBulk[index] = rng.IntN(20) == 0; isBulk[index] {
				q.pushBulk(testAppend(group, index, size), 1<<30)
			} else {
				q.push(testAppend(group, index, size))
				live[group] = append(live[group], index)
			}
			if rng.IntN(30) == 0 {
				take()
			}
		}

		for !q.idle() {
			take()
		}
		for group, left := range live {
			if len(left) > 0 {
				t.Errorf("seed %d: appends %v of group %d were not sent", seed, left, group)
			}
		}
	}
}
