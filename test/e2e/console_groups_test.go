//go:build integration

package e2e

import (
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/browser"
)

// markupGroup also has what a URL must escape, and a character that would reverse later text.
const markupGroup, markupGroupShown = injected + "/?#%\u202e", injected + `/?#%\u202e`

// checkGroupMembers needs the 300 records of the topic orders.
func (c *console) checkGroupMembers() {
	// The broker would give the group an offset in an empty partition.
	c.produce(numberedRecords("orders", 1, 0, 1)...)

	for group, at := range map[string]int64{markupGroup: 100, "..": 290} {
		var offsets kadm.Offsets
		offsets.AddOffset("orders", 0, at, -1)
		noError(c.t, c.admin.CommitAllOffsets(c.ctx, group, offsets))
	}
	member := newFranz(c.t, c.cluster.Node(0), kgo.ConsumerGroup(markupGroup), kgo.ConsumeTopics("orders"),
		kgo.ClientID(injected), kgo.DisableAutoCommit())
	defer member.Close()
	noError(c.t, member.PollRecords(c.ctx, 1).Err())

	c.Click("aside a", "Groups")
	c.shows("#groups td:is(:nth-child(-n+4), :nth-child(6))", markupGroupShown, "Stable", "classic", "1", "200", "..", "Empty", "classic", "0", "10")
	c.inspect("groups")
	c.Click("#groups a", "..")
	c.shows(column("#offsets", 3), "290")
	c.Click("a.parent", "Groups")
	c.Click("#groups a", "img")
	c.shows("h1", markupGroupShown)
	c.shows(column("#members", 1), injected)
	c.shows("#offsets tbody tr", "orders 0 100 300 200 "+injected, "orders 1 None 1 – "+injected)
	c.inspect("group")

	c.Click("button", "Reset offsets")
	c.submit("Preview")
	c.mentions("dialog [role=alert]", "NON_EMPTY_GROUP")
	c.Press(browser.Escape)
}

// checkResetOffsets previews each kind of position. The end moves before its preview is committed.
func (c *console) checkResetOffsets() {
	const rows = ".preview tbody tr"
	committed := func(want string) {
		c.t.Helper()
		offsets, err := c.admin.FetchOffsets(c.ctx, markupGroup)
		noError(c.t, err)
		var got []int64
		for _, offset := range offsets.Sorted() {
			got = append(got, offset.At)
		}
		if fmt.Sprint(got) != want {
			c.t.Errorf("committed offsets = %v, want %s", got, want)
		}
	}
	c.Reload()
	c.shows("#summary .badge", "Empty")
	c.Click("button", "Reset offsets")
	c.submit("Preview")
	c.shows(rows, "0 100 0 Reads 100 again", "1 – 0 First commit")
	c.Click("[name=to] option", "A time")
	c.shows(rows)
	c.setTime("dialog [name=time]", ordersStart.Add(30*time.Second))
	c.submit("Preview")
	c.mentions(rows, "0 100 30 Reads 70 again")
	c.Click("[name=to] option", "An offset")
	c.Fill("dialog [name=partitions]", "0")
	c.Fill("dialog [name=offset]", "100"+string(browser.Enter))
	c.shows(rows, "0 100 100 No change")

	c.Click("[name=to] option", "The end")
	c.Fill("dialog [name=partitions]", "0, 1"+string(browser.Enter))
	c.shows(rows, "0 100 300 Skips 200", "1 – 1 First commit")
	c.inspect("reset-offsets")
	committed("[100]")
	c.produce(numberedRecords("orders", 0, 300, 5)...)
	c.submit("Commit 2 offsets")
	c.shows(column("#offsets", 5), "5", "0")
	committed("[300 1]")
}

// checkMissedOffsets needs the 305 records of the topic orders, and the group ".." at offset 290.
func (c *console) checkMissedOffsets() {
	var starts kadm.Offsets
	starts.AddOffset("orders", 0, 294, -1)
	_, err := c.admin.DeleteRecords(c.ctx, starts)
	noError(c.t, err)
	c.Click("aside a", "Groups")
	c.shows(column("#groups", 6), "5", "11 4 missed")
	c.Click("#groups a", "..")
	c.shows("#summary .badge", "Empty", "4 missed")
	c.shows(column("#offsets", 5), "11 4 missed")
	c.inspect("group-missed")
}
