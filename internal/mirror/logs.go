package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/recordclient"
)

// This file has the requests to the leaders of partitions, apart from Produce.

const (
	partitionsPerRequest = 1000
	// fetchBytesMax limits a fetch response, unless its first batch is larger.
	fetchBytesMax = 8 << 20
	readCommitted = 1
)

// position is an offset, with the leader epoch in which it was read.
type position struct {
	offset batch.Offset
	epoch  int32
}

type positions = adminclient.Results[topicPartition, position]

// askLeaders sends the partitions in pages to the leaders that m names, once.
func askLeaders[V any](
	ctx context.Context, c *cluster, m metadata, partitions []topicPartition, ask adminclient.LeaderRequest[V],
) adminclient.Results[topicPartition, V] {
	leaderless := make(adminclient.Results[topicPartition, V])
	byLeader := make(map[int32][]topicPartition)
	for _, at := range partitions {
		if l, err := m.leader(at); err != nil {
			leaderless[at] = adminclient.Result[V]{Err: err}
		} else {
			byLeader[l.node] = append(byLeader[l.node], at)
		}
	}

	pages := adminclient.Paging{Items: partitionsPerRequest, Bytes: adminclient.LongPageBytes, Timeout: c.Timeouts.Leader}
	results := adminclient.AskNodes(byLeader, func(node int32, led []topicPartition) adminclient.Results[topicPartition, V] {
		return adminclient.AskInPages(ctx, pages, led, topicBytes,
			func(ctx context.Context, page []topicPartition) (adminclient.Results[topicPartition, V], error) {
				return ask(ctx, c.Kafka.Broker(int(node)), page)
			})
	})
	maps.Copy(results, leaderless)
	return results
}

func topicBytes(at topicPartition) int { return len(at.Topic) }

// offsetsOnce returns the offsets at adminclient.LogStart, LogEnd or LastStable, in the leader
// epochs that m names.
func (c *cluster) offsetsOnce(ctx context.Context, m metadata, partitions []topicPartition, which int64) positions {
	results := askLeaders(ctx, c, m, partitions, func(ctx context.Context, node *kgo.Broker, page []topicPartition) (positions, error) {
		resp, err := listOffsetsRequest(m, page, which).RequestWith(ctx, node)
		if err != nil {
			return nil, err
		}

		got := make(positions, len(page))
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				err := kerr.ErrorForCode(p.ErrorCode)
				if err == nil && p.Offset < 0 {
					err = kerr.OffsetNotAvailable
				}

				at := topicPartition{Topic: t.Topic, Partition: p.Partition}
				got[at] = adminclient.Result[position]{Value: position{offset: batch.Offset(p.Offset)}, Err: err}
			}
		}
		return got, nil
	})

	for at, r := range results {
		l, _ := m.leader(at)
		r.Value.epoch = l.epoch
		r.Err = c.failed("list offsets on", r.Err)
		results[at] = r
	}
	return results
}

func listOffsetsRequest(m metadata, partitions []topicPartition, which int64) *kmsg.ListOffsetsRequest {
	req := kmsg.NewPtrListOffsetsRequest()
	if which == adminclient.LastStable {
		req.IsolationLevel = readCommitted
		which = adminclient.LogEnd
	}

	for _, t := range adminclient.ByTopic(partitions) {
		topic := kmsg.ListOffsetsRequestTopic{Topic: t.Topic}
		for _, index := range t.Partitions {
			p := kmsg.NewListOffsetsRequestTopicPartition()
			p.Partition = index
			p.CurrentLeaderEpoch = m.topics[t.Topic].leaders[index].epoch
			p.Timestamp = which
			topic.Partitions = append(topic.Partitions, p)
		}
		req.Topics = append(req.Topics, topic)
	}
	return req
}

// offsets is offsetsOnce with retries, which follow the leaders of the topics that m describes.
func (c *cluster) offsets(ctx context.Context, m metadata, partitions []topicPartition, which int64) positions {
	deadline := c.now().Add(failoverTime)
	results := c.offsetsOnce(ctx, m, partitions, which)
	for {
		partitions = slices.DeleteFunc(slices.Clone(partitions), func(at topicPartition) bool {
			err := results[at].Err
			return err == nil || errors.Is(err, kerr.TopicAuthorizationFailed)
		})
		if len(partitions) == 0 || c.now().After(deadline) || !delay.Sleep(ctx, adminclient.RetryInterval) {
			return results
		}

		current, err := c.metadata(ctx, partitions...)
		if err != nil {
			return results
		}

		// The offsets of a topic that was recreated meanwhile belong to another log.
		maps.DeleteFunc(current.topics, func(name string, t topicMetadata) bool { return t.id != m.topics[name].id })
		maps.Copy(results, c.offsetsOnce(ctx, current, partitions, which))
	}
}

// deleteRecords raises log start offsets.
func (c *cluster) deleteRecords(ctx context.Context, m metadata, starts map[topicPartition]batch.Offset) error {
	type results = adminclient.Results[topicPartition, struct{}]
	partitions := slices.SortedFunc(maps.Keys(starts), topicPartition.Compare)

	deleted := askLeaders(ctx, c, m, partitions, func(ctx context.Context, node *kgo.Broker, page []topicPartition) (results, error) {
		req := kmsg.NewPtrDeleteRecordsRequest()
		req.TimeoutMillis = int32(c.brokerTimeout().Milliseconds())
		for _, at := range page {
			p := kmsg.DeleteRecordsRequestTopicPartition{Partition: at.Partition, Offset: int64(starts[at])}
			if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != at.Topic {
				req.Topics = append(req.Topics, kmsg.DeleteRecordsRequestTopic{Topic: at.Topic})
			}
			topic := &req.Topics[len(req.Topics)-1]
			topic.Partitions = append(topic.Partitions, p)
		}

		resp, err := req.RequestWith(ctx, node)
		if err != nil {
			return nil, err
		}
		got := make(results, len(page))
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				got[topicPartition{Topic: t.Topic, Partition: p.Partition}] = adminclient.Result[struct{}]{Err: kerr.ErrorForCode(p.ErrorCode)}
			}
		}
		return got, nil
	})
	return c.failed("delete records on", firstError(partitions, deleted))
}

// brokerTimeout leaves a broker the time to report its own timeout, which names the cause.
func (c *cluster) brokerTimeout() time.Duration { return c.Timeouts.Request / 2 }

// read is one partition of a fetch, and its result.
type read = recordclient.Read

// fetch completes the reads with one request without a session. It returns the size of their
// batches.
func (c *cluster) fetch(ctx context.Context, node *kgo.Broker, pace *pace, reads []read, wait time.Duration) (size int) {
	f := newFetch(reads, pace, wait)
	resp, err := c.fetchWithinQuota(ctx, node, pace, f)
	return c.completeFetch(f, resp, err)
}

func newFetch(reads []read, pace *pace, wait time.Duration) *recordclient.Fetch {
	return &recordclient.Fetch{Reads: reads, BytesMax: pace.limit(fetchBytesMax), Wait: wait, Committed: true, Fenced: true}
}

// completeFetch gives each read its result, and returns the size of their batches.
func (c *cluster) completeFetch(f *recordclient.Fetch, resp *kmsg.FetchResponse, err error) (size int) {
	_ = f.Complete(resp, err) // each read has the error

	for i := range f.Reads {
		switch r := &f.Reads[i]; {
		case r.Err == nil:
			size += len(r.Response.RecordBatches)
		case errors.Is(r.Err, kerr.CorruptMessage):
			r.Err = obstaclef("fetch offset %d from the %s: %w", r.Offset, c.role, r.Err)
		default:
			r.Err = c.failed("fetch from", r.Err)
		}
	}
	return size
}

var errThrottled = errors.New("the broker throttles every fetch: raise the quota of the copier's user")

// fetchWithinQuota repeats a full fetch that Kafka has throttled, whose response has no partitions.
// Each attempt asks for less, because a large response may never fit into the quota.
func (c *cluster) fetchWithinQuota(ctx context.Context, node *kgo.Broker, pace *pace, f *recordclient.Fetch) (*kmsg.FetchResponse, error) {
	deadline := c.now().Add(c.Timeouts.Request)
	for ; ; f.BytesMax = max(f.BytesMax/2, 1) {
		resp, err := c.fetchOnce(ctx, node, pace, f)
		if err != nil || !recordclient.Throttled(resp) {
			return resp, err
		}

		pause := min(time.Duration(resp.ThrottleMillis)*time.Millisecond, c.Timeouts.Request)
		if c.now().After(deadline) || !delay.Sleep(ctx, pause) {
			return nil, errThrottled
		}
	}
}

func (c *cluster) fetchOnce(ctx context.Context, node *kgo.Broker, pace *pace, f *recordclient.Fetch) (*kmsg.FetchResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, f.Wait+c.Timeouts.Request)
	defer cancel()

	began := c.now()
	resp, err := f.Request().RequestWith(ctx, node)
	pace.observe(c.now().Sub(began)-f.Wait, c.Timeouts.Request, err)
	if f.Session != nil {
		f.Session.Advance(resp, err)
	}
	return resp, err
}

// firstError returns the error of the first of the partitions that has one, and names it.
func firstError[V any](partitions []topicPartition, results adminclient.Results[topicPartition, V]) error {
	for _, at := range partitions {
		if err := results[at].Err; err != nil {
			return fmt.Errorf("%v: %w", at, err)
		}
	}
	return nil
}
