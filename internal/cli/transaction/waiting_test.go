package transaction

import (
	"errors"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/txn"
)

func TestExplainWaitNamesUnavailablePartitions(t *testing.T) {
	stalled := adminclient.Transaction{
		ListedTransaction: adminclient.ListedTransaction{State: txn.StatePrepareCommit},
		Topics:            []adminclient.TransactionTopic{{Topic: "t", Partitions: []int32{0, 1, 2}}, {Topic: "u", Partitions: []int32{0}}},
	}
	awaited := topicDetails{
		"t": {Value: kadm.TopicDetail{Partitions: kadm.PartitionDetails{
			0: {Leader: -1, Replicas: []int32{3}},
			1: {Leader: 1, Replicas: []int32{1, 2, 3}, ISR: []int32{1, 2}},
			2: {Leader: 1, Replicas: []int32{1}, ISR: []int32{1}},
		}}},
		"u": {Err: errors.New("no response")},
	}

	want := []string{
		"t/0: no leader; nodes with a replica: 3",
		"t/1: only 2 of 3 replicas in sync",
		"u: cannot get its leaders: no response",
	}
	if got := explainWait(stalled, awaited); !slices.Equal(got[1:], want) {
		t.Errorf("explainWait() = %q, want a heading and %q", got, want)
	}
}
