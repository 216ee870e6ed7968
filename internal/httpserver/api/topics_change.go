package api

import (
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
)

const (
	// changeTimeoutMillis ends a change before requestTimeout does, so that the broker can say what
	// is unfinished.
	changeTimeoutMillis = int32((requestTimeout - 5*time.Second) / time.Millisecond)
	// settingsBytesMax limits a body with settings, so that its Kafka request stays within the
	// broker's limit.
	settingsBytesMax = 64 << 10
)

type createdTopic struct {
	Topic string `json:"topic"`
	ID    string `json:"topic_id"`
	// null without DESCRIBE_CONFIGS on the topic, as in Kafka
	PartitionCount    *int32 `json:"partition_count"`
	ReplicationFactor *int16 `json:"replication_factor"`
}

func createTopic(c *call) (any, error) {
	const brokerDefault = -1
	body := struct {
		Topic             string                 `json:"topic"`
		PartitionCount    int32                  `json:"partition_count"`
		ReplicationFactor int16                  `json:"replication_factor"`
		Configs           map[string]*configText `json:"configs"`
	}{PartitionCount: brokerDefault, ReplicationFactor: brokerDefault}
	if err := c.decode(&body, settingsBytesMax); err != nil {
		return nil, err
	}
	topic := kmsg.CreateTopicsRequestTopic{Topic: body.Topic, NumPartitions: body.PartitionCount, ReplicationFactor: body.ReplicationFactor}
	for _, name := range slices.Sorted(maps.Keys(body.Configs)) {
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: body.Configs[name].of(name)})
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics, req.TimeoutMillis = []kmsg.CreateTopicsRequestTopic{topic}, changeTimeoutMillis
	resp, err := req.RequestWith(c.ctx, c.local())
	if err != nil {
		return nil, fmt.Errorf("the topic may or may not be created: %w", err)
	}
	row := resp.Topics[0]
	if err := topicRejection(row.ErrorCode, row.ErrorMessage, kmsg.ACLOperationCreate, body.Topic); err != nil {
		return nil, err
	}
	created := createdTopic{Topic: row.Topic, ID: adminclient.FormatTopicID(row.TopicID)}
	if row.NumPartitions > 0 {
		created.PartitionCount, created.ReplicationFactor = &row.NumPartitions, &row.ReplicationFactor
	}
	c.status = http.StatusCreated
	return created, nil
}

type deletedTopic struct {
	Topic   string `json:"topic"`
	Deleted bool   `json:"deleted"`
}

func deleteTopic(c *call) (any, error) {
	name, err := c.pathTopic()
	if err != nil {
		return nil, err
	}
	topic := kmsg.DeleteTopicsRequestTopic{Topic: &name}
	if c.query.Has("topic_id") {
		// The broker gets only the ID, so a topic that is recreated meanwhile is safe too.
		topic.Topic = nil
		if topic.TopicID, err = c.topicIDParam(name); err != nil {
			return nil, err
		}
	}
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.Topics, req.TimeoutMillis = []kmsg.DeleteTopicsRequestTopic{topic}, changeTimeoutMillis
	resp, err := req.RequestWith(c.ctx, c.local())
	if err != nil {
		return nil, fmt.Errorf("the topic may or may not be deleted: %w", err)
	}
	if err := topicRejection(resp.Topics[0].ErrorCode, resp.Topics[0].ErrorMessage, kmsg.ACLOperationDelete, name); err != nil {
		return nil, err
	}
	return deletedTopic{name, true}, nil
}

// topicIDParam returns the parameter topic_id, unless it is the ID of another topic than name.
//
// An unknown ID passes. The request may be a retry, and DeleteTopics reports a topic as gone only
// once no node accepts writes to it.
func (c *call) topicIDParam(name string) (id [16]byte, err error) {
	text := c.query.Get("topic_id")
	raw, _ := base64.RawURLEncoding.DecodeString(text)
	copy(id[:], raw)
	if id == [16]byte{} || adminclient.FormatTopicID(id) != text {
		return id, badRequest("invalid value %.100q for topic_id: must be as GET /v1/topics/{topic} returns it", text)
	}
	switch row, err := c.topicMetadata(kmsg.MetadataRequestTopic{TopicID: id}); {
	case errors.Is(err, kerr.UnknownTopicID):
	case err != nil:
		return id, fmt.Errorf("the topic was not deleted: look up its ID: %w", adminclient.AboutTopic(err, kmsg.ACLOperationDelete, name))
	case *row.Topic != name:
		return id, rejection(kerr.UnknownTopicID, "topic "+name+" does not have the ID "+text)
	}
	return id, nil
}
