//go:build integration

package broker_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	franzscram "github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/scram"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

func loginAddress(node int) string { return fmt.Sprint("127.0.0.1:", 9190+node) }

// withShareUsers is withShareCluster with enforced ACLs. The cluster's own clients are super users.
// The user mallory may configure the group and do anything with the dead-letter topic.
func withShareUsers(t *testing.T, test func(*testing.T, *shareCluster)) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		secure := func(node int, cfg *broker.Config) {
			cfg.AuditLog = filepath.Join(dir, fmt.Sprint(node))
			cfg.Listeners = []broker.ListenerConfig{
				{Name: broker.DefaultListener},
				{Name: "login", Listen: loginAddress(node), SASL: []string{"SCRAM-SHA-256"}},
			}
		}
		c := &shareCluster{pipeCluster: startOnPipes(t, 3, brokertest.Settings("super.users=User:ANONYMOUS"), secure)}
		c.kafka = c.client()
		c.configureGroup("share.auto.offset.reset=earliest")

		admin := kafkatest.NewClient(t, c.connect(1))
		defer admin.Close()
		admin.AlterUsers(kafkatest.SetPassword("mallory", "password", scram.SHA256))
		c.execute(&metadata.CreateACLs{ACLs: ofMallory(acl.AlterConfigs, acl.Group(shareGroup))})
		c.execute(&metadata.CreateACLs{ACLs: ofMallory(acl.All, acl.Topic(letterTopic))})
		c.execute(&metadata.SetACLMode{Mode: acl.Enforce})

		c.create(letterTopic, [][]int32{{2, 3, 1}}, takesLetters)
		test(t, c)
	})
}

func (c *shareCluster) execute(command metadata.Command) {
	c.t.Helper()
	c.must(c.Broker(1).Node().Execute(c.t.Context(), command))
}

func ofMallory(op acl.Operation, r acl.Resource) []acl.ACL {
	return []acl.ACL{{Resource: r, Pattern: acl.Literal, Principal: security.User("mallory"), Host: "*", Operation: op, Permission: acl.Allow}}
}

// configureAsMallory sets a setting of the group through node 3.
func (c *shareCluster) configureAsMallory(assignment string) {
	c.t.Helper()
	conn, err := c.dial(c.t.Context(), loginAddress(3))
	c.must(err)
	client := kafkatest.NewClient(c.t, conn)
	defer client.Close()
	client.LogIn(franzscram.Auth{User: "mallory", Pass: "password"}.AsSha256Mechanism())

	name, value, _ := strings.Cut(assignment, "=")
	resp := kafkatest.Ask[*kmsg.IncrementalAlterConfigsResponse](client, &kmsg.IncrementalAlterConfigsRequest{
		Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: shareGroup,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}},
		}},
	})
	if r := resp.Resources[0]; r.ErrorCode != 0 {
		c.t.Fatalf("mallory sets %s: error %d: %s", assignment, r.ErrorCode, *r.ErrorMessage)
	}
}

// Neither the group nor its topic exists when the settings are made. A super user's part in them lends
// mallory nothing.
func TestDeadLettersWaitWhileTheOwnerOfASettingLacksARight(t *testing.T) {
	for name, configure := range map[string]func(*shareCluster){
		"names the topic first": func(c *shareCluster) { c.configureAsMallory(useLetters); c.configureGroup(copyRecords) },
		"turns on copies last":  func(c *shareCluster) { c.configureGroup(useLetters); c.configureAsMallory(copyRecords) },
	} {
		t.Run(name, func(t *testing.T) {
			withShareUsers(t, func(t *testing.T, c *shareCluster) {
				configure(c)
				c.create(queueTopic, [][]int32{{1, 2, 3}})
				c.produceValues("first")
				c.work(10*time.Second, rejectAll)

				c.wantLetters(letterTopic, "")
				c.await(c.logs[0].String, "lacks READ on topic payments")
				c.await(func() string {
					events, _ := os.ReadFile(c.Config(1).AuditLog)
					return string(events)
				}, `"action":"DeadLetter"`)

				c.execute(&metadata.CreateACLs{ACLs: ofMallory(acl.Read, acl.Topic(queueTopic))})
				pass(5 * time.Second)
				c.wantLetters(letterTopic, "0:first")

				// A revoked right stops the letters again, also after the leader's restart.
				c.execute(&metadata.DeleteACLs{ACLs: ofMallory(acl.All, acl.Topic(letterTopic))})
				c.Restart(1)
				c.produceValues("later")
				c.work(10*time.Second, rejectAll)
				c.wantLetters(letterTopic, "0:first")

				c.configureGroup(useLetters, copyRecords)
				pass(5 * time.Second)
				c.wantLetters(letterTopic, "0:first 1:later")
			})
		})
	}
}
