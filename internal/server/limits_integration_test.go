//go:build integration

package server_test

import (
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// Every API serves ten times a large deployment: 10,000 topics, 100,000 partitions or groups.
func TestEveryAPIServesFullSize(t *testing.T) {
	testEveryAPI(t, 10_000)
}

func TestEveryAPIRejectsTooManyEntries(t *testing.T) {
	eachAPI(t, func(t *testing.T, _ wire.Key, api sizedAPI) {
		req := api.build(distinct(1))
		if beat, ok := req.(*kmsg.ConsumerGroupHeartbeatRequest); ok { // its first array counts as details
			beat.SubscribedTopicNames = make([]string, wire.DetailsMax+1)
			wantRejected(t, beat)
			beat.SubscribedTopicNames = nil
		}
		if list, ok := req.(*kmsg.ListTransactionsRequest); ok { // both of its arrays count as details
			list.StateFilters = make([]string, wire.DetailsMax+1)
			wantRejected(t, list)
			return
		}
		if withTooManyEntries(req) {
			wantRejected(t, req)
		}
	})
}

// A request that waits for the memory of its response holds no more than it has reserved.
func TestEveryAPIHoldsOnlyReservedMemory(t *testing.T) {
	// What these APIs add to the node's state cannot be told from what their requests hold.
	storing := []wire.Key{wire.KeyProduce, wire.KeyFetch, wire.Key(kmsg.OffsetCommit), wire.Key(kmsg.JoinGroup), wire.KeyCreateTopics,
		wire.Key(kmsg.AlterConfigs), wire.Key(kmsg.IncrementalAlterConfigs), wire.KeyCreatePartitions, wire.Key(kmsg.TxnOffsetCommit),
		wire.Key(kmsg.AlterClientQuotas), wire.Key(kmsg.AlterUserSCRAMCredentials), wire.Key(kmsg.AlterShareGroupOffsets)}
	w := distinct(2000)
	eachAPI(t, func(t *testing.T, key wire.Key, api sizedAPI) {
		if slices.Contains(storing, key) {
			return
		}
		frame := kafkatest.Frame(api.build(w), 1)
		node := nodeWith(w.topics)
		if server.IsTransactional(key) {
			node.SetTransactions(true)
		}
		servertest.RunWithCoordinator(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, _ *kafkatest.Client) {
			for _, b := range []*memlimit.Budget{&h.Server.Budgets.Responses, &h.Server.Budgets.ResponsesLarge} {
				all, _ := b.Reserve(b.Limit(), nil, nil)
				defer all.Release()
			}
			heap, reserved := liveHeapBytes(), server.ReservedBytes(h.Server)
			defer flood(h, 1, frame)()
			synctest.Wait()
			heap, reserved = liveHeapBytes()-heap, server.ReservedBytes(h.Server)-reserved
			if heap > reserved+2*perConnectionBytes {
				t.Errorf("%d bytes held, %d reserved", heap, reserved)
			}
			runtime.KeepAlive(frame)
		})
	})
}

// repeated is like distinct, but names one topic, partition and consumer group again and again.
func repeated(n int) workload {
	return workload{topics: slices.Repeat(uuidNames(1), n), groups: slices.Repeat(uuidNames(1), 10*n), partitions: make([]int32, 10)}
}

// testEveryAPI checks that every API serves a workload of n topics, and that it costs at most twice
// as much per entry as a quarter of it on the same cluster. A quadratic cost would be four times.
func testEveryAPI(t *testing.T, n int) {
	large, small, same, sameSmall := distinct(n), distinct(n/4), repeated(n), repeated(n/4)
	eachAPI(t, func(t *testing.T, _ wire.Key, api sizedAPI) {
		wantLinear := func(what string, large, small outcome) {
			const buffers = 256 << 10 // which the pools may or may not have
			if large.codes == nil || large.allocated > 2*4*small.allocated+buffers {
				t.Errorf("%s: codes %v, log %.300q, %d bytes allocated and %d for a quarter; want a response at linear cost",
					what, large.codes, large.log, large.allocated, small.allocated)
			}
		}
		got := serve(t, large.topics, api.build(large))
		wantLinear("distinct entries", got, serve(t, large.topics, api.build(small)))
		wantLinear("repeated entries", serve(t, same.topics, api.build(same)), serve(t, same.topics, api.build(sameSmall)))
		results := got.codes[api.code]
		delete(got.codes, api.code)
		delete(got.codes, errcode.None)
		if want := api.results(large); results < want || len(got.codes) > 0 || len(got.log) > 0 {
			t.Errorf("%d results with code %d, other codes %v, log %.300q; want %d and nothing else", results, api.code, got.codes, got.log, want)
		}
	})
}

// TestEveryAPIServesFullSize is fifty times as large.
func TestEveryAPIServesLargeRequests(t *testing.T) {
	testEveryAPI(t, 200)
}

// The longest valid name and longer ones get a response that costs a few copies of the request, and
// short texts.
func TestEveryAPIBoundsLongNames(t *testing.T) {
	name := []string{kafkatest.Placeholder}
	w := workload{topics: name, groups: name, partitions: distinct(0).partitions}
	eachAPI(t, func(t *testing.T, _ wire.Key, api sizedAPI) {
		for _, size := range []int{wire.StringBytesMax, wire.StringBytesMax + 1, 1 << 20} {
			req := kafkatest.Stretch(api.build(w), strings.Repeat("\x01", size)) // quoting multiplies its size
			got, limit := serve(t, nil, req), uint64(16*len(req.AppendTo(nil))+256<<10)
			if got.codes == nil || got.allocated > limit {
				t.Errorf("name of %d bytes: codes %v, %d bytes allocated, log %.300q; want a response and at most %d bytes",
					size, got.codes, got.allocated, got.log, limit)
			}
		}
	})
}
