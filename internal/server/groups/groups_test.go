package groups_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/consumergroup/coordinator"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/groups"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// ListGroups fails while a partition of __consumer_offsets is not loaded or has no leader, since no
// node would list its consumer groups.
func TestListGroupsFailsWhileACoordinatorIsMissing(t *testing.T) {
	node := fakenode.New()
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		want := func(when string, want errcode.Code) {
			synctest.Wait()
			if got := kafkatest.Ask[*kmsg.ListGroupsResponse](c, kmsg.NewPtrListGroupsRequest()).ErrorCode; got != int16(want) {
				t.Errorf("%s: code %d, want %d", when, got, want)
			}
		}
		kafkatest.FindCoordinator(c, 4, "g")
		want("not loaded", errcode.CoordinatorLoadInProgress)
		h.Coordinator.Start()
		defer h.Coordinator.Close()
		want("loaded", errcode.None)
		node.At(metadata.OffsetsTopic, 2).SetStatus(func(s *partition.Status) { s.Ready = false })
		want("no leader", errcode.CoordinatorLoadInProgress)
		node.SetLeader(metadata.OffsetsTopic, 2, 8, 4)
		want("led elsewhere", errcode.None)
	})
}

// join joins a consumer group as its only member and returns the final JoinGroup response.
func join(c *kafkatest.Client, version int16, group string, instance *string) *kmsg.JoinGroupResponse {
	c.T.Helper()
	req := kmsg.NewPtrJoinGroupRequest()
	req.Version, req.Group, req.InstanceID = version, group, instance
	req.SessionTimeoutMillis, req.RebalanceTimeoutMillis, req.ProtocolType = 10_000, 10_000, "consumer"
	for _, name := range []string{"range", "sticky"} {
		req.Protocols = append(req.Protocols, kmsg.JoinGroupRequestProtocol{Name: name, Metadata: []byte("subscription " + name)})
	}
	a := kafkatest.Ask[*kmsg.JoinGroupResponse](c, req)
	if again := version >= 4 && instance == nil; (a.ErrorCode == int16(errcode.MemberIDRequired)) != again {
		c.T.Errorf("v%d: first JoinGroup = %+v, want MEMBER_ID_REQUIRED only for dynamic members from v4", version, a)
	} else if again {
		req.MemberID = a.MemberID
		a = kafkatest.Ask[*kmsg.JoinGroupResponse](c, req)
	}
	return a
}

// A member joins, syncs, heartbeats, is described and leaves, in every API version.
func TestGroupEveryVersion(t *testing.T) {
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for v := int16(0); v <= 9; v++ {
			group := fmt.Sprint("group ", v)
			var instance *string
			if v >= 5 && v%2 == 1 {
				instance = kmsg.StringPtr("instance")
			}
			a := join(c, v, group, instance)
			if a.ErrorCode != 0 || a.Generation != 1 || a.LeaderID != a.MemberID || !strings.HasPrefix(a.MemberID, "test-") && instance == nil ||
				len(a.Members) != 1 || string(a.Members[0].ProtocolMetadata) != "subscription "+*a.Protocol || v >= 7 && *a.ProtocolType != "consumer" {
				t.Fatalf("v%d: unexpected JoinGroup response %+v", v, a)
			}
			sync := kmsg.NewPtrSyncGroupRequest()
			sync.Version, sync.Group, sync.MemberID, sync.Generation, sync.InstanceID = min(v, 5), group, a.MemberID, 1, instance
			sync.ProtocolType, sync.Protocol = a.ProtocolType, a.Protocol
			sync.GroupAssignment = []kmsg.SyncGroupRequestGroupAssignment{{MemberID: a.MemberID, MemberAssignment: []byte("all of it")}}
			if a := kafkatest.Ask[*kmsg.SyncGroupResponse](c, sync); a.ErrorCode != 0 || string(a.MemberAssignment) != "all of it" {
				t.Fatalf("v%d: SyncGroup = %+v, want the assignment", v, a)
			}
			beat := kmsg.NewPtrHeartbeatRequest()
			beat.Version, beat.Group, beat.MemberID, beat.Generation = min(v, 4), group, a.MemberID, 1
			if a := kafkatest.Ask[*kmsg.HeartbeatResponse](c, beat); a.ErrorCode != 0 {
				t.Errorf("v%d: Heartbeat = %+v, want no error", v, a)
			}
			describe := kmsg.NewPtrDescribeGroupsRequest()
			describe.Version, describe.Groups = min(v, 6), []string{group, group}
			d := kafkatest.Ask[*kmsg.DescribeGroupsResponse](c, describe).Groups
			if len(d) != 1 || d[0].State != "Stable" || d[0].Protocol != *a.Protocol || len(d[0].Members) != 1 || d[0].Members[0].ClientHost != "/pipe" ||
				string(d[0].Members[0].MemberAssignment) != "all of it" {
				t.Errorf("v%d: DescribeGroups = %+v, want one stable group with the member", v, d)
			}
			leave := kmsg.NewPtrLeaveGroupRequest()
			leave.Version, leave.Group, leave.MemberID = min(v, 5), group, a.MemberID
			leave.Members = []kmsg.LeaveGroupRequestMember{{MemberID: "nobody"}, {MemberID: a.MemberID}}
			l := kafkatest.Ask[*kmsg.LeaveGroupResponse](c, leave)
			if l.ErrorCode != 0 || v >= 3 && (l.Members[0].ErrorCode != int16(errcode.UnknownMemberID) || l.Members[1].ErrorCode != 0) {
				t.Errorf("v%d: LeaveGroup = %+v, want only the unknown member to fail", v, l)
			}
			if a := kafkatest.Ask[*kmsg.HeartbeatResponse](c, beat); a.ErrorCode != int16(errcode.UnknownMemberID) {
				t.Errorf("v%d: Heartbeat after leaving = %+v, want UNKNOWN_MEMBER_ID", v, a)
			}
		}
	})
}

// Members that wait for a rebalance hold no memory that the other members need to join.
func TestWaitingMembersHoldNoMemory(t *testing.T) {
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		wantNothingReserved := func(what string) {
			t.Helper()
			synctest.Wait()
			if mem := h.Server.Budgets.Decoded.Reserved(); mem != 0 {
				t.Errorf("%s: %d bytes reserved, want 0", what, mem)
			}
		}
		clients := []*kafkatest.Client{c, h.Client()}
		defer clients[1].Close()
		join := kmsg.NewPtrJoinGroupRequest()
		join.Version, join.Group, join.SessionTimeoutMillis, join.ProtocolType = 3, "g", 10_000, "consumer"
		join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: make([]byte, 20_000)}}
		for _, c := range clients {
			c.Send(join)
		}
		wantNothingReserved("while members join")
		for _, c := range clients {
			a := c.Receive().(*kmsg.JoinGroupResponse)
			if a.MemberID == a.LeaderID {
				continue
			}
			sync := kmsg.NewPtrSyncGroupRequest()
			sync.Group, sync.MemberID, sync.Generation = "g", a.MemberID, a.Generation
			sync.GroupAssignment = []kmsg.SyncGroupRequestGroupAssignment{{MemberAssignment: make([]byte, 20_000)}}
			c.Send(sync)
			wantNothingReserved("while a member waits for its assignment")
		}
	})
}

// offsetsOf fetches and formats a consumer group's offsets for the given partitions, or all if none
// is given.
func offsetsOf(c *kafkatest.Client, version int16, group, topic string, partitions ...int32) string {
	c.T.Helper()
	return fetchOffsets(c, offsetFetch(version, group, topic, partitions...))
}

func offsetFetch(version int16, group, topic string, partitions ...int32) *kmsg.OffsetFetchRequest {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Version, req.Group = version, group
	g := kmsg.NewOffsetFetchRequestGroup()
	if g.Group = group; partitions != nil {
		g.Topics = []kmsg.OffsetFetchRequestGroupTopic{{Topic: topic, TopicID: kafkatest.TopicID(topic), Partitions: partitions}}
		req.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: partitions}}
	}
	req.Groups = []kmsg.OffsetFetchRequestGroup{g}
	return req
}

// noOffsets is what fetchOffsets returns for a response without an error or a partition.
const noOffsets = ""

// fetchOffsets returns the group's error, if any, and a row for each topic/partition, as in
// `t/0: offset 5, metadata "note"; t/1: offset -1, UNSTABLE_OFFSET_COMMIT`.
func fetchOffsets(c *kafkatest.Client, req *kmsg.OffsetFetchRequest) string {
	c.T.Helper()
	resp := kafkatest.Ask[*kmsg.OffsetFetchResponse](c, req)
	code := resp.ErrorCode
	var rows []string
	say := func(name string, p kmsg.OffsetFetchResponseGroupTopicPartition) {
		row := fmt.Sprintf("%s/%d: offset %d", name, p.Partition, p.Offset)
		if text := groups.OrEmpty(p.Metadata); text != "" {
			row += fmt.Sprintf(", metadata %q", text)
		}
		if p.ErrorCode != 0 {
			row += ", " + codeName(p.ErrorCode)
		}
		rows = append(rows, row)
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			say(t.Topic, kmsg.OffsetFetchResponseGroupTopicPartition{Partition: p.Partition, ErrorCode: p.ErrorCode, Offset: p.Offset, Metadata: p.Metadata})
		}
	}
	for _, g := range resp.Groups {
		code, rows = g.ErrorCode, nil
		for _, t := range g.Topics {
			if t.Topic == "" { // named by ID
				t.Topic = strings.TrimRight(string(t.TopicID[:15]), "\x00")
			}
			for _, p := range t.Partitions {
				say(t.Topic, p)
			}
		}
	}
	if code != 0 {
		rows = slices.Insert(rows, 0, codeName(code))
	}
	return strings.Join(rows, "; ")
}

func TestOffsetsEveryVersion(t *testing.T) {
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for v := int16(1); v <= 10; v++ {
			group, unknown := fmt.Sprint("group ", v), errcode.UnknownTopicOrPartition
			nothing := "nowhere/0: offset -1"
			if v == 10 {
				unknown, nothing = errcode.UnknownTopicID, "nowhere/0: offset -1, UNKNOWN_TOPIC_ID"
			}
			if got := offsetsOf(c, v, group, "t", 0); got != "t/0: offset -1" {
				t.Errorf("v%d: unknown group: offsets = %s, want -1 and no error", v, got)
			}
			want := []int16{int16(errcode.UnknownTopicOrPartition), 0, int16(errcode.UnknownTopicOrPartition), int16(unknown), int16(unknown), int16(unknown)}
			if got := kafkatest.Commit(c, v, group, 40+int64(v), -1, 1, 2); !slices.Equal(got, want) {
				t.Errorf("v%d: codes %v, want %v", v, got, want)
			}
			committed := fmt.Sprintf(`t/1: offset %d, metadata "note"`, 40+v)
			if got := offsetsOf(c, v, group, "t", 0, 1); got != "t/0: offset -1; "+committed {
				t.Errorf("v%d: %s", v, got)
			}
			if got := offsetsOf(c, v, group, "nowhere", 0); got != nothing {
				t.Errorf("v%d: unknown topic: unexpected offsets %s", v, got)
			}
			if got := offsetsOf(c, v, group, ""); v >= 2 && got != committed {
				t.Errorf("v%d: all offsets = %s, want the committed one", v, got)
			}
		}
	})
}

// Offsets of a deleted topic are not returned, even if the name is reused. A node that cannot
// confirm its metadata returns NOT_COORDINATOR instead.
func TestOffsetsOfDeletedTopicsAreOmitted(t *testing.T) {
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		if codes := kafkatest.Commit(c, 8, "g", 5, 0); codes[0] != 0 {
			t.Fatal(codes)
		}
		h.Node.Mu.Lock()
		h.Node.Apply(&metadata.DeleteTopic{Name: "t", ID: kafkatest.TopicID("t")})
		h.Node.RefreshFunc = func() error { return raftgroup.ErrNotLeader }
		h.Node.Mu.Unlock()
		if got := offsetsOf(c, 8, "g", "t", 0); got != "NOT_COORDINATOR" {
			t.Errorf("unconfirmed metadata: response = %s, want 16", got)
		}
		h.Node.Mu.Lock()
		h.Node.RefreshFunc = nil
		h.Node.Mu.Unlock()
		for _, when := range []string{"deleted", "recreated"} {
			if got, all := offsetsOf(c, 8, "g", "t", 0), offsetsOf(c, 8, "g", ""); got != "t/0: offset -1" || all != noOffsets {
				t.Errorf("%s: offsets = %s, all offsets = %s; want none", when, got, all)
			}
			if when == "deleted" {
				h.Node.Mu.Lock()
				h.Node.Apply(&metadata.CreateTopic{Name: "t", ID: metadata.ID{77}, Partitions: [][]int32{{fakenode.ID}}})
				h.Node.Mu.Unlock()
			}
		}
	})
}

// In a request for several consumer groups, a later group's offsets include a topic that was
// created during the request.
func TestOffsetFetchSeesTopicCreatedDuringRequest(t *testing.T) {
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		if codes := kafkatest.Commit(c, 8, "a", 5, 0); codes[0] != 0 {
			t.Fatal(codes)
		}
		refreshes := 0
		h.Node.Mu.Lock()
		h.Node.Apply(&metadata.DeleteTopic{Name: "t", ID: kafkatest.TopicID("t")})
		h.Node.RefreshFunc = func() error {
			h.Node.Mu.Lock()
			defer h.Node.Mu.Unlock()
			if refreshes++; refreshes == 1 {
				h.Node.Apply(&metadata.CreateTopic{Name: "t", ID: metadata.ID{77}, Partitions: [][]int32{{fakenode.ID}}})
			}
			return nil
		}
		h.Node.Mu.Unlock()
		if _, err := h.Coordinator.Commit(coordinator.Caller{}, store.Membership{Group: "b", Generation: -1}, []store.Commit{{
			Partition: store.Partition{Topic: "t"}, Offset: store.Offset{TopicID: metadata.ID{77}, Offset: 9},
		}}); err != nil {
			t.Fatal(err)
		}
		req := kmsg.NewPtrOffsetFetchRequest()
		req.Version, req.Groups = 8, []kmsg.OffsetFetchRequestGroup{{Group: "a"}, {Group: "b"}}
		for _, g := range kafkatest.Ask[*kmsg.OffsetFetchResponse](c, req).Groups {
			if want := int(g.Group[0] - 'a'); g.ErrorCode != 0 || len(g.Topics) != want {
				t.Errorf("%+v", g)
			}
		}
	})
}

// Consumer groups are listed by state and type, described as Dead if unknown, and deleted with
// their offsets.
func TestListDescribeAndDeleteGroups(t *testing.T) {
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		kafkatest.Commit(c, 8, "empty", 5, 0, 1)
		join(c, 9, "busy", nil)
		list := func(version int16, states, types []string) (names []string) {
			req := kmsg.NewPtrListGroupsRequest()
			req.Version, req.StatesFilter, req.TypesFilter = version, states, types
			for _, g := range kafkatest.Ask[*kmsg.ListGroupsResponse](c, req).Groups {
				names = append(names, g.Group+g.GroupState+g.GroupType)
			}
			slices.Sort(names)
			return names
		}
		for v := int16(0); v <= 5; v++ {
			want := []string{"busy", "empty"}
			if v == 4 {
				want = []string{"busyCompletingRebalance", "emptyEmpty"}
			} else if v == 5 {
				want = []string{"busyCompletingRebalanceclassic", "emptyEmptyclassic"}
			}
			if got := list(v, nil, nil); !slices.Equal(got, want) {
				t.Errorf("v%d: %v", v, got)
			}
		}
		if got := list(5, []string{"empty"}, []string{"Classic"}); len(got) != 1 {
			t.Errorf("empty groups = %v, want one", got)
		}
		if got := list(5, nil, []string{"consumer"}); len(got) != 0 {
			t.Errorf("groups of type consumer = %v, want none", got)
		}
		for v := int16(0); v <= 6; v++ {
			req := kmsg.NewPtrDescribeGroupsRequest()
			req.Version, req.Groups = v, []string{"none"}
			if g := kafkatest.Ask[*kmsg.DescribeGroupsResponse](c, req).Groups[0]; g.State != "Dead" || (g.ErrorCode == int16(errcode.GroupIDNotFound)) != (v == 6) {
				t.Errorf("v%d: %+v", v, g)
			}
		}
		offsets := kmsg.NewPtrOffsetDeleteRequest()
		offsets.Group = "empty"
		offsets.Topics = []kmsg.OffsetDeleteRequestTopic{{Topic: "t", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{Partition: 1}}}}
		if a := kafkatest.Ask[*kmsg.OffsetDeleteResponse](c, offsets); a.ErrorCode != 0 || a.Topics[0].Partitions[0] != (kmsg.OffsetDeleteResponseTopicPartition{Partition: 1}) {
			t.Errorf("%+v", a)
		}
		if got := offsetsOf(c, 8, "empty", ""); got != `t/0: offset 5, metadata "note"` {
			t.Errorf("offsets after deleting partition 1 = %s, want only partition 0", got)
		}
		offsets.Group = "none"
		if a := kafkatest.Ask[*kmsg.OffsetDeleteResponse](c, offsets); a.ErrorCode != int16(errcode.GroupIDNotFound) {
			t.Errorf("%+v", a)
		}
		for v := int16(0); v <= 3; v++ {
			kafkatest.Commit(c, 8, "empty", 5, 0)
			req := kmsg.NewPtrDeleteGroupsRequest()
			req.Version, req.Groups = v, []string{"empty", "busy", "none"}
			var codes []int16
			for _, g := range kafkatest.Ask[*kmsg.DeleteGroupsResponse](c, req).Groups {
				codes = append(codes, g.ErrorCode)
			}
			if !slices.Equal(codes, []int16{0, int16(errcode.NonEmptyGroup), int16(errcode.GroupIDNotFound)}) {
				t.Errorf("v%d: %v", v, codes)
			}
		}
	})
}

// Requests get NOT_COORDINATOR if this node is not the coordinator, and so does a waiting JoinGroup
// when the server stops.
func TestNonCoordinatorRejectsGroupRequests(t *testing.T) {
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for i := range int32(5) {
			h.Node.At(metadata.OffsetsTopic, i).SetStatus(func(s *partition.Status) { s.Ready = false })
		}
		synctest.Wait()
		for v := int16(1); v <= 10; v++ {
			if codes := kafkatest.Commit(c, v, "g", 5, 0); codes[0] != int16(errcode.NotCoordinator) {
				t.Errorf("v%d: commit = %v, want NOT_COORDINATOR", v, codes)
			}
			want := "NOT_COORDINATOR"
			if v == 1 { // v1 has only per-partition error codes
				want = "t/0: offset -1, NOT_COORDINATOR"
			}
			if got := offsetsOf(c, v, "g", "t", 0); got != want {
				t.Errorf("v%d: OffsetFetch = %s, want NOT_COORDINATOR", v, got)
			}
		}
		h.Node.At(metadata.OffsetsTopic, 0).SetStatus(func(s *partition.Status) { s.Ready, s.Term = true, 9 })
		h.Node.AddTopic("v", 1) // wakes the coordinator
		synctest.Wait()
		other := h.Client()
		defer other.Close()
		req := kmsg.NewPtrJoinGroupRequest()
		req.Group, req.SessionTimeoutMillis, req.RebalanceTimeoutMillis, req.ProtocolType = "d", 10_000, 10_000, "consumer"
		req.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
		req.InstanceID = kmsg.StringPtr("instance")
		req.Version = 5
		responses := make(chan kmsg.Response, 1)
		go func() { responses <- kafkatest.Ask[kmsg.Response](other, req) }()
		synctest.Wait()
		if len(responses) > 0 {
			t.Fatalf("JoinGroup = %+v, want it to wait", <-responses)
		}
		h.Cancel()
		if a := (<-responses).(*kmsg.JoinGroupResponse); a.ErrorCode != int16(errcode.NotCoordinator) {
			t.Errorf("JoinGroup at shutdown = %+v, want NOT_COORDINATOR", a)
		}
	})
}

// While the coordinator loads, members get codes that clients do not treat as fatal.
func TestLoadingCoordinatorReturnsRetriableErrors(t *testing.T) {
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		kafkatest.Commit(c, 8, "d", 5, 0) // group d maps to partition 0
		p := h.Node.At(metadata.OffsetsTopic, 0)
		p.Mu.Lock()
		p.ReadErr = fakenode.ErrDisk
		p.Mu.Unlock()
		p.SetStatus(func(s *partition.Status) { s.Term++ })
		h.Node.AddTopic("v", 1) // wakes the coordinator
		synctest.Wait()
		beat, sync := kmsg.NewPtrHeartbeatRequest(), kmsg.NewPtrSyncGroupRequest()
		beat.Group, sync.Group = "d", "d"
		if a := kafkatest.Ask[*kmsg.HeartbeatResponse](c, beat); a.ErrorCode != 0 {
			t.Errorf("Heartbeat: code = %d, want 0", a.ErrorCode)
		}
		if a := kafkatest.Ask[*kmsg.SyncGroupResponse](c, sync); a.ErrorCode != int16(errcode.RebalanceInProgress) {
			t.Errorf("SyncGroup: code = %d, want REBALANCE_IN_PROGRESS", a.ErrorCode)
		}
		if codes := kafkatest.Commit(c, 8, "d", 5, 0); codes[0] != int16(errcode.CoordinatorLoadInProgress) {
			t.Errorf("commit = %v, want COORDINATOR_LOAD_IN_PROGRESS", codes)
		}
		h.WantLog("reloading consumer group state", fakenode.ErrDisk.Error())
	})
}

// Clients cannot write to, truncate or grow __consumer_offsets, or give it a retention.
func TestOffsetsTopicIsReadOnlyForClients(t *testing.T) {
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		meta1 := kafkatest.Ask[*kmsg.MetadataResponse](c, kafkatest.Metadata(9, metadata.OffsetsTopic, "t"))
		if !meta1.Topics[0].IsInternal || meta1.Topics[1].IsInternal {
			t.Errorf("topics = %+v, want only __consumer_offsets internal", meta1.Topics)
		}
		a := kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.Produce(9, -1, map[string][][]byte{metadata.OffsetsTopic: {kafkatest.Plain(1, "x")}}))
		if code := a.Topics[0].Partitions[0].ErrorCode; code != int16(errcode.InvalidTopic) {
			t.Errorf("Produce: code = %d, want INVALID_TOPIC_EXCEPTION", code)
		}
		trim := kmsg.NewPtrDeleteRecordsRequest()
		trim.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: metadata.OffsetsTopic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: -1}}}}
		if code := kafkatest.Ask[*kmsg.DeleteRecordsResponse](c, trim).Topics[0].Partitions[0].ErrorCode; code != int16(errcode.InvalidTopic) {
			t.Errorf("DeleteRecords: code = %d, want INVALID_TOPIC_EXCEPTION", code)
		}
		grow := kmsg.NewPtrCreatePartitionsRequest()
		grow.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: metadata.OffsetsTopic, Count: 100}}
		if code := kafkatest.Ask[*kmsg.CreatePartitionsResponse](c, grow).Topics[0].ErrorCode; code != int16(errcode.InvalidTopic) {
			t.Errorf("CreatePartitions: code = %d, want INVALID_TOPIC_EXCEPTION", code)
		}
		alter := kmsg.NewPtrIncrementalAlterConfigsRequest()
		alter.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: metadata.OffsetsTopic}}
		for name, want := range map[string]errcode.Code{"retention.ms": errcode.InvalidConfig, "retention.bytes": errcode.InvalidConfig, "segment.bytes": errcode.None} {
			alter.Resources[0].Configs = []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: kmsg.StringPtr("1000000")}}
			if got := kafkatest.Ask[*kmsg.IncrementalAlterConfigsResponse](c, alter).Resources[0].ErrorCode; got != int16(want) {
				t.Errorf("set %s: code %d, want %d", name, got, want)
			}
		}
	})
}

func TestOffsetDeleteOfUnknownPartitions(t *testing.T) {
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		kafkatest.Commit(c, 8, "g", 5, 0, 1)
		req := &kmsg.OffsetDeleteRequest{Group: "g"}
		for _, topic := range []string{"t", "nowhere"} {
			req.Topics = append(req.Topics, kmsg.OffsetDeleteRequestTopic{
				Topic: topic, Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{Partition: -1}, {Partition: 1}, {Partition: 2}},
			})
		}
		var codes []int16
		for _, topic := range kafkatest.Ask[*kmsg.OffsetDeleteResponse](c, req).Topics {
			for _, p := range topic.Partitions {
				codes = append(codes, p.ErrorCode)
			}
		}
		const missing = int16(errcode.UnknownTopicOrPartition)
		if want := []int16{missing, 0, missing, missing, missing, missing}; !slices.Equal(codes, want) {
			t.Errorf("codes = %v, want %v", codes, want)
		}
		if got := offsetsOf(c, 8, "g", ""); got != `t/0: offset 5, metadata "note"` {
			t.Errorf("offsets = %s, want only partition 0", got)
		}
	})
}

// Authorized operations are reported on request, in rows without an error.
func TestDescribeGroupsAuthorizedOperations(t *testing.T) {
	const omitted = -1 << 31
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		kafkatest.Commit(c, 8, "g", 5, 0)
		all := int32(acl.GroupType.Operations())
		for _, x := range []struct {
			version        int16
			include        bool
			known, unknown int32
		}{
			{version: 3, include: true, known: all, unknown: all},
			{version: 6, include: true, known: all, unknown: omitted},
			{version: 5, include: false, known: omitted, unknown: omitted},
		} {
			req := &kmsg.DescribeGroupsRequest{Version: x.version, Groups: []string{"g", "none"}, IncludeAuthorizedOperations: x.include}
			if rows := kafkatest.Ask[*kmsg.DescribeGroupsResponse](c, req).Groups; rows[0].AuthorizedOperations != x.known || rows[1].AuthorizedOperations != x.unknown {
				t.Errorf("%+v: got %d and %d", x, rows[0].AuthorizedOperations, rows[1].AuthorizedOperations)
			}
		}
	})
}
