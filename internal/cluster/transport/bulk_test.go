package transport

import (
	"slices"
	"testing"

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
	for q.pushBulk(item{group: bulk, size: mib}) == queued {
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
