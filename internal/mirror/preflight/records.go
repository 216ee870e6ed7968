package preflight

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
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
)

// sampleBytes is how much of each partition is read, unless its first batch is larger. Old formats
// are at the start of a log, unless its format was ever lowered.
const sampleBytes = 64 << 10

// sampleAttemptsMax limits the reads of a partition whose log start offset moves meanwhile.
const sampleAttemptsMax = 5

// sample is what the start of a partition has shown.
type sample struct {
	batches int
	empty   bool  // the partition has no records
	problem error // why a batch cannot be copied
}

func (e *examination) checkRecords(ctx context.Context) {
	var partitions []adminclient.TopicPartition
	for _, topic := range e.leaders.Topics.Sorted() {
		partitions = append(partitions, adminclient.PartitionsOf(topic.Topic, slices.Sorted(maps.Keys(topic.Partitions)))...)
	}
	samples := e.sampleAll(ctx, partitions)

	var batches, sampled int64
	var deniedTopic string
	for _, at := range partitions {
		s, err := samples[at].Value, samples[at].Err
		switch {
		case denied(err):
			if at.Topic != deniedTopic {
				e.failed(err, at.Topic, "Read on the topic", Error)
			}
			deniedTopic = at.Topic
		case err != nil:
			e.add(Unchecked, at.String(), "%v", adminclient.Simplify(err))
		case s.problem != nil:
			e.add(Error, at.String(), "%v; the copy would stop there", s.problem)
		case s.batches == 0 && !s.empty:
			e.add(Unchecked, at.String(), "the source returned no complete batch")
		default:
			sampled++
			batches += int64(s.batches)
		}
	}
	e.add(Note, "", "the first %d KiB of %s can be copied (batches read: %s); later batches were not examined",
		sampleBytes>>10, humanize.Count(sampled, "partition"), humanize.Int(batches))
}

// sampleAll reads a partition again if its first records were deleted before the fetch, as retention
// and Kafka Streams do at any time.
func (e *examination) sampleAll(ctx context.Context, partitions []adminclient.TopicPartition) adminclient.Results[adminclient.TopicPartition, sample] {
	samples := make(adminclient.Results[adminclient.TopicPartition, sample])
	unread := slices.Clone(partitions)
	for attempt := 0; attempt < sampleAttemptsMax && len(unread) > 0; attempt++ {
		maps.Copy(samples, e.sampleOnce(ctx, unread))
		unread = slices.DeleteFunc(unread, func(at adminclient.TopicPartition) bool { return !errors.Is(samples[at].Err, kerr.OffsetOutOfRange) })
	}
	return samples
}

func (e *examination) sampleOnce(ctx context.Context, partitions []adminclient.TopicPartition) adminclient.Results[adminclient.TopicPartition, sample] {
	starts := e.leaders.Offsets(ctx, partitions, adminclient.LogStart)

	// A broker exceeds the size limit only for the first partition of a request.
	pages := adminclient.Paging{Items: 1, Bytes: adminclient.ShortPageBytes, Timeout: e.source.Timeouts.Request}
	known := slices.DeleteFunc(slices.Clone(partitions), func(at adminclient.TopicPartition) bool { return starts[at].Err != nil })
	samples := adminclient.AskLeaders(ctx, e.leaders, pages, known,
		func(ctx context.Context, leader *kgo.Broker, page []adminclient.TopicPartition) (adminclient.Results[adminclient.TopicPartition, sample], error) {
			at := page[0]
			id := e.leaders.Topics[at.Topic].ID
			fetched, err := fetch(ctx, leader, at, id, starts[at].Value, 0)

			// Before Kafka 3.8, a read from tiered storage gets only the time that the fetch waits.
			if err == nil && len(fetched.RecordBatches) == 0 && fetched.HighWatermark > starts[at].Value {
				fetched, err = fetch(ctx, leader, at, id, starts[at].Value, e.source.Timeouts.Request/2)
			}
			if err != nil {
				return nil, err
			}
			s := examineBatches(fetched.RecordBatches)
			s.empty = fetched.HighWatermark <= starts[at].Value
			return adminclient.Results[adminclient.TopicPartition, sample]{at: {Value: s, Err: kerr.ErrorForCode(fetched.ErrorCode)}}, nil
		})

	for at, start := range starts {
		if start.Err != nil {
			samples[at] = adminclient.Result[sample]{Err: start.Err}
		}
	}
	return samples
}

func fetch(
	ctx context.Context, leader *kgo.Broker, at adminclient.TopicPartition, id [16]byte, offset int64, wait time.Duration,
) (*kmsg.FetchResponseTopicPartition, error) {
	partition := kmsg.NewFetchRequestTopicPartition()
	partition.Partition = at.Partition
	partition.FetchOffset = offset
	partition.PartitionMaxBytes = sampleBytes

	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis = int32(wait.Milliseconds())
	req.MinBytes = 1
	req.MaxBytes = sampleBytes
	req.Topics = []kmsg.FetchRequestTopic{{Topic: at.Topic, TopicID: id, Partitions: []kmsg.FetchRequestTopicPartition{partition}}}

	resp, err := req.RequestWith(ctx, leader)
	switch {
	case err != nil:
		return nil, err
	case resp.ErrorCode != 0:
		return nil, kerr.ErrorForCode(resp.ErrorCode)
	case len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1:
		return nil, adminclient.ErrMissingResult
	}
	return &resp.Topics[0].Partitions[0], nil
}

// examineBatches checks the batches of a fetch response, whose last one may be cut off.
func examineBatches(data []byte) (s sample) {
	for len(data) > 0 {
		h, fault := batch.CheckFetched(data)
		switch fault {
		case batch.FaultShort, batch.FaultLengthBeyondEnd:
			return s
		case batch.FaultMagic:
			s.problem = errors.New("it has records in a format older than v2")
			return s
		}

		if err := checkBatch(h, fault, data); err != nil {
			s.problem = fmt.Errorf("the batch at offset %d %w", h.BaseOffset, err)
			return s
		}
		s.batches++
		data = data[h.Size:]
	}
	return s
}

func checkBatch(h batch.Header, fault batch.Fault, data []byte) error {
	switch {
	case fault != batch.FaultNone:
		return fmt.Errorf("is corrupt: %v", fault)
	case h.Size > adminapi.MirroredBytesMax:
		return errors.New("is larger than 64 MiB")
	case h.Count == 0: // the copier drops it
		return nil
	}
	if err := record.CheckFormat(h, data[batch.HeaderSize:h.Size]); err != nil {
		return fmt.Errorf("has a compression format that OnceMQ rejects: %w", err)
	}
	return nil
}
