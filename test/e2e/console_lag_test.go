//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/browser"
)

// lateGroup is furthest behind in the topic payments, and last by name.
const lateGroup = "team-z" + injected

// TestConsoleLag asks who reads a topic and who is behind, and deletes a group.
func TestConsoleLag(t *testing.T) {
	ask(t, question{prepare: (*console).prepareLag, steps: func(c *console) {
		c.commit(lateGroup, "payments", 10)
		c.commit("team-billing", "payments", 70)
		c.checkTopicsByLag()
		c.checkGroupsOfTopic()
		c.checkAllGroups()
		c.checkDeleteGroup()
	}, others: func(c *console) {
		c.checkGroupsWithFewRights()
		c.checkOffsetRates()
	}})
}

func (c *console) prepareLag() {
	c.addUser("oncall", "--operation describe --topic * --group-prefix team-", "--operation delete --group-prefix team-")
	c.addUser("guest", "--operation describe --topic payments --group team-billing")
	for _, topic := range []string{"audit", "orders", "payments"} {
		c.createTopic(topic, 1, 3)
	}
	c.produce(slices.Concat(numberedRecords("audit", 0, 0, 1), numberedRecords("orders", 0, 0, 5), numberedRecords("payments", 0, 0, 100))...)
	c.commit("secret", "payments", 0)
	c.commit("team-billing", "orders", 0)
	var commits sync.WaitGroup
	for i := range 50 { // a page
		commits.Go(func() { c.commit(fmt.Sprintf("team-idle-%02d", i), "orders", 5) })
	}
	commits.Wait()
	member := newFranz(c.t, c.cluster.Node(0), loginAs("admin"), kgo.ConsumerGroup("team-new"), kgo.ConsumeTopics("payments"), kgo.DisableAutoCommit())
	noError(c.t, member.PollRecords(c.ctx, 1).Err())
}

// commit commits an offset in partition 0.
func (c *console) commit(group, topic string, offset int64) {
	c.t.Helper()
	eventually(c.t, func() (bool, string) {
		err := c.admin.CommitAllOffsets(c.ctx, group, kadm.OffsetsList{{Topic: topic, At: offset, LeaderEpoch: -1}}.Offsets())
		return err == nil, fmt.Sprint("commit: ", err)
	})
}

// refreshRates takes a reading that is far enough from the previous one to give a rate.
func (c *console) refreshRates() {
	c.t.Helper()
	c.Eval(`new Promise((resolve) => setTimeout(resolve, 1000))`, nil)
	c.refresh()
}

func (c *console) checkTopicsByLag() {
	c.logIn("oncall", "topics")
	c.shows(column("#topics", 7), "None visible", "5 partial", "90 partial") // without the group "secret"
	if c.input == "mouse" {
		c.produce(numberedRecords("audit", 0, 0, 100)...)
		c.visit("topics?min_rate=0.1")
		c.refreshRates()
		c.shows(column("#topics", 1), "audit")
		c.visit("topics")
	}
	// The user may not see sizes, and a filter does not hide what is unknown.
	c.shows("#topics .notice", "The missing values need DESCRIBE on the cluster and DESCRIBE_CONFIGS on the topic.")
	c.Fill("[name=min_size]", "1"+string(browser.Enter))
	c.mentions(".table-note", "Includes 3 topics for which a filtered value is unknown.")
	c.Fill("[name=min_lag]", "5"+string(browser.Enter))
	c.shows(column("#topics", 1), "orders", "payments")
	c.Click("th button", "Lag")
	c.shows("[aria-sort=descending] :focus", "Lag")
	c.shows(column("#topics", 1), "payments", "orders")
	c.inspectTable("lag-topics")
	c.Click("#topics td.number a", "90")
}

// inspectTable also checks that no column is cut off.
func (c *console) inspectTable(name string) {
	c.t.Helper()
	c.Await(`((e) => e.scrollWidth <= e.clientWidth)(document.querySelector(".table"))`)
	c.inspect(name)
}

func (c *console) checkGroupsOfTopic() {
	c.shows(".tabs [aria-current]", "Groups")
	c.shows(column("#groups", 1), lateGroup, "team-billing", "team-new")
	c.shows(column("#groups", 6), "90", "30", "No commit")
	c.Click("th button", "Lag")
	c.shows(column("#groups", 6), "30", "90", "No commit")

	c.Press(browser.Tab, browser.Tab)
	c.shows(":focus", "team-billing")
	c.commit(lateGroup, "payments", 80)
	c.refresh()
	c.shows(column("#groups", 6), "30", "20", "No commit")
	c.shows(":focus", "team-billing")
	c.mentions(".table-note", "The rows keep their places")
	c.inspectTable("lag-topic-groups")
	c.Eval(`document.activeElement.blur()`, nil)
	c.refresh()
	c.shows(column("#groups", 6), "20", "30", "No commit")
	if c.input == "mouse" {
		c.refreshRates()
		c.shows("#groups tr:nth-child(2) > td:last-child", "0/s")
	}
	c.commit(lateGroup, "payments", 10)
}

// checkAllGroups finds groups that are on the second page by name.
func (c *console) checkAllGroups() {
	c.visit("groups?min_lag=1")
	c.shows(column("#groups", 6), "35", "No commit", "90")
	c.visit("groups")
	c.shows(".pager .range", "1–50 of 53")
	c.Click("th button", "Members")
	c.shows("#groups tr:first-child a", "team-new")
	c.Click("th button", "Lag")
	c.shows("#groups tr:nth-child(-n+2) a", lateGroup, "team-billing")
	c.inspectTable("lag-groups")
}

func (c *console) checkDeleteGroup() {
	c.Click("#groups a", "img")
	c.Click(".view > header button", "Delete")
	c.mentions("dialog", "This deletes "+lateGroup+" and its committed offsets")
	c.mentions("dialog", "the lag of 90 records")
	c.mentions("dialog .notice", "over HTTP is not a member")
	c.mentions("#members", "may be in use")
	c.inspect("delete-group")
	c.submit("Delete")
	c.shows("#toast, h1", "Groups", "Deleted group "+lateGroup+".")
	if again, _ := c.admin.DeleteGroup(c.ctx, lateGroup); !errors.Is(again.Err, kerr.GroupIDNotFound) {
		c.t.Errorf("second deletion: %v, want GROUP_ID_NOT_FOUND", again.Err)
	}
	c.visit("groups/team-new")
	c.Click(".view > header button", "Delete")
	c.mentions("dialog", "The group has 1 member.")
	c.submit("Delete")
	c.mentions("dialog [role=alert]", "NON_EMPTY_GROUP")
}

func (c *console) checkGroupsWithFewRights() {
	c.logIn("guest", "topics/payments/groups")
	c.mentions(".table-note", "The groups that you may not describe are not listed or counted.")
	c.Click("#groups tbody tr:only-child a", "team-billing")
	c.mentions("#summary", "30 partial")
	c.mentions(".view .notice", "leave out topics that you may not describe")
	c.Click(".view > header button", "Delete")
	c.submit("Delete")
	c.mentions("dialog [role=alert]", "needs DELETE on the group")
	c.visit("topics/orders/groups")
	c.shows(".empty p", `This needs DESCRIBE on the topic "orders".`)
}

// checkOffsetRates gives the page the readings of a row that is reset, misses a partition, starts a
// new series, and then is not read for a long time.
func (c *console) checkOffsetRates() {
	var got string
	c.Eval(`import("./console/lib/rates.js").then(({ OffsetRates }) => {
		const rates = new OffsetRates();
		const readings = [[0, 100], [2, 120], [4, 120], [6, 50], [8, 54], [10], [12, 62], [14, 900, "b"], [54, 940, "b"], [56, 950, "b"], [999, 960, "b"]];
		return JSON.stringify(readings.map(([time, sum, series]) => rates.add([{}], time, () => ["row", sum ? { sum, series } : null])[0].rate));
	})`, &got)
	if want := "[null,10,5,null,2,null,2,null,1,5,null]"; got != want {
		c.t.Errorf("offsets per second = %s, want %s", got, want)
	}
}
