package groups_test

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// The integration tests repeat these three at full size.
func TestManyGroups(t *testing.T)         { testManyGroups(t, 5000) }
func TestManyPartitions(t *testing.T)     { testManyPartitions(t, 10_000) }
func TestLargeSubscriptions(t *testing.T) { testLargeSubscriptions(t, 4) }

// offsetsPartitions is the partition count of the fake node's __consumer_offsets.
const offsetsPartitions = 5

// countRounds returns a function that fails the test if there were more ReadIndex rounds since its
// last call than one per partition of __consumer_offsets and two for the metadata.
func countRounds(t *testing.T, node *fakenode.Node) (check func(api string)) {
	var rounds atomic.Int64
	node.Mu.Lock()
	node.RefreshFunc = func() error { rounds.Add(1); return nil }
	node.Mu.Unlock()
	for i := range int32(offsetsPartitions) {
		p := node.At(metadata.OffsetsTopic, i)
		p.Mu.Lock()
		p.ConfirmFunc = func(context.Context) error { rounds.Add(1); return nil }
		p.Mu.Unlock()
	}
	return func(api string) {
		t.Helper()
		if n := rounds.Swap(0); n > offsetsPartitions+2 {
			t.Errorf("%s took %d ReadIndex rounds, want at most %d", api, n, offsetsPartitions+2)
		}
	}
}

// wantRows checks the number of rows and each row.
func wantRows[Row any](t *testing.T, api string, rows []Row, n int, ok func(i int, row Row) bool) {
	t.Helper()
	if len(rows) != n {
		t.Fatalf("%s: %d rows, want %d", api, len(rows), n)
	}
	for i, row := range rows {
		if !ok(i, row) {
			t.Fatalf("%s: row %d = %.500s", api, i, fmt.Sprintf("%+v", row))
		}
	}
}

func testManyGroups(t *testing.T, n int) {
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		ids, fetch := make([]string, n), &kmsg.OffsetFetchRequest{Version: 8}
		for i := range ids {
			ids[i] = fmt.Sprintf("%08d-0000-4000-8000-000000000000", i)
			fetch.Groups = append(fetch.Groups, kmsg.OffsetFetchRequestGroup{Group: ids[i]})
			if _, err := h.Coordinator.Commit(coordinator.Caller{}, store.Membership{Group: ids[i], Generation: -1}, []store.Commit{
				{Partition: store.Partition{Topic: "t"}, Offset: store.Offset{TopicID: kafkatest.TopicID("t"), Offset: int64(i)}},
				{Partition: store.Partition{Topic: "deleted"}, Offset: store.Offset{TopicID: metadata.ID{77}}},
			}); err != nil {
				t.Fatal(err)
			}
		}
		checkRounds := countRounds(t, h.Node)

		found := kafkatest.Ask[*kmsg.FindCoordinatorResponse](c, &kmsg.FindCoordinatorRequest{Version: 4, CoordinatorKeys: ids})
		wantRows(t, "FindCoordinator", found.Coordinators, n, func(i int, r kmsg.FindCoordinatorResponseCoordinator) bool {
			return r.Key == ids[i] && r.ErrorCode == 0 && r.NodeID == fakenode.ID
		})
		listed := kafkatest.Ask[*kmsg.ListGroupsResponse](c, &kmsg.ListGroupsRequest{Version: 4, StatesFilter: append(slices.Repeat([]string{"x"}, 10_000), "empty")})
		wantRows(t, "ListGroups", listed.Groups, n, func(_ int, r kmsg.ListGroupsResponseGroup) bool { return r.GroupState == "Empty" })
		checkRounds("ListGroups")
		described := kafkatest.Ask[*kmsg.DescribeGroupsResponse](c, &kmsg.DescribeGroupsRequest{Version: 6, Groups: ids})
		wantRows(t, "DescribeGroups", described.Groups, n, func(i int, r kmsg.DescribeGroupsResponseGroup) bool {
			return r.Group == ids[i] && r.ErrorCode == 0 && r.State == "Empty"
		})
		checkRounds("DescribeGroups")
		wantRows(t, "OffsetFetch", kafkatest.Ask[*kmsg.OffsetFetchResponse](c, fetch).Groups, n, func(i int, r kmsg.OffsetFetchResponseGroup) bool {
			return r.Group == ids[i] && len(r.Topics) == 1 && r.Topics[0].Partitions[0].Offset == int64(i)
		})
		checkRounds("OffsetFetch")
		for _, want := range []errcode.Code{errcode.None, errcode.GroupIDNotFound} {
			deleted := kafkatest.Ask[*kmsg.DeleteGroupsResponse](c, &kmsg.DeleteGroupsRequest{Version: 2, Groups: slices.Concat(ids, ids[:10])})
			wantRows(t, "DeleteGroups", deleted.Groups, n, func(i int, r kmsg.DeleteGroupsResponseGroup) bool {
				return r.Group == ids[i] && r.ErrorCode == int16(want)
			})
			checkRounds("DeleteGroups")
		}
	})
}

func testManyPartitions(t *testing.T, n int) {
	const perTopic = 1000
	node := fakenode.New()
	commit := &kmsg.OffsetCommitRequest{Version: 8, Group: "g", Generation: -1}
	fetch, remove := &kmsg.OffsetFetchRequest{Version: 7, Group: "g"}, &kmsg.OffsetDeleteRequest{Group: "g"}
	for i := range n / perTopic {
		name := node.AddTopic(fmt.Sprintf("%03d-payments.settlement.instructions.eu-west-1", i), perTopic).Name
		c, f, d := kmsg.OffsetCommitRequestTopic{Topic: name}, kmsg.OffsetFetchRequestTopic{Topic: name}, kmsg.OffsetDeleteRequestTopic{Topic: name}
		for p := range int32(perTopic) {
			c.Partitions = append(c.Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: p, Offset: int64(i*perTopic) + int64(p)})
			f.Partitions, d.Partitions = append(f.Partitions, p), append(d.Partitions, kmsg.OffsetDeleteRequestTopicPartition{Partition: p})
		}
		commit.Topics, fetch.Topics, remove.Topics = append(commit.Topics, c), append(fetch.Topics, f), append(remove.Topics, d)
	}
	remove.Topics = append(remove.Topics, remove.Topics[:5]...) // the group is gone before these
	servertest.RunWithCoordinator(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		checkRounds := countRounds(t, node)
		wantRows(t, "OffsetCommit", kafkatest.Ask[*kmsg.OffsetCommitResponse](c, commit).Topics, n/perTopic, func(_ int, r kmsg.OffsetCommitResponseTopic) bool {
			return len(r.Partitions) == perTopic && !slices.ContainsFunc(r.Partitions, func(p kmsg.OffsetCommitResponseTopicPartition) bool { return p.ErrorCode != 0 })
		})
		checkRounds("OffsetCommit")
		all := &kmsg.OffsetFetchRequest{Version: 7, Group: "g"}
		for _, req := range []*kmsg.OffsetFetchRequest{fetch, all} {
			wantRows(t, "OffsetFetch", kafkatest.Ask[*kmsg.OffsetFetchResponse](c, req).Topics, n/perTopic, func(i int, r kmsg.OffsetFetchResponseTopic) bool {
				return len(r.Partitions) == perTopic && !slices.ContainsFunc(r.Partitions, func(p kmsg.OffsetFetchResponseTopicPartition) bool {
					return p.Offset != int64(i*perTopic)+int64(p.Partition)
				})
			})
			checkRounds("OffsetFetch")
		}
		wantRows(t, "OffsetDelete", kafkatest.Ask[*kmsg.OffsetDeleteResponse](c, remove).Topics, len(remove.Topics), func(_ int, r kmsg.OffsetDeleteResponseTopic) bool {
			return len(r.Partitions) == perTopic && !slices.ContainsFunc(r.Partitions, func(p kmsg.OffsetDeleteResponseTopicPartition) bool { return p.ErrorCode != 0 })
		})
		checkRounds("OffsetDelete")
		if left := kafkatest.Ask[*kmsg.OffsetFetchResponse](c, all); left.ErrorCode != 0 || len(left.Topics) > 0 {
			t.Errorf("after OffsetDelete: code %d and %d topics, want none", left.ErrorCode, len(left.Topics))
		}
	})
}

// Each member subscribes to 10,000 topics with three protocols. Together they are assigned 6 MB,
// which is 100,000 partitions that each repeat their topic's name. They then leave in one request.
func testLargeSubscriptions(t *testing.T, n int) {
	var subscription kmsg.ConsumerMemberMetadata
	for i := range 10_000 {
		subscription.Topics = append(subscription.Topics, fmt.Sprintf("%05d-payments.settlement.instructions.eu-west-1", i))
	}
	join := &kmsg.JoinGroupRequest{Version: 3, Group: "g", SessionTimeoutMillis: 10_000, RebalanceTimeoutMillis: 10_000, ProtocolType: "consumer"}
	for _, name := range []string{"range", "roundrobin", "cooperative-sticky"} {
		join.Protocols = append(join.Protocols, kmsg.JoinGroupRequestProtocol{Name: name, Metadata: subscription.AppendTo(nil)})
	}
	assignment := bytes.Repeat([]byte("a"), 6_000_000/n)
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		members := make([]*kafkatest.Client, n)
		for i := range members {
			members[i] = h.Client()
			defer members[i].Close()
			members[i].Send(join)
		}
		leave := &kmsg.LeaveGroupRequest{Version: 4, Group: "g"}
		for i, m := range members {
			a := m.Receive().(*kmsg.JoinGroupResponse)
			if a.ErrorCode != 0 {
				t.Fatalf("member %d: JoinGroup code = %d", i, a.ErrorCode)
			}
			sync := &kmsg.SyncGroupRequest{Version: 5, Group: "g", MemberID: a.MemberID, Generation: a.Generation}
			for _, m := range a.Members {
				sync.GroupAssignment = append(sync.GroupAssignment, kmsg.SyncGroupRequestGroupAssignment{MemberID: m.MemberID, MemberAssignment: assignment})
			}
			m.Send(sync)
			leave.Members = append(leave.Members, kmsg.LeaveGroupRequestMember{MemberID: a.MemberID})
		}
		for i, m := range members {
			if a := m.Receive().(*kmsg.SyncGroupResponse); a.ErrorCode != 0 || !bytes.Equal(a.MemberAssignment, assignment) {
				t.Fatalf("member %d: SyncGroup = code %d with %d bytes", i, a.ErrorCode, len(a.MemberAssignment))
			}
		}
		wantRows(t, "DescribeGroups", describe(c, "g").Members, n, func(_ int, m kmsg.DescribeGroupsResponseGroupMember) bool {
			return bytes.Equal(m.ProtocolMetadata, join.Protocols[0].Metadata)
		})
		wantRows(t, "LeaveGroup", kafkatest.Ask[*kmsg.LeaveGroupResponse](c, leave).Members, n, func(_ int, m kmsg.LeaveGroupResponseMember) bool { return m.ErrorCode == 0 })
	})
}

func describe(c *kafkatest.Client, group string) kmsg.DescribeGroupsResponseGroup {
	return kafkatest.Ask[*kmsg.DescribeGroupsResponse](c, &kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{group}}).Groups[0]
}

// A client that hangs up frees its connection at once. As in Kafka, its member stays in the group.
func TestHangUpEndsWaitButKeepsMember(t *testing.T) {
	servertest.RunWithCoordinator(t, request.Config{MaxConnections: 2}, fakenode.New(), func(t *testing.T, h *servertest.Harness, leader *kafkatest.Client) {
		hangUp := func(req kmsg.Request, state string) {
			t.Helper()
			c := h.Client()
			c.Send(req)
			synctest.Wait()
			c.Close()
			pass(3 * request.Tick)
			c = h.Client() // takes the slot
			if g := describe(c, "g"); g.State != state || len(g.Members) != 2 {
				t.Fatalf("after the hang-up: %s with %d members, want %s with 2", g.State, len(g.Members), state)
			}
			c.Close()
			synctest.Wait()
		}
		join := &kmsg.JoinGroupRequest{
			Version: 3, Group: "g", SessionTimeoutMillis: 60_000, RebalanceTimeoutMillis: 60_000,
			ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range"}},
		}
		id := kafkatest.Ask[*kmsg.JoinGroupResponse](leader, join).MemberID
		hangUp(join, "PreparingRebalance")
		join.MemberID = id
		joined := kafkatest.Ask[*kmsg.JoinGroupResponse](leader, join)
		hangUp(&kmsg.SyncGroupRequest{Group: "g", MemberID: joined.Members[1].MemberID, Generation: joined.Generation}, "CompletingRebalance")
	})
}
