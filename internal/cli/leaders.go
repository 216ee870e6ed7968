package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// topicPartition identifies a partition.
type topicPartition struct {
	topic     string
	partition int32
}

// String returns TOPIC/PARTITION.
func (p topicPartition) String() string { return fmt.Sprintf("%s/%d", p.topic, p.partition) }

func topicBytes(p topicPartition) int { return len(p.topic) }

func partitionsOf(topic string, partitions []int32) []topicPartition {
	list := make([]topicPartition, len(partitions))
	for i, partition := range partitions {
		list[i] = topicPartition{topic, partition}
	}
	return list
}

// byTopic groups partitions by topic, as requests do.
func byTopic(partitions []topicPartition) kadm.TopicsList {
	var set kadm.TopicsSet
	for _, p := range partitions {
		set.Add(p.topic, p.partition)
	}
	return set.Sorted()
}

// lookupTopics returns the metadata of topics without auto-creating them.
func (c *connection) lookupTopics(ctx context.Context, names []string) results[string, kadm.TopicDetail] {
	return askInPages(ctx, topicPages, names, nameBytes, func(ctx context.Context, page []string) (results[string, kadm.TopicDetail], error) {
		details, err := hedged(ctx, func(ctx context.Context) (kadm.TopicDetails, error) { return c.admin.ListTopics(ctx, page...) })
		got := make(results[string, kadm.TopicDetail])
		for name, detail := range details {
			got[name] = result[kadm.TopicDetail]{detail, detail.Err}
		}
		return got, err
	})
}

// leaders sends one command's requests to the leaders of partitions, and follows leader changes.
// Unlike the client's own routing, it does not fetch the metadata again for each page.
type leaders struct {
	c   *connection
	now func() time.Time
	// topics is the latest metadata. Requests update it.
	topics kadm.TopicDetails
	// skipLeaderless makes a partition without a leader fail at once, without waiting for one.
	skipLeaderless bool

	stalled time.Duration   // time spent without progress; retries end at requestTimeout
	silent  map[int32]error // nodes that were still not responding then, and are not asked again
}

func (c *connection) leaders(env Env, topics ...kadm.TopicDetail) *leaders {
	l := &leaders{c: c, now: env.Now, topics: make(kadm.TopicDetails, len(topics)), silent: make(map[int32]error)}
	for _, t := range topics {
		l.topics[t.Topic] = t
	}
	return l
}

// of returns the node ID of a partition's leader, or -1.
func (l *leaders) of(p topicPartition) int32 {
	if detail, ok := l.topics[p.topic].Partitions[p.partition]; ok {
		return detail.Leader
	}
	return -1
}

// leaderRequest requests a page of partitions from their leader, like the ask of askInPages.
type leaderRequest[V any] func(ctx context.Context, leader *kgo.Broker, page []topicPartition) (results[topicPartition, V], error)

// askLeaders returns a result for every partition. It retries transient failures with fresh
// metadata. p.timeout may be short, to notice a frozen leader early. After a stall it is longer,
// because a leader that is only slow first completes the abandoned request.
func askLeaders[V any](ctx context.Context, l *leaders, p paging, pending []topicPartition, ask leaderRequest[V]) results[topicPartition, V] {
	all := make(results[topicPartition, V], len(pending))
	for {
		start, asked, last := l.now(), len(pending), l.stalled >= requestTimeout
		if l.stalled > 0 {
			p.timeout = max(p.timeout, 2*requestTimeout)
		}
		maps.Copy(all, askLeadersOnce(ctx, l, p, pending, ask))
		pending = slices.DeleteFunc(slices.Clone(pending), func(at topicPartition) bool {
			return !isTransient(all[at].err) || l.skipLeaderless && l.of(at) < 0
		})
		if len(pending) == asked {
			l.stalled += l.now().Sub(start)
		}
		for _, at := range pending {
			if l.stalled >= requestTimeout && isUnreachable(all[at].err) {
				l.silent[l.of(at)] = all[at].err
			}
		}
		if len(pending) == 0 || last || ctx.Err() != nil {
			return all
		}
		start = l.now()
		l.refresh(ctx, pending)
		l.stalled += l.now().Sub(start)
	}
}

func askLeadersOnce[V any](ctx context.Context, l *leaders, p paging, partitions []topicPartition, ask leaderRequest[V]) results[topicPartition, V] {
	byLeader := make(map[int32][]topicPartition)
	for _, at := range partitions {
		byLeader[l.of(at)] = append(byLeader[l.of(at)], at)
	}
	return askNodes(byLeader, func(node int32, led []topicPartition) results[topicPartition, V] {
		known := l.silent[node]
		if node < 0 {
			known = kerr.LeaderNotAvailable
		}
		if known != nil {
			failed := make(results[topicPartition, V], len(led))
			for _, at := range led {
				failed[at] = result[V]{err: known}
			}
			return failed
		}
		return askInPages(ctx, p, led, topicBytes, func(ctx context.Context, page []topicPartition) (results[topicPartition, V], error) {
			return ask(ctx, l.c.client.Broker(int(node)), page)
		})
	})
}

// refresh waits for retryInterval and updates the metadata of the partitions' topics. A topic whose
// lookup fails keeps its metadata, so that the next attempt reports the leader's own error.
func (l *leaders) refresh(ctx context.Context, partitions []topicPartition) {
	select {
	case <-ctx.Done():
	case <-time.After(retryInterval):
	}
	for name, topic := range l.c.lookupTopics(ctx, byTopic(partitions).Topics()) {
		if topic.err == nil {
			l.topics[name] = topic.value
		}
	}
}

// isUnreachable reports whether err means that a broker did not respond.
func isUnreachable(err error) bool {
	_, network := errors.AsType[*net.OpError](err)
	return network || errors.Is(err, context.DeadlineExceeded) || kgo.IsRetryableBrokerErr(err)
}

// isTransient reports whether a request that failed with err may succeed later.
func isTransient(err error) bool { return err != nil && (kerr.IsRetriable(err) || isUnreachable(err)) }

// ListOffsets timestamps that stand for the ends of a log.
const (
	logEnd   = -1
	logStart = -2
)

// offsets returns the offset of each partition at logStart, at logEnd, or at a time in Unix
// milliseconds. The offset is -1 if all records are older than that time.
func (l *leaders) offsets(ctx context.Context, partitions []topicPartition, timestamp int64) results[topicPartition, int64] {
	offsets := make(results[topicPartition, int64], len(partitions))
	for at, r := range l.epochOffsets(ctx, partitions, timestamp) {
		offsets[at] = result[int64]{r.value.Offset, r.err}
	}
	return offsets
}

// epochOffsets is offsets with the leader epoch of each offset.
func (l *leaders) epochOffsets(ctx context.Context, partitions []topicPartition, timestamp int64) results[topicPartition, kgo.EpochOffset] {
	return listOffsets(ctx, l, partitions, timestamp, func(*kmsg.ListOffsetsRequest) {}, func(p *kmsg.ListOffsetsResponseTopicPartition) kgo.EpochOffset {
		return kgo.EpochOffset{Epoch: p.LeaderEpoch, Offset: p.Offset}
	})
}

// listOffsets sends ListOffsets requests, which extend may add to, and reads each partition's result.
func listOffsets[V any](ctx context.Context, l *leaders, partitions []topicPartition, timestamp int64,
	extend func(*kmsg.ListOffsetsRequest), read func(*kmsg.ListOffsetsResponseTopicPartition) V,
) results[topicPartition, V] {
	return askLeaders(ctx, l, partitionPages, partitions, func(ctx context.Context, leader *kgo.Broker, page []topicPartition) (results[topicPartition, V], error) {
		req := kmsg.NewPtrListOffsetsRequest()
		extend(req)
		for _, t := range byTopic(page) {
			topic := kmsg.ListOffsetsRequestTopic{Topic: t.Topic}
			for _, partition := range t.Partitions {
				p := kmsg.NewListOffsetsRequestTopicPartition()
				p.Partition, p.Timestamp = partition, timestamp
				topic.Partitions = append(topic.Partitions, p)
			}
			req.Topics = append(req.Topics, topic)
		}
		resp, err := req.RequestWith(ctx, leader)
		if err != nil {
			return nil, err
		}
		got := make(results[topicPartition, V], len(page))
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				got[topicPartition{t.Topic, p.Partition}] = result[V]{read(&p), kerr.ErrorForCode(p.ErrorCode)}
			}
		}
		return got, nil
	})
}

// sizes returns the size in bytes of each partition's log on its leader.
func (l *leaders) sizes(ctx context.Context, partitions []topicPartition) results[topicPartition, int64] {
	return askLeaders(ctx, l, partitionPages, partitions, func(ctx context.Context, leader *kgo.Broker, page []topicPartition) (results[topicPartition, int64], error) {
		req := kmsg.NewPtrDescribeLogDirsRequest()
		for _, t := range byTopic(page) {
			req.Topics = append(req.Topics, kmsg.DescribeLogDirsRequestTopic{Topic: t.Topic, Partitions: t.Partitions})
		}
		resp, err := req.RequestWith(ctx, leader)
		if err != nil {
			return nil, err
		}
		got, err := make(results[topicPartition, int64], len(page)), kerr.ErrorForCode(resp.ErrorCode)
		for _, dir := range resp.Dirs {
			err = cmp.Or(err, kerr.ErrorForCode(dir.ErrorCode))
			for _, t := range dir.Topics {
				for _, p := range t.Partitions {
					got[topicPartition{t.Topic, p.Partition}] = result[int64]{value: p.Size}
				}
			}
		}
		return got, err
	})
}
