package preflight

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/recordclient"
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
			start := starts[at].Value
			fetch := recordclient.Fetch{
				Reads:    []recordclient.Read{{At: at, TopicID: e.leaders.Topics[at.Topic].ID, Offset: batch.Offset(start), BytesMax: sampleBytes}},
				BytesMax: sampleBytes,
			}
			read := &fetch.Reads[0]
			err := fetch.Send(ctx, leader)

			// Before Kafka 3.8, a read from tiered storage gets only the time that the fetch waits.
			if read.Err == nil && len(read.Response.RecordBatches) == 0 && read.Response.HighWatermark > start {
				fetch.Wait = e.source.Timeouts.Request / 2
				err = fetch.Send(ctx, leader)
			}

			var s sample
			if read.Err == nil {
				s = examineBatches(read.Response.RecordBatches, read.Offset)
				s.empty = read.Response.HighWatermark <= start
			}
			return adminclient.Results[adminclient.TopicPartition, sample]{at: {Value: s, Err: read.Err}}, err
		})

	for at, start := range starts {
		if start.Err != nil {
			samples[at] = adminclient.Result[sample]{Err: start.Err}
		}
	}
	return samples
}

// examineBatches checks the batches of a fetch at an offset. Even the first one may be cut off.
func examineBatches(data []byte, from batch.Offset) (s sample) {
	response := recordclient.Response{FetchResponseTopicPartition: &kmsg.FetchResponseTopicPartition{RecordBatches: data}}
	for b, err := range response.Batches(from) {
		if err == nil {
			err = checkBatch(b)
		}
		s.problem = err
		if err != nil {
			break
		}
		s.batches++
	}
	return s
}

func checkBatch(b recordclient.Batch) error {
	switch {
	case b.Size > adminapi.MirroredBytesMax:
		return fmt.Errorf("the batch at offset %d is larger than 64 MiB", b.BaseOffset)
	case b.Count == 0: // the copier drops it
		return nil
	}
	if err := record.CheckFormat(b.Header, b.Bytes[batch.HeaderSize:]); err != nil {
		return fmt.Errorf("the batch at offset %d has a compression format that OnceMQ rejects: %w", b.BaseOffset, err)
	}
	return nil
}
