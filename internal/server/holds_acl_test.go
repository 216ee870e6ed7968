package server_test

import (
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

const (
	inPartition0 = `{"group":"g","topic":"t","partition":0,`
	heldState    = `"state_id":"07000000000000000000000000000000",`
)

// holdKeys gives partition 0 of the topic t held keys at the offsets 3 and 5. Partition 1 has no leader.
func (g *guarded) holdKeys() {
	topic, _ := g.Node.Topics().ByName("t")
	holds := []share.Hold{{Head: share.Head{Offset: 3}, Attempts: 10, Waiting: 2}, {Head: share.Head{Offset: 5, Retries: 1}, Attempts: 1}}

	g.Node.Mu.Lock()
	defer g.Node.Mu.Unlock()
	g.Node.Holds = map[fakenode.Key]share.HoldsPage{{Topic: topic.ID}: {
		Holds:      share.Holds{ID: share.StateID{7}, Keys: holds},
		RecordKeys: [][]byte{[]byte("ann"), []byte(strings.Repeat("b", share.KeyBytesMax+1))},
	}}
}

// wantAdmin checks an operation's code, and that its result contains a text.
func (g *guarded) wantAdmin(operation, arguments string, code errcode.Code, result string) {
	g.t.Helper()
	resp := kafkatest.Ask[*wire.AdminResponse](g.c, &wire.AdminRequest{Operation: operation, Arguments: []byte(arguments)})
	if resp.ErrorCode != int16(code) || !strings.Contains(string(resp.Result), result) {
		g.t.Errorf("%s %s: error %d %q, result %s; want %d and %s", operation, arguments, resp.ErrorCode, resp.ErrorMessage, resp.Result, code, result)
	}
}

func TestHeldKeysShowTheirRecordKeysOnlyToReaders(t *testing.T) {
	const list, arguments = string(adminapi.ListHolds), inPartition0 + `"limit":10,"keys":true}`
	runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
		g.holdKeys()
		g.wantAdmin(list, arguments, errcode.GroupAuthorizationFailed, "")
		g.grant(acl.Describe, acl.Group("g"))
		g.wantAdmin(list, arguments, errcode.TopicAuthorizationFailed, "")
		g.grant(acl.Describe, acl.Topic("t"))
		g.wantAdmin(list, arguments, errcode.None, heldState+`"holds":[{"offset":3,"retries":0,"attempts":10,"waiting":2,"key":null}`)

		g.grant(acl.Read, acl.Topic("t"))
		g.wantAdmin(list, arguments, errcode.None, `"key":"ann"},{"offset":5,"retries":1,"attempts":1,"waiting":0,"key":"`+
			strings.Repeat("b", share.KeyBytesMax)+`","key_truncated":true}`)

		g.onRefresh(func() error { return errNoMajority })
		g.wantAdmin(list, arguments, errcode.RequestTimedOut, "")
	})
}

func TestResolvingHeldKeysNeedsReadAndIsAudited(t *testing.T) {
	const resolve = string(adminapi.ResolveHolds)
	const heads = heldState + `"skip":true,"heads":[{"offset":3,"retries":0},{"offset":5,"retries":0}]}`
	runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
		g.holdKeys()
		g.grant(acl.Describe, acl.Group("g"))
		g.grant(acl.Describe, acl.Topic("t"))
		g.wantAdmin(resolve, inPartition0+heads, errcode.GroupAuthorizationFailed, "")
		g.grant(acl.Read, acl.Group("g"))
		g.wantAdmin(resolve, inPartition0+heads, errcode.TopicAuthorizationFailed, "")
		g.wantEvents("denial OnceMQAdmin resolve_holds READ Group:g denied", "denial OnceMQAdmin resolve_holds READ Topic:t denied")

		g.grant(acl.Read, acl.Topic("t"))
		g.wantAdmin(resolve, inPartition0+heads, errcode.None, `"AQA="`) // the bytes 1 and 0
		g.wantAdmin(resolve, `{"group":"g","topic":"t","partition":1,`+heads, errcode.NotLeaderOrFollower, "")
		g.wantEvents("change OnceMQAdmin Group:g resolve_holds skip t:0:3 ok",
			"change OnceMQAdmin Group:g resolve_holds skip t:1:3,5 NOT_LEADER_FOR_PARTITION")
	})
}

func TestInvalidRequestsAboutHeldKeysAreRejected(t *testing.T) {
	const list, resolve = string(adminapi.ListHolds), string(adminapi.ResolveHolds)
	runGuarded(t, acl.Off, func(t *testing.T, g *guarded) {
		g.holdKeys()
		for _, c := range [][2]string{
			{list, inPartition0 + `"limit":0}`},
			{list, inPartition0 + `"limit":1001}`},
			{list, inPartition0 + `"limit":101,"keys":true}`},
			{list, inPartition0 + `"limit":1,"from":-1}`},
			{list, `{"topic":"t","limit":1}`},
			{resolve, inPartition0 + heldState + `"heads":[]}`},
			{resolve, inPartition0 + heldState + `"heads":[{"offset":-1}]}`},
			{resolve, inPartition0 + `"state_id":"07","heads":[{"offset":3}]}`},
		} {
			g.wantAdmin(c[0], c[1], errcode.InvalidRequest, "")
		}

		for _, at := range []string{`"topic":"t","partition":2`, `"topic":"t","partition":-1`, `"topic":"none"`} {
			g.wantAdmin(list, `{"group":"g","limit":1,`+at+`}`, errcode.UnknownTopicOrPartition, "")
		}
	})
}
