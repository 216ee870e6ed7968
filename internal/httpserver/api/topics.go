package api

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// topicRoutes send all that needs no partition leader to this node. So a frozen node does not delay
// it, and a caller sees its own changes at once.
func topicRoutes() []route {
	return []route{
		{http.MethodGet, "/v1/topics", []string{"search", "internal", "activity", "sort", "offset", "limit"}, listTopics},
		{http.MethodPost, "/v1/topics", nil, createTopic},
		{http.MethodGet, "/v1/topics/{topic}", []string{"offset", "limit"}, getTopic},
		{http.MethodDelete, "/v1/topics/{topic}", []string{"topic_id"}, deleteTopic},
		{http.MethodGet, "/v1/topics/{topic}/configs", nil, getTopicConfigs},
		{http.MethodPatch, "/v1/topics/{topic}/configs", nil, alterTopicConfigs},
		{http.MethodGet, "/v1/topics/{topic}/producers", []string{"partition", "offset", "limit"}, listProducers},
		{http.MethodGet, "/v1/topics/{topic}/idempotency-keys", []string{"key"}, lookUpKey},
	}
}

type describedTopic struct {
	adminclient.Topic
	Total    int      `json:"total"`
	Warnings []string `json:"warnings,omitempty"`
}

func getTopic(c *call) (any, error) {
	p, err := c.page()
	if err != nil {
		return nil, err
	}
	row, err := c.pathTopicMetadata()
	if err != nil {
		return nil, err
	}
	detail := topicDetail(row)
	var configs adminclient.Result[[]topicConfig]
	var moves adminclient.Moves
	var movesErr error
	var wg panics.Group
	wg.Go(func() { configs = c.optionalConfigs([]string{detail.Topic})[detail.Topic] })
	wg.Go(func() { moves, movesErr = c.admin().MovesOf(c.ctx, detail) })
	var mirrors map[string]*adminclient.MirrorStatus
	var promotions map[string]*adminclient.Promotion
	var handovers map[string]*adminclient.Handover
	var mirrorsErr, promotionsErr, handoversErr error
	wg.Go(func() { mirrors, mirrorsErr = c.admin().MirrorStatuses(c.ctx, detail.Topic) })
	wg.Go(func() { promotions, promotionsErr = c.admin().KnownPromotions(c.ctx, detail.Topic) })
	wg.Go(func() { handovers, handoversErr = c.admin().KnownHandovers(c.ctx, detail.Topic) })
	var missing adminclient.Failures
	partitions, leaderless := c.admin().Leaders(c.api.cfg.Now, detail).DescribePartitions(c.ctx, paged(p, allPartitions(detail)), &missing)
	wg.Wait()
	missing.Add(movesErr, "check for missing replicas")
	for i, p := range partitions { // OnceMQ lists partitions in order
		partitions[i].Corrupt = wire.CorruptReplicas(&row.Partitions[p.Partition])
		partitions[i].GrowsTo = moves[adminclient.TopicPartition{Topic: detail.Topic, Partition: p.Partition}].GrowsTo()
	}
	t := describedTopic{Topic: adminclient.NewTopic(detail, moves), Total: len(detail.Partitions)}
	t.Mirror = mirrors[detail.Topic]
	t.Promotion = promotions[detail.Topic]
	t.Handover = handovers[detail.Topic]
	missing.AddError(cmp.Or(mirrorsErr, promotionsErr, handoversErr))
	missing.Add(configs.Err, "read the settings")
	if configs.Err == nil {
		t.SetConfigs(nonDefault(configs.Value))
	}
	t.Partitions, t.Warnings = partitions, append(leaderless, warnings(missing.Summary())...)
	return t, nil
}

type producerList struct {
	Producers []adminclient.Producer `json:"producers"`
	Total     int                    `json:"total"`
	Warnings  []string               `json:"warnings,omitempty"`
}

func listProducers(c *call) (any, error) {
	p, pageErr := c.page()
	only, err := c.intParam("partition", -1, 0, math.MaxInt32)
	if err = cmp.Or(pageErr, err); err != nil {
		return nil, err
	}
	row, err := c.pathTopicMetadata()
	if err != nil {
		return nil, err
	}
	detail := topicDetail(row)
	partitions := allPartitions(detail)
	if only >= int64(len(partitions)) {
		return nil, rejection(kerr.UnknownTopicOrPartition, fmt.Sprintf("topic %s has no partition %d: it has %s",
			detail.Topic, only, humanize.Count(int64(len(partitions)), "partition")))
	} else if only >= 0 {
		partitions = partitions[only : only+1]
	}
	l := c.admin().Leaders(c.api.cfg.Now, detail)
	l.SkipLeaderless = true
	var missing adminclient.Failures
	producers, total, err := l.ProducerPage(c.ctx, partitions, p.offset, p.limit, &missing)
	if err != nil {
		return nil, err
	}
	return producerList{producers, total, warnings(missing.Summary())}, nil
}

// pathTopic returns the topic name in the path, if it is valid.
func (c *call) pathTopic() (string, error) {
	name := c.r.PathValue("topic")
	return name, checkTopicName(name)
}

func checkTopicName(name string) error {
	if err := metadata.CheckTopicName(name); err != nil {
		return rejection(kerr.InvalidTopicException, err.Error())
	}
	return nil
}

// pathTopicMetadata returns the metadata of the topic in the path, with its corrupt replicas.
func (c *call) pathTopicMetadata() (kmsg.MetadataResponseTopic, error) {
	name, err := c.pathTopic()
	if err != nil {
		return kmsg.MetadataResponseTopic{}, err
	}
	row, err := c.topicMetadata(kmsg.MetadataRequestTopic{Topic: &name})
	return row, topicLookupError(name, err)
}

// topicLookupError explains why a topic's metadata is missing. It returns nil if err is nil.
func topicLookupError(name string, err error) error {
	switch {
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		err = rejection(kerr.UnknownTopicOrPartition, "topic "+name+" does not exist")
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		err = adminclient.AboutTopic(err, kmsg.ACLOperationDescribe, name)
	case errors.Is(err, kerr.LeaderNotAvailable):
		err = rejection(kerr.LeaderNotAvailable, "the node cannot confirm at the moment whether topic "+name+" exists")
	case err != nil:
		err = fmt.Errorf("get metadata of topic %s: %w", name, err)
	}
	return err
}

func (c *call) topicMetadata(topic kmsg.MetadataRequestTopic) (row kmsg.MetadataResponseTopic, err error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{topic}
	wire.RequestCorruptReplicas(req)
	resp, err := req.RequestWith(c.ctx, c.local())
	if err != nil {
		return row, err
	}
	return resp.Topics[0], kerr.ErrorForCode(resp.Topics[0].ErrorCode)
}

// topicDetail converts the metadata of an existing topic.
func topicDetail(t kmsg.MetadataResponseTopic) kadm.TopicDetail {
	detail := kadm.TopicDetail{Topic: *t.Topic, ID: t.TopicID, Partitions: make(kadm.PartitionDetails, len(t.Partitions))}
	for _, p := range t.Partitions {
		detail.Partitions[p.Partition] = kadm.PartitionDetail{
			Topic: detail.Topic, Partition: p.Partition, Leader: p.Leader, LeaderEpoch: p.LeaderEpoch,
			Replicas: p.Replicas, ISR: p.ISR, OfflineReplicas: p.OfflineReplicas,
		}
	}
	return detail
}

// allPartitions returns the partitions of a topic in order.
func allPartitions(t kadm.TopicDetail) []adminclient.TopicPartition {
	return adminclient.PartitionsOf(t.Topic, slices.Sorted(maps.Keys(t.Partitions)))
}

// rejection returns a Kafka error with its own message.
func rejection(code *kerr.Error, message string) error {
	return newError(statusOf(code), code.Message, "%s", message)
}

// topicRejection returns the error of a request that needs op on a topic, with the broker's message,
// or nil.
func topicRejection(code int16, message *string, op kmsg.ACLOperation, topic string) error {
	return adminclient.AboutTopic(adminclient.ResponseError(code, message), op, topic)
}
