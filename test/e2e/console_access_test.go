//go:build integration

package e2e

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// sendAs sends a request through a node as a user. The node may deny the request or the login.
func (c *console) sendAs(user string, node int, req kmsg.Request) {
	c.t.Helper()
	client := kafkatest.NewFranz(c.t, kgo.SeedBrokers(c.cluster.Node(node).Addr()), loginAs(user), kgo.RequestRetries(0))
	defer client.Close()
	_, _ = client.SeedBrokers()[0].Request(c.ctx, req)
}

// awaitDenial repeats a request until it is listed. A node records no denial during an election.
func (c *console) awaitDenial(user string, node int, req kmsg.Request, listed string) {
	c.t.Helper()
	eventually(c.t, func() (bool, string) {
		c.sendAs(user, node, req)
		denials := c.oncemq("acl", "denials")
		return strings.Contains(denials, listed), "the denials lack " + listed + ":\n" + denials
	})
}

func TestConsoleExplainsWhyAClientIsDenied(t *testing.T) {
	const principals, detail = "#denials .opener", "#denials tr.detail"
	ask(t, question{
		prepare: func(c *console) {
			c.addUser("oncall", "--operation describe --cluster")
			c.addUser("app", "--produce --topic-prefix pay")
			c.addUser("billing")
			c.oncemq("acl", "deny", "User:*", "--operation", "all", "--topic", "payroll")
			c.oncemq("quota", "set", "--user", "app", "--client-id", injected, "producer_byte_rate=10MiB", "request_percentage=50")
			c.awaitMetadata()
			c.awaitDenial("typed-password", 0, kmsg.NewPtrMetadataRequest(), "unknown user")
			c.awaitDenial("billing", 1, &kmsg.FindCoordinatorRequest{CoordinatorKey: injected, CoordinatorKeys: []string{injected}}, injected)
			c.awaitDenial("app", 2, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: new("payroll")}}}, "deny User:* ALL on topic payroll")
		},
		steps: func(c *console) {
			c.logIn("oncall", "")
			c.Click("aside a", "Access")
			c.shows(principals, "User:app", "User:billing", "Unknown name")
			c.mentions("#acl-mode", "User:admin")
			c.Click(principals, "User:billing")
			c.mentions(detail, "No ACL for this principal and address allows DESCRIBE")
			c.mentions(detail+" code", "oncemq acl allow User:billing --consume --group '"+injected+"'")
			c.inspect("access-denials")

			c.Fill("[name=principal]", "app")
			c.Click("#principal-filter button", "Filter")
			c.shows(principals, "User:app")
			c.Click(principals, "")
			c.mentions(detail, "DENY ALL on topic payroll for User:*")
			c.shows(detail+" code", "oncemq acl delete 'User:*' --permission deny --operation all --host '*' --topic payroll")
			c.inspect("access-deny-acl")
			c.Click(detail+" a", "ACLs of this principal")
			c.shows(column("#acls", 1), "User:app", "User:app", "User:app", "User:app", "User:*")
			c.inspect("access-acls")
			c.Click(".tabs a", "Users")
			c.shows(column("#users", 1), "User:app")
			c.Click(".tabs a", "Quotas")
			c.shows("#quotas .empty p", "This needs DESCRIBE_CONFIGS on the cluster.")
		},
		others: func(c *console) {
			c.logIn("billing", "access")
			c.shows("#denials .empty p", "This needs DESCRIBE on the cluster.")

			// The denied requests of these consoles are not listed.
			c.logIn("admin", "access")
			c.shows(principals, "User:app", "User:billing", "Unknown name")
			c.Click(".tabs a", "Quotas")
			c.shows("#quotas td p", "user app", "client-id "+injected, "producer_byte_rate 10 MiB/s", "request_percentage 50%")
			c.inspect("access-quotas")
		},
	})
}
