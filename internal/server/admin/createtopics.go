package admin

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// CreateTopics handles CreateTopics v0-7. Topics are created independently, in order. A topic
// reported as created has a ready leader for every partition.
func (h *Handler) CreateTopics(c *request.Call, req *kmsg.CreateTopicsRequest) error {
	ctx, cancel := h.ChangeContext(c, req.TimeoutMillis)
	defer cancel()
	times := make(map[string]int)
	for i := range req.Topics {
		times[req.Topics[i].Topic]++
	}
	rows := make([]kmsg.CreateTopicsResponseTopic, 0, len(times))
	configs := newCreatedConfigs(h.layers(h.Node.Topics()))
	for i := range req.Topics {
		requested := &req.Topics[i]
		switch n := times[requested.Topic]; {
		case n > 1:
			times[requested.Topic] = -1 // duplicates share one row
			rows = append(rows, createTopicsError(requested.Topic, errcode.InvalidRequest, "duplicate topic in request"))
		case n == 1:
			rows = append(rows, h.createTopic(ctx, requested, configs, req.ValidateOnly))
		}
	}
	return c.Reply(h.createTopicsSize(rows), func() kmsg.Response {
		resp := kmsg.NewPtrCreateTopicsResponse()
		resp.Topics = rows
		return resp
	})
}

// createTopicsSize returns an upper bound on the encoded size of the response.
func (h *Handler) createTopicsSize(rows []kmsg.CreateTopicsResponseTopic) int {
	const response, topic, setting = 16, 48, 16 // upper bounds on the fixed parts
	size := response
	for i := range rows {
		size += topic + len(rows[i].Topic)
		if text := rows[i].ErrorMessage; text != nil {
			size += len(*text)
		}
		for _, config := range rows[i].Configs {
			size += setting + len(config.Name) + len(*config.Value)
		}
	}
	return size
}

func createTopicsError(name string, code errcode.Code, text string) kmsg.CreateTopicsResponseTopic {
	row := kmsg.NewCreateTopicsResponseTopic()
	row.Topic, row.ErrorCode, row.ErrorMessage = name, int16(code), &text
	row.NumPartitions, row.ReplicationFactor = -1, -1
	return row
}

func (h *Handler) createTopic(ctx context.Context, requested *kmsg.CreateTopicsRequestTopic, configs *createdConfigs, validateOnly bool) kmsg.CreateTopicsResponseTopic {
	spec, code, err := h.checkPlacement(requested)
	if err != nil {
		return createTopicsError(requested.Topic, code, err.Error())
	}
	spec.Name = requested.Topic
	if spec.Settings, err = topicSettings(requested.Configs); err != nil {
		return createTopicsError(requested.Topic, errcode.InvalidConfig, err.Error())
	}
	topic, err := h.Node.CreateTopic(ctx, spec, validateOnly)
	if err != nil {
		return createTopicsError(requested.Topic, errcode.OfChange(err), err.Error())
	}
	row := kmsg.NewCreateTopicsResponseTopic()
	row.Topic, row.NumPartitions, row.ReplicationFactor = requested.Topic, int32(len(topic.Partitions)), spec.Replication
	if len(topic.Partitions) > 0 {
		row.ReplicationFactor = int16(len(topic.Partitions[0].Replicas))
	}
	row.Configs = configs.of(topic.Settings)
	if !validateOnly {
		row.TopicID = topic.ID
	}
	return row
}

// topicSettings validates and returns the config overrides of a new topic.
func topicSettings(configs []kmsg.CreateTopicsRequestTopicConfig) (map[string]string, error) {
	if len(configs) == 0 {
		return nil, nil
	}
	own := make(map[string]string, len(configs))
	for _, config := range configs {
		known, err := settings.Topic(config.Name)
		if err != nil {
			return nil, err
		}
		if config.Value == nil {
			return nil, fmt.Errorf("config %s has no value", config.Name)
		}
		if own[config.Name], err = validateValue(known, *config.Value); err != nil {
			return nil, err
		}
	}
	return own, nil
}

// createdConfigs builds the config rows of a CreateTopics response.
type createdConfigs struct {
	describer *describer
	common    []kmsg.CreateTopicsResponseTopicConfig // for topics without overrides
}

func newCreatedConfigs(layers settings.Layers) *createdConfigs {
	c := &createdConfigs{describer: newDescriber(layers, false, false)}
	c.common = c.of(map[string]string{})
	return c
}

func (c *createdConfigs) of(own map[string]string) []kmsg.CreateTopicsResponseTopicConfig {
	if len(own) == 0 && c.common != nil {
		return c.common
	}
	all := c.describer.ofTopic(own, nil)
	rows := make([]kmsg.CreateTopicsResponseTopicConfig, len(all))
	for i := range all {
		rows[i] = kmsg.NewCreateTopicsResponseTopicConfig()
		rows[i].Name, rows[i].Value, rows[i].Source = all[i].Name, all[i].Value, int8(all[i].Source)
	}
	return rows
}

// checkPlacement returns the requested partition count and replication factor, or the replica
// assignment. -1 selects the default in every version: KIP-464 introduced it in v4, but Kafka
// brokers accept it earlier and kafkajs sends it in v3. The node checks that the brokers exist.
func (h *Handler) checkPlacement(requested *kmsg.CreateTopicsRequestTopic) (request.NewTopic, errcode.Code, error) {
	partitions, replication := requested.NumPartitions, requested.ReplicationFactor
	if len(requested.ReplicaAssignment) > 0 {
		if partitions != -1 || replication != -1 {
			return request.NewTopic{}, errcode.InvalidRequest, fmt.Errorf("partition count and replication factor must be -1 with a replica assignment, got %d and %d", partitions, replication)
		}
		assignment, err := orderAssignment(requested.ReplicaAssignment)
		return request.NewTopic{Partitions: int32(len(assignment)), Replication: -1, Assignment: assignment}, errcode.InvalidReplicaAssignment, err
	}
	if replication < 1 && replication != -1 {
		return request.NewTopic{}, errcode.InvalidReplicationFactor, fmt.Errorf("invalid replication factor %d: must be at least 1", replication)
	}
	switch {
	case partitions == -1:
		partitions = h.Config.NumPartitions
	case partitions < 1:
		return request.NewTopic{}, errcode.InvalidPartitions, fmt.Errorf("invalid partition count %d: must be at least 1", partitions)
	}
	return request.NewTopic{Partitions: partitions, Replication: replication}, errcode.None, nil
}

// orderAssignment sorts a replica assignment by partition. It must list each of 0 to n-1 once.
func orderAssignment(rows []kmsg.CreateTopicsRequestTopicReplicaAssignment) ([][]int32, error) {
	assignment, seen := make([][]int32, len(rows)), make([]bool, len(rows))
	for _, a := range rows {
		if a.Partition < 0 || int(a.Partition) >= len(rows) || seen[a.Partition] {
			return nil, fmt.Errorf("replica assignment must list each partition from 0 to %d once, got %d", len(rows)-1, a.Partition)
		}
		assignment[a.Partition], seen[a.Partition] = a.Replicas, true
	}
	return assignment, nil
}
