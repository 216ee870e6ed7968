//go:build integration

package e2e

import (
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// checkShareGroup leaves no group or topic behind.
func (c *console) checkShareGroup() {
	c.createTopic("jobs", 1, 3)
	c.produce(numberedRecords("jobs", 0, 0, 4)...)
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: "workers",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "share.auto.offset.reset", Value: new("earliest")},
			{Name: "share.record.lock.duration.ms", Value: new("60000")},
			{Name: "share.retry.backoff.ms", Value: new("300000")},
			{Name: "share.retry.backoff.max.ms", Value: new("300000")},
			{Name: "errors.deadletterqueue.topic.name", Value: new("dlq.missing")},
		},
	}}
	_, err := req.RequestWith(c.ctx, c.client)
	noError(c.t, err)

	eventually(c.t, func() (bool, string) {
		err := kafkatest.CheckLeadersKnown(c.ctx, c.client, "jobs")
		return err == nil, fmt.Sprint(err)
	})
	member := newFranz(c.t, c.cluster.Node(0), kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"), kgo.ClientID(injected))
	var records []*kgo.Record
	for len(records) == 0 {
		fetches := member.PollFetches(c.ctx)
		noError(c.t, fetches.Err())
		records = fetches.Records()
	}
	member.MarkAcks(kgo.AckAccept, records[0])
	member.MarkAcks(kgo.AckReject, records[1])
	member.MarkAcks(kgo.AckRelease, records[2])
	noError(c.t, member.FlushAcks(c.ctx))

	c.visit("topics/jobs/groups")
	c.shows("#groups td:is(:nth-child(-n+4), :nth-child(6))", "workers", "Stable", "share", "1", "3 1 failed")
	c.Click("#groups a", "workers")
	c.shows(column("#members", 1), injected)
	c.shows(column("#members", 4), "jobs")
	c.shows("#offsets tbody tr", "jobs 0 1 4 3 1 1 1")
	c.mentions("#summary", "Delayed")
	c.mentions("main .notice", "Waiting for 1 dead letter")
	c.inspect("share-group")
	member.Close()

	c.shows("#summary .badge", "Empty")
	c.Click("button", "Reset offsets")
	c.mentions("dialog", "even those that it has accepted")
	c.submit("Preview")
	c.shows(".preview tbody tr", "0 1 0 Goes back 1")
	c.submit("Commit 1 offset")
	c.shows("#offsets tbody tr", "jobs 0 0 4 4 0 0 0")

	c.Click("button", "Delete")
	c.mentions("dialog", "share.auto.offset.reset")
	c.submit("Delete")
	c.shows("#toast", "Deleted group workers.")
	_, err = c.admin.DeleteTopic(c.ctx, "jobs")
	noError(c.t, err)
}

// checkQueue leaves no group or topic behind.
func (c *console) checkQueue() {
	c.createTopic("charges", 1, 3)
	for _, key := range []string{"invoice-1", injected} {
		c.produce(&kgo.Record{Topic: "charges", Value: []byte("10"), Headers: []kgo.RecordHeader{{Key: "idempotency-key", Value: []byte(key)}}})
	}

	c.visit("groups")
	c.Click("button", "Create queue")
	c.Fill("[name=group]", "chargers")
	c.Fill("[name=topics]", "charges, missing")
	c.submit("Create")
	c.mentions("dialog .result", "topic missing does not exist")
	c.Fill("[name=topics]", "charges")
	c.inspect("create-queue")
	c.submit("Create")
	c.shows("#offsets tbody tr", "charges 0 0 2 2 0 0 0", "retry.chargers 0 0 0 0 0 0 0")
	c.mentions("#dead-letters", "No failed records")

	member := newFranz(c.t, c.cluster.Node(0), kgo.ShareGroup("chargers"), kgo.ConsumeTopics("charges"))
	for rejected := 0; rejected < 2; {
		fetches := member.PollFetches(c.ctx)
		noError(c.t, fetches.Err())
		member.MarkAcks(kgo.AckReject, fetches.Records()...)
		noError(c.t, member.FlushAcks(c.ctx))
		rejected += fetches.NumRecords()
	}
	eventually(c.t, func() (bool, string) {
		letters := mustRun(c.t, c.cluster.Node(0), "", "group", "retry", "chargers", "--all", "--dry-run")
		return strings.Count(letters, " failed\n") == 2, letters
	})

	c.Click("#dead-letters button", "Refresh")
	c.shows(column("#dead-letters", 3), injected, "invoice-1")
	c.shows(column("#dead-letters", 4), "Rejected at attempt 1", "Rejected at attempt 1")
	c.Click("#dead-letters tr:nth-child(2) button", "Retry")
	c.submit("Retry")
	c.mentions("dialog .result", "Retried 1 record.")
	c.mentions("dialog .result", "do not subscribe to retry.chargers")
	c.inspect("retry-record")
	c.Click("dialog button", "Close")
	c.shows(column("#dead-letters", 5), "Retry Skip", "Retried")
	c.inspectPart("failed-records", "#dead-letters")

	c.Click("#dead-letters button", "Retry all")
	c.submit("Retry")
	c.mentions("dialog .result", "Retried 1 record. 1 had been retried before. 1 came from charges.")
	c.Click("dialog button", "Close")
	c.shows(column("#dead-letters", 5), "Retried", "Retried")

	c.produce(&kgo.Record{Topic: "charges", Value: []byte("declined")})
	fetches := member.PollFetches(c.ctx)
	noError(c.t, fetches.Err())
	member.MarkAcks(kgo.AckReject, fetches.Records()...)
	noError(c.t, member.FlushAcks(c.ctx))
	member.Close()

	c.visit("groups")
	c.mentions("#groups", "1 open")
	c.Click("#groups a", "chargers")
	c.mentions("#summary", "Open dead letters")
	c.Click("#dead-letters button", "Skip")
	c.inspect("skip-record")
	c.submit("Skip")
	c.shows(column("#dead-letters", 5), "Skipped", "Retried", "Retried")

	c.visit("topics/dlq.chargers/conflicts")
	c.mentions("#conflict-list", "Dead letters are not conflicts")
	c.visit("groups")
	mustRun(c.t, c.cluster.Node(0), "", "group", "delete", "chargers", "--yes")
	mustRun(c.t, c.cluster.Node(0), "", "topic", "delete", "charges", "dlq.chargers", "retry.chargers", "--yes")
}

// checkOrderedQueue leaves no group or topic behind.
func (c *console) checkOrderedQueue() {
	c.createTopic("invoices", 1, 3)
	for _, key := range []string{injected, injected, "bob"} {
		c.produce(&kgo.Record{Topic: "invoices", Key: []byte(key), Value: []byte("10")})
	}

	c.visit("groups")
	c.Click("button", "Create queue")
	c.Fill("[name=group]", "billers")
	c.Fill("[name=topics]", "invoices")
	c.Click("dialog label.check", "Keep the records of each key in order. A failed record then holds up its key until you retry or skip it.")
	c.submit("Create")
	c.mentions("#summary", "ordered by key")

	member := newFranz(c.t, c.cluster.Node(0), kgo.ShareGroup("billers"), kgo.ConsumeTopics("invoices"))
	for rejected := 0; rejected < 2; {
		fetches := member.PollFetches(c.ctx)
		noError(c.t, fetches.Err())
		member.MarkAcks(kgo.AckReject, fetches.Records()...)
		noError(c.t, member.FlushAcks(c.ctx))
		rejected += fetches.NumRecords()
	}
	member.Close()
	c.mentions("main .notice", "The queue has 2 held keys.")
	c.shows(column("#holds", 1), injected, "bob")
	c.shows(column("#holds", 2), "invoices:0:0", "invoices:0:2")
	c.shows(column("#holds", 4), "1", "0")

	c.Click("button", "Pause")
	c.submit("Pause")
	c.mentions("main .notice", "The queue is paused.")
	c.inspect("ordered-queue")
	c.visit("topics/invoices/groups")
	c.mentions(column("#groups", 6), "2 held paused")
	c.Click("#groups a", "billers")
	c.Click("button", "Resume")
	c.submit("Resume")
	c.shows("#toast", "Resumed billers.")
	c.mentions("button", "Pause")

	c.Click("#holds tr:nth-child(2) button", "Skip")
	c.submit("Skip")
	c.shows(column("#holds", 2), "invoices:0:0")
	c.Click("#holds button", "Retry")
	c.mentions("dialog", "in its place")
	c.submit("Retry")
	c.mentions("dialog .result", "Retried 1 record.")
	c.Click("dialog button", "Close")
	c.shows(column("#dead-letters", 5), "Skipped", "Retried")

	c.visit("groups")
	mustRun(c.t, c.cluster.Node(0), "", "group", "delete", "billers", "--yes")
	mustRun(c.t, c.cluster.Node(0), "", "topic", "delete", "invoices", "dlq.billers", "retry.billers", "--yes")
}
