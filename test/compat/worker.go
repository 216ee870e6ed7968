package compat

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// The types of a share group's acknowledgments.
const (
	Accept  int8 = 1
	Release int8 = 2
	Reject  int8 = 3
)

const shareVersion = 1

// Subscription is a share group and one of its topics, which has one partition.
type Subscription struct {
	Group, Topic string
	TopicID      [16]byte
}

// Subscribe looks up the ID of a share group's topic.
func (c *Client) Subscribe(ctx context.Context, group, topic string) (Subscription, error) {
	topics, err := c.Admin.ListTopics(ctx, topic)
	return Subscription{Group: group, Topic: topic, TopicID: topics[topic].ID}, cmp.Or(err, topics.Error())
}

// Work joins a share group and takes one delivery from a topic with available records. It acknowledges
// each offset as decide says, leaves, and returns the delivery counts by offset.
//
// It sends the requests itself, because a client would fetch ahead and so raise the counts.
func (c *Client) Work(ctx context.Context, sub Subscription, decide func(offset int64) int8) (counts map[int64]int16, _ error) {
	const join, leave = 0, -1
	member := rand.Text()
	if err := c.shareHeartbeat(ctx, sub, member, join); err != nil {
		return nil, fmt.Errorf("join: %w", err)
	}

	err := c.OnLeader(ctx, sub.Topic, 0, func(conn *rawclient.Client) (err error) {
		s := shareSession{Subscription: sub, conn: conn, member: member}
		for counts = nil; len(counts) == 0; {
			if counts, err = s.fetch(); err != nil || ctx.Err() != nil {
				return cmp.Or(err, ctx.Err())
			}
		}
		return s.acknowledge(counts, decide)
	})
	if err != nil {
		return nil, err
	}
	return counts, c.shareHeartbeat(ctx, sub, member, leave)
}

func (c *Client) shareHeartbeat(ctx context.Context, sub Subscription, member string, epoch int32) error {
	cl, err := c.NewKafkaClient()
	if err != nil {
		return err
	}
	defer cl.Close()

	req := &kmsg.ShareGroupHeartbeatRequest{GroupID: sub.Group, MemberID: member, MemberEpoch: epoch, SubscribedTopicNames: []string{sub.Topic}}
	return Retry(ctx, func() error {
		resp, err := req.RequestWith(ctx, cl)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(resp.ErrorCode)
	})
}

// shareSession is a member's session with the leader of its topic.
type shareSession struct {
	Subscription
	conn   *rawclient.Client
	member string
	epoch  int32
}

// fetch returns the delivery counts of the offsets that one ShareFetch has locked.
func (s *shareSession) fetch() (map[int64]int16, error) {
	req := &kmsg.ShareFetchRequest{
		Version: shareVersion, GroupID: &s.Group, MemberID: &s.member, ShareSessionEpoch: s.epoch,
		MaxWaitMillis: 500, MinBytes: 1, MaxBytes: 1 << 20, MaxRecords: 500, BatchSize: 500,
		Topics: []kmsg.ShareFetchRequestTopic{{TopicID: s.TopicID, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1)}},
	}
	s.epoch++
	resp, err := rawclient.Roundtrip[*kmsg.ShareFetchResponse](s.conn, req)
	if err != nil {
		return nil, err
	}

	counts := map[int64]int16{}
	code := resp.ErrorCode
	for _, topic := range resp.Topics {
		code = cmp.Or(code, topic.Partitions[0].ErrorCode)
		for _, r := range topic.Partitions[0].AcquiredRecords {
			for offset := r.FirstOffset; offset <= r.LastOffset; offset++ {
				counts[offset] = r.DeliveryCount
			}
		}
	}
	return counts, kerr.ErrorForCode(code)
}

func (s *shareSession) acknowledge(locked map[int64]int16, decide func(offset int64) int8) error {
	var partition kmsg.ShareAcknowledgeRequestTopicPartition
	for _, offset := range slices.Sorted(maps.Keys(locked)) {
		partition.AcknowledgementBatches = append(partition.AcknowledgementBatches,
			kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{FirstOffset: offset, LastOffset: offset, AcknowledgeTypes: []int8{decide(offset)}})
	}

	req := &kmsg.ShareAcknowledgeRequest{
		Version: shareVersion, GroupID: &s.Group, MemberID: &s.member, ShareSessionEpoch: s.epoch,
		Topics: []kmsg.ShareAcknowledgeRequestTopic{{TopicID: s.TopicID, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{partition}}},
	}
	resp, err := rawclient.Roundtrip[*kmsg.ShareAcknowledgeResponse](s.conn, req)
	if err != nil {
		return err
	}
	if resp.ErrorCode != 0 {
		return kerr.ErrorForCode(resp.ErrorCode)
	}
	return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
}
