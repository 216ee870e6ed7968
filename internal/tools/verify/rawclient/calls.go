package rawclient

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// Default API versions.
const (
	ProduceVersion        = 9
	FetchVersion          = 12
	listOffsetsVersion    = 7
	createTopicsVersion   = 7
	initProducerIDVersion = 4
	metadataVersion       = 12
	deleteTopicsVersion   = 4
	deleteRecordsVersion  = 2
	electLeadersVersion   = 2
)

// Topic holds a topic's name, used by older API versions, and its ID, used by newer ones.
type Topic struct {
	Name string
	ID   [16]byte
}

// CodeError is an unexpected Kafka error code.
type CodeError struct {
	Call string
	Code int16
	Text string // the broker's error message, possibly empty
}

func (e *CodeError) Error() string {
	return fmt.Sprintf("%s: error code %d %s", e.Call, e.Code, e.Text)
}

func text(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// CreateReplicatedTopic creates a topic with the given replication factor (-1: the broker's
// default) and configs.
func (c *Client) CreateReplicatedTopic(name string, partitions int32, replication int16, settings map[string]string) (Topic, error) {
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Version = createTopicsVersion
	req.TimeoutMillis = int32(c.opt.Timeout / time.Millisecond)
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic, topic.NumPartitions, topic.ReplicationFactor = name, partitions, replication
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		config := kmsg.NewCreateTopicsRequestTopicConfig()
		config.Name, config.Value = key, kmsg.StringPtr(settings[key])
		topic.Configs = append(topic.Configs, config)
	}
	req.Topics = append(req.Topics, topic)
	resp, err := Roundtrip[*kmsg.CreateTopicsResponse](c, req)
	if err != nil {
		return Topic{}, fmt.Errorf("create topic %s: %w", name, err)
	}
	if len(resp.Topics) != 1 || resp.Topics[0].Topic != name {
		return Topic{}, fmt.Errorf("create topic %s: response has %d topics, want only this one", name, len(resp.Topics))
	}
	if t := resp.Topics[0]; t.ErrorCode != 0 {
		return Topic{}, &CodeError{Call: "create topic " + name, Code: t.ErrorCode, Text: text(t.ErrorMessage)}
	}
	return Topic{Name: name, ID: resp.Topics[0].TopicID}, nil
}

// Metadata requests the brokers and the given topics. An unknown topic has an error code in the
// response.
func (c *Client) Metadata(topics ...string) (*kmsg.MetadataResponse, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Version = metadataVersion
	req.AllowAutoTopicCreation = false
	req.Topics = []kmsg.MetadataRequestTopic{} // nil means all topics
	for _, name := range topics {
		topic := kmsg.NewMetadataRequestTopic()
		topic.Topic = &name
		req.Topics = append(req.Topics, topic)
	}
	resp, err := Roundtrip[*kmsg.MetadataResponse](c, req)
	if err != nil {
		return nil, fmt.Errorf("metadata: %w", err)
	}
	return resp, nil
}

// ElectPreferredLeader requests a preferred leader election. An error code is returned as a
// CodeError.
func (c *Client) ElectPreferredLeader(topic Topic, partition int32) error {
	call := fmt.Sprintf("elect the preferred leader of %s/%d", topic.Name, partition)
	req := kmsg.NewPtrElectLeadersRequest()
	req.Version = electLeadersVersion
	req.TimeoutMillis = int32(c.opt.Timeout / time.Millisecond)
	t := kmsg.NewElectLeadersRequestTopic()
	t.Topic, t.Partitions = topic.Name, []int32{partition}
	req.Topics = append(req.Topics, t)
	resp, err := Roundtrip[*kmsg.ElectLeadersResponse](c, req)
	switch {
	case err != nil:
		return fmt.Errorf("%s: %w", call, err)
	case resp.ErrorCode != 0:
		return &CodeError{Call: call, Code: resp.ErrorCode}
	case len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1:
		return fmt.Errorf("%s: response does not have exactly one partition: %+v", call, resp)
	}
	if p := resp.Topics[0].Partitions[0]; p.ErrorCode != 0 {
		return &CodeError{Call: call, Code: p.ErrorCode, Text: text(p.ErrorMessage)}
	}
	return nil
}

// DeleteTopic deletes a topic by name.
func (c *Client) DeleteTopic(name string) error {
	call := "delete topic " + name
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.Version = deleteTopicsVersion
	req.TimeoutMillis = int32(c.opt.Timeout / time.Millisecond)
	req.TopicNames = []string{name}
	resp, err := Roundtrip[*kmsg.DeleteTopicsResponse](c, req)
	if err != nil {
		return fmt.Errorf("%s: %w", call, err)
	}
	if len(resp.Topics) != 1 || text(resp.Topics[0].Topic) != name {
		return fmt.Errorf("%s: response has %d topics, want only this one", call, len(resp.Topics))
	}
	if t := resp.Topics[0]; t.ErrorCode != 0 {
		return &CodeError{Call: call, Code: t.ErrorCode, Text: text(t.ErrorMessage)}
	}
	return nil
}

// DeleteRecords advances the log start offset to before (-1: the high watermark) and returns the
// new log start offset.
func (c *Client) DeleteRecords(topic Topic, partition int32, before batch.Offset) (logStart batch.Offset, err error) {
	call := fmt.Sprintf("delete records of %s/%d before %d", topic.Name, partition, before)
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.Version = deleteRecordsVersion
	req.TimeoutMillis = int32(c.opt.Timeout / time.Millisecond)
	t := kmsg.NewDeleteRecordsRequestTopic()
	t.Topic = topic.Name
	p := kmsg.NewDeleteRecordsRequestTopicPartition()
	p.Partition, p.Offset = partition, int64(before)
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	return roundtripOffset(c, call, req, func(a *kmsg.DeleteRecordsResponse) (code int16, offset int64, ok bool) {
		if len(a.Topics) != 1 || len(a.Topics[0].Partitions) != 1 {
			return 0, 0, false
		}
		p := a.Topics[0].Partitions[0]
		return p.ErrorCode, p.LowWatermark, true
	})
}

// InitProducerID requests a producer ID and returns it with its epoch.
func (c *Client) InitProducerID() (batch.ProducerID, batch.Epoch, error) {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.Version = initProducerIDVersion
	req.ProducerID, req.ProducerEpoch = -1, -1
	resp, err := Roundtrip[*kmsg.InitProducerIDResponse](c, req)
	if err != nil {
		return -1, -1, fmt.Errorf("init producer ID: %w", err)
	}
	if resp.ErrorCode != 0 {
		return -1, -1, &CodeError{Call: "init producer ID", Code: resp.ErrorCode}
	}
	return batch.ProducerID(resp.ProducerID), batch.Epoch(resp.ProducerEpoch), nil
}

// ProduceRequest builds a produce request for one partition with acks=all.
func ProduceRequest(version int16, topic Topic, partition int32, records []byte) *kmsg.ProduceRequest {
	req := kmsg.NewPtrProduceRequest()
	req.Version = version
	req.Acks = -1
	req.TimeoutMillis = 30_000
	t := kmsg.NewProduceRequestTopic()
	t.Topic, t.TopicID = topic.Name, topic.ID
	p := kmsg.NewProduceRequestTopicPartition()
	p.Partition, p.Records = partition, records
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	return req
}

// ProduceResult is one partition of a produce response.
type ProduceResult struct {
	Code       int16
	Base       batch.Offset // -1 with an error
	LogStart   batch.Offset
	AppendTime int64 // -1 unless the broker sets timestamps
	Text       string
}

// ProduceResultOf extracts the only partition of a produce response.
func ProduceResultOf(resp kmsg.Response) (ProduceResult, error) {
	a, ok := resp.(*kmsg.ProduceResponse)
	if !ok || len(a.Topics) != 1 || len(a.Topics[0].Partitions) != 1 {
		return ProduceResult{}, fmt.Errorf("produce: not a produce response for exactly one partition: %+v", resp)
	}
	p := a.Topics[0].Partitions[0]
	return ProduceResult{
		Code:       p.ErrorCode,
		Base:       batch.Offset(p.BaseOffset),
		LogStart:   batch.Offset(p.LogStartOffset),
		AppendTime: p.LogAppendTime,
		Text:       text(p.ErrorMessage),
	}, nil
}

// Produce sends records to one partition with acks=all and waits for the response. An error code is
// returned in the result, not as an error.
func (c *Client) Produce(version int16, topic Topic, partition int32, records []byte) (ProduceResult, error) {
	resp, err := Roundtrip[*kmsg.ProduceResponse](c, ProduceRequest(version, topic, partition, records))
	if err != nil {
		return ProduceResult{}, fmt.Errorf("produce to %s/%d: %w", topic.Name, partition, err)
	}
	return ProduceResultOf(resp)
}

// FetchRequest builds a fetch request for one partition that waits up to maxWait for one byte.
func FetchRequest(version int16, topic Topic, partition int32, from batch.Offset, maxWait time.Duration) *kmsg.FetchRequest {
	const maxBytes = 8 << 20
	req := kmsg.NewPtrFetchRequest()
	req.Version = version
	req.ReplicaID = -1
	req.MaxWaitMillis = int32(maxWait / time.Millisecond)
	req.MinBytes, req.MaxBytes = 1, maxBytes
	req.SessionEpoch = -1
	t := kmsg.NewFetchRequestTopic()
	t.Topic, t.TopicID = topic.Name, topic.ID
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition, p.FetchOffset, p.PartitionMaxBytes = partition, int64(from), maxBytes
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	return req
}

// FetchResult is one partition of a fetch response.
type FetchResult struct {
	Code                    int16
	HighWatermark, LogStart batch.Offset
	// complete batches; the first may start before the requested offset
	Batches []Batch
}

// FetchResultOf extracts the only partition of a fetch response and decodes its batches.
func FetchResultOf(resp kmsg.Response) (FetchResult, error) {
	a, ok := resp.(*kmsg.FetchResponse)
	if !ok || a.ErrorCode != 0 || len(a.Topics) != 1 || len(a.Topics[0].Partitions) != 1 {
		return FetchResult{}, fmt.Errorf("fetch: not a successful fetch response for exactly one partition: %+v", resp)
	}
	p := a.Topics[0].Partitions[0]
	batches, err := ReadBatches(p.RecordBatches)
	if err != nil {
		return FetchResult{}, fmt.Errorf("fetch: %w", err)
	}
	return FetchResult{
		Code:          p.ErrorCode,
		HighWatermark: batch.Offset(p.HighWatermark),
		LogStart:      batch.Offset(p.LogStartOffset),
		Batches:       batches,
	}, nil
}

// Fetch reads from one partition, waiting up to maxWait for data. An error code is returned in the
// result, not as an error.
func (c *Client) Fetch(version int16, topic Topic, partition int32, from batch.Offset, maxWait time.Duration) (FetchResult, error) {
	resp, err := Roundtrip[*kmsg.FetchResponse](c, FetchRequest(version, topic, partition, from, maxWait))
	if err != nil {
		return FetchResult{}, fmt.Errorf("fetch from %s/%d at %d: %w", topic.Name, partition, from, err)
	}
	return FetchResultOf(resp)
}

// ReadLog reads a partition from the log start offset to the high watermark, which it also returns.
// The first batch may start before the log start offset.
func (c *Client) ReadLog(version int16, topic Topic, partition int32) ([]Batch, batch.Offset, error) {
	next, end, err := c.Offsets(topic, partition)
	if err != nil {
		return nil, 0, err
	}
	var log []Batch
	for next < end {
		resp, err := c.Fetch(version, topic, partition, next, 0)
		if err != nil {
			return nil, 0, err
		}
		if resp.Code != 0 || len(resp.Batches) == 0 {
			return nil, 0, fmt.Errorf("read %s/%d at %d, high watermark %d: error code %d and %d batches",
				topic.Name, partition, next, end, resp.Code, len(resp.Batches))
		}
		for i, b := range resp.Batches {
			if b.BaseOffset != next && (len(log) > 0 || i > 0 || b.BaseOffset > next || b.NextOffset() <= next) {
				return nil, 0, fmt.Errorf("read %s/%d: offset %d follows %d", topic.Name, partition, b.BaseOffset, next-1)
			}
			next = b.NextOffset()
		}
		log = append(log, resp.Batches...)
	}
	return log, end, nil
}

// Offsets returns the log start offset and the high watermark of a partition.
func (c *Client) Offsets(topic Topic, partition int32) (logStart, highWatermark batch.Offset, err error) {
	if logStart, err = c.listOffset(topic, partition, -2); err != nil {
		return 0, 0, err
	}
	highWatermark, err = c.listOffset(topic, partition, -1)
	return logStart, highWatermark, err
}

// ListOffsetsRequest builds a request for the offset at a timestamp. Negative timestamps are
// Kafka's special values.
func ListOffsetsRequest(version int16, topic Topic, partition int32, timestamp int64) *kmsg.ListOffsetsRequest {
	req := kmsg.NewPtrListOffsetsRequest()
	req.Version = version
	req.ReplicaID = -1
	t := kmsg.NewListOffsetsRequestTopic()
	t.Topic = topic.Name
	p := kmsg.NewListOffsetsRequestTopicPartition()
	p.Partition, p.Timestamp = partition, timestamp
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	return req
}

func (c *Client) listOffset(topic Topic, partition int32, timestamp int64) (batch.Offset, error) {
	call := fmt.Sprintf("list offset %d of %s/%d", timestamp, topic.Name, partition)
	req := ListOffsetsRequest(listOffsetsVersion, topic, partition, timestamp)
	return roundtripOffset(c, call, req, func(a *kmsg.ListOffsetsResponse) (code int16, offset int64, ok bool) {
		if len(a.Topics) != 1 || len(a.Topics[0].Partitions) != 1 {
			return 0, 0, false
		}
		p := a.Topics[0].Partitions[0]
		return p.ErrorCode, p.Offset, true
	})
}

// roundtripOffset sends a request whose response holds one offset. read extracts the partition, and
// returns !ok unless there is exactly one.
func roundtripOffset[A kmsg.Response](c *Client, call string, req kmsg.Request, read func(A) (code int16, offset int64, ok bool)) (batch.Offset, error) {
	resp, err := Roundtrip[A](c, req)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", call, err)
	}
	code, offset, ok := read(resp)
	switch {
	case !ok:
		return 0, fmt.Errorf("%s: response does not have exactly one partition: %+v", call, resp)
	case code != 0:
		return 0, &CodeError{Call: call, Code: code}
	}
	return batch.Offset(offset), nil
}
