package groups_test

import (
	"fmt"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// commitOne commits an offset for one partition of topic t. From v10 the request names it by id.
func commitOne(c *kafkatest.Client, version int16, id metadata.ID, partition int32, offset int64) errcode.Code {
	req := &kmsg.OffsetCommitRequest{Version: version, Group: "g", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{
		Topic: "t", TopicID: id, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: partition, Offset: offset}},
	}}}
	return errcode.Code(kafkatest.Ask[*kmsg.OffsetCommitResponse](c, req).Topics[0].Partitions[0].ErrorCode)
}

// lag makes the node apply commands only at its next confirmation. It returns a function that
// applies them unless that has happened.
func lag(node *fakenode.Node, commands ...metadata.Command) (catchUp func()) {
	catchUp = sync.OnceFunc(func() {
		node.Mu.Lock()
		defer node.Mu.Unlock()
		for _, c := range commands {
			node.Apply(c)
		}
	})
	onRefresh(node, func() error { catchUp(); return nil })
	return catchUp
}

func onRefresh(node *fakenode.Node, refresh func() error) {
	node.Mu.Lock()
	defer node.Mu.Unlock()
	node.RefreshFunc = refresh
}

func TestOffsetRequestsUnderALeaseDoNotConfirmTheMetadata(t *testing.T) {
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		onRefresh(h.Node, func() error { t.Error("the metadata was confirmed"); return nil })
		for v := int16(2); v <= 10; v++ {
			code, want := commitOne(c, v, kafkatest.TopicID("t"), 1, int64(v)), fmt.Sprintf("t/1: offset %d", v)
			if one, all := offsetsOf(c, v, "g", "t", 1), offsetsOf(c, v, "g", ""); code != errcode.None || one != want || all != want {
				t.Errorf("v%d: code %d, offsets %s and %s; want 0 and %s", v, code, one, all, want)
			}
		}
	})
}

// Topic t has two partitions and offset 5 in partition 0. It is changed through another node, and
// this node gets a commit of offset 9 before it has applied the whole change.
func TestOffsetCommitWithLaggingMetadata(t *testing.T) {
	type commands = []metadata.Command
	old, next, here := metadata.ID(kafkatest.TopicID("t")), metadata.ID{77}, [][]int32{{fakenode.ID}}
	remove, create := &metadata.DeleteTopic{Name: "t", ID: old}, &metadata.CreateTopic{Name: "t", ID: next, Partitions: [][]int32{{fakenode.ID}, {fakenode.ID}}}
	grow := &metadata.AddPartitions{Name: "t", ID: old, From: 2, Partitions: here}
	for name, x := range map[string]struct {
		applied, missing commands
		expired          bool // the barrier has waited for the end of this node's lease
		id               metadata.ID
		partition        int32
		byName, byID     errcode.Code
		local            bool   // the commit needs no confirmation
		offsets          string // after the node has caught up
	}{
		"unchanged, lease expired": {expired: true, id: old, offsets: "t/0: offset 9"},
		"deleted, lease expired": {
			missing: commands{remove}, expired: true, id: old,
			byName: errcode.UnknownTopicOrPartition, byID: errcode.UnknownTopicID, offsets: noOffsets,
		},
		"deletion still at the barrier":     {missing: commands{remove}, id: old, local: true, offsets: noOffsets},
		"created after an applied deletion": {applied: commands{remove}, missing: commands{create}, id: next, partition: 1, offsets: "t/1: offset 9"},
		"recreated, lease expired":          {missing: commands{remove, create}, expired: true, id: next, partition: 1, offsets: "t/1: offset 9"},
		"partition added":                   {missing: commands{grow}, id: old, partition: 2, offsets: "t/0: offset 5; t/2: offset 9"},
		"partition that does not exist": {
			missing: commands{grow}, id: old, partition: 3,
			byName: errcode.UnknownTopicOrPartition, byID: errcode.UnknownTopicOrPartition, offsets: "t/0: offset 5",
		},
	} {
		for version, want := range map[int16]errcode.Code{9: x.byName, 10: x.byID} {
			t.Run(fmt.Sprintf("%s/v%d", name, version), func(t *testing.T) {
				servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
					commitOne(c, version, old, 0, 5)
					lag(h.Node, x.applied...)()
					h.Node.LeaseExpired.Store(x.expired)
					onRefresh(h.Node, func() error { return raftgroup.ErrNotLeader })
					if got := commitOne(c, version, x.id, x.partition, 7); !x.local && got != errcode.NotCoordinator {
						t.Errorf("without a metadata leader: code %d, want NOT_COORDINATOR", got)
					}
					catchUp := lag(h.Node, x.missing...)
					if got := commitOne(c, version, x.id, x.partition, 9); got != want {
						t.Errorf("code %d, want %d", got, want)
					}
					catchUp()
					if got := offsetsOf(c, 9, "g", ""); got != x.offsets {
						t.Errorf("offsets = %s, want %s", got, x.offsets)
					}
				})
			})
		}
	}
}

func TestOffsetFetchWithoutALeaseOmitsTheOffsetOfARecreatedTopic(t *testing.T) {
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		commitOne(c, 9, metadata.ID{}, 0, 5)
		h.Node.LeaseExpired.Store(true)
		lag(h.Node, &metadata.DeleteTopic{Name: "t", ID: kafkatest.TopicID("t")},
			&metadata.CreateTopic{Name: "t", ID: metadata.ID{77}, Partitions: [][]int32{{fakenode.ID}}})
		if got := offsetsOf(c, 9, "g", "t", 0); got != "t/0: offset -1" {
			t.Errorf("offsets = %s, want none", got)
		}
	})
}

// A consumer that is told that it has no offset resets its position, so a change of ACLs that the
// node has yet to apply must not cause that response.
func TestLaggingACLsHideNoOffset(t *testing.T) {
	read := func(r acl.Resource) []acl.ACL {
		return []acl.ACL{{Resource: r, Pattern: acl.Literal, Principal: acl.Everyone, Host: "*", Operation: acl.Read, Permission: acl.Allow}}
	}
	servertest.RunWithGroups(t, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		commitOne(c, 9, metadata.ID{}, 0, 5)
		if err := h.Node.Finalize(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
		lag(h.Node, &metadata.CreateACLs{ACLs: read(acl.Group("g"))}, &metadata.SetACLMode{Mode: acl.Enforce})()
		lag(h.Node, &metadata.CreateACLs{ACLs: read(acl.Topic("t"))})
		if got := offsetsOf(c, 9, "g", ""); got != "t/0: offset 5" {
			t.Errorf("after a grant: all offsets = %s, want offset 5", got)
		}

		// The denial of u updates the view after t was authorized.
		lag(h.Node, &metadata.DeleteACLs{ACLs: read(acl.Topic("t"))})
		req := &kmsg.OffsetFetchRequest{Version: 7, Group: "g", Topics: []kmsg.OffsetFetchRequestTopic{
			{Topic: "t", Partitions: []int32{0}}, {Topic: "u", Partitions: []int32{0}},
		}}
		if got := kafkatest.Ask[*kmsg.OffsetFetchResponse](c, req).Topics[0].Partitions[0]; got.ErrorCode == 0 && got.Offset != 5 {
			t.Errorf("during a revocation: %+v, want offset 5 or an error", got)
		}
		h.WantLog("denied", "Topic:u")
	})
}
