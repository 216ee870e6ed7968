//go:build integration

package e2e

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
)

func TestConsoleShowsWhereNodesDiffer(t *testing.T) {
	const names, values = "#settings td.wide > code", "#settings td.value"
	ask(t, question{
		set: []string{"super.users=User:" + injected},
		prepare: func(c *console) {
			c.addUser("operator", "--operation describe-configs --cluster")
			c.addUser("guest")
			for name, nodes := range map[string][]int32{"max.connections.per.ip": {2}, "log.retention.ms": nil} {
				altered, err := c.admin.AlterBrokerConfigs(c.ctx, []kadm.AlterConfig{{Name: name, Value: new("86400000")}}, nodes...)
				noError(t, err)
				noError(t, altered[0].Err)
			}
		},
		steps: func(c *console) {
			c.logIn("operator", "")
			c.Click("aside a", "Settings")
			c.shows("#settings .notice p", "The nodes differ in 1 setting.")
			c.mentions("#settings .notice", "--audit-log are not compared")
			c.shows("#settings .badge", "Differs")
			c.Click("[name=changed]", "")
			c.mentions(values, "86400000 Set for the cluster")
			c.mentions(values, "User:"+injected+" Set at start")
			c.inspect("node-settings")
			c.Click("[name=differing]", "")
			c.shows(names, "max.connections.per.ip")
			c.shows(values, "2147483647 Nodes 1 and 3 · Default 86400000 Node 2 · Set for the node")
			c.Click("[name=differing]", "")
			c.Fill("[name=search]", "node.id")
			c.shows(values, "1 Node 1 · Set at start 2 Node 2 · Set at start 3 Node 3 · Set at start")
			c.shows("#settings .badge")
			c.Click("[name=changed]", "")
			c.Fill("[name=search]", "num.io.threads")
			c.shows("#settings .badge", "No effect")
		},
		others: func(c *console) {
			c.logIn("guest", "settings")
			c.shows("#settings .empty p", "This needs DESCRIBE_CONFIGS on the cluster.")
		},
	})
}
