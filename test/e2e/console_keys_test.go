//go:build integration

package e2e

import (
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/testutil/browser"
)

var recommendedKeys = []string{
	"dedup.by=header", "dedup.header.match=ignore-case", "dedup.scope=topic", "dedup.conflict=reject", "dedup.missing=reject",
}

const (
	topicScopeCost = "While one partition is unavailable, the topic accepts no new key."
	topicScopeNote = topicScopeCost + " A batch with a key above 1,024 bytes is rejected."
	// refundKey has the characters that are special in URLs and markup.
	refundKey = "a+b &#?%/" + injected
)

// withHTTPStyleKey returns a record whose key header is spelled as in HTTP.
func withHTTPStyleKey(topic, key, value string) *kgo.Record {
	return &kgo.Record{Topic: topic, Value: []byte(value), Headers: []kgo.RecordHeader{{Key: "Idempotency-Key", Value: []byte(key)}}}
}

func (c *console) awaitRecommendedKeys(topic string) {
	c.t.Helper()
	for name, value := range settings.RecommendedKeys() {
		c.awaitSetting(topic, name, value)
	}
}

// overrideSettings sets NAME=VALUE pairs on a topic.
func (c *console) overrideSettings(topic string, assignments ...string) {
	c.t.Helper()
	for _, assignment := range assignments {
		name, value, _ := strings.Cut(assignment, "=")
		_, err := c.admin.AlterTopicConfigs(c.ctx, []kadm.AlterConfig{{Name: name, Value: &value}}, topic)
		noError(c.t, err)
		c.awaitSetting(topic, name, value)
	}
}

// checkRecommendedKeys creates a topic with the checkbox, and sends a record, a copy to another
// partition and a conflict.
func (c *console) checkRecommendedKeys() {
	c.Click("button", "Create topic")
	c.Fill("[name=topic]", "refunds")
	c.Click("[name=recommended]", "")
	c.shows(".recommended li code", recommendedKeys...)
	c.Fill("[name=partitions]", "33")
	c.mentions("dialog .notice", "checked in all 33 partitions")
	c.inspect("create-topic-keys")
	c.Fill("[name=configs]", "dedup.scope=partition")
	c.mentions(".recommended", "dedup.scope=partition Overridden")
	c.shows("dialog .notice", "Keys count per partition, so a copy that goes to another partition is stored there too.")
	c.Fill("[name=configs]", " ")
	c.Fill("[name=partitions]", "32")
	c.shows("dialog .notice", topicScopeNote)
	c.Fill("[name=partitions]", "3")
	c.submit("Create")
	c.mentions("#summary", "Scope of keys Whole topic")
	c.awaitRecommendedKeys("refunds")
	c.overrideSettings("refunds", "dedup.conflict=dead-letter", "dedup.missing=store")
	c.refresh()

	c.Click(".tabs a", "Conflicts")
	c.shows("#conflict-list .empty h3", "No conflicts")
	c.screenshot("conflict-list-empty")
	c.Click("button", "Produce record")
	c.mentions("dialog", "A key holds in all partitions.")
	c.Fill("dialog [name=partition]", "1")
	c.Fill("dialog [name=value]", "40.00")
	c.Fill("dialog [name=idempotency]", refundKey+string(browser.Enter))
	c.shows("dialog .notice", "Stored in partition 1 at offset 0.")
	c.Fill("dialog [name=partition]", "2"+string(browser.Enter))
	c.shows("dialog .notice", "Not stored: the idempotency key is known. The original is in partition 1 at offset 0.")
	c.Fill("dialog [name=value]", injected)
	c.submit("Produce")
	c.mentions("dialog .notice", "The original is in partition 1 at offset 0. This record is kept as a conflict.")
	c.screenshot("produce-conflict")
	c.Click("dialog a", "offset 0")
	c.shows("dialog, .record pre", "40.00")
}

func (c *console) checkKeyLookup() {
	c.Click(".tabs a", "Idempotency keys")
	c.shows("#keys tbody tr", "0 0 30 d 0 0 0 0", "1 1 30 d 1 0 0 0", "2 0 30 d 0 1 1 0")
	c.mentions("#keys header", topicScopeCost)
	c.Fill("[name=lookup]", injected+string(browser.Enter))
	c.mentions("#lookup .notice", "No partition holds "+injected)
	c.screenshot("lookup-empty")
	c.Fill("[name=lookup]", refundKey+string(browser.Enter))
	c.shows("#lookup .notice", refundKey+" was stored.",
		"This key has conflicts: it was also sent with another payload. Show its conflicts.")
	c.inspectPart("lookup", "#lookup")
	c.Click("#lookup a", "partition 1, offset 0")
	c.shows(".record pre", "40.00")
}

func (c *console) checkConflictList() {
	var conflicts []*kgo.Record
	for i := range 50 {
		conflicts = append(conflicts, withHTTPStyleKey("refunds", refundKey, fmt.Sprint(i)))
	}
	c.produce(conflicts...)
	c.Click(".tabs a", "Conflicts")
	c.Click("#conflict-list .opener", "")
	c.shows(".compared pre", injected, "40.00")
	c.inspect("conflict-list")

	// The record that follows a deleted original must not be shown in its place.
	c.produce(numberedRecords("refunds", 1, 0, 1)...)
	deleted, err := c.admin.DeleteRecords(c.ctx, kadm.Offsets{"refunds": {1: {At: 1}}})
	noError(c.t, err)
	noError(c.t, deleted.Error())
	c.Click("[name=hours] option", "Last hour")
	c.Click("#conflict-list .pager a", "Newer")
	c.shows(column("#conflict-list", 3), "49")
	c.Click("#conflict-list .opener", "")
	c.mentions(".compared", "the records are deleted")
	c.shows(".compared pre, .differences", "49")
	c.screenshot("conflict-list-deleted")
	c.Click(".compared a", "Look up the key")
	c.mentions(column("#lookup", 2), "Deleted")

	// Both records are truncated, and the original's offset seems to be reused, as after a loss.
	large := strings.Repeat("x", 130<<10)
	c.produce(withHTTPStyleKey("refunds", "large", large))
	c.produce(withHTTPStyleKey("refunds", "large", large+"y"))
	c.Eval(`window.realFetch = fetch,
		window.fetch = async (url, options) => {
			const response = await realFetch(url, options);
			if (!url.includes("/records")) return response;
			return new Response((await response.text()).replaceAll('"large"', '"other"'), response);
		}, null`, nil)
	c.visit("topics/refunds/dead-letters?from=51&open=51") // the tab's name in earlier releases
	c.mentions(".compared .notice.warning", "has another idempotency key")
	c.shows(".differences")
	c.shows(".compared section:first-child h3", "Conflict sent to partition 0") // not "Headers: None"
	c.Eval(`window.fetch = realFetch, null`, nil)
}

// checkPartitionScope sends a header in another case, and then gives the topic the recommended
// settings.
func (c *console) checkPartitionScope() {
	c.produce(withHTTPStyleKey("payments", "invoice-2", "12.50"))
	c.overrideSettings("payments", "dedup.conflict=reject")
	c.visit("topics/payments/keys")
	c.mentions("#keys .notice", "Idempotency-Key")
	c.mentions("#keys .notice", "set dedup.header.match=ignore-case")
	c.mentions("#keys .figures", "Unchecked 1")
	c.screenshot("keys-misspelled")
	c.Click("button", "Use recommended settings")
	c.shows("dialog .notice", topicScopeNote)
	c.submit("Save")
	c.awaitRecommendedKeys("payments")
	c.mentions("#summary", "Whole topic")

	c.visit("topics/payments/settings?changed=true")
	c.Click(`[aria-label="Edit dedup.scope"]`, "")
	c.Fill("dialog [name=value]", "partition")
	c.mentions("dialog .notice", "Keys count per partition")
	c.Click("dialog button", "Close")
	c.Click(`[aria-label="Reset dedup.by"]`, "")
	c.mentions("dialog .notice", "will forget")
	c.Click("dialog button", "Close")
}

// checkUnusualKeyStates makes the responses look like those of partitions without a leader.
func (c *console) checkUnusualKeyStates() {
	const reload = `import("./console/lib/resources.js").then((m) => m.reloadAll())`
	c.Eval(`window.realFetch = fetch,
		window.fetch = async (url, options) => {
			if (url.includes("idempotency-keys")) return Response.json({ error: { message: "no leader" } }, { status: 503 });
			const response = await realFetch(url, options);
			const changes = new Map([["leader", null]]);
			const change = (name, value) => (changes.has(name) ? changes.get(name) : value);
			return Response.json(JSON.parse(await response.text(), change), response);
		}, `+reload, nil)
	c.visit("topics/payments/keys?key=invoice-1")
	c.shows("#lookup :is(.notice, .empty p)", "no leader")
	c.mentions("#summary", "has no leader, so the topic accepts no new idempotency key")
	c.screenshot("lookup-failed")
	c.Eval(`window.fetch = realFetch, `+reload, nil)
}
