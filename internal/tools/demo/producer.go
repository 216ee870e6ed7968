package demo

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// mode is what a producer does against duplicates.
type mode int

const (
	plain mode = iota // enable.idempotence=false
	idempotent
	keyed // idempotent, with the invoice as idempotency key
)

// keyHeader is the default of dedup.header.
const keyHeader = "idempotency-key"

// retryBackoff is short because the scene, not the client, decides when a retry reaches a broker.
const retryBackoff = 10 * time.Millisecond

// producer is a franz-go client whose connections go through a relay. It sends one batch at a time.
type producer struct {
	name   string
	mode   mode
	ctx    context.Context
	cancel context.CancelFunc
	client *kgo.Client
	relay  *relay
	// partition receives the records. It may be set before the first send.
	partition int32

	partitioned partitionedHook
	delivered   chan error // the result of send
	sending     sync.WaitGroup
}

// newProducer returns a producer that works until ctx ends. The caller must call close.
func newProducer(ctx context.Context, name string, m mode, addrs []string) (*producer, error) {
	ctx, cancel := context.WithCancel(ctx)
	p := &producer{
		name: name, mode: m, ctx: ctx, cancel: cancel, relay: newRelay(ctx),
		partitioned: make(partitionedHook, len(payments)), delivered: make(chan error, 1),
	}
	options := []kgo.Opt{
		kgo.SeedBrokers(addrs...), kgo.Dialer(p.relay.dial), kgo.WithHooks(p.partitioned),
		kgo.DefaultProduceTopic(topicName), kgo.RequiredAcks(kgo.AllISRAcks()),
		kgo.ManualFlushing(), kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.RequestTimeoutOverhead(sceneTimeout), kgo.MetadataMinAge(retryBackoff),
		kgo.RetryBackoffFn(func(int) time.Duration { return retryBackoff }),
		kgo.DisableClientMetrics(), kgo.RecordPartitioner(kgo.ManualPartitioner()),
	}
	if m == plain {
		options = append(options, kgo.DisableIdempotentWrite())
	}
	var err error
	if p.client, err = kgo.NewClient(options...); err != nil {
		cancel()
		return nil, fmt.Errorf("start producer %s: %w", name, err)
	}
	return p, nil
}

// send starts sending the payments as one batch.
func (p *producer) send(batch []Payment) {
	p.sending.Go(func() {
		results := make(chan error, len(batch))
		for _, payment := range batch {
			record := &kgo.Record{Partition: p.partition, Value: payment.value()}
			if p.mode == keyed {
				record.Headers = []kgo.RecordHeader{{Key: keyHeader, Value: []byte(payment.Invoice)}}
			}
			p.client.Produce(p.ctx, record, func(_ *kgo.Record, err error) { results <- err })
		}
		// A flush before the client has loaded the topic's metadata could split the batch.
		for range batch {
			select {
			case <-p.partitioned:
			case <-p.ctx.Done():
			}
		}
		err := p.client.Flush(p.ctx)
		for i := 0; i < len(batch) && err == nil; i++ {
			err = <-results
		}
		p.delivered <- err
	})
}

// nextRequest waits for the client's next attempt to deliver its batch.
func (p *producer) nextRequest() (heldRequest, error) {
	select {
	case held := <-p.relay.held:
		return held, nil
	case err := <-p.delivered:
		if err == nil {
			err = errors.New("the batch was acknowledged too early")
		}
		return heldRequest{}, fmt.Errorf("wait for a request from producer %s: %w", p.name, err)
	}
}

// awaitDelivery waits until the client has reported the batch to its application.
func (p *producer) awaitDelivery() error { return <-p.delivered }

// close abandons any batch in flight. It may be called repeatedly.
func (p *producer) close() {
	if p.client == nil {
		return
	}
	p.cancel()
	p.sending.Wait()
	p.client.Close()
	p.relay.close()
	p.client = nil
}

// partitionedHook receives a value for each record that the client has added to a batch.
type partitionedHook chan struct{}

// OnProduceRecordPartitioned implements kgo.HookProduceRecordPartitioned.
func (h partitionedHook) OnProduceRecordPartitioned(*kgo.Record, int32) { h <- struct{}{} }
