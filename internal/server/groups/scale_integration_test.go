//go:build integration

package groups_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

func TestHundredThousandGroups(t *testing.T)     { testManyGroups(t, 100_000) }
func TestHundredThousandPartitions(t *testing.T) { testManyPartitions(t, 100_000) }
func TestThirtyLargeSubscriptions(t *testing.T)  { testLargeSubscriptions(t, 30) }

// Each group has 20 MiB of member metadata and 20 MB of offset metadata, so a response holds four.
// The fifth gets a retriable error and no data, and is returned when the client asks again.
func TestResponseLimit(t *testing.T) {
	const fit, partitions = 4, 5000
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		offsets, text := make([]store.Commit, partitions), strings.Repeat("m", 4000)
		for i := range offsets {
			offsets[i] = store.Commit{Partition: store.Partition{Topic: "t", Index: int32(i)}, Offset: store.Offset{TopicID: kafkatest.TopicID("t"), Metadata: text}}
		}
		var ids []string
		var queries []kmsg.OffsetFetchRequestGroup
		for i := range fit + 1 { // each on its own partition of __consumer_offsets
			id := fmt.Sprint(i)
			ids, queries = append(ids, id), append(queries, kmsg.OffsetFetchRequestGroup{Group: id})
			if _, err := h.Coordinator.Commit(coordinator.Caller{}, store.Membership{Group: id, Generation: -1}, offsets); err != nil {
				t.Fatal(err)
			}
			joined := h.Coordinator.Join(coordinator.Caller{}, &classic.Join{
				Group: id, SessionTimeout: 60_000, ProtocolType: "x", Protocols: []classic.Protocol{{Name: "p", Metadata: make([]byte, 20<<20)}},
			})
			me := store.Membership{Group: id, Member: joined.Member, Generation: joined.Generation}
			if err := h.Coordinator.Sync(coordinator.Caller{}, &classic.Sync{Membership: me}).Err; err != nil {
				t.Fatal(err)
			}
		}
		const again = int16(errcode.CoordinatorLoadInProgress)
		for _, first := range []int{0, fit} {
			described := kafkatest.Ask[*kmsg.DescribeGroupsResponse](c, &kmsg.DescribeGroupsRequest{Version: 6, Groups: ids[first:]})
			wantRows(t, "DescribeGroups", described.Groups, len(ids)-first, func(i int, r kmsg.DescribeGroupsResponseGroup) bool {
				if i == fit {
					return r.ErrorCode == again && len(r.Members) == 0
				}
				return r.ErrorCode == 0 && len(r.Members[0].ProtocolMetadata) == 20<<20
			})
			fetched := kafkatest.Ask[*kmsg.OffsetFetchResponse](c, &kmsg.OffsetFetchRequest{Version: 8, Groups: queries[first:]})
			wantRows(t, "OffsetFetch", fetched.Groups, len(ids)-first, func(i int, r kmsg.OffsetFetchResponseGroup) bool {
				if i == fit {
					return r.ErrorCode == again && len(r.Topics) == 0
				}
				return r.ErrorCode == 0 && len(r.Topics[0].Partitions) == partitions
			})
		}
	})
}
