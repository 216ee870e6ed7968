package verify

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

// ClientOptions configures an idempotent franz-go client. ID, Security, Dial and MaxBackoff are
// optional.
type ClientOptions struct {
	Brokers    []string
	ID         string
	Security   *clientsecurity.Config
	Dial       clientsecurity.DialFunc // replaces the TLS layer of Security
	BatchBytes int32
	Buffered   int // records without an outcome, above which a send blocks
	// RequestTimeout is the timeout in a produce request. The client waits TimeoutOverhead longer.
	RequestTimeout, TimeoutOverhead time.Duration
	// The wait before a retry is Backoff times the number of failures, up to MaxBackoff.
	Backoff, MaxBackoff time.Duration
}

// NewClient returns a client that retries forever and takes the partition from each record. more
// overrides its options. The caller must close it.
func NewClient(o ClientOptions, more ...kgo.Opt) (*kgo.Client, error) {
	options := []kgo.Opt{
		kgo.SeedBrokers(o.Brokers...),
		kgo.DisableClientMetrics(),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ProducerBatchMaxBytes(o.BatchBytes),
		kgo.ProducerLinger(0),
		kgo.MaxBufferedRecords(o.Buffered),
		// By default franz-go renumbers and resends after a sequence error, which hides the error
		// and can write duplicates that are not the broker's fault.
		kgo.StopProducerOnDataLossDetected(),
		// By default a close before the first response means that TLS is required.
		kgo.AlwaysRetryEOF(),
		kgo.ProduceRequestTimeout(o.RequestTimeout),
		kgo.RequestTimeoutOverhead(o.TimeoutOverhead),
		kgo.RetryTimeout(0),
		kgo.RequestRetries(math.MaxInt32),
		kgo.UnknownTopicRetries(-1),
		kgo.RetryBackoffFn(func(failures int) time.Duration {
			return max(o.Backoff, min(time.Duration(failures)*o.Backoff, o.MaxBackoff))
		}),
		kgo.MetadataMinAge(o.Backoff),
	}
	options = append(options, o.Security.Options()...)
	if o.Dial != nil {
		options = append(options, kgo.Dialer(o.Dial))
	}
	if o.ID != "" {
		options = append(options, kgo.ClientID(o.ID))
	}
	client, err := kgo.NewClient(append(options, more...)...)
	if err != nil {
		return nil, fmt.Errorf("create franz-go client: %w", err)
	}
	return client, nil
}

// Target is a partition and its history.
type Target struct {
	Topic     string
	Partition int32
	History   *history.History
}

// String returns TOPIC/PARTITION.
func (t Target) String() string { return fmt.Sprintf("%s/%d", t.Topic, t.Partition) }

var errRenumbered = errors.New("the client renumbered its batches under a new epoch")

// Producer sends unique records with franz-go and enters them in the histories. It numbers the
// records of each partition from 0, so a record's number is also its sequence number.
//
// A Producer stops at its first failure, after which the client numbers new batches under a new
// epoch. Only one goroutine at a time may call Send or SendKey.
type Producer struct {
	name   int32
	client *kgo.Client
	done   func(Target, error)

	mu          sync.Mutex
	numbers     map[Target]int64 // of the next record
	outstanding map[*outstanding]struct{}
	id          batch.ProducerID // -1 until the first acknowledgment
	epoch       batch.Epoch
	err         error
	closed      bool
}

// outstanding is a record without an outcome.
type outstanding struct {
	target      Target
	keyed       bool
	id          history.SendID // unless keyed
	acknowledge func(batch.Offset)
}

// NewProducer returns a producer whose name must be unique in its histories. done is called for
// each acknowledged record and for the first failed one, and must not call the Producer.
func NewProducer(name int32, o ClientOptions, done func(Target, error)) (*Producer, error) {
	client, err := NewClient(o)
	if err != nil {
		return nil, err
	}
	return &Producer{
		name: name, client: client, done: done, id: -1,
		numbers: make(map[Target]int64), outstanding: make(map[*outstanding]struct{}),
	}, nil
}

// Send sends a record of size bytes, and reports false if the producer has stopped. It blocks while
// the buffer is full. The end of ctx abandons the record, which is not a failure.
func (p *Producer) Send(ctx context.Context, t Target, size int) bool {
	return p.produce(ctx, size, func() (history.Value, *outstanding) {
		value := history.Value{Producer: p.name, Number: p.numbers[t]}
		p.numbers[t]++
		id := t.History.Invoke(p.name, value.Number, 1)
		return value, &outstanding{target: t, id: id, acknowledge: func(offset batch.Offset) { acknowledge(t.History, id, offset) }}
	})
}

// SendKey is Send for a record with an idempotency key, which it enters in h instead of t.History.
// acknowledged may be nil. Its calls do not overlap, and must not call the Producer.
func (p *Producer) SendKey(ctx context.Context, t Target, h *history.KeyHistory, key history.Value, size int, acknowledged func()) bool {
	return p.produce(ctx, size, func() (history.Value, *outstanding) {
		h.Invoke(key)
		return key, &outstanding{target: t, keyed: true, acknowledge: func(offset batch.Offset) {
			h.Acknowledged(key, offset)
			if acknowledged != nil {
				acknowledged()
			}
		}}
	})
}

// produce sends the record that invoke, which runs with p.mu held, has entered in a history.
func (p *Producer) produce(ctx context.Context, size int, invoke func() (history.Value, *outstanding)) bool {
	p.mu.Lock()
	if p.err != nil || p.closed {
		p.mu.Unlock()
		return false
	}
	value, o := invoke()
	p.outstanding[o] = struct{}{}
	p.mu.Unlock()
	record := &kgo.Record{Topic: o.target.Topic, Partition: o.target.Partition, Value: history.AppendPayload(nil, value, size)}
	if o.keyed {
		// Each partition has a history of its own, whatever the topic's dedup.scope is.
		key := fmt.Appendf(value.IdempotencyKey(), "@%d", o.target.Partition)
		record.Headers = []kgo.RecordHeader{{Key: KeyHeader, Value: key}}
	}
	p.client.Produce(ctx, record, func(r *kgo.Record, err error) {
		if err == nil || ctx.Err() == nil && !errors.Is(err, kgo.ErrClientClosed) {
			p.finish(o, r, err)
		}
	})
	return true
}

// finish enters a record's outcome.
func (p *Producer) finish(o *outstanding, r *kgo.Record, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return
	}
	defer delete(p.outstanding, o)
	if err == nil {
		err = p.checkIdentity(batch.ProducerID(r.ProducerID), batch.Epoch(r.ProducerEpoch))
		if err != nil && p.err == nil {
			// No broker can recognize a batch that the client resent under another identity.
			for o := range p.outstanding {
				if !o.keyed {
					o.target.History.MayRepeat(o.id)
				}
			}
		}
	}
	switch {
	case err == nil:
		o.acknowledge(batch.Offset(r.Offset))
	case p.err == nil:
		p.err = err
	default:
		return
	}
	p.done(o.target, err)
}

// acknowledge enters an acknowledgment, whose offset is negative if the response had none.
func acknowledge(h *history.History, id history.SendID, offset batch.Offset) {
	if offset < 0 {
		h.Acknowledged(id)
		return
	}
	h.Stored(id, offset)
}

// checkIdentity requires that all records are stored under one producer ID and epoch. franz-go
// gives up idempotence if a broker lacks it, and starts a new epoch if its records were deleted.
func (p *Producer) checkIdentity(id batch.ProducerID, epoch batch.Epoch) error {
	switch {
	case id < 0:
		return workload.ErrNotIdempotent
	case p.id >= 0 && (id != p.id || epoch != p.epoch):
		return errRenumbered
	}
	p.id, p.epoch = id, epoch
	return nil
}

// ID returns the producer ID, or -1 if no record was acknowledged.
func (p *Producer) ID() batch.ProducerID {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.id
}

// Err returns the failure that stopped the producer, or nil.
func (p *Producer) Err() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.err
}

// Flush waits until every record has an outcome, or returns the error of ctx.
func (p *Producer) Flush(ctx context.Context) error { return p.client.Flush(ctx) }

// Close abandons the outstanding records. The histories do not change after it returns.
func (p *Producer) Close() {
	p.client.Close()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
}
