//go:build integration

package server_test

import (
	"runtime"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server"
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
		if withTooManyEntries(req) {
			wantRejected(t, req)
		}
	})
}

// A request that waits for the memory of its response holds no more than it has reserved.
func TestEveryAPIHoldsOnlyReservedMemory(t *testing.T) {
	// What these APIs add to the node's state cannot be told from what their requests hold.
	storing := []wire.Key{wire.KeyProduce, wire.KeyFetch, wire.Key(kmsg.OffsetCommit), wire.Key(kmsg.JoinGroup), wire.KeyCreateTopics,
		wire.Key(kmsg.AlterConfigs), wire.Key(kmsg.IncrementalAlterConfigs), wire.KeyCreatePartitions}
	w := distinct(2000)
	eachAPI(t, func(t *testing.T, key wire.Key, api sizedAPI) {
		if slices.Contains(storing, key) {
			return
		}
		frame := kafkatest.Frame(api.build(w), 1)
		servertest.RunWithCoordinator(t, server.Config{}, nodeWith(w.topics), func(t *testing.T, h *servertest.Harness, _ *kafkatest.Client) {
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
