package kafkatest

import (
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// Produce builds a Produce request with one batch per partition of each topic, starting at
// partition 0.
func Produce(version int16, acks int16, batches map[string][][]byte) *kmsg.ProduceRequest {
	req := kmsg.NewPtrProduceRequest()
	req.Version, req.Acks, req.TimeoutMillis = version, acks, 30_000
	for name, list := range batches {
		topic := kmsg.NewProduceRequestTopic()
		topic.Topic, topic.TopicID = name, TopicID(name)
		for i, b := range list {
			p := kmsg.NewProduceRequestTopicPartition()
			p.Partition, p.Records = int32(i), b
			topic.Partitions = append(topic.Partitions, p)
		}
		req.Topics = append(req.Topics, topic)
	}
	return req
}

// ProduceOne builds a Produce request with one batch for partition 0 of topic "t".
func ProduceOne(version, acks int16, b []byte) *kmsg.ProduceRequest {
	return Produce(version, acks, map[string][][]byte{"t": {b}})
}

// DeleteRecords builds a DeleteRecords request for topic "t" with one offset per partition,
// starting at partition 0.
func DeleteRecords(version int16, offsets ...int64) *kmsg.DeleteRecordsRequest {
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.Version, req.TimeoutMillis = version, 5000
	topic := kmsg.NewDeleteRecordsRequestTopic()
	topic.Topic = "t"
	for i, offset := range offsets {
		p := kmsg.NewDeleteRecordsRequestTopicPartition()
		p.Partition, p.Offset = int32(i), offset
		topic.Partitions = append(topic.Partitions, p)
	}
	req.Topics = append(req.Topics, topic)
	return req
}

// DeleteTopics builds a DeleteTopics request. From v6, "#name" refers to a topic by its ID.
func DeleteTopics(version int16, names ...string) *kmsg.DeleteTopicsRequest {
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.Version, req.TimeoutMillis = version, 5000
	for _, name := range names {
		if version < 6 {
			req.TopicNames = append(req.TopicNames, name)
			continue
		}
		topic := kmsg.NewDeleteTopicsRequestTopic()
		if id, ok := strings.CutPrefix(name, "#"); ok {
			topic.TopicID = TopicID(id)
		} else {
			topic.Topic = &name
		}
		req.Topics = append(req.Topics, topic)
	}
	return req
}

// TopicID returns the ID that the fake node gives a topic name.
func TopicID(name string) (id [16]byte) {
	copy(id[:], name)
	id[15] = 'T'
	return id
}

// Fetch builds a Fetch request for topic "t" with one offset per partition, starting at partition
// 0. It has no session and does not wait.
func Fetch(version int16, offsets ...int64) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.MinBytes, req.SessionEpoch = version, 1, -1
	topic := kmsg.NewFetchRequestTopic()
	topic.Topic, topic.TopicID = "t", TopicID("t")
	for i, offset := range offsets {
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = int32(i), offset, 1<<20
		topic.Partitions = append(topic.Partitions, p)
	}
	req.Topics = append(req.Topics, topic)
	return req
}

// SessionFetch builds a session Fetch request from words: "t/0@3" fetches partition 0 of topic t
// from offset 3, and "-t/0" forgets it.
func SessionFetch(version int16, id, epoch int32, words string) *kmsg.FetchRequest {
	req := Fetch(version)
	req.SessionID, req.SessionEpoch, req.Topics = id, epoch, nil
	for word := range strings.FieldsSeq(words) {
		word, forget := strings.CutPrefix(word, "-")
		name, place, _ := strings.Cut(word, "/")
		var index int32
		var offset int64
		fmt.Sscanf(place, "%d@%d", &index, &offset)
		if forget {
			topic := kmsg.NewFetchRequestForgottenTopic()
			topic.Topic, topic.TopicID, topic.Partitions = name, TopicID(name), []int32{index}
			req.ForgottenTopics = append(req.ForgottenTopics, topic)
			continue
		}
		topic, p := kmsg.NewFetchRequestTopic(), kmsg.NewFetchRequestTopicPartition()
		topic.Topic, topic.TopicID = name, TopicID(name)
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = index, offset, 1<<20
		topic.Partitions = append(topic.Partitions, p)
		req.Topics = append(req.Topics, topic)
	}
	return req
}

// Metadata builds a Metadata request. The name "null" stands for a null topic name.
func Metadata(version int16, names ...string) *kmsg.MetadataRequest {
	req := kmsg.NewPtrMetadataRequest()
	req.Version, req.Topics = version, []kmsg.MetadataRequestTopic{}
	for _, name := range names {
		topic := kmsg.NewMetadataRequestTopic()
		if name != "null" {
			topic.Topic = &name
		}
		req.Topics = append(req.Topics, topic)
	}
	return req
}

// CreateTopics builds a CreateTopics request for a topic "v<version>" with two partitions and one
// replica. change, if not nil, modifies the topic.
func CreateTopics(version int16, change func(*kmsg.CreateTopicsRequestTopic)) *kmsg.CreateTopicsRequest {
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Version, req.TimeoutMillis = version, 5000
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic, topic.NumPartitions, topic.ReplicationFactor = fmt.Sprintf("v%d", version), 2, 1
	if change != nil {
		change(&topic)
	}
	req.Topics = append(req.Topics, topic)
	return req
}

// DescribeProducers builds a DescribeProducers request. windows also asks for recent batches.
func DescribeProducers(windows bool, topic string, partitions ...int32) *kmsg.DescribeProducersRequest {
	req := kmsg.NewPtrDescribeProducersRequest()
	req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: topic, Partitions: partitions}}
	if windows {
		wire.RequestProducerWindows(req)
	}
	return req
}
