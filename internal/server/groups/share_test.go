package groups_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// shareClient sends the requests of the share group s, and returns their responses as text.
type shareClient struct {
	*servertest.Harness
	t      *testing.T
	c      *kafkatest.Client
	events chan audit.Event
}

func (s *shareClient) finalize() {
	if err := s.Node.Finalize(s.t.Context(), nil); err != nil {
		s.t.Fatal(err)
	}
}

// runShares runs a test with the topics t, of two partitions, and u. The leader
// of each partition has the offsets 0 to 9, and no share groups.
func runShares(t *testing.T, test func(*shareClient)) {
	node := fakenode.New()
	node.Shares = map[fakenode.Key]share.LeaderProgress{}
	for _, topic := range []*metadata.Topic{node.AddTopic("t", 2), node.AddTopic("u", 1)} {
		for i := range topic.Partitions {
			node.Shares[fakenode.Key{Topic: topic.ID, Index: int32(i)}] = share.LeaderProgress{HighWatermark: 10}
		}
	}

	s := &shareClient{events: make(chan audit.Event, 100)}
	config := request.Config{Audit: func(e audit.Event) { s.events <- e }}
	servertest.RunWithCoordinator(t, config, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		s.Harness, s.t, s.c = h, t, c
		test(s)
	})
}

func (s *shareClient) want(got, want string) {
	s.t.Helper()
	if got != want {
		s.t.Errorf("response = %q, want %q", got, want)
	}
}

func (s *shareClient) execute(c metadata.Command) {
	if err := s.Node.Execute(s.t.Context(), c); err != nil {
		s.t.Fatal(err)
	}
}

func codeName(code int16) string { return errcode.Code(code).Name() }

func (s *shareClient) heartbeat(epoch int32, topics ...string) string {
	req := &kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: "s", MemberID: "m", MemberEpoch: epoch, SubscribedTopicNames: topics}
	resp := kafkatest.Ask[*kmsg.ShareGroupHeartbeatResponse](s.c, req)
	if resp.ErrorCode != 0 {
		return codeName(resp.ErrorCode)
	}

	text := fmt.Sprintf("member %s, epoch %d, heartbeat every %d ms", *resp.MemberID, resp.MemberEpoch, resp.HeartbeatIntervalMillis)
	for i := 0; resp.Assignment != nil && i < len(resp.Assignment.TopicPartitions); i++ {
		row := resp.Assignment.TopicPartitions[i]
		topic, _ := s.Node.Topics().ByID(row.TopicID)
		text += fmt.Sprint(", assigned ", topic.Name, row.Partitions)
	}
	return text
}

func (s *shareClient) describe(group string) string {
	req := &kmsg.ShareGroupDescribeRequest{Version: 1, GroupIDs: []string{group}}
	g := kafkatest.Ask[*kmsg.ShareGroupDescribeResponse](s.c, req).Groups[0]
	if g.ErrorCode != 0 {
		return codeName(g.ErrorCode)
	}

	text := fmt.Sprint(g.GroupState, ", assignor ", g.Assignor, ", epoch ", g.GroupEpoch)
	for _, m := range g.Members {
		text += fmt.Sprintf("; member %s, epoch %d, client %s%s, subscribed to %v", m.MemberID, m.MemberEpoch, m.ClientID, m.ClientHost, m.SubscribedTopicNames)
		for _, t := range m.Assignment.TopicPartitions {
			text += fmt.Sprint(", assigned ", t.Topic, t.Partitions)
		}
	}
	return text
}

// offsets describes partitions 0 and 1 of the topics, or all offsets.
func (s *shareClient) offsets(topics ...string) string {
	query := kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: "s"}
	for _, topic := range topics {
		query.Topics = append(query.Topics, kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: topic, Partitions: []int32{0, 1}})
	}
	req := &kmsg.DescribeShareGroupOffsetsRequest{Version: 1, Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{query}}
	g := kafkatest.Ask[*kmsg.DescribeShareGroupOffsetsResponse](s.c, req).Groups[0]
	if g.ErrorCode != 0 {
		return codeName(g.ErrorCode)
	}

	var rows []string
	for _, t := range g.Topics {
		for _, p := range t.Partitions {
			row := fmt.Sprintf("%s/%d: start %d, lag %d", t.Topic, p.Partition, p.StartOffset, p.Lag)
			if locks, ok := wire.ShareLocksOf(&p); ok {
				row += fmt.Sprintf(", locked %d, dead letters %d", locks.Locked, locks.DeadLetters)
			}
			if p.ErrorCode != 0 {
				row += ", " + codeName(p.ErrorCode)
			}
			rows = append(rows, row)
		}
	}
	return strings.Join(rows, "; ")
}

// alter sets the start offset in one partition of each topic.
func (s *shareClient) alter(index int32, start int64, topics ...string) string {
	req := &kmsg.AlterShareGroupOffsetsRequest{GroupID: "s"}
	for _, topic := range topics {
		partitions := []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{Partition: index, StartOffset: start}}
		req.Topics = append(req.Topics, kmsg.AlterShareGroupOffsetsRequestTopic{Topic: topic, Partitions: partitions})
	}

	resp := kafkatest.Ask[*kmsg.AlterShareGroupOffsetsResponse](s.c, req)
	text := codeName(resp.ErrorCode)
	for _, t := range resp.Topics {
		text += " " + t.Topic + ":" + codeName(t.Partitions[0].ErrorCode)
	}
	return text
}

func (s *shareClient) deleteOffsets(topics ...string) string {
	req := &kmsg.DeleteShareGroupOffsetsRequest{GroupID: "s"}
	for _, topic := range topics {
		req.Topics = append(req.Topics, kmsg.DeleteShareGroupOffsetsRequestTopic{Topic: topic})
	}

	resp := kafkatest.Ask[*kmsg.DeleteShareGroupOffsetsResponse](s.c, req)
	text := codeName(resp.ErrorCode)
	for _, t := range resp.Topics {
		text += " " + t.Topic + ":" + codeName(t.ErrorCode)
	}
	return text
}

func (s *shareClient) deleteGroup() string {
	req := &kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{"s"}}
	return codeName(kafkatest.Ask[*kmsg.DeleteGroupsResponse](s.c, req).Groups[0].ErrorCode)
}

func (s *shareClient) list(types ...string) (text string) {
	for _, g := range kafkatest.Ask[*kmsg.ListGroupsResponse](s.c, &kmsg.ListGroupsRequest{Version: 5, TypesFilter: types}).Groups {
		text += fmt.Sprintln(g.Group, g.GroupType, g.ProtocolType, g.GroupState)
	}
	return text
}

func TestShareGroupFromJoinToDeletion(t *testing.T) {
	runShares(t, func(s *shareClient) {
		s.want(s.describe("s"), "GROUP_ID_NOT_FOUND")
		s.want(s.describe(""), "INVALID_GROUP_ID")
		s.want(s.heartbeat(0), "INVALID_REQUEST")
		s.want(s.heartbeat(0, "u", "t", "missing"), "member m, epoch 2, heartbeat every 5000 ms, assigned t[0 1], assigned u[0]")
		s.want(s.heartbeat(2), "member m, epoch 2, heartbeat every 5000 ms")
		s.want(s.heartbeat(3), "FENCED_MEMBER_EPOCH")
		s.want(s.describe("s"), "Stable, assignor simple, epoch 2; "+
			"member m, epoch 2, client test/pipe, subscribed to [missing t u], assigned t[0 1], assigned u[0]")

		s.want(s.list("Share"), "s share share Stable\n")
		s.want(s.list("classic", "consumer"), "")
		for _, got := range []string{s.alter(0, 1, "t"), s.deleteOffsets("t"), s.deleteGroup()} {
			s.want(got, "NON_EMPTY_GROUP")
		}

		s.want(s.heartbeat(-1), "member m, epoch -1, heartbeat every 0 ms")
		s.want(s.describe("s"), "Empty, assignor simple, epoch 3")
		s.want(s.alter(0, 1, "t"), "NONE t:NONE")
		s.want(s.deleteGroup(), "NONE")
		s.want(s.list()+s.offsets(), "")
	})
}

func TestShareOffsetsAreAlteredAndDeleted(t *testing.T) {
	const unknown = "UNKNOWN_TOPIC_OR_PARTITION"
	runShares(t, func(s *shareClient) {
		s.want(s.deleteOffsets("t"), "GROUP_ID_NOT_FOUND")
		s.want(s.alter(1, 4, "missing", "u", "t"), "NONE missing:"+unknown+" u:"+unknown+" t:NONE")
		s.want(s.offsets(), "t/1: start 4, lag 6, locked 0, dead letters 0")
		s.want(s.offsets("missing", "t"), "missing/0: start -1, lag -1; "+
			"missing/1: start -1, lag -1; "+
			"t/0: start -1, lag -1; "+
			"t/1: start 4, lag 6, locked 0, dead letters 0")

		s.want(s.deleteOffsets("u", "t", "missing", "t"), "NONE u:"+unknown+" t:NONE missing:"+unknown)
		s.want(s.offsets(), "")
		s.want(s.describe("s"), "Empty, assignor simple, epoch 1")

		synctest.Wait()
		var events []string
		for len(s.events) > 0 {
			e := <-s.events
			events = append(events, e.Action+" "+e.Resource+" "+e.Result)
		}
		s.want(strings.Join(events, ", "), "DeleteShareGroupOffsets Group:s GROUP_ID_NOT_FOUND, "+
			"AlterShareGroupOffsets Group:s "+unknown+", DeleteShareGroupOffsets Group:s "+unknown)
	})
}

func TestShareOffsetsComeFromLeadersWithTheSameStateID(t *testing.T) {
	runShares(t, func(s *shareClient) {
		s.alter(0, 2, "t", "u")
		s.alter(1, 2, "t")
		t, u := kafkatest.TopicID("t"), kafkatest.TopicID("u")
		p, err := s.Coordinator.ReportShare(s.t.Context(), share.Report{Group: "s", Topic: t})
		if err != nil {
			s.t.Fatal(err)
		}

		// The leader of t/1 has another ID, since each partition has its own.
		progress := share.Progress{Position: share.Position{ID: p.ID, Start: 5}, Lag: 4, Locked: 3, DeadLetters: 1}
		s.Node.Mu.Lock()
		s.Node.Shares[fakenode.Key{Topic: t}] = share.LeaderProgress{Progress: progress, HighWatermark: 10}
		s.Node.Shares[fakenode.Key{Topic: t, Index: 1}] = share.LeaderProgress{Progress: progress, HighWatermark: 10}
		delete(s.Node.Shares, fakenode.Key{Topic: u})
		s.Node.Mu.Unlock()
		s.want(s.offsets(), "t/0: start 5, lag 4, locked 3, dead letters 1; "+
			"t/1: start 2, lag 8, locked 0, dead letters 0; "+
			"u/0: start 2, lag -1, LEADER_NOT_AVAILABLE")

		// The offsets of a deleted topic are hidden before the coordinator has removed them. Its
		// successor is newer than the group, and so starts at 0.
		s.execute(&metadata.DeleteTopic{Name: "t", ID: t})
		s.execute(&metadata.CreateTopic{Name: "t", ID: metadata.ID{0xee}, Partitions: [][]int32{{fakenode.ID}}})
		s.want(s.offsets(), "t/0: start 0, lag -1, LEADER_NOT_AVAILABLE; u/0: start 2, lag -1, LEADER_NOT_AVAILABLE")
		s.want(s.offsets("t"), "t/0: start 0, lag -1, LEADER_NOT_AVAILABLE; t/1: start -1, lag -1")
	})
}

func TestShareOffsetsShowTheBacklogOfPartitionsThatHaveNotJoined(t *testing.T) {
	runShares(t, func(s *shareClient) {
		const none = ", locked 0, dead letters 0"
		setEnd := func(topic [16]byte, index int32, end batch.Offset) {
			s.Node.Mu.Lock()
			defer s.Node.Mu.Unlock()
			s.Node.Shares[fakenode.Key{Topic: topic, Index: index}] = share.LeaderProgress{HighWatermark: end}
		}

		id := kafkatest.TopicID("t")
		s.alter(0, 2, "t")
		s.execute(&metadata.AddPartitions{Name: "t", ID: id, From: 2, Partitions: [][]int32{{fakenode.ID}}})
		setEnd(id, 2, 4)
		stored, added := "t/0: start 2, lag 8"+none+"; ", "t/2: start 0, lag 4"+none
		s.want(s.offsets(), stored+added)

		s.execute(&metadata.AlterGroup{Group: "s", Change: metadata.Change{Set: metadata.Settings{"share.auto.offset.reset": "earliest"}}})
		s.want(s.offsets(), stored+"t/1: start -1, lag 10"+none+"; "+added)
		setEnd(id, 1, 0)
		s.want(s.offsets(), stored+added)
		s.want(s.offsets("t"), stored+"t/1: start -1, lag -1")

		s.execute(&metadata.DeleteTopic{Name: "t", ID: id})
		s.execute(&metadata.CreateTopic{Name: "t", ID: metadata.ID{0xee}, Partitions: [][]int32{{fakenode.ID}}})
		setEnd(metadata.ID{0xee}, 0, 3)
		s.want(s.offsets(), "t/0: start 0, lag 3"+none)
	})
}

// A few bytes must not make the node ask the leaders again.
func TestRepeatedShareGroupIsRejected(t *testing.T) {
	runShares(t, func(s *shareClient) {
		s.alter(0, 2, "t")
		req := &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: "s"}, {GroupID: "s"}}}
		groups := kafkatest.Ask[*kmsg.DescribeShareGroupOffsetsResponse](s.c, req).Groups
		s.want(fmt.Sprint(len(groups[0].Topics), " ", codeName(groups[1].ErrorCode)), "1 INVALID_REQUEST")
	})
}

func TestShareOffsetsNeedConfirmedMetadata(t *testing.T) {
	runShares(t, func(s *shareClient) {
		s.Node.Mu.Lock()
		s.Node.RefreshFunc = func() error { return errors.New("no majority") }
		s.Node.Mu.Unlock()
		for _, got := range []string{s.offsets(), s.alter(0, 1, "t"), s.deleteOffsets("t")} {
			s.want(got, "NOT_COORDINATOR")
		}
	})
}

func TestShareOffsetsOfAMirrorCannotBeAltered(t *testing.T) {
	runShares(t, func(s *shareClient) {
		notes := metadata.MirrorNotes(adminapi.NewMirror{Source: adminapi.MirrorSource{Cluster: "old", Topic: [16]byte{1}}}, 1)
		s.Node.Mu.Lock()
		s.Node.PlaceTopic("copy", [][]int32{{fakenode.ID}}, notes)
		s.Node.Mu.Unlock()

		s.want(s.alter(0, 1, "copy", "t"), "NONE copy:POLICY_VIOLATION t:NONE")
		s.want(s.offsets(), "t/0: start 1, lag 9, locked 0, dead letters 0")
	})
}

func TestShareGroupsFollowKafkasACLRules(t *testing.T) {
	const groupDenied, topicDenied = "GROUP_AUTHORIZATION_FAILED", "TOPIC_AUTHORIZATION_FAILED"
	runShares(t, func(s *shareClient) {
		grant := func(op acl.Operation, r acl.Resource) {
			rule := acl.ACL{Resource: r, Pattern: acl.Literal, Principal: acl.Everyone, Host: "*", Operation: op, Permission: acl.Allow}
			s.execute(&metadata.CreateACLs{ACLs: []acl.ACL{rule}})
		}
		s.alter(0, 1, "t", "u")
		s.heartbeat(0, "t")
		s.execute(&metadata.SetACLMode{Mode: acl.Enforce})
		s.want(s.describe("s")+" "+s.offsets(), groupDenied+" "+groupDenied)

		grant(acl.Describe, acl.Group("s"))
		s.want(s.heartbeat(2)+" "+s.alter(0, 1, "t"), groupDenied+" "+groupDenied)
		s.want(s.describe("s"), topicDenied)
		s.want(s.offsets("t"), "t/0: start -1, lag -1, "+topicDenied+"; t/1: start -1, lag -1, "+topicDenied)

		grant(acl.Read, acl.Group("s"))
		grant(acl.Describe, acl.Topic("t"))
		s.want(s.heartbeat(2, "t", "u"), topicDenied)
		s.want(s.offsets(), "t/0: start 1, lag 9, locked 0, dead letters 0")
		s.heartbeat(-1)
		s.want(s.alter(0, 2, "t"), "NONE t:"+topicDenied)
		s.want(s.deleteOffsets("t"), groupDenied)

		grant(acl.Read, acl.Topic("t"))
		grant(acl.Delete, acl.Group("s"))
		s.want(s.alter(0, 2, "t"), "NONE t:NONE")
		s.want(s.deleteOffsets("t", "u"), "NONE t:NONE u:"+topicDenied)
		s.Log.Clear() // the denials
	})
}
