//go:build integration

package groups_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// Ten thousand members, each on its own connection, form one consumer group and get their
// assignments, while another group commits.
func TestTenThousandMembers(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	servertest.RunWithCoordinator(t, request.Config{MaxConnections: 10_001}, node, func(t *testing.T, h *servertest.Harness, other *kafkatest.Client) {
		members := make([]*kafkatest.Client, 10_000)
		for i := range members {
			members[i] = h.Client()
			defer members[i].Close()
			members[i].Send(&kmsg.JoinGroupRequest{
				Version: 3, Group: "crowd", SessionTimeoutMillis: 10_000, RebalanceTimeoutMillis: 10_000, ProtocolType: "consumer",
				Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: make([]byte, 100)}},
			})
		}
		if codes := kafkatest.Commit(other, 8, "other", 1, 0); codes[0] != 0 {
			t.Errorf("commit of another group = %v, want success", codes)
		}
		share := func(id string) []byte { return []byte(strings.Repeat(id, 5)) }
		ids := make([]string, len(members))
		for i, m := range members {
			a := m.Receive().(*kmsg.JoinGroupResponse)
			if ids[i] = a.MemberID; a.ErrorCode != 0 || a.Generation != 1 {
				t.Fatalf("member %d: JoinGroup = code %d, generation %d; want 0 and 1", i, a.ErrorCode, a.Generation)
			}
			sync := &kmsg.SyncGroupRequest{Version: 5, Group: "crowd", MemberID: a.MemberID, Generation: 1}
			for _, m := range a.Members {
				sync.GroupAssignment = append(sync.GroupAssignment, kmsg.SyncGroupRequestGroupAssignment{MemberID: m.MemberID, MemberAssignment: share(m.MemberID)})
			}
			m.Send(sync)
		}
		for i, m := range members {
			if a := m.Receive().(*kmsg.SyncGroupResponse); a.ErrorCode != 0 || !slices.Equal(a.MemberAssignment, share(ids[i])) {
				t.Fatalf("member %d: SyncGroup = %+v, want its assignment", i, a)
			}
		}
	})
}
