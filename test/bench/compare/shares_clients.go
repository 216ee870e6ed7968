//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"sort"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// This file has the members of groups for the rows of share groups. They send raw requests, one at a
// time, so that both kinds of group fetch the same number of records and prefetch none. They decode
// the records as franz-go does. All use a cluster of one node, and partition 0 unless they are given
// others.

// groupMember reads a partition from its beginning.
type groupMember interface {
	// poll finishes the records of the previous call, and waits up to wait for more.
	poll(wait time.Duration) ([]*kgo.Record, error)
	received() traffic
	Close() error
}

// traffic counts the records that a member has received, and the bytes of their batches.
type traffic struct{ records, batchBytes int }

func (t *traffic) received() traffic { return *t }

func (t *traffic) count(records []*kgo.Record, batches []byte) {
	t.records += len(records)
	t.batchBytes += len(batches)
}

// fetchSize limits a fetch: that of a share group by records, and that of a consumer group by bytes.
type fetchSize struct{ records, bytes int32 }

// newMembers returns the members of a new group. The caller must close them, also after an error.
func (e endpoint) newMembers(ctx context.Context, kind groupKind, topic rawclient.Topic, count int, size fetchSize) (members []groupMember, err error) {
	group, err := e.newGroup(ctx, kind)
	if err != nil {
		return nil, err
	}

	for i := range count {
		conn, err := e.dial()
		if err != nil {
			return members, err
		}
		if kind == consumerGroup {
			m := &consumerMember{Client: conn, group: group, topic: topic, maxBytes: size.bytes}
			members = append(members, m)
			if err := m.awaitCoordinator(ctx); err != nil {
				return members, err
			}
			continue
		}

		m := &shareMember{Client: conn, group: group, id: newMemberID(), topic: topic, partitions: 1, maxRecords: size.records}
		members = append(members, m)
		if err := m.join(ctx, i == 0); err != nil {
			return members, err
		}
	}
	return members, nil
}

func closeMembers(members []groupMember) {
	for _, m := range members {
		_ = m.Close() // every response has been read, or has failed
	}
}

// newMemberID returns a UUID in Kafka's format.
func newMemberID() string {
	var id [16]byte
	rand.Read(id[:])
	return base64.RawURLEncoding.EncodeToString(id[:])
}

// newGroup returns an unused name whose coordinator exists. A share group starts at the earliest
// offset.
func (e endpoint) newGroup(ctx context.Context, kind groupKind) (string, error) {
	group := "bench-" + rand.Text()
	conn, err := e.dial()
	if err != nil {
		return "", err
	}
	defer func() { _ = conn.Close() }()

	if kind != consumerGroup {
		configs := []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "share.auto.offset.reset", Value: new("earliest")}}
		if kind == orderedQueue {
			configs = append(configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: "share.order", Value: new("key")})
		}

		resp, err := rawclient.Roundtrip[*kmsg.IncrementalAlterConfigsResponse](conn, &kmsg.IncrementalAlterConfigsRequest{
			Version: 1,
			Resources: []kmsg.IncrementalAlterConfigsRequestResource{
				{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group, Configs: configs},
			},
		})
		if err == nil {
			err = kerr.ErrorForCode(resp.Resources[0].ErrorCode)
		}
		if err != nil {
			return "", fmt.Errorf("configure a share group: %w", err)
		}
	}

	return group, await(ctx, "a group coordinator", pollInterval, func() (bool, error) {
		resp, err := rawclient.Roundtrip[*kmsg.FindCoordinatorResponse](conn, &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: group})
		return err == nil && resp.ErrorCode == 0, err
	})
}

// unlessRetriable returns the error of a code that a retry would get too.
func unlessRetriable(code int16) error {
	if err := kerr.ErrorForCode(code); !kerr.IsRetriable(err) {
		return err
	}
	return nil
}

var decompressor = kgo.DefaultDecompressor()

// decodeRecords returns the records from an offset on.
func decodeRecords(partition int32, batches []byte, from int64) ([]*kgo.Record, error) {
	p, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Partition: partition, Offset: from},
		&kmsg.FetchResponseTopicPartition{Partition: partition, RecordBatches: batches}, decompressor, nil)
	return p.Records, p.Err
}

// shareMember accepts the records of each fetch with the next one.
type shareMember struct {
	*rawclient.Client
	traffic
	group, id  string
	topic      rawclient.Topic
	partitions int32
	maxRecords int32
	// rejectsFirst makes it reject offset 0 of partition 0, if that comes without the next offset.
	rejectsFirst bool

	epoch int32 // of the share session
	// named has the partitions of the next request, with their acknowledgments.
	named []kmsg.ShareFetchRequestTopicPartition
}

// join joins the group, and can wait until the cluster has prepared the topic for it. There are no
// further heartbeats, because neither broker needs them to serve a fetch.
func (m *shareMember) join(ctx context.Context, awaitAssignment bool) error {
	req := &kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: m.group, MemberID: m.id, SubscribedTopicNames: []string{m.topic.Name}}
	return await(ctx, "the share group", pollInterval, func() (bool, error) {
		resp, err := rawclient.Roundtrip[*kmsg.ShareGroupHeartbeatResponse](m.Client, req)
		if err != nil {
			return false, err
		}
		if resp.ErrorCode != 0 {
			return false, unlessRetriable(resp.ErrorCode)
		}

		req.MemberEpoch = resp.MemberEpoch
		return !awaitAssignment || resp.Assignment != nil && len(resp.Assignment.TopicPartitions) > 0, nil
	})
}

func (m *shareMember) poll(wait time.Duration) (records []*kgo.Record, err error) {
	const recordLimit = 1
	if m.epoch == 0 {
		for partition := range m.partitions {
			m.named = append(m.named, kmsg.ShareFetchRequestTopicPartition{Partition: partition})
		}
	}

	resp, err := rawclient.Roundtrip[*kmsg.ShareFetchResponse](m.Client, &kmsg.ShareFetchRequest{
		Version: 2, GroupID: &m.group, MemberID: &m.id, ShareSessionEpoch: m.epoch,
		MaxWaitMillis: int32(wait.Milliseconds()), MinBytes: 1, MaxBytes: 50 * mib,
		MaxRecords: m.maxRecords, BatchSize: m.maxRecords, ShareAcquireMode: recordLimit,
		Topics: []kmsg.ShareFetchRequestTopic{{TopicID: m.topic.ID, Partitions: m.named}},
	})
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, fmt.Errorf("share fetch: %w", err)
	}

	m.epoch++
	m.named = nil
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			some, err := m.take(p)
			if err != nil {
				return nil, fmt.Errorf("share fetch: %w", err)
			}
			records = append(records, some...)
		}
	}
	return records, nil
}

// take returns a partition's acquired records, and notes their acknowledgments.
func (m *shareMember) take(p kmsg.ShareFetchResponseTopicPartition) ([]*kgo.Record, error) {
	if err := errors.Join(unlessRetriable(p.ErrorCode), kerr.ErrorForCode(p.AcknowledgeErrorCode)); err != nil {
		return nil, err
	}

	named := kmsg.ShareFetchRequestTopicPartition{Partition: p.Partition}
	for _, r := range p.AcquiredRecords {
		outcome := share.Accept
		if m.rejectsFirst && p.Partition == 0 && r.LastOffset == 0 {
			outcome = share.Reject
		}
		named.AcknowledgementBatches = append(named.AcknowledgementBatches, kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch{
			FirstOffset: r.FirstOffset, LastOffset: r.LastOffset, AcknowledgeTypes: []int8{int8(outcome)},
		})
	}
	if len(p.AcquiredRecords) > 0 {
		m.named = append(m.named, named)
	}

	records, err := decodeRecords(p.Partition, p.Records, 0)
	acquired := p.AcquiredRecords
	records = slices.DeleteFunc(records, func(r *kgo.Record) bool {
		at := sort.Search(len(acquired), func(i int) bool { return acquired[i].LastOffset >= r.Offset })
		return at == len(acquired) || r.Offset < acquired[at].FirstOffset
	})
	m.count(records, p.Records)
	return records, err
}

// consumerMember commits the offset after each fetch, and waits for that before the next one.
type consumerMember struct {
	*rawclient.Client
	traffic
	group           string
	topic           rawclient.Topic
	partition       int32
	maxBytes        int32
	next, committed int64
}

// awaitCoordinator waits until the coordinator has loaded its groups.
func (m *consumerMember) awaitCoordinator(ctx context.Context) error {
	return await(ctx, "the consumer group", pollInterval, func() (bool, error) {
		err := m.commit()
		if kerr.IsRetriable(err) {
			return false, nil
		}
		return true, err
	})
}

func (m *consumerMember) poll(wait time.Duration) ([]*kgo.Record, error) {
	if m.committed != m.next {
		if err := m.commit(); err != nil {
			return nil, fmt.Errorf("commit an offset: %w", err)
		}
	}
	return m.fetch(wait)
}

// fetch is poll without a commit.
func (m *consumerMember) fetch(wait time.Duration) ([]*kgo.Record, error) {
	req := rawclient.FetchRequest(rawclient.FetchVersion, m.topic, m.partition, batch.Offset(m.next), wait)
	req.Topics[0].Partitions[0].PartitionMaxBytes = m.maxBytes
	resp, err := rawclient.Roundtrip[*kmsg.FetchResponse](m.Client, req)
	if err != nil {
		return nil, err
	}
	p := resp.Topics[0].Partitions[0]
	if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
		return nil, fmt.Errorf("fetch: %w", err)
	}

	records, err := decodeRecords(m.partition, p.RecordBatches, m.next)
	m.count(records, p.RecordBatches)
	m.next += int64(len(records))
	return records, err
}

func (m *consumerMember) commit() error {
	partition := kmsg.NewOffsetCommitRequestTopicPartition()
	partition.Partition = m.partition
	partition.Offset = m.next
	resp, err := rawclient.Roundtrip[*kmsg.OffsetCommitResponse](m.Client, &kmsg.OffsetCommitRequest{
		Version: 8, Group: m.group, Generation: -1,
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: m.topic.Name, Partitions: []kmsg.OffsetCommitRequestTopicPartition{partition}}},
	})
	if err != nil {
		return err
	}

	m.committed = m.next
	return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
}
