package adminclient

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// TopicPartition identifies a partition.
type TopicPartition struct {
	Topic     string
	Partition int32
}

// String returns TOPIC/PARTITION.
func (p TopicPartition) String() string { return fmt.Sprintf("%s/%d", p.Topic, p.Partition) }

func topicBytes(p TopicPartition) int { return len(p.Topic) }

// PartitionsOf returns the numbered partitions of topic.
func PartitionsOf(topic string, partitions []int32) []TopicPartition {
	list := make([]TopicPartition, len(partitions))
	for i, partition := range partitions {
		list[i] = TopicPartition{topic, partition}
	}
	return list
}

// ByTopic groups partitions by topic, as requests do.
func ByTopic(partitions []TopicPartition) kadm.TopicsList {
	var set kadm.TopicsSet
	for _, p := range partitions {
		set.Add(p.Topic, p.Partition)
	}
	return set.Sorted()
}

// Leaders sends one operation's requests to the leaders of partitions, and follows leader changes.
// Unlike the client's own routing, it does not fetch the metadata again for each page. It is not
// safe for concurrent use.
type Leaders struct {
	c   *Client
	now func() time.Time
	// Topics is the latest metadata. Requests update it.
	Topics kadm.TopicDetails
	// SkipLeaderless makes a partition without a leader fail at once, without waiting for one.
	SkipLeaderless bool

	stalled time.Duration   // time spent without progress; retries end at Timeouts.Retry
	silent  map[int32]error // nodes that were still not responding then, and are not asked again
}

// Leaders returns the leaders of topics. now is the clock.
func (c *Client) Leaders(now func() time.Time, topics ...kadm.TopicDetail) *Leaders {
	l := &Leaders{c: c, now: now, Topics: make(kadm.TopicDetails, len(topics)), silent: make(map[int32]error)}
	for _, t := range topics {
		l.Topics[t.Topic] = t
	}
	return l
}

// Of returns the node ID of a partition's leader, or -1.
func (l *Leaders) Of(p TopicPartition) int32 {
	if detail, ok := l.Topics[p.Topic].Partitions[p.Partition]; ok {
		return detail.Leader
	}
	return -1
}

// Broker returns the leader of a partition. Its requests fail if there is none.
func (l *Leaders) Broker(p TopicPartition) *kgo.Broker { return l.c.Kafka.Broker(int(l.Of(p))) }

// LeaderRequest requests a page of partitions from their leader, like the ask of AskInPages.
type LeaderRequest[V any] func(ctx context.Context, leader *kgo.Broker, page []TopicPartition) (Results[TopicPartition, V], error)

// AskLeaders returns a result for every partition. It retries transient failures with fresh
// metadata. p.Timeout may be short, to notice a frozen leader early. After a stall it is longer,
// because a leader that is only slow first completes the abandoned request.
func AskLeaders[V any](ctx context.Context, l *Leaders, p Paging, pending []TopicPartition, ask LeaderRequest[V]) Results[TopicPartition, V] {
	all := make(Results[TopicPartition, V], len(pending))
	for {
		start, asked, last := l.now(), len(pending), l.stalled >= l.c.Timeouts.Retry
		if l.stalled > 0 {
			p.Timeout = max(p.Timeout, 2*l.c.Timeouts.Retry)
		}
		maps.Copy(all, askLeadersOnce(ctx, l, p, pending, ask))
		pending = slices.DeleteFunc(slices.Clone(pending), func(at TopicPartition) bool {
			return !isTransient(all[at].Err) || l.SkipLeaderless && l.Of(at) < 0
		})
		if len(pending) == asked {
			l.stalled += l.now().Sub(start)
		}
		for _, at := range pending {
			if l.stalled >= l.c.Timeouts.Retry && IsUnreachable(all[at].Err) {
				l.silent[l.Of(at)] = all[at].Err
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

func askLeadersOnce[V any](ctx context.Context, l *Leaders, p Paging, partitions []TopicPartition, ask LeaderRequest[V]) Results[TopicPartition, V] {
	byLeader := make(map[int32][]TopicPartition)
	for _, at := range partitions {
		byLeader[l.Of(at)] = append(byLeader[l.Of(at)], at)
	}
	return AskNodes(byLeader, func(node int32, led []TopicPartition) Results[TopicPartition, V] {
		known := l.silent[node]
		if node < 0 {
			known = kerr.LeaderNotAvailable
		}
		if known != nil {
			failed := make(Results[TopicPartition, V], len(led))
			for _, at := range led {
				failed[at] = Result[V]{Err: known}
			}
			return failed
		}
		return AskInPages(ctx, p, led, topicBytes, func(ctx context.Context, page []TopicPartition) (Results[TopicPartition, V], error) {
			return ask(ctx, l.c.Kafka.Broker(int(node)), page)
		})
	})
}

// refresh waits for RetryInterval and updates the metadata of the partitions' topics. A topic whose
// lookup fails keeps its metadata, so that the next attempt reports the leader's own error.
func (l *Leaders) refresh(ctx context.Context, partitions []TopicPartition) {
	select {
	case <-ctx.Done():
	case <-time.After(RetryInterval):
	}
	for name, topic := range l.c.LookupTopics(ctx, ByTopic(partitions).Topics()) {
		if topic.Err == nil {
			l.Topics[name] = topic.Value
		}
	}
}
