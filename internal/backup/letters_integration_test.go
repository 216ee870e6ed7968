//go:build integration

package backup

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// firstRecord returns a client, and the first record that it gets.
func (n *testNode) firstRecord(options ...kgo.Opt) (*kgo.Client, *kgo.Record) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), time.Minute)
	defer cancel()
	client, err := kgo.NewClient(append(options,
		kgo.SeedBrokers(n.Addr()), kgo.FetchMaxWait(10*time.Millisecond), kgo.MetadataMinAge(10*time.Millisecond))...)
	noError(n.t, err)
	n.t.Cleanup(client.Close)

	for {
		fetches := client.PollFetches(ctx)
		noError(n.t, fetches.Err())
		for r := range fetches.RecordsAll() {
			return client, r
		}
	}
}

// rejectFirst rejects the first record that the share group "workers" gets.
func (n *testNode) rejectFirst() {
	n.t.Helper()
	worker, r := n.firstRecord(kgo.ShareGroup("workers"), kgo.ConsumeTopics("orders"))
	r.Ack(kgo.AckReject)
	noError(n.t, worker.FlushAcks(n.t.Context()))
	worker.Close()
}

func (n *testNode) wantLetter(offset int64, value string) {
	n.t.Helper()
	at := map[string]map[int32]kgo.Offset{"dlq.workers": {0: kgo.NewOffset().At(offset)}}
	if _, r := n.firstRecord(kgo.ConsumePartitions(at)); string(r.Value) != value {
		n.t.Fatalf("dead letter %d has a value of %d bytes, want the record's %d", offset, len(r.Value), len(value))
	}
}

// The dead letter exceeds its topic's max.message.bytes, and its owner loses a right before the backup.
func TestRestoreKeepsLargeDeadLettersAndTheOwnersOfTheirConfigs(t *testing.T) {
	var log logtest.Buffer
	configure := func(cfg *broker.Config) {
		cfg.Settings["super.users"] = "User:ANONYMOUS"
		cfg.Logger = log.Logger()
	}
	n := startNode(t, memfs.New(), configure)
	execute := func(command metadata.Command) { noError(t, n.Node().Execute(t.Context(), command)) }

	alice := acl.Client{Principal: "User:alice"}
	allow := func(op acl.Operation, topic string) []acl.ACL {
		return []acl.ACL{{Resource: acl.Topic(topic), Pattern: acl.Literal, Principal: alice.Principal, Host: "*", Operation: op, Permission: acl.Allow}}
	}
	execute(&metadata.CreateACLs{ACLs: append(allow(acl.Read, "orders"), allow(acl.Write, "dlq.workers")...)})
	execute(&metadata.SetACLMode{Mode: acl.Enforce})
	execute(&metadata.AlterGroup{Group: "workers", Change: metadata.Change{Set: metadata.Settings{
		"share.auto.offset.reset":       "earliest",
		settings.DeadLetterCopySetting:  "true",
		settings.DeadLetterTopicSetting: "dlq.workers",

		request.OwnerNoteName(settings.DeadLetterTopicSetting): acl.OwnerNote("dlq.workers", alice),
	}}})

	n.create("orders", 1)
	configs := map[string]*string{settings.DeadLetterQueueSetting: new("true"), "max.message.bytes": new("1000")}
	_, err := n.admin.CreateTopic(t.Context(), 1, 1, configs, "dlq.workers")
	noError(t, err)

	large := strings.Repeat("x", 5000)
	n.produceValue(large)
	n.rejectFirst()
	n.wantLetter(0, large)
	n.setShareOffset(1)
	execute(&metadata.DeleteACLs{ACLs: allow(acl.Read, "orders")})

	disk, data := memfs.New(), memfs.New()
	n.backUp(disk)
	n.stop()
	_, err = restore(t, disk, data)
	noError(t, err)
	n = startNode(t, data, configure)
	n.wantLetter(0, large)

	n.produceValue("later")
	n.rejectFirst()
	nodetest.Eventually(t, "the owner's denial", func() bool { return log.Count("lacks READ on topic orders") > 0 })
	execute(&metadata.CreateACLs{ACLs: allow(acl.Read, "orders")})
	n.wantLetter(1, "later")
}
