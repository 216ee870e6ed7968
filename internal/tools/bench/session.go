// Package bench is the engine of `oncemq bench`. It measures produce, consume and end-to-end
// performance of any Kafka-compatible cluster through franz-go, with acks=all.
//
// A program calls Open, then Session.Measure for each measurement on the same topic and
// connections, and then Session.Close.
//
// Invariants:
//
//  1. At a fixed rate, the schedule alone says when a record is due, and its latency counts from
//     then. A stalled broker therefore shows in every record that was due during the stall, also in
//     those that could not be sent yet (no coordinated omission).
//  2. Every record that is due is acknowledged or counted in Result.Failures.
//  3. Throughput and CPU time cover the same window, which follows the warm-up. Latencies cover the
//     records that were due in that window, however late they are acknowledged.
//  4. Only a topic that the session named and created itself is deleted.
package bench

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// retryBackoff is short and constant, so that latencies show an outage and not the backoff.
	retryBackoff = 20 * time.Millisecond
	// requestsInFlight is the limit of an idempotent producer. Others get the same, so that
	// switching idempotence off changes nothing else.
	requestsInFlight = 5
	// connectingMax limits the clients that connect at once, to stay within a listen backlog.
	connectingMax = 32
	ballastBytes  = 32 << 20
)

// Session is a topic and the connected producers of a benchmark. Only Progress and Acknowledged may
// be called concurrently with other methods.
type Session struct {
	cfg       Config // with the name and dimensions of the actual topic
	id        uint64 // random; part of the topic name
	owned     bool   // the topic may exist because this session created it
	admin     *kadm.Client
	producers []*kgo.Client
	letters   []byte // values are slices of this
	// ballast is never touched, so it takes no memory. It makes the garbage collector run less
	// often, which would otherwise take CPU time from the brokers and add to the latencies.
	ballast []byte

	current      atomic.Pointer[measurement]
	acknowledged atomic.Int64
	connectError atomic.Pointer[error] // the latest; the clients retry without reporting it
}

// Open creates or looks up the topic and calls Prime, or fills the topic for Consume mode. The
// caller must close the session. After an error Open has done that itself.
func Open(ctx context.Context, cfg Config) (*Session, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	s := &Session{cfg: cfg, id: rand.Uint64(), letters: randomLetters(cfg), ballast: make([]byte, ballastBytes)}
	client, err := s.newClient()
	if err != nil {
		return nil, err
	}
	s.admin = kadm.NewClient(client)
	s.admin.SetTimeoutMillis(int32(cfg.Timeout.Milliseconds()))
	if err := s.prepare(ctx); err != nil {
		return nil, errors.Join(err, s.Close(context.WithoutCancel(ctx)))
	}
	return s, nil
}

func (s *Session) prepare(ctx context.Context) error {
	if s.cfg.Topic == "" {
		if err := s.createTopic(ctx); err != nil {
			return err
		}
	}
	if err := s.describeTopic(ctx); err != nil || s.cfg.Mode == Consume && !s.owned {
		return err
	}
	options := []kgo.Opt{
		kgo.DefaultProduceTopic(s.cfg.Topic),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(codecs[s.cfg.Compression]),
		kgo.ProducerBatchMaxBytes(int32(max(s.cfg.BatchBytes, s.cfg.RecordBytes+batchOverhead+recordOverhead))),
		kgo.ProducerLinger(s.cfg.Linger),
		kgo.MaxBufferedRecords(buffersBytesMax / slotBytes), // sender applies the limit
		kgo.UnknownTopicRetries(-1),                         // a new topic reaches the brokers one by one
		kgo.StopProducerOnDataLossDetected(),
	}
	if !s.cfg.Idempotence {
		options = append(options, kgo.DisableIdempotentWrite(), kgo.MaxProduceRequestsInflightPerBroker(requestsInFlight))
	}
	for range s.cfg.Producers {
		client, err := s.newClient(options...)
		if err != nil {
			return err
		}
		s.producers = append(s.producers, client)
	}
	if s.cfg.Mode != Consume {
		return s.Prime(ctx)
	}
	fill := s.cfg.withLoad(Load{Records: max(s.cfg.FillBytes/int64(max(s.cfg.RecordBytes, 1)), 1)})
	fill.Mode = Produce
	if _, err := s.runMeasurement(ctx, fill); err != nil {
		return fmt.Errorf("fill the topic: %w", err)
	}
	return nil
}

func (s *Session) newClient(options ...kgo.Opt) (*kgo.Client, error) {
	client, err := kgo.NewClient(slices.Concat([]kgo.Opt{
		kgo.SeedBrokers(s.cfg.Brokers...),
		kgo.ClientID("oncemq-bench"),
		kgo.DisableClientMetrics(),
		kgo.AlwaysRetryEOF(),
		kgo.RetryBackoffFn(func(int) time.Duration { return retryBackoff }),
		kgo.MetadataMinAge(retryBackoff),
		kgo.ConnIdleTimeout(9 * time.Minute), // as in Kafka's client; keeps a session's connections
		kgo.WithHooks(hooks{s}),
	}, options, s.cfg.ClientOptions)...)
	if err != nil {
		return nil, fmt.Errorf("create client: %w", err)
	}
	return client, nil
}

// Prime has each producer write a record to each partition, so that no measurement includes
// connecting, getting a producer ID or finding a leader. Call it again after leaders have moved.
func (s *Session) Prime(ctx context.Context) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var running sync.WaitGroup
	connecting := make(chan struct{}, connectingMax)
	for _, client := range s.producers {
		connecting <- struct{}{}
		running.Go(func() {
			defer func() { <-connecting }()
			if err := s.primeProducer(ctx, client); err != nil {
				fail(fmt.Errorf("write to each partition: %w", err))
			}
		})
	}
	running.Wait()
	return context.Cause(ctx)
}

func (s *Session) primeProducer(ctx context.Context, client *kgo.Client) error {
	// ProduceSync would outlast ctx while a request is in flight.
	results := make(chan error, s.cfg.Partitions)
	for partition := 0; partition < s.cfg.Partitions && ctx.Err() == nil; partition++ {
		record := &kgo.Record{Partition: int32(partition), Value: s.letters[:s.cfg.RecordBytes]}
		client.Produce(context.Background(), record, func(_ *kgo.Record, err error) { results <- err })
	}
	for range s.cfg.Partitions {
		select {
		case err := <-results:
			if err != nil {
				return explain(err)
			}
			s.acknowledged.Add(1)
		case <-time.After(s.cfg.Timeout):
			return s.timeoutError("no acknowledgment")
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	// This closes the bootstrap connection, which would count against the broker's limit.
	return client.UpdateSeedBrokers(s.cfg.Brokers...)
}

// timeoutError reports that Config.Timeout has passed, with a likely cause if one is known.
func (s *Session) timeoutError(what string) error {
	err := fmt.Errorf("%s within %v", what, s.cfg.Timeout)
	if cause := s.connectError.Load(); cause != nil {
		return fmt.Errorf("%w; last connection error: %w (with many clients, check `ulimit -n` and the broker's max.connections)", err, *cause)
	}
	return err
}

// Topic returns the name of the session's topic.
func (s *Session) Topic() string { return s.cfg.Topic }

// Acknowledged returns the number of records that the session has stored, including those of Prime
// and of warm-ups.
func (s *Session) Acknowledged() int64 { return s.acknowledged.Load() }

// Close closes the clients and deletes the topic, if the session created it and KeepTopic is not
// set. Its only error is a *workload.LeftoverError.
func (s *Session) Close(ctx context.Context) error {
	defer s.admin.Close()
	for _, client := range s.producers {
		client.Close()
	}
	if !s.owned || s.cfg.KeepTopic {
		return nil
	}
	return s.deleteTopic(ctx)
}

// hooks passes the clients' events to the session and its current measurement.
type hooks struct{ *Session }

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (h hooks) OnBrokerConnect(_ kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	if err != nil {
		h.connectError.Store(&err)
	}
}

// OnProduceBatchWritten implements kgo.HookProduceBatchWritten.
func (h hooks) OnProduceBatchWritten(_ kgo.BrokerMetadata, _ string, _ int32, batch kgo.ProduceBatchMetrics) {
	if m := h.current.Load(); m != nil {
		m.produced.batch(m.now(), batch.CompressedBytes)
	}
}

// OnFetchBatchRead implements kgo.HookFetchBatchRead.
func (h hooks) OnFetchBatchRead(_ kgo.BrokerMetadata, _ string, _ int32, batch kgo.FetchBatchMetrics) {
	if m := h.current.Load(); m != nil {
		m.consumed.batch(m.now(), batch.CompressedBytes)
	}
}

// OnBrokerE2E implements kgo.HookBrokerE2E.
func (h hooks) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, request kgo.BrokerE2E) {
	if m := h.current.Load(); m != nil && m.cfg.Mode == Consume && key == kmsg.Fetch.Int16() && request.Err() == nil {
		m.consumed.request(m.now(), request.DurationE2E())
	}
}
