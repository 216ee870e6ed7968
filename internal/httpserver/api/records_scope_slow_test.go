//go:build integration || race

package api_test

import (
	"fmt"
	"sync/atomic"
	"testing"
)

// The record that holds an idempotency key is written as PARTITION@OFFSET, so "1@0" is in partition
// 1 at offset 0.

func TestDuplicateNamesItsOriginalEvenAfterLostResponses(t *testing.T) {
	t.Parallel()
	const topic = "originals"
	var losses atomic.Int32
	c := shared(t).withLosses(t, func([]byte) bool { return losses.Add(-1) >= 0 })
	c.recordTopic(t, topic, oneOnEachNode, "dedup.by=header", "dedup.conflict=drop")
	c.wantOriginal(t, topic, `{"value":0,"partition":2}`, "first", "new")
	c.wantOriginal(t, topic, `{"value":1,"partition":2}`, "a", "new")
	for _, x := range []struct{ partition, losses int32 }{{2, 0}, {2, 1}, {0, 0}, {1, 1}, {1, 3}} {
		for value, want := range map[int]string{1: "2@1", 2: "2@1 conflict"} {
			losses.Store(x.losses)
			c.wantOriginal(t, topic, fmt.Sprintf(`{"value":%d,"partition":%d}`, value, x.partition), "a", want)
		}
	}
	c.wantValues(t, topic, "", "0 1")
}
