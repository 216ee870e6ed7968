package recordclient

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// Topic is a topic's metadata at one time.
type Topic struct {
	Name    string
	ID      [16]byte
	Leaders []int32 // by partition; -1 without a leader
	Keys    wire.KeySource
}

// TopicOf returns a topic without its Keys, which the detail lacks.
func TopicOf(detail kadm.TopicDetail) Topic {
	t := Topic{Name: detail.Topic, ID: detail.ID, Leaders: make([]int32, len(detail.Partitions))}
	for i := range t.Leaders {
		t.Leaders[i] = detail.Partitions[int32(i)].Leader
	}
	return t
}

// Detail is the inverse of TopicOf.
func (t *Topic) Detail() kadm.TopicDetail {
	detail := kadm.TopicDetail{Topic: t.Name, ID: t.ID, Partitions: make(kadm.PartitionDetails)}
	for i, leader := range t.Leaders {
		detail.Partitions[int32(i)] = kadm.PartitionDetail{Topic: t.Name, Partition: int32(i), Leader: leader}
	}
	return detail
}

// LookUp asks a node for a topic's metadata, and never creates the topic. With confirmed, the
// result reflects every change that has completed.
func LookUp(ctx context.Context, node kmsg.Requestor, name string, confirmed bool) (Topic, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	wire.RequestKeySources(req, confirmed)

	resp, err := req.RequestWith(ctx, node)
	switch {
	case err != nil:
	case len(resp.Topics) != 1:
		err = adminclient.ErrMissingResult
	case resp.Topics[0].ErrorCode == kerr.UnknownTopicOrPartition.Code:
		err = ErrNoTopic
	case resp.Topics[0].ErrorCode == kerr.LeaderNotAvailable.Code:
		err = adminclient.WithMessage(kerr.BrokerNotAvailable, "this node cannot confirm that its metadata is current")
	default:
		err = kerr.ErrorForCode(resp.Topics[0].ErrorCode)
	}
	if err != nil {
		return Topic{}, fmt.Errorf("topic %.249q: %w", name, adminclient.Simplify(err))
	}

	found := &resp.Topics[0]
	t := Topic{
		Name:    name,
		ID:      found.TopicID,
		Leaders: make([]int32, len(found.Partitions)),
		Keys:    wire.KeySourceOf(found),
	}
	for i := range found.Partitions { // OnceMQ lists them in order
		t.Leaders[i] = found.Partitions[i].Leader
	}
	return t, nil
}

// Errors of all operations.
var (
	ErrNoTopic     = errors.New("the topic does not exist")
	ErrNoPartition = errors.New("the partition does not exist")
	// ErrRecreated means that a topic is not the one with which an operation or a cursor began.
	ErrRecreated = errors.New("the topic was deleted and created again")
)

// CheckPartition returns an error that wraps ErrNoPartition if partition is beyond the last one.
func (t *Topic) CheckPartition(partition int32) error {
	if int(partition) >= len(t.Leaders) {
		return fmt.Errorf("%w: topic %s has partitions 0 to %d", ErrNoPartition, t.Name, len(t.Leaders)-1)
	}
	return nil
}

// Pause waits between two attempts at a partition without a working leader. It returns false if ctx
// ends first.
func Pause(ctx context.Context) bool { return delay.Sleep(ctx, adminclient.RetryInterval) }
