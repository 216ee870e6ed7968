//go:build integration || race

package api_test

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/oncemq/oncemq/internal/httpserver/recordio/produce"
	"github.com/oncemq/oncemq/internal/server/request"
)

// checkMixedRequests posts all kinds of records at once. With lossy, the first response to each
// batch is lost.
func checkMixedRequests(t *testing.T, topic string, batching *produce.Batching, lossy bool) {
	base := shared(t)
	base.recordTopic(t, topic, [][]int32{{2}}, "dedup.by=header", "dedup.conflict=reject", "dedup.missing=store", "max.message.bytes=4000")
	for i := range 5 {
		base.wantStored(t, topic, fmt.Sprintf(`{"value":"old%d"}`, i), int64(i), false, keyHeader, fmt.Sprint("old", i))
	}
	c := base.withLosses(t, func([]byte) bool { return lossy })
	c.batching.Store(batching)
	type sent struct {
		value, key string
		status     int
	}
	requests := make(map[chan outcome]sent)
	for i := range 20 {
		old, fresh, twin := fmt.Sprint("old", i*3%5), fmt.Sprint("new", i), fmt.Sprint("twin", i/2)
		for _, s := range []sent{
			{old, old, 200}, {fresh, fresh, 200}, {twin, twin, 200}, {fmt.Sprint("plain", i), "", 200},
			{"conflict", old, 422}, {strings.Repeat("x", 4000), "", 413},
		} {
			requests[c.begin(t.Context(), anonymous, topic, `{"value":"`+s.value+`"}`, s.key)] = s
		}
	}
	told, originals := make(map[int64]string), make(map[string]int)
	for done, s := range requests {
		switch o := <-done; {
		case s.status != 200 && (o.status == s.status || lossy && o.status == 504):
		case s.status != 200 || o.status != 200 || cmp.Or(told[*o.Offset], s.value) != s.value:
			t.Fatalf("%.20s with key %q: %+v, want status %d and an offset of its own", s.value, s.key, o, s.status)
		default:
			if told[*o.Offset] = s.value; !o.Duplicate {
				originals[s.value]++
			}
		}
	}
	records := c.readAll(t, topic, 1000)
	for _, r := range records {
		if n := originals[string(r.Value)]; told[r.Offset] != string(r.Value) || n > 1 || (n == 0) != (r.Offset < 5) {
			t.Errorf("offset %d has %s, but was reported for %q, %d times as new", r.Offset, r.Value, told[r.Offset], n)
		}
	}
	if len(records) != 55 || len(told) != 55 {
		t.Errorf("%d records and %d reported offsets, want 55", len(records), len(told))
	}
}

func TestConcurrentRequestsHaveTheirOwnOutcomes(t *testing.T) {
	t.Parallel()
	for name, batching := range map[string]*produce.Batching{
		"shared": nil, "lossy": nil, "stale-limit": {BytesMax: 1 << 20},
	} {
		t.Run(name, func(t *testing.T) { checkMixedRequests(t, "outcomes-"+name, batching, name == "lossy") })
	}
}

func TestLongPollsLeaveClientsToOtherRequests(t *testing.T) {
	t.Parallel()
	const polls = 40
	base := shared(t)
	base.recordTopic(t, "polls", [][]int32{{1}})
	var fetching sync.Map // by session
	var count, ended atomic.Int32
	c := base.withDial(t, func(ctx context.Context, s *request.Session, address string) (net.Conn, error) {
		if _, again := fetching.LoadOrStore(s, true); !again {
			count.Add(1)
		}
		return base.nodes[0].Dial(ctx, s, address)
	})
	for range polls {
		go func() {
			if o := c.call(t.Context(), new(*anonymous), "GET", "/v1/topics/polls/records?from=0&wait_ms=20000", nil, ""); o.status != 200 {
				t.Errorf("a long poll got %+v", o)
			}
			ended.Add(1)
		}()
	}
	if eventually(t, func() bool { return count.Load() == polls }); ended.Load() > 0 {
		t.Errorf("%d long polls ended before all had begun", ended.Load())
	}
	c.wantStored(t, "polls", `{"value":1}`, 0, false)
	eventually(t, func() bool { return ended.Load() == polls })
}
