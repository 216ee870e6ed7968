package producer

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

// requestTimeoutOverhead is how much longer than request.timeout.ms the client waits before it
// closes the connection, so that the broker, which receives that timeout, reports it first.
const requestTimeoutOverhead = 10 * time.Second

// newSender returns a sender with a franz-go client that has not connected yet.
func newSender(mu *sync.Mutex, config *producerconfig.Config, options *producerconfig.Options, finish func(*recordBatch)) (*sender, error) {
	compressor, err := kgo.DefaultCompressor(config.Codec)
	if err != nil {
		return nil, fmt.Errorf("create compressor: %w", err)
	}

	s := &sender{
		mu:         mu,
		config:     config,
		options:    options,
		backoff:    producerconfig.Backoff(config.RetryBackoff, config.RetryBackoffMax, options.Random),
		compressor: compressor,
		finish:     finish,
		topics:     make(map[string]*topic),
		nodes:      make(map[int32]*node),
		id:         noProducerID,
	}
	if s.kafka, err = kgo.NewClient(slices.Concat(config.Security.Options(), clientOptions(s), options.Client)...); err != nil {
		return nil, fmt.Errorf("create client: %w", err)
	}
	s.calls, s.endCalls = context.WithCancelCause(context.Background())
	return s, nil
}

// clientOptions converts the configuration to franz-go options.
func clientOptions(s *sender) []kgo.Opt {
	c := s.config
	options := []kgo.Opt{
		kgo.AlwaysRetryEOF(), // a broker that stops during the handshake is not misconfigured
		kgo.BrokerMaxWriteBytes(producerconfig.RequestBytesMax),
		kgo.ClientID(c.ClientID),
		kgo.ConnIdleTimeout(c.ConnectionIdle),
		kgo.Dialer(c.Security.Dialer(c.ConnectionSetup)),
		kgo.DisableClientMetrics(),
		kgo.MetadataMaxAge(c.MetadataAge),
		kgo.MetadataMinAge(min(c.MetadataAge, metadataMinAge)),
		kgo.RequestTimeoutOverhead(min(c.RequestTimeout, requestTimeoutOverhead)),
		kgo.RetryBackoffFn(s.backoff),
		kgo.SeedBrokers(c.Brokers...),
		kgo.WithHooks(newRefusals(s)),
	}

	if s.options.Pin != nil {
		options = append(options, kgo.WithHooks(pinnedCluster{s}))
	}
	if c.Acks == producerconfig.AcksNone {
		options = append(options, kgo.DisableIdempotentWrite(), kgo.RequiredAcks(kgo.NoAck()))
	}
	return options
}
