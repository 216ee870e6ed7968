package api_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const smallTopic = `,"partition_count":1,"replication_factor":1`

func TestCreateAndDeleteTopicWithRetries(t *testing.T) {
	c := shared(t)
	var created topicPage
	c.do(t, "POST", "/v1/topics", `{"topic":"cycled"}`).want(t, 201, &created)
	c.do(t, "POST", "/v1/topics", `{"topic":"cycled"}`).wantError(t, 409, "TOPIC_ALREADY_EXISTS")
	if got := c.topicPage(t, "cycled"); got.ID != created.ID || got.PartitionCount != created.PartitionCount || created.ReplicationFactor != 3 {
		t.Errorf("created %+v, but the topic is %+v", created, got)
	}
	byID := "/v1/topics/cycled?topic_id=" + created.ID
	c.do(t, "DELETE", byID, "").want(t, 200, nil)
	c.do(t, "DELETE", byID, "").wantError(t, 404, "UNKNOWN_TOPIC_ID")

	c.postTopic(t, "cycled", smallTopic)
	c.do(t, "DELETE", byID, "").wantError(t, 404, "UNKNOWN_TOPIC_ID")
	c.do(t, "DELETE", "/v1/topics/cycled?topic_id="+c.postTopic(t, "bystander", smallTopic), "").wantError(t, 404, "UNKNOWN_TOPIC_ID")
	c.topicPage(t, "bystander")
	c.do(t, "DELETE", "/v1/topics/cycled", "").want(t, 200, nil)
	c.do(t, "DELETE", "/v1/topics/cycled", "").wantError(t, 404, "UNKNOWN_TOPIC_OR_PARTITION")
}

// The topic is recreated after the API has checked the ID, and before its DeleteTopics request.
func TestDeleteByIDSparesTopicRecreatedMeanwhile(t *testing.T) {
	c := shared(t)
	id := c.postTopic(t, "raced", smallTopic)
	racing := c.withHook(t, func(_ string, key kmsg.Key, _ []byte) error {
		if key != kmsg.DeleteTopics {
			return nil
		}
		_, deleteErr := c.admin.DeleteTopic(t.Context(), "raced")
		_, createErr := c.admin.CreateTopic(t.Context(), 1, 1, nil, "raced")
		return errors.Join(deleteErr, createErr)
	})
	racing.do(t, "DELETE", "/v1/topics/raced?topic_id="+id, "").wantError(t, 404, "UNKNOWN_TOPIC_ID")
	if got := c.topicPage(t, "raced"); got.ID == id {
		t.Errorf("the topic still has the ID %s", id)
	}
}

func TestAlterTopicConfigs(t *testing.T) {
	c := shared(t)
	c.postTopic(t, "tuned", smallTopic+`,"configs":{"cleanup.policy":"compact","max.message.bytes":"5000"}`)
	for _, r := range []response{
		c.do(t, "PATCH", "/v1/topics/tuned/configs", `{"set":{"retention.ms":"60000"},"reset":["cleanup.policy"]}`),
		c.do(t, "GET", "/v1/topics/tuned/configs", ""),
	} {
		var body struct {
			Configs []struct {
				Name, Value, Source, Documentation string
				IsDefault                          bool `json:"is_default"`
			}
		}
		r.want(t, 200, &body)
		got := make(map[string]string)
		for _, s := range body.Configs {
			got[s.Name] = fmt.Sprintln(s.Value, s.Source, s.IsDefault, s.Documentation != "")
		}
		for name, want := range map[string]string{
			"retention.ms":      "60000 DYNAMIC_TOPIC_CONFIG false true\n",
			"max.message.bytes": "5000 DYNAMIC_TOPIC_CONFIG false true\n",
			"cleanup.policy":    "delete DEFAULT_CONFIG true true\n",
		} {
			if got[name] != want {
				t.Errorf("%s = %q, want %q", name, got[name], want)
			}
		}
	}
}

func TestChangesSucceedWithoutTheRightToReadSettings(t *testing.T) {
	c := shared(t)
	as := c.grantTopic(t, "User:blind", "unseen", kadm.OpCreate, kadm.OpAlterConfigs)
	_, err := c.admin.CreateACLs(testContext(t), kadm.NewACLs().Deny("User:blind").DenyHosts("*").Topics("unseen").
		ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpDescribeConfigs))
	must(t, err)
	created := c.do(t, "POST", "/v1/topics", `{"topic":"unseen"`+smallTopic+`}`, as...)
	if created.want(t, 201, nil); !strings.Contains(string(created.body), `"partition_count":null`) {
		t.Errorf("created %s, want no partition count", created.body)
	}
	changed := c.do(t, "PATCH", "/v1/topics/unseen/configs", `{"set":{"retention.ms":"60000"}}`, as...)
	if changed.want(t, 200, nil); !strings.Contains(string(changed.body), `"configs":null,"warnings"`) || c.topicPage(t, "unseen").Configs["retention.ms"] != "60000" {
		t.Errorf("response %s, want the change to be made, with a warning in place of the settings", changed.body)
	}
}
