package producer

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// lane selects one of a producer's two clients. franz-go has one fixed limit for batches and
// records, whereas Kafka's batch.size does not limit a record, so larger records need a client of
// their own. To keep the order, a topic has records in only one client at a time.
type lane int

const (
	regularLane lane = iota // batches up to batch.size
	largeLane               // batches up to max.request.size
	laneCount
)

// batchBytesMin is the lowest batch limit that franz-go accepts in its configuration.
const batchBytesMin = 512

// topic is a topic that is known to exist. Producer.mu guards it.
type topic struct {
	regularBytes int // the batch limit in the regular lane
	// windowBytes, if positive, limits batchBytes in the large lane, whose batches could otherwise
	// exceed max.message.bytes. franz-go does not split a rejected batch as the Java client does.
	windowBytes int

	client     *client // took the topic's last record, and has all that are buffered
	batchBytes int     // the sum over those records
	first      *send   // like buffer.first, for a record that waits for those records
}

// newTopic returns a topic whose max.message.bytes is bytesMax.
func newTopic(config *producerconfig.Config, bytesMax int) *topic {
	t := &topic{regularBytes: min(max(config.BatchBytes, batchBytesMin), bytesMax, config.RequestBytes)}
	if config.RequestBytes > bytesMax {
		t.windowBytes = max(bytesMax, 1)
	}
	return t
}

// laneFor returns the lane for s. A change of lane blocks the topic until its slowest partition has
// no records, so a topic stays in the large lane. It returns only if windowBytes would slow it down
// there and it has no records to wait for.
func (t *topic) laneFor(s *send) lane {
	stays := t.client != nil && t.client.lane == largeLane && (t.windowBytes == 0 || t.batchBytes > 0)
	if stays || s.batchBytes > t.regularBytes {
		return largeLane
	}
	return regularLane
}

// fits reports whether s may join the topic's records in c. A record above max.message.bytes goes
// alone, so its rejection fails no other. It is sent because the limit applies after compression.
func (t *topic) fits(s *send, c *client) bool {
	if t.batchBytes == 0 {
		return true
	}
	return t.client == c && (c.lane == regularLane || t.windowBytes == 0 || t.batchBytes+s.batchBytes <= t.windowBytes)
}

// lookup is one attempt to get a topic's metadata, shared by all records that wait for it.
type lookup struct {
	client *client
	done   chan struct{}
	err    error // valid once done is closed
}

// awaitTopic sets s.topic, and first waits until the topic exists. A record that waited in franz-go
// instead could not be withdrawn. p.mu must be held.
func (p *Producer) awaitTopic(ctx context.Context, s *send) error {
	name := s.record.Topic
	if p.topics[name] == nil {
		if err := p.retryLookup(ctx, name, "the topic's metadata", func() (*lookup, error) { return p.startLookup(name) }); err != nil {
			return err
		}
	}
	s.topic = p.topics[name]
	return nil
}

// retryLookup waits for the lookups that start returns, until one succeeds or fails for good.
// obstacle names their subject. p.mu must be held.
func (p *Producer) retryLookup(ctx context.Context, name, obstacle string, start func() (*lookup, error)) error {
	var problem error
	for failures := 1; ; failures++ {
		l, err := start()
		if err != nil {
			return err
		}
		if !p.block(ctx, l.done) {
			return p.blockError(ctx, obstacle, problem)
		}
		if l.err == nil || errors.Is(l.err, ErrKeyIgnored) {
			return l.err
		}
		if kafkaErr, ok := errors.AsType[*kerr.Error](l.err); ok && !kafkaErr.Retriable || isRefusal(l.err) {
			return p.explainSecurity(name, l.err)
		}
		problem = l.err
		pause, cancel := context.WithTimeout(ctx, max(p.backoff(failures), lookupPauseMin))
		ok := p.block(ctx, pause.Done())
		cancel()
		if !ok {
			return p.blockError(ctx, obstacle, problem)
		}
		if isRefusal(l.client.closed) {
			return l.client.closed
		}
	}
}

// lookupPauseMin keeps lookups from spinning with retry.backoff.ms=0.
const lookupPauseMin = 10 * time.Millisecond

// startLookup returns the topic's running lookup or starts one. A lookup outlives the records that
// wait for it, so sends succeed eventually even with max.block.ms=0. p.mu must be held.
func (p *Producer) startLookup(name string) (*lookup, error) {
	if p.closing.Err() != nil {
		return nil, ErrClosed
	}
	if l := p.lookups[name]; l != nil {
		return l, nil
	}
	c, err := p.clientOf(regularLane)
	if err != nil {
		return nil, err
	}
	l := &lookup{client: c, done: make(chan struct{})}
	p.lookups[name] = l
	p.background.Go(func() {
		defer close(l.done)
		var t *topic
		_, l.err = p.topicMetadata(c.kafka, name, true)
		if l.err == nil {
			t = newTopic(p.config, topicBytesMax(p.closing, c.kafka, name, max(producerconfig.DefaultTopicBytes, p.config.BatchBytes)))
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.lookups, name)
		if t != nil && p.topics[name] == nil { // records may already count in an earlier lookup's topic
			p.topics[name] = t
		}
	})
	return l, nil
}

// topicMetadata asks for a topic's metadata, and with create for its creation if it does not exist.
func (p *Producer) topicMetadata(client *kgo.Client, name string, create bool) (*kmsg.MetadataResponseTopic, error) {
	request := kmsg.NewPtrMetadataRequest()
	request.AllowAutoTopicCreation = create
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	response, err := request.RequestWith(p.closing, client)
	if err != nil {
		return nil, err
	}
	if len(response.Topics) != 1 {
		return nil, fmt.Errorf("the broker returned metadata for %d topics instead of 1", len(response.Topics))
	}
	topic := &response.Topics[0]
	if err := kerr.ErrorForCode(topic.ErrorCode); err != nil {
		return nil, err
	}
	if topic.TopicID != [16]byte{} {
		p.topicNames.Store(topic.TopicID, name)
	}
	return topic, nil
}

// describeTimeout limits the wait for max.message.bytes, which the producer can do without.
const describeTimeout = 10 * time.Second

// topicBytesMax returns a topic's max.message.bytes, or fallback if the broker does not tell it.
func topicBytesMax(ctx context.Context, client *kgo.Client, name string, fallback int) int {
	const setting = "max.message.bytes"
	settings, _ := describeTopic(ctx, client, name, describeTimeout, setting) // empty after an error
	if n, err := strconv.Atoi(settings[setting]); err == nil && n >= 0 {
		return n
	}
	return fallback
}

// describeTopic returns those of the named settings that a topic has.
func describeTopic(ctx context.Context, client *kgo.Client, name string, timeout time.Duration, names ...string) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	request := kmsg.NewPtrDescribeConfigsRequest()
	request.Resources = []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name, ConfigNames: names},
	}
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return nil, err
	}
	if len(response.Resources) != 1 {
		return nil, fmt.Errorf("the broker returned the settings of %d topics instead of 1", len(response.Resources))
	}
	if err := kerr.ErrorForCode(response.Resources[0].ErrorCode); err != nil {
		return nil, err
	}
	settings := make(map[string]string)
	for _, config := range response.Resources[0].Configs {
		if config.Value != nil {
			settings[config.Name] = *config.Value
		}
	}
	return settings, nil
}
