package producer

import (
	"cmp"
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

// lookup is one attempt to get a topic's metadata, shared by all records that wait for it.
type lookup struct {
	calls context.Context // sender.calls at its start
	done  chan struct{}
	err   error // valid once done is closed
}

// errDeliveryTimeout tells the end of awaitTopic's own limit from the end of the caller's context.
var errDeliveryTimeout = fmt.Errorf("%w after delivery.timeout.ms", ErrTimeout)

// awaitTopic waits until a lookup has found a topic. p.mu must be held.
func (p *Producer) awaitTopic(ctx context.Context, name string) error {
	// A command may block without a limit, because it expects to wait only for earlier records.
	if p.options.Topics != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, p.config.DeliveryTimeout, errDeliveryTimeout)
		defer cancel()
	}
	return p.retryLookup(ctx, name, "the topic's metadata", func() (*lookup, error) { return p.startLookup(name) })
}

// givenTopicLookupsMax is how often a topic of Options.Topics is looked up before it counts as deleted.
const givenTopicLookupsMax = 5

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
			return explainSecurity(p.config.Security, name, l.err)
		}
		if p.options.Topics != nil && failures >= givenTopicLookupsMax && errors.Is(l.err, kerr.UnknownTopicOrPartition) {
			return l.err
		}
		problem = l.err

		pause, cancel := context.WithTimeout(l.calls, max(p.sender.backoff(failures), lookupPauseMin))
		ok := p.block(ctx, pause.Done())
		cancel()
		if !ok {
			return p.blockError(ctx, obstacle, problem)
		}
		if l.calls.Err() != nil {
			return context.Cause(l.calls)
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

	l := &lookup{calls: p.sender.calls, done: make(chan struct{})}
	p.lookups[name] = l
	p.sender.background.Go(func() {
		defer close(l.done)
		t, err := p.loadTopic(l.calls, name)
		l.err = err

		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.lookups, name)
		if err == nil && p.sender.topics[name] == nil { // records may already be in an earlier lookup's topic
			p.sender.addTopic(t)
		}
	})
	return l, nil
}

// loadTopic asks the brokers about a topic, and for its creation unless Options.Topics has it.
func (p *Producer) loadTopic(ctx context.Context, name string) (*topic, error) {
	bytesMax, isGiven := p.options.Topics[name]
	metadata, err := topicMetadata(ctx, p.sender.kafka, name, !isGiven)
	if err != nil {
		return nil, err
	}

	if !isGiven {
		bytesMax = topicBytesMax(ctx, p.sender.kafka, name, max(producerconfig.DefaultTopicBytes, p.config.BatchBytes))
	}
	return newTopic(name, metadata, bytesMax), context.Cause(ctx) // which may have cut that request short
}

// topicMetadata asks for a topic's metadata, and with create for its creation if it does not exist.
func topicMetadata(ctx context.Context, client *kgo.Client, name string, create bool) (*kmsg.MetadataResponseTopic, error) {
	request := kmsg.NewPtrMetadataRequest()
	request.AllowAutoTopicCreation = create
	request.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), err)
	}

	if len(response.Topics) != 1 {
		return nil, fmt.Errorf("the broker returned metadata for %d topics instead of 1", len(response.Topics))
	}
	topic := &response.Topics[0]
	if topic.ErrorCode == 0 && len(topic.Partitions) == 0 {
		return nil, kerr.LeaderNotAvailable
	}
	return topic, kerr.ErrorForCode(topic.ErrorCode)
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
