package adminclient

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/delay"
)

// TopicPartition identifies a partition.
type TopicPartition struct {
	Topic     string
	Partition int32
}

// String returns TOPIC/PARTITION.
func (p TopicPartition) String() string { return fmt.Sprintf("%s/%d", p.Topic, p.Partition) }

// Compare orders partitions by topic, and then by index.
func (p TopicPartition) Compare(other TopicPartition) int {
	return cmp.Or(cmp.Compare(p.Topic, other.Topic), cmp.Compare(p.Partition, other.Partition))
}

func topicBytes(p TopicPartition) int { return len(p.Topic) }

// PartitionsOf returns the numbered partitions of topic.
func PartitionsOf(topic string, partitions []int32) []TopicPartition {
	list := make([]TopicPartition, len(partitions))
	for i, partition := range partitions {
		list[i] = TopicPartition{topic, partition}
	}
	return list
}

// AllPartitions returns the partitions of a topic that has count of them.
func AllPartitions(topic string, count int) []TopicPartition {
	list := make([]TopicPartition, count)
	for i := range list {
		list[i] = TopicPartition{topic, int32(i)}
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
	delay.Sleep(ctx, RetryInterval)
	for name, topic := range l.c.LookupTopics(ctx, ByTopic(partitions).Topics()) {
		if topic.Err == nil {
			l.Topics[name] = topic.Value
		}
	}
}

// ListOffsets timestamps that stand for the ends of a log.
const (
	LogEnd   = -1
	LogStart = -2
	// LastStable is the end for a read_committed consumer. It is sent as LogEnd with that isolation
	// level.
	LastStable = math.MinInt64
)

// Offsets returns the offset of each partition at LogStart, LogEnd or LastStable, or at a time in
// Unix milliseconds. The offset is -1 if all records are older than that time.
func (l *Leaders) Offsets(ctx context.Context, partitions []TopicPartition, timestamp int64) Results[TopicPartition, int64] {
	offsets := make(Results[TopicPartition, int64], len(partitions))
	for at, r := range l.EpochOffsets(ctx, partitions, timestamp) {
		offsets[at] = Result[int64]{r.Value.Offset, r.Err}
	}
	return offsets
}

// HeldBack returns the last stable offset of each partition in which an open transaction keeps it
// below the end offset, and adds those that it could not get to missing. The end offsets must have
// been read earlier, or new records would look like a transaction.
func (l *Leaders) HeldBack(ctx context.Context, partitions []TopicPartition, ends Results[TopicPartition, int64], missing *Failures) map[TopicPartition]*int64 {
	// An empty log has no transaction, and a failed leader is not waited for twice.
	partitions = slices.DeleteFunc(slices.Clone(partitions), func(p TopicPartition) bool { return ends[p].Err != nil || ends[p].Value == 0 })
	stable, held := l.Offsets(ctx, partitions, LastStable), make(map[TopicPartition]*int64)
	for _, p := range partitions {
		missing.Add(stable[p].Err, "get the last stable offset of %v", p)
		if offset := stable.Known(p); offset != nil && *offset < ends[p].Value {
			held[p] = offset
		}
	}
	return held
}

// DescribeHold says that an open transaction holds back a partition at its last stable offset.
func DescribeHold(p TopicPartition, lastStable int64) string {
	return fmt.Sprintf("%v: an open transaction holds read_committed consumers at offset %d; see `oncemq producers %s -p %d`", p, lastStable, p.Topic, p.Partition)
}

// EpochOffsets is Offsets with the leader epoch of each offset.
func (l *Leaders) EpochOffsets(ctx context.Context, partitions []TopicPartition, timestamp int64) Results[TopicPartition, kgo.EpochOffset] {
	return listOffsets(ctx, l, partitions, timestamp, func(*kmsg.ListOffsetsRequest) {}, func(p *kmsg.ListOffsetsResponseTopicPartition) kgo.EpochOffset {
		return kgo.EpochOffset{Epoch: p.LeaderEpoch, Offset: p.Offset}
	})
}

// listOffsets sends ListOffsets requests, which extend may add to, and reads each partition's
// result.
func listOffsets[V any](ctx context.Context, l *Leaders, partitions []TopicPartition, timestamp int64,
	extend func(*kmsg.ListOffsetsRequest), read func(*kmsg.ListOffsetsResponseTopicPartition) V,
) Results[TopicPartition, V] {
	results := AskLeaders(ctx, l, l.c.partitionPages(), partitions, func(ctx context.Context, leader *kgo.Broker, page []TopicPartition) (Results[TopicPartition, V], error) {
		req := kmsg.NewPtrListOffsetsRequest()
		extend(req)
		for _, t := range ByTopic(page) {
			topic := kmsg.ListOffsetsRequestTopic{Topic: t.Topic}
			for _, partition := range t.Partitions {
				p := kmsg.NewListOffsetsRequestTopicPartition()
				p.Partition, p.Timestamp = partition, timestamp
				if timestamp == LastStable {
					req.IsolationLevel, p.Timestamp = 1, LogEnd
				}
				topic.Partitions = append(topic.Partitions, p)
			}
			req.Topics = append(req.Topics, topic)
		}
		resp, err := req.RequestWith(ctx, leader)
		if err != nil {
			return nil, err
		}
		got := make(Results[TopicPartition, V], len(page))
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				got[TopicPartition{t.Topic, p.Partition}] = Result[V]{read(&p), kerr.ErrorForCode(p.ErrorCode)}
			}
		}
		return got, nil
	})
	return NameDenials(results, kmsg.ACLOperationDescribe)
}

// Sizes returns the size in bytes of each partition's log on its leader.
func (l *Leaders) Sizes(ctx context.Context, partitions []TopicPartition) Results[TopicPartition, int64] {
	return AskLeaders(ctx, l, l.c.partitionPages(), partitions, func(ctx context.Context, leader *kgo.Broker, page []TopicPartition) (Results[TopicPartition, int64], error) {
		req := kmsg.NewPtrDescribeLogDirsRequest()
		for _, t := range ByTopic(page) {
			req.Topics = append(req.Topics, kmsg.DescribeLogDirsRequestTopic{Topic: t.Topic, Partitions: t.Partitions})
		}
		resp, err := req.RequestWith(ctx, leader)
		if err != nil {
			return nil, err
		}
		got, err := make(Results[TopicPartition, int64], len(page)), kerr.ErrorForCode(resp.ErrorCode)
		for _, dir := range resp.Dirs {
			err = cmp.Or(err, kerr.ErrorForCode(dir.ErrorCode))
			for _, t := range dir.Topics {
				for _, p := range t.Partitions {
					got[TopicPartition{t.Topic, p.Partition}] = Result[int64]{Value: p.Size}
				}
			}
		}
		return got, AboutCluster(err, kmsg.ACLOperationDescribe)
	})
}
