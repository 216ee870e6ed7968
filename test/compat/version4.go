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

// The names that Version4Data refers to. Each topic has one partition.
const (
	// PlainMirror is a mirror of a topic with transactions.
	PlainMirror = "orders"
	// KeyedMirror is a mirror of a topic with dedup.by=key, in which duplicates have left gaps.
	KeyedMirror = "refunds"
	// QueueTopic is read by ShareGroup, whose dead letters go to QueueDeadLetters.
	QueueTopic       = "jobs"
	QueueDeadLetters = "dlq.jobs"
	ShareGroup       = "workers"
)

// Version4Data is what an archive holds of the features of cluster version 4.
type Version4Data struct {
	// Mirrors are by topic. Their groups' offsets and their checkpoints are among Manifest.Groups.
	Mirrors map[string]Mirror `json:"mirrors"`
	// SourceCluster is the ID of the cluster that the mirrors were copied from.
	SourceCluster string `json:"source_cluster"`
	Queue         Queue  `json:"queue"`
}

// Mirror is the committed content of a source's topic.
type Mirror struct {
	// Values are by offset. Each is also its record's key.
	Values    map[int64]string `json:"values"`
	EndOffset int64            `json:"end_offset"`
}

// Queue is the state of ShareGroup in QueueTopic.
type Queue struct {
	TopicID []byte `json:"topic_id"`
	// FirstOffset is where the group began. EndOffset is the topic's.
	FirstOffset int64 `json:"first_offset"`
	EndOffset   int64 `json:"end_offset"`
	// Unfinished has, by offset, how often each unfinished record was delivered.
	Unfinished map[int64]int16 `json:"unfinished"`
	// DeadLetters are the values in QueueDeadLetters.
	DeadLetters []string `json:"dead_letters"`
}

// JobValue returns the value of a record in QueueTopic.
func JobValue(offset int64) string { return fmt.Sprint("job ", offset) }

// The types of a share group's acknowledgments.
const (
	Accept  int8 = 1
	Release int8 = 2
	Reject  int8 = 3
)

const shareVersion = 1

// Work joins ShareGroup and takes one delivery from a topic with available records. It acknowledges
// each offset as decide says, leaves, and returns the delivery counts by offset.
//
// It sends the requests itself, because a client would fetch ahead and so raise the counts.
func (c *Client) Work(ctx context.Context, topicID [16]byte, decide func(offset int64) int8) (counts map[int64]int16, _ error) {
	const join, leave = 0, -1
	member := rand.Text()
	if err := c.shareHeartbeat(ctx, member, join); err != nil {
		return nil, fmt.Errorf("join: %w", err)
	}

	err := c.OnLeader(ctx, QueueTopic, 0, func(conn *rawclient.Client) (err error) {
		s := shareSession{conn: conn, topicID: topicID, member: member}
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
	return counts, c.shareHeartbeat(ctx, member, leave)
}

func (c *Client) shareHeartbeat(ctx context.Context, member string, epoch int32) error {
	cl, err := c.NewKafkaClient()
	if err != nil {
		return err
	}
	defer cl.Close()

	req := &kmsg.ShareGroupHeartbeatRequest{GroupID: ShareGroup, MemberID: member, MemberEpoch: epoch, SubscribedTopicNames: []string{QueueTopic}}
	return Retry(ctx, func() error {
		resp, err := req.RequestWith(ctx, cl)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(resp.ErrorCode)
	})
}

// shareSession is a member's session with the leader of QueueTopic.
type shareSession struct {
	conn    *rawclient.Client
	topicID [16]byte
	member  string
	epoch   int32
}

// fetch returns the delivery counts of the offsets that one ShareFetch has locked.
func (s *shareSession) fetch() (map[int64]int16, error) {
	req := &kmsg.ShareFetchRequest{
		Version: shareVersion, GroupID: new(ShareGroup), MemberID: &s.member, ShareSessionEpoch: s.epoch,
		MaxWaitMillis: 500, MinBytes: 1, MaxBytes: 1 << 20, MaxRecords: 500, BatchSize: 500,
		Topics: []kmsg.ShareFetchRequestTopic{{TopicID: s.topicID, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1)}},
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
		Version: shareVersion, GroupID: new(ShareGroup), MemberID: &s.member, ShareSessionEpoch: s.epoch,
		Topics: []kmsg.ShareAcknowledgeRequestTopic{{TopicID: s.topicID, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{partition}}},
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
