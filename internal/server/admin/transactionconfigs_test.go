package admin_test

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

func TestTransactionsAreEnabledOnlyForTheWholeCluster(t *testing.T) {
	node, set := fakenode.New(), kmsg.IncrementalAlterConfigOpSet
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		for _, x := range []struct {
			broker, want string
		}{
			{"7", "40 transactions.enable can only be set for the whole cluster"},
			{"", "0"},
		} {
			got := alter(c, configResource{ofBroker, x.broker}, &set, false, "transactions.enable= TRUE")
			if enabled := node.Topics().TransactionsEnabled(); !strings.HasPrefix(got, x.want) || enabled != (x.want == "0") {
				t.Errorf("broker %q: response = %s, enabled = %t, want %s", x.broker, got, enabled, x.want)
			}
		}
	})
}

func TestTransactionsTopicIsProtected(t *testing.T) {
	node, set := fakenode.New(), kmsg.IncrementalAlterConfigOpSet
	node.AddTopic(metadata.TransactionsTopic, 1)
	servertest.Run(t, request.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		if got := alter(c, configResource{ofTopic, metadata.TransactionsTopic}, &set, false, "retention.ms=1"); !strings.HasPrefix(got, "40") {
			t.Errorf("retention.ms=1: response = %s, want code 40", got)
		}
		trim := kmsg.NewPtrDeleteRecordsRequest()
		trim.TimeoutMillis = 1000
		trim.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: metadata.TransactionsTopic, Partitions: make([]kmsg.DeleteRecordsRequestTopicPartition, 1)}}
		if code := kafkatest.Ask[*kmsg.DeleteRecordsResponse](c, trim).Topics[0].Partitions[0].ErrorCode; code != 17 {
			t.Errorf("DeleteRecords: code = %d, want 17", code)
		}
		deleted := kafkatest.Ask[*kmsg.DeleteTopicsResponse](c, kafkatest.DeleteTopics(6, metadata.TransactionsTopic)).Topics[0]
		if deleted.ErrorCode != 17 || !strings.Contains(*deleted.ErrorMessage, "cannot be deleted") {
			t.Errorf("DeleteTopics = %+v, want code 17 and the reason", deleted)
		}
	})
}
