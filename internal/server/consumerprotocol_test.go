package server_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// joinAsConsumer joins group g with the consumer protocol. An empty regex is none.
func joinAsConsumer(c *kafkatest.Client, regex string, topics ...string) *kmsg.ConsumerGroupHeartbeatResponse {
	return kafkatest.Ask[*kmsg.ConsumerGroupHeartbeatResponse](c, &kmsg.ConsumerGroupHeartbeatRequest{
		Version: 1, Group: "g", MemberID: "m", RebalanceTimeoutMillis: 60_000,
		SubscribedTopicNames: topics, SubscribedTopicRegex: &regex, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
	})
}

func TestLargeRegexIsRejectedWithAShortMessage(t *testing.T) {
	servertest.RunWithGroups(t, func(t *testing.T, _ *servertest.Harness, c *kafkatest.Client) {
		if a := joinAsConsumer(c, "", "t"); a.ErrorCode != 0 {
			t.Errorf("join without a regex = %+v, want success", a)
		}

		for _, regex := range []string{strings.Repeat("t", wire.StringBytesMax), strings.Repeat("(ab){1000}", 20)} {
			a := joinAsConsumer(c, regex)
			if a.ErrorCode != int16(errcode.InvalidRegularExpression) || len(*a.ErrorMessage) > errcode.MessageBytesMax {
				t.Errorf("regex of %d bytes: code %d, want INVALID_REGULAR_EXPRESSION with a short message", len(regex), a.ErrorCode)
			}
		}
	})
}

func TestSubscriptionsFollowTheACLs(t *testing.T) {
	runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
		g.Coordinator.Start()
		defer g.Coordinator.Close()
		g.grant(acl.Read, acl.Group("g"))
		g.grant(acl.Describe, acl.Topic("u"))
		kafkatest.FindCoordinator(g.c, 4, "g")
		synctest.Wait()

		var a *kmsg.ConsumerGroupHeartbeatResponse
		for range 3 { // the regex is resolved, and then the partitions are assigned
			a = joinAsConsumer(g.c, "t|u")
			time.Sleep(2 * time.Second)
		}
		allowed, _ := g.Node.Topics().ByName("u")
		if a.Assignment == nil || len(a.Assignment.Topics) != 1 || a.Assignment.Topics[0].TopicID != allowed.ID {
			t.Errorf("code %d, assignment %+v; want only topic u", a.ErrorCode, a.Assignment)
		}

		if code := joinAsConsumer(g.c, "", "t", "u").ErrorCode; code != int16(errcode.TopicAuthorizationFailed) {
			t.Errorf("denied topic: code %d, want TOPIC_AUTHORIZATION_FAILED", code)
		}
		g.onRefresh(func() error { return errors.New("no quorum") })
		if code := joinAsConsumer(g.c, "", "t", "u").ErrorCode; code != int16(errcode.NotCoordinator) {
			t.Errorf("denied by unconfirmed ACLs: code %d, want NOT_COORDINATOR", code)
		}
	})
}
