//go:build integration

package e2e

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/browser"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func (c *console) checkCreateTopic() {
	c.Click("button", "Create topic")
	c.Fill("[name=topic]", "payments")
	c.Fill("[name=partitions]", "3")
	c.Fill("[name=replicas]", "4")
	c.Click("[name=by] option", "header")
	c.Fill("[name=configs]", "retention.ms=86400000")
	c.submit("Create")
	c.mentions("dialog [role=alert]", "INVALID_REPLICATION_FACTOR")
	c.inspect("create-topic")
	c.Fill("[name=replicas]", "3"+string(browser.Enter))
	c.shows("h1", "payments")
	c.shows("#records .command code", "echo hello | oncemq produce payments")
	c.inspect("records-empty")

	topics, err := c.admin.ListTopics(c.ctx, "payments")
	noError(c.t, err)
	if p := topics["payments"].Partitions; len(p) != 3 || p.NumReplicas() != 3 {
		c.t.Errorf("partitions = %+v, want three with three replicas", p)
	}
	perPartition := settings.RecommendedKeys()
	perPartition[settings.KeyScopeSetting] = "partition"
	for name, value := range perPartition {
		c.awaitSetting("payments", name, value)
	}
	c.awaitSetting("payments", "retention.ms", "86400000")

	// The next steps check the console on a topic with the weakest settings.
	c.overrideSettings("payments", "dedup.header.match=exact", "dedup.conflict=drop", "dedup.missing=store")
	c.visit("topics/payments")
	c.refresh()
}

// checkProduce sends one record twice, and then another value with the same idempotency key.
func (c *console) checkProduce() {
	const value = `{"amount": 40.00}`
	c.Click("button", "Produce record")
	c.Fill("dialog [name=key]", "customer-7")
	c.Fill("dialog [name=partition]", "1")
	c.Fill("dialog [name=value]", value)
	c.Fill("dialog [name=headers]", "source=a=b")
	c.Fill("dialog [name=idempotency]", "invoice-1")
	c.submit("Produce")
	c.shows("dialog .notice", "Stored in partition 1 at offset 0.")
	c.Press(browser.Enter)
	c.shows("dialog .notice", "Not stored: the idempotency key is known. The original is in partition 1 at offset 0.")
	c.Fill("dialog [name=value]", "99.00")
	c.shows("dialog .notice")
	c.submit("Produce")
	c.mentions("dialog .notice", "another payload. The original is in partition 1 at offset 0. This record was dropped.")
	c.mentions("dialog", "Keys count per partition")
	c.inspect("produce")
	c.Click("dialog button", "Close")
	c.shows(column("#records", 5), value)

	consumer := newFranz(c.t, c.cluster.Node(1), kgo.ConsumeTopics("payments"))
	fetches := consumer.PollFetches(c.ctx)
	noError(c.t, fetches.Err())
	var got string
	fetches.EachRecord(func(r *kgo.Record) { got += fmt.Sprintf("%d %s %s %s", r.Partition, r.Key, r.Value, r.Headers) })
	if want := "1 customer-7 " + value + " [{source a=b} {idempotency-key invoice-1}]"; got != want {
		c.t.Errorf("records = %s, want %s", got, want)
	}
	consumer.Close()

	c.Click(".tabs a", "Idempotency keys")
	c.shows("#keys tbody tr", "0 0 30 d 0 0 0 0", "1 1 30 d 1 1 1 0", "2 0 30 d 0 0 0 0")
	c.mentions("#keys header", "the header idempotency-key")
	c.mentions("#keys", "Keys count per partition")
	c.inspect("keys")
	c.Fill("[name=lookup]", "invoice-1"+string(browser.Enter))
	c.mentions("#lookup .table-note", "It is unknown whether this key has conflicts:")
	c.Click(".tabs a", "Partitions")
	c.shows(column("#partitions", 6), "0", "1", "0")
	c.inspect("partitions")
}

func (c *console) checkSettings() {
	c.Click(".tabs a", "Settings")
	c.mentions("#settings", "cleanup.policy")
	c.inspect("settings")
	c.Fill("[name=search]", "retention.ms")
	c.Await(`location.hash.endsWith("?search=retention.ms") && document.activeElement.name === "search"`)
	c.Click(`[aria-label="Edit retention.ms"]`, "")
	c.Fill("dialog [name=value]", injected+string(browser.Enter))
	c.mentions("dialog [role=alert]", "INVALID_CONFIG")
	c.Fill("dialog [name=value]", "7200000")
	c.shows("dialog small", "2 h")
	c.inspect("edit-setting")
	c.submit("Save")
	c.mentions("#settings td.value", "7200000 2 h")
	c.awaitSetting("payments", "retention.ms", "7200000")

	c.Click(`[aria-label="Reset retention.ms"]`, "")
	c.submit("Reset")
	c.shows("#toast", "Reset retention.ms.")
	c.awaitSetting("payments", "retention.ms", "-1")
	c.visit("topics/payments/settings?changed=true")
	c.shows("#settings td.wide code", "dedup.by", "dedup.conflict", "dedup.header.match", "dedup.missing", "dedup.scope")
}

// checkProducersAndDuplicates sends six batches of two records, and one of them again.
func (c *console) checkProducersAndDuplicates() {
	topic := replicatedTopic(c.t, c.cluster, nil)
	c.visit("topics/" + topic.Name + "/producers")
	c.shows(".empty h3", "No idempotent producers")
	leader := dialNode(c.t, c.cluster, leaderOf(c.t, c.cluster, topic))
	id := newProducerID(c.t, leader)
	for _, sequence := range []batch.Sequence{0, 2, 4, 6, 8, 10, 8} {
		mustStore(c.t, leader, topic, rawclient.Idempotent(id, 0, sequence, payloads("order", 2)...).Bytes(), batch.Offset(sequence))
	}
	c.Fill("[name=partition]", "0"+string(browser.Enter))
	c.shows("#producers td:nth-child(-n+4)", "0", fmt.Sprint(id), "0", "12")
	c.shows(".window span", "seq 2–3", "seq 4–5", "seq 6–7", "seq 8–9", "seq 10–11")
	c.inspect("producers")
	c.Click(".window a", "offset 8")
	c.shows(column("#records", 1), counting(8, 11)...)

	_, alterErr := c.admin.AlterTopicConfigs(c.ctx, []kadm.AlterConfig{{Name: "dedup.conflict", Value: new("reject")}}, topic.Name)
	noError(c.t, alterErr)
	c.awaitSetting(topic.Name, "dedup.conflict", "reject")
	c.refresh()
	c.Click(".tabs a", "Idempotency keys")
	c.shows(".command code", "oncemq topic alter "+topic.Name+" --idempotency-keys")
	c.inspect("keys-off")
	c.Click("button", "Turn on keys")
	c.shows(".recommended li code", recommendedKeys...)
	c.shows("dialog .notice:has(b)") // the cluster has no transactions yet
	c.Click("[name=recommended]", "")
	c.Click("[name=by] option", "By record key")
	c.mentions("dialog", "later records are not stored")
	c.submit("Turn on")
	c.mentions("#keys header", "its record key")
	c.shows("#keys button") // the recommended settings would replace these keys
	c.awaitSetting(topic.Name, "dedup.by", "key")
	c.awaitSetting(topic.Name, "dedup.conflict", "reject")

	c.Click("aside a", "Overview")
	c.shows(".causes b", "2", "0", "1", "1")
	c.mentions("#conflicts", "Not a duplicate")
	c.Click("#throughput a", "Bytes")
	c.mentions("#throughput .legend", "B/s")
	c.inspect("overview")
	c.inspectPart("overview-conflicts", "#duplicates")
}

// checkPaging pages through a topic with 101 to 10,000 partitions.
func (c *console) checkPaging(partitions int) {
	c.createTopic("wide", int32(partitions), 1)
	c.visit("topics?search=WID")
	c.Click("#topics a", "wide")
	c.Click(".tabs a", "Partitions")
	c.shows(column("#partitions", 1), counting(0, 49)...)
	c.Click(`[aria-label="Next page"]`, "")
	c.shows(column("#partitions", 1), counting(50, 99)...)
	last := (partitions + 49) / 50
	c.Fill(".pager input", fmt.Sprint(last, browser.Enter))
	c.shows(column("#partitions", 1), counting((last-1)*50, partitions-1)...)
	c.inspect("paging")
	c.Eval(`history.back()`, nil)
	c.shows(column("#partitions", 1), counting(50, 99)...)

	c.produce(numberedRecords("wide", int32(partitions-1), 0, 1)...)
	c.Click(".tabs a", "Records")
	c.Fill("[name=partition]", fmt.Sprint(partitions-1, browser.Enter))
	c.shows(column("#records", 5), "record 0")
}

func (c *console) checkDeleteTopic() {
	c.visit("topics/__consumer_offsets/settings")
	c.Click(".view > header button", "Delete")
	c.mentions("dialog", "deletes all consumer groups")
	c.Click("dialog button", "Close")

	c.visit("topics/__dedup_conflicts/settings")
	c.Click(".view > header button", "Delete")
	c.mentions("dialog", "conflicts of all topics")
	c.Click("dialog button", "Close")

	c.visit("topics")
	c.mentions("#topics", "by header, per topic")
	c.inspect("topics")
	for _, topic := range []string{"large", "wide"} {
		c.Click("#topics a", topic)
		c.Click(".view > header button", "Delete")
		c.Fill("dialog [name=topic]", topic[:2]+string(browser.Enter))
		c.shows("dialog form:not([aria-busy]) button[aria-disabled]", "Delete")
		c.Fill("dialog [name=topic]", topic)
		c.screenshot("delete-topic")
		c.submit("Delete")
		c.shows("#toast, h1", "Topics", "Deleted topic "+topic+".")
		eventually(c.t, func() (bool, string) {
			topics, err := c.admin.ListTopics(c.ctx)
			return err == nil && !topics.Has(topic), topic + " still exists"
		})
	}
}
