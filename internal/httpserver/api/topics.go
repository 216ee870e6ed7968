package api

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// topicRoutes send all that needs no partition leader to this node. So a frozen node does not delay
// it, and a caller sees its own changes at once.
func topicRoutes() []route {
	return []route{
		{http.MethodGet, "/v1/topics", []string{"search", "internal", "offset", "limit"}, listTopics},
		{http.MethodPost, "/v1/topics", nil, createTopic},
		{http.MethodGet, "/v1/topics/{topic}", []string{"offset", "limit"}, getTopic},
		{http.MethodDelete, "/v1/topics/{topic}", []string{"topic_id"}, deleteTopic},
		{http.MethodGet, "/v1/topics/{topic}/configs", nil, getTopicConfigs},
		{http.MethodPatch, "/v1/topics/{topic}/configs", nil, alterTopicConfigs},
		{http.MethodGet, "/v1/topics/{topic}/producers", []string{"partition", "offset", "limit"}, listProducers},
		{http.MethodGet, "/v1/topics/{topic}/idempotency-keys", []string{"key"}, lookUpKey},
		{http.MethodGet, "/v1/topics/{topic}/conflicts", []string{"from", "since", "limit"}, listConflicts},
	}
}

const cleanupPolicySetting = "cleanup.policy"

type topicList struct {
	Topics   []listedTopic `json:"topics"`
	Total    int           `json:"total"`
	Warnings []string      `json:"warnings,omitempty"`
}

type listedTopic struct {
	Topic             string  `json:"topic"`
	PartitionCount    int     `json:"partition_count"`
	ReplicationFactor int     `json:"replication_factor"`
	Leaderless        int     `json:"leaderless"`
	UnderReplicated   int     `json:"under_replicated"`
	Bytes             *int64  `json:"bytes"`
	DedupBy           *string `json:"dedup_by"`
	DedupScope        string  `json:"dedup_scope,omitempty"`
	CleanupPolicy     *string `json:"cleanup_policy"`
}

func listTopics(c *call) (any, error) {
	p, pageErr := c.page()
	internal, err := c.boolParam("internal")
	if err = cmp.Or(pageErr, err); err != nil {
		return nil, err
	}
	resp, err := kmsg.NewPtrMetadataRequest().RequestWith(c.ctx, c.local())
	if err != nil {
		return nil, fmt.Errorf("list topics: %w", err)
	}
	search := strings.ToLower(c.query.Get("search"))
	found := slices.DeleteFunc(resp.Topics, func(t kmsg.MetadataResponseTopic) bool {
		return t.IsInternal && !internal || !strings.Contains(strings.ToLower(*t.Topic), search)
	})
	slices.SortFunc(found, func(a, b kmsg.MetadataResponseTopic) int { return cmp.Compare(*a.Topic, *b.Topic) })
	var details []kadm.TopicDetail
	for _, t := range paged(p, found) {
		details = append(details, topicDetail(t))
	}
	var missing adminclient.Failures
	return topicList{c.summarizeTopics(details, &missing), len(found), warnings(missing.Summary())}, nil
}

// summarizeTopics adds sizes and settings to the metadata of topics.
func (c *call) summarizeTopics(details []kadm.TopicDetail, missing *adminclient.Failures) []listedTopic {
	var names []string
	var partitions []adminclient.TopicPartition
	for _, t := range details {
		names, partitions = append(names, t.Topic), append(partitions, allPartitions(t)...)
	}
	var configs adminclient.Results[string, []topicConfig]
	var moves adminclient.Moves
	var wg sync.WaitGroup
	wg.Go(func() {
		configs = c.optionalConfigs(names, settings.KeyBySetting, settings.KeyScopeSetting, cleanupPolicySetting)
	})
	wg.Go(func() { moves = c.admin().MovesOf(c.ctx, details...) })
	l := c.admin().Leaders(c.api.cfg.Now, details...)
	l.SkipLeaderless = true
	sizes := l.Sizes(c.ctx, partitions)
	wg.Wait()
	list := make([]listedTopic, len(details))
	for i, detail := range details {
		t := listedTopic{Topic: detail.Topic, PartitionCount: len(detail.Partitions), ReplicationFactor: moves.ReplicationFactor(detail)}
		var bytes int64
		var sizeErr error
		for _, at := range allPartitions(detail) {
			// As in /v1/cluster, a partition without a leader is not also under-replicated.
			if p := detail.Partitions[at.Partition]; p.Leader < 0 {
				t.Leaderless++
			} else if moves[at].UnderReplicated(p) {
				t.UnderReplicated++
			}
			bytes, sizeErr = bytes+sizes[at].Value, cmp.Or(sizeErr, sizes[at].Err)
		}
		missing.Add(sizeErr, "get the size of topic %s", t.Topic)
		if sizeErr == nil {
			t.Bytes = &bytes
		}
		own := configs[t.Topic]
		missing.Add(own.Err, "read the settings of topic %s", t.Topic)
		t.DedupBy, t.CleanupPolicy = configValue(own.Value, settings.KeyBySetting), configValue(own.Value, cleanupPolicySetting)
		t.DedupScope = settings.TopicKeys(nonDefault(own.Value)).Scope()
		list[i] = t
	}
	return list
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
	var wg sync.WaitGroup
	wg.Go(func() { configs = c.optionalConfigs([]string{detail.Topic})[detail.Topic] })
	wg.Go(func() { moves = c.admin().MovesOf(c.ctx, detail) })
	var missing adminclient.Failures
	partitions, leaderless := c.admin().Leaders(c.api.cfg.Now, detail).DescribePartitions(c.ctx, paged(p, allPartitions(detail)), &missing)
	wg.Wait()
	for i := range partitions { // OnceMQ lists partitions in order
		partitions[i].Corrupt = wire.CorruptReplicas(&row.Partitions[partitions[i].Partition])
	}
	t := describedTopic{Topic: adminclient.NewTopic(detail, moves), Total: len(detail.Partitions)}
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
		return nil, rejection(kerr.TopicAuthorizationFailed, "not authorized: listing producers needs READ on the topic")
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
		err = rejection(kerr.TopicAuthorizationFailed, "not authorized: the operation needs DESCRIBE on the topic")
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

// brokerRejection returns the error of a response, with the broker's message, or nil.
func brokerRejection(code int16, message *string) error {
	if code == 0 || message == nil {
		return kerr.ErrorForCode(code)
	}
	return rejection(kerr.TypedErrorForCode(code), *message)
}
