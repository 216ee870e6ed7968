package outbox

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/internal/outbox/store"
)

// Cluster is what a relay needs of the brokers. It must be safe for concurrent use.
type Cluster interface {
	// Inspect returns an error unless the topic responds and can take the rows safely.
	Inspect(ctx context.Context, topic string) (Topic, error)
	// Promotion returns nil if the topic is not known to have been a mirror, and an error if it
	// still is.
	Promotion(ctx context.Context, topic string) (*adminclient.Promotion, error)
	// FindKeys returns the offset of each query's record, or -1 if the topic lacks the key.
	FindKeys(ctx context.Context, topic string, queries []adminclient.KeyQuery) ([]int64, error)
	// ForgottenKey returns the idempotency key of a record since a time that the topic has and would
	// store again, or nothing if it finds none in a sample.
	ForgottenKey(ctx context.Context, topic Topic, since time.Time) (string, error)
	// NewSender returns a Sender that writes only to the topic with these IDs. The caller closes
	// it.
	NewSender(Target) (Sender, error)
}

// Target is what a Sender needs to know of a topic.
type Target struct {
	Name      string
	ClusterID string
	ID        [16]byte
	Header    string // dedup.header
	BytesMax  int64  // max.message.bytes
}

// Topic is the result of Cluster.Inspect.
type Topic struct {
	Target
	// Window is the age up to which all partitions have their idempotency keys.
	Window     time.Duration
	Partitions []store.Partition
}

// IDs returns the topic's IDs as the database stores them.
func (t Topic) IDs() store.IDs {
	return store.IDs{Cluster: t.ClusterID, Topic: adminclient.FormatTopicID(t.ID)}
}

var errNoTopic = errors.New("the topic does not exist")

// Brokers is the Cluster that speaks Kafka's protocol.
type Brokers struct {
	Admin     *adminclient.Client // needs adminclient.Options
	Addresses []string
	Security  *clientsecurity.Config // nil for plaintext
	Now       func() time.Time
}

// Inspect implements Cluster.
func (b Brokers) Inspect(ctx context.Context, name string) (Topic, error) {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()

	topic, err := b.identify(ctx, name)
	if err != nil {
		return topic, err
	}

	if err := b.addSettings(ctx, &topic); err != nil {
		return topic, err
	}

	logs, err := b.Admin.KeyedLogs(ctx, b.Now, name)
	if err != nil {
		return topic, fmt.Errorf("ask the partitions about their idempotency keys: %w", adminclient.Simplify(err))
	}
	for _, log := range logs {
		topic.Partitions = append(topic.Partitions, store.Partition{End: log.End, LostUntil: int64(log.Lost.Next)})
	}

	topic.Window = adminclient.ShortestWindow(logs)
	if topic.Window < windowMin {
		return topic, fmt.Errorf("the topic remembers idempotency keys for only %v, and the relay needs at least %v: "+
			"raise dedup.window.ms, or wait if the settings have just changed", topic.Window.Truncate(time.Second), windowMin)
	}
	return topic, nil
}

// identify returns a topic with only its IDs, if the user has all rights on it. Trying a send
// instead would start the window of rows that cannot be stored.
func (b Brokers) identify(ctx context.Context, name string) (Topic, error) {
	// A request with a huge name could end the connection that all topics share.
	if len(name) > topicNameBytesMax {
		return Topic{}, fmt.Errorf("the name has more than %d bytes: correct the topic of its rows", topicNameBytesMax)
	}

	response, err := adminclient.Hedged(ctx, func(ctx context.Context) (*kmsg.MetadataResponse, error) {
		request := kmsg.NewPtrMetadataRequest()
		request.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
		request.IncludeTopicAuthorizedOperations = true
		return request.RequestWith(ctx, b.Admin.Kafka)
	})
	if err != nil {
		return Topic{}, fmt.Errorf("the cluster is unavailable: %w", adminclient.Simplify(err))
	}
	if len(response.Topics) != 1 || response.ClusterID == nil {
		return Topic{}, errors.New("the broker's metadata lacks the topic or the cluster ID")
	}

	topic := response.Topics[0]
	err = kerr.ErrorForCode(topic.ErrorCode)

	// Without Read, the broker does not report every conflict.
	needed := []kmsg.ACLOperation{kmsg.ACLOperationWrite, kmsg.ACLOperationRead, kmsg.ACLOperationDescribeConfigs}
	lacking := slices.IndexFunc(needed, func(op kmsg.ACLOperation) bool { return err != nil || topic.AuthorizedOperations&(1<<op) == 0 })
	switch {
	case errors.Is(err, kerr.InvalidTopicException):
		return Topic{}, fmt.Errorf("%q is not a valid name: correct the topic of its rows", name)
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		return Topic{}, fmt.Errorf("%w: correct the rows if the name is misspelled, or else run `oncemq topic create %s --idempotency-keys`",
			errNoTopic, textfile.ShellWord(name))
	case clientsecurity.Denied(err), err == nil && lacking >= 0:
		return Topic{}, fmt.Errorf("%s; %s", adminclient.Denied(needed[lacking], kmsg.ACLResourceTypeTopic, name).Error(),
			b.Security.GrantAdvice("--operation", "write,read,describe_configs", "--topic", name))
	case err != nil:
		return Topic{}, fmt.Errorf("look up the topic: %w", adminclient.Simplify(err))
	}
	return Topic{Target: Target{Name: name, ClusterID: *response.ClusterID, ID: topic.TopicID}}, nil
}

// addSettings sets Header and BytesMax, and fails unless the topic recognizes a row in any
// partition.
func (b Brokers) addSettings(ctx context.Context, topic *Topic) error {
	const sizeSetting = "max.message.bytes"

	response, err := adminclient.Hedged(ctx, func(ctx context.Context) (*kmsg.DescribeConfigsResponse, error) {
		request := kmsg.NewPtrDescribeConfigsRequest()
		request.Resources = []kmsg.DescribeConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic.Name,
			ConfigNames: []string{producerconfig.DedupBy, producerconfig.DedupHeader, settings.KeyScopeSetting, sizeSetting},
		}}
		return request.RequestWith(ctx, b.Admin.Kafka)
	})
	if err != nil {
		return fmt.Errorf("read the topic's settings: %w", adminclient.Simplify(err))
	}

	values := make(map[string]string)
	for _, resource := range response.Resources {
		if err := adminclient.CodeError(resource.ErrorCode, resource.ErrorMessage); err != nil {
			return fmt.Errorf("read the topic's settings: %w", err)
		}
		for _, config := range slices.DeleteFunc(resource.Configs, hasNoValue) {
			values[config.Name] = *config.Value
		}
	}

	word := textfile.ShellWord(topic.Name)
	if topic.Header, err = producerconfig.KeyHeader(word, values[producerconfig.DedupBy], values[producerconfig.DedupHeader]); err != nil {
		return err
	}
	if values[settings.KeyScopeSetting] != "topic" {
		return fmt.Errorf("the topic's idempotency keys hold only in one partition: run `oncemq topic alter %s --config dedup.scope=topic`", word)
	}

	if topic.BytesMax, err = strconv.ParseInt(values[sizeSetting], 10, 32); err != nil {
		return fmt.Errorf("read the topic's %s: %w", sizeSetting, err)
	}
	return nil
}

func hasNoValue(config kmsg.DescribeConfigsResponseResourceConfig) bool { return config.Value == nil }

// FindKeys implements Cluster.
func (b Brokers) FindKeys(ctx context.Context, name string, queries []adminclient.KeyQuery) ([]int64, error) {
	if len(queries) == 0 {
		return nil, nil
	}

	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	offsets, err := b.Admin.KeyOffsets(ctx, b.Now, name, queries)
	if err != nil {
		return nil, fmt.Errorf("look up the keys of sent rows: %w", adminclient.Simplify(err))
	}
	return offsets, nil
}

// Promotion implements Cluster.
func (b Brokers) Promotion(ctx context.Context, name string) (*adminclient.Promotion, error) {
	mirrors, err := b.Admin.MirrorStatuses(ctx, name)
	if err != nil {
		return nil, err
	}
	if mirrors[name] != nil {
		return nil, errors.New("the topic is a mirror, which accepts no records until `oncemq mirror promote`")
	}

	promotions, err := b.Admin.Promotions(ctx, name)
	return promotions[name], err
}
