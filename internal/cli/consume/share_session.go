package consume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

const (
	// shareFetchBytes limits a response, unless its first batch is larger.
	shareFetchBytes = 8 << 20
	// recordLimitMode makes a broker lock no more records than were asked for, even within a batch.
	recordLimitMode = 1
)

// errSessionEnded means that acknowledgments were not sent, because their locks are gone.
var errSessionEnded = errors.New("the share session has ended")

// sharePartition identifies a partition as share requests do.
type sharePartition struct {
	topicID [16]byte
	topicPartition
}

// delivery is a record that is locked to this member.
type delivery struct {
	*kgo.Record
	partition sharePartition
	count     share.DeliveryCount
}

// shareSession is a member's share session with one node. It is not safe for concurrent use.
//
// franz-go's share consumer cannot take its place. That one asks for the same number of records
// each time and may fetch ahead, and each record that the command leaves uses up a delivery attempt.
type shareSession struct {
	node       *kgo.Broker
	member     *shareMember
	partitions map[sharePartition]bool
	topics     map[[16]byte]string

	epoch        int32         // that of the next request; 0 opens the session
	lockDuration time.Duration // as of the last fetch
}

func newShareSession(node *kgo.Broker, member *shareMember, partitions map[sharePartition]bool) *shareSession {
	s := &shareSession{node: node, member: member, partitions: partitions, topics: make(map[[16]byte]string)}
	for p := range partitions {
		s.topics[p.topicID] = p.Topic
	}
	return s
}

// fetch locks and returns up to limit records, in offset order within each partition. The errors
// are those of the request or of single partitions.
func (s *shareSession) fetch(ctx context.Context, limit int, wait time.Duration) (records []delivery, errs []error) {
	limited, cancel := context.WithTimeout(ctx, wait+cmdutil.RequestTimeout)
	defer cancel()
	resp, err := s.fetchRequest(limit, wait).RequestWith(limited, s.node)
	if err == nil {
		err = adminclient.ResponseError(resp.ErrorCode, resp.ErrorMessage)
	}
	s.advance(err)
	if err != nil {
		return nil, []error{fmt.Errorf("fetch records: %w", err)}
	}
	s.lockDuration = max(time.Duration(resp.AcquisitionLockTimeoutMillis)*time.Millisecond, time.Second)

	gaps := make(map[sharePartition][]share.Range)
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			at := s.partition(t.TopicID, t.Partitions[i].Partition)
			delivered, empty, err := acquired(at, &t.Partitions[i])
			records = append(records, delivered...)
			if len(empty) > 0 {
				gaps[at] = empty
			}
			if err != nil {
				errs = append(errs, fmt.Errorf("fetch %v: %w", at.topicPartition, adminclient.AboutTopic(err, kmsg.ACLOperationRead, at.Topic)))
			}
		}
	}

	s.acknowledge(ctx, share.Gap, gaps) // those that fail are delivered again
	return records, errs
}

func (s *shareSession) fetchRequest(limit int, wait time.Duration) *kmsg.ShareFetchRequest {
	req := kmsg.NewPtrShareFetchRequest()
	req.GroupID = &s.member.group
	req.MemberID = &s.member.id
	req.ShareSessionEpoch = s.epoch
	req.MaxWaitMillis = int32(wait.Milliseconds())
	req.MinBytes = 1
	req.MaxBytes = shareFetchBytes
	req.MaxRecords = int32(limit)
	req.BatchSize = int32(limit)
	req.ShareAcquireMode = recordLimitMode
	if s.epoch != 0 {
		return req
	}

	for _, p := range sortedPartitions(s.partitions) {
		if len(req.Topics) == 0 || req.Topics[len(req.Topics)-1].TopicID != p.topicID {
			req.Topics = append(req.Topics, kmsg.ShareFetchRequestTopic{TopicID: p.topicID})
		}
		topic := &req.Topics[len(req.Topics)-1]
		topic.Partitions = append(topic.Partitions, kmsg.ShareFetchRequestTopicPartition{Partition: p.Partition})
	}
	return req
}

// acquired returns the locked records of a partition's response, whose batches can have others too.
// It also returns the locked offsets without a record, such as transaction markers on Kafka.
func acquired(at sharePartition, p *kmsg.ShareFetchResponseTopicPartition) (records []delivery, gaps []share.Range, err error) {
	if err := adminclient.ResponseError(p.ErrorCode, p.ErrorMessage); err != nil {
		return nil, nil, err
	}

	options := kgo.ProcessFetchPartitionOpts{Topic: at.Topic, Partition: at.Partition}
	decoded, end := kgo.ProcessFetchPartition(options, &kmsg.FetchResponseTopicPartition{Partition: at.Partition, RecordBatches: p.Records}, decompressor, nil)

	// An acknowledged gap is finished for good, so it must lie in a batch that was decoded.
	addGap := func(first, next int64) {
		if next = min(next, end); first < next && decoded.Err == nil {
			gaps = append(gaps, share.Range{First: batch.Offset(first), Next: batch.Offset(next)})
		}
	}

	rest := decoded.Records
	for _, locked := range p.AcquiredRecords {
		next := locked.FirstOffset
		for ; len(rest) > 0 && rest[0].Offset <= locked.LastOffset; rest = rest[1:] {
			if r := rest[0]; r.Offset >= locked.FirstOffset {
				addGap(next, r.Offset)
				records = append(records, delivery{Record: r, partition: at, count: share.DeliveryCount(locked.DeliveryCount)})
				next = r.Offset + 1
			}
		}
		addGap(next, locked.LastOffset+1)
	}

	if decoded.Err != nil {
		err = newUndecodableError(decoded.Err, end, p.AcquiredRecords)
	}
	return records, gaps, err
}

var decompressor = kgo.DefaultDecompressor()

// undecodableError means that a batch is corrupt. Fetching it again would only use up its attempts.
type undecodableError struct{ error }

// newUndecodableError names the locked offsets that are left, because decoding has ended at offset end.
func newUndecodableError(cause error, end int64, locked []kmsg.ShareFetchResponseTopicPartitionAcquiredRecord) error {
	locked = slices.DeleteFunc(slices.Clone(locked), func(r kmsg.ShareFetchResponseTopicPartitionAcquiredRecord) bool { return r.LastOffset < end })
	if len(locked) == 0 {
		return undecodableError{cause}
	}

	var count int16
	for _, r := range locked {
		count = max(count, r.DeliveryCount)
	}
	return undecodableError{fmt.Errorf("%w; left the locked records from offset %d to %d unaccepted, after up to %d deliveries; %s",
		cause, max(locked[0].FirstOffset, end), locked[len(locked)-1].LastOffset, count, attemptCounts)}
}

// sessionError is the failure of a whole request, which ends the session and all its locks.
type sessionError struct{ error }

func (e sessionError) Unwrap() error { return e.error }

// acknowledge sends one type of acknowledgment for ascending ranges, and returns the errors of the
// partitions for which that has failed. After a network error it may have been stored.
func (s *shareSession) acknowledge(ctx context.Context, ack share.AckType, ranges map[sharePartition][]share.Range) map[sharePartition]error {
	if len(ranges) == 0 {
		return nil
	}

	resp, err := s.sendAcknowledgments(ctx, ack, ranges)
	if err != nil {
		err = sessionError{err}
	}

	failed := make(map[sharePartition]error, len(ranges))
	for p := range ranges {
		failed[p] = cmp.Or(err, adminclient.ErrMissingResult)
	}
	if err != nil {
		return failed
	}

	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			failed[s.partition(t.TopicID, p.Partition)] = adminclient.ResponseError(p.ErrorCode, p.ErrorMessage)
		}
	}
	maps.DeleteFunc(failed, func(_ sharePartition, err error) bool { return err == nil })
	return failed
}

func (s *shareSession) sendAcknowledgments(ctx context.Context, ack share.AckType, ranges map[sharePartition][]share.Range) (*kmsg.ShareAcknowledgeResponse, error) {
	if s.epoch == 0 {
		return nil, errSessionEnded
	}

	req := &kmsg.ShareAcknowledgeRequest{GroupID: &s.member.group, MemberID: &s.member.id, ShareSessionEpoch: s.epoch, IsRenewAck: ack == share.Renew}
	for _, p := range sortedPartitions(ranges) {
		partition := kmsg.ShareAcknowledgeRequestTopicPartition{Partition: p.Partition}
		for _, r := range ranges[p] {
			partition.AcknowledgementBatches = append(partition.AcknowledgementBatches, kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{
				FirstOffset:      int64(r.First),
				LastOffset:       int64(r.Next - 1),
				AcknowledgeTypes: []int8{int8(ack)},
			})
		}

		if len(req.Topics) == 0 || req.Topics[len(req.Topics)-1].TopicID != p.topicID {
			req.Topics = append(req.Topics, kmsg.ShareAcknowledgeRequestTopic{TopicID: p.topicID})
		}
		topic := &req.Topics[len(req.Topics)-1]
		topic.Partitions = append(topic.Partitions, partition)
	}

	// A request that is given up closes the connection, and so loses all locks.
	ctx, cancel := context.WithTimeout(ctx, cmdutil.RequestTimeout)
	defer cancel()
	resp, err := req.RequestWith(ctx, s.node)
	if err == nil {
		err = adminclient.ResponseError(resp.ErrorCode, resp.ErrorMessage)
	}
	s.advance(err)
	return resp, err
}

// advance sets the epoch after a request. A failed request ends the session.
func (s *shareSession) advance(err error) {
	if err != nil {
		s.epoch = 0
	} else {
		s.epoch = s.epoch%math.MaxInt32 + 1
	}
}

// close returns the records that are still locked to the group. If it fails, closing the
// connection does the same.
func (s *shareSession) close(ctx context.Context) {
	if s.epoch != 0 {
		s.epoch = 0
		req := &kmsg.ShareAcknowledgeRequest{GroupID: &s.member.group, MemberID: &s.member.id, ShareSessionEpoch: -1}
		_, _ = req.RequestWith(ctx, s.node)
	}
}

func (s *shareSession) partition(topicID [16]byte, number int32) sharePartition {
	return sharePartition{topicID: topicID, topicPartition: topicPartition{Topic: s.topics[topicID], Partition: number}}
}

func sortedPartitions[V any](set map[sharePartition]V) []sharePartition {
	return slices.SortedFunc(maps.Keys(set), func(a, b sharePartition) int { return a.topicPartition.Compare(b.topicPartition) })
}
