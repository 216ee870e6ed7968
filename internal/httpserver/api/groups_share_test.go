package api_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

func TestShareGroupIsListedDescribedResetAndDeleted(t *testing.T) {
	const topic, path = "queue-jobs", "/v1/groups/queue-workers"
	c := shared(t)
	c.fillForGroups(t, topic)
	reset := func(group, fields string) response {
		return c.do(t, "POST", "/v1/groups/"+group+"/reset", fmt.Sprintf(`{"topic":%q,"execute":true,%s}`, topic, fields))
	}
	wantText := func(path string, parts ...string) {
		t.Helper()
		var body map[string]any
		c.getWhole(t, path, &body)
		for _, part := range parts {
			if text := asJSON(t, body); !strings.Contains(text, part) {
				t.Errorf("GET %s = %s, want %s", path, text, part)
			}
		}
	}

	c.commitOffsets(t, "queue-consumers", topic, 4, 4)
	reset("queue-consumers", `"to":"start","share":true`).wantError(t, 409, "INCONSISTENT_GROUP_PROTOCOL")
	reset("queue-workers", `"offsets":[{"partition":0,"offset":1},{"partition":1,"offset":4}],"share":true`).want(t, 200, new(any))

	client := c.client(t)
	eventually(t, func() bool { return kafkatest.CheckLeadersKnown(testContext(t), client, topic) == nil })
	member := c.client(t, kgo.ShareGroup("queue-workers"), kgo.ConsumeTopics(topic))
	fetches := member.PollFetches(testContext(t))
	must(t, fetches.Err())
	fetches.Records()[0].Ack(kgo.AckAccept)
	must(t, member.FlushAcks(testContext(t)))

	wantText(path, `"type":"share"`, `"member_count":1`, `"topics":["queue-jobs"]`, `"committed_offset":2,"end_offset":4,"lag":2,"locked":`, `"waiting_dead_letters":0`)
	wantText("/v1/groups?topic="+topic, `"group":"queue-workers","idle_ms":null,"lag":2,"locked":`, `"sum":6`)
	wantText("/v1/topics?activity=true&search="+topic, `"max_lag":2,"max_lag_group":"queue-workers"`)
	reset("queue-workers", `"to":"start"`).wantError(t, 409, "NON_EMPTY_GROUP")
	c.do(t, "DELETE", path, "").wantError(t, 409, "NON_EMPTY_GROUP")
	member.Close()

	// Without members, it must not pass for a consumer group without offsets.
	c.do(t, "GET", path+"/records?topic="+topic, "").wantError(t, 409, "INCONSISTENT_GROUP_PROTOCOL")
	topics, err := c.admin.ListTopics(testContext(t), topic)
	must(t, err)
	commit := fmt.Sprintf(`{"topic":%q,"topic_id":%q,"offsets":[{"partition":0,"offset":1}]}`, topic, adminclient.FormatTopicID(topics[topic].ID))
	c.do(t, "POST", path+"/offsets", commit).wantError(t, 409, "INCONSISTENT_GROUP_PROTOCOL")

	reset("queue-workers", `"to":"START"`).want(t, 200, new(any))
	wantText(path, `"lag":8,"locked":0,"member_count":0`)
	c.do(t, "DELETE", path, "").want(t, 200, new(any))
	c.do(t, "GET", path, "").wantError(t, 404, "GROUP_ID_NOT_FOUND")
}
