package producer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
)

const (
	// requestTimeoutOverhead is how much longer than request.timeout.ms the client waits before it
	// closes the connection, so that the broker, which receives that timeout, reports it first.
	requestTimeoutOverhead = 10 * time.Second
	// metadataMinAge is the minimum time between metadata refreshes. It limits how long the client
	// stalls after a failover.
	metadataMinAge = 100 * time.Millisecond
)

// client is a franz-go client, and so one producer ID. Producer.mu guards the fields after promise.
type client struct {
	kafka   *kgo.Client
	lane    lane
	ledger  *ledger
	promise func(*kgo.Record, error)

	records  int             // passed to kafka and not finished
	cohort   *cohort         // the newest one; nil if it has no records left
	flushing context.Context // lingerSuspension.ctx while a goroutine flushes kafka
	expiry   expiry
	closed   error // why the client was closed; nil while it is open
	// held has the results that wait because they, or earlier ones of their partition, are undecided.
	held map[partitionName][]*send
	// lastCompleted is the partition of the latest result.
	lastCompleted partitionName
}

// clientOf returns the client that takes a lane's new records. p.mu must be held.
func (p *Producer) clientOf(l lane) (*client, error) {
	if c := p.lanes[l]; c != nil {
		return c, nil
	}
	compressor, err := kgo.DefaultCompressor(p.config.Codec)
	if err != nil {
		return nil, fmt.Errorf("create compressor: %w", err)
	}
	c := &client{
		lane: l, ledger: newLedger(p.sent.Load, &p.topicNames), promise: p.finish,
		held: make(map[partitionName][]*send),
	}
	c.kafka, err = kgo.NewClient(slices.Concat(p.config.Security.Options(), p.clientOptions(), []kgo.Opt{
		kgo.BrokerMaxWriteBytes(int32(p.writeBytesMax(l))),
		kgo.Dialer(p.dialer(c)),
		kgo.ProducerBatchMaxBytesFn(func(name string) int32 { return int32(p.batchBytesMax(l, name)) }),
		kgo.WithCompressor(watchingCompressor{compressor, c.ledger}),
		kgo.WithHooks(c.ledger, newRefusals(p, c)),
	}, p.options.Client)...)
	if err != nil {
		return nil, fmt.Errorf("create client: %w", err)
	}
	p.lanes[l], p.clients = c, append(p.clients, c)
	return c, nil
}

// clientOptions converts the configuration to franz-go options. delivery.timeout.ms is not among
// them: see cohort.
func (p *Producer) clientOptions() []kgo.Opt {
	c := p.config
	options := []kgo.Opt{
		kgo.AlwaysRetryEOF(), // a broker that stops during the handshake is not misconfigured
		kgo.ClientID(c.ClientID),
		kgo.ConnIdleTimeout(c.ConnectionIdle),
		kgo.DisableClientMetrics(),
		kgo.MaxBufferedRecords(2 * bufferedRecordsMax), // never reached
		kgo.MetadataMaxAge(c.MetadataAge),
		kgo.MetadataMinAge(min(c.MetadataAge, metadataMinAge)),
		kgo.ProduceRequestTimeout(c.RequestTimeout),
		kgo.ProducerLinger(c.Linger),
		kgo.RecordPartitioner(partitioner{}),
		kgo.RecordRetries(c.Retries),
		kgo.RequestTimeoutOverhead(min(c.RequestTimeout, requestTimeoutOverhead)),
		kgo.RequiredAcks(map[producerconfig.Acks]kgo.Acks{
			producerconfig.AcksNone: kgo.NoAck(), producerconfig.AcksLeader: kgo.LeaderAck(), producerconfig.AcksAll: kgo.AllISRAcks(),
		}[c.Acks]),
		kgo.RetryBackoffFn(p.backoff),
		kgo.SeedBrokers(c.Brokers...),
	}
	if p.options.Topics == nil {
		options = append(options, kgo.AllowAutoTopicCreation(), kgo.UnknownTopicRetries(-1))
	}
	if !c.Idempotence {
		// More requests than records cannot be in flight.
		return append(options, kgo.DisableIdempotentWrite(), kgo.MaxProduceRequestsInflightPerBroker(min(c.InFlight, bufferedRecordsMax)))
	}
	return append(options,
		// Without this option the client waits forever for a batch with an unknown outcome. When it
		// gives up on one, it starts a new epoch, so no later batch can pass for its duplicate.
		kgo.AllowIdempotentProduceCancellation(),
		// Without this option the client resends a batch under a new epoch after a sequence error,
		// which stores it twice if an earlier attempt succeeded.
		kgo.StopProducerOnDataLossDetected())
}

// batchBytesMax returns the batch limit that a client keeps for a topic.
func (p *Producer) batchBytesMax(l lane, name string) int {
	if name == "" { // the client is validating its configuration, with p.mu held
		return batchBytesMin
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	limit := p.config.RecordLimit(name).BatchBytesMax()
	if t := p.topics[name]; t != nil && l == regularLane {
		return min(t.regularBytes, limit)
	}
	return limit
}

// writeBytesMax returns a client's limit for a request: max.request.size, or more if a batch needs
// it. Until a broker has responded to a produce request, franz-go measures a batch in Kafka's older
// record format, and never sends one that exceeds the limit by that measure.
func (p *Producer) writeBytesMax(l lane) int {
	const (
		recordBytesMin = 7
		oldFormatExtra = 34 - recordBytesMin // per record, at most
		headerBytesMax = 1024                // of a request with one batch
	)
	batch := min(p.config.RequestBytes, producerconfig.RequestBytesMax)
	if l == regularLane {
		batch = min(batch, max(p.config.BatchBytes, batchBytesMin))
	}
	needed := headerBytesMax + batch + oldFormatExtra*min(batch/recordBytesMin, bufferedRecordsMax)
	return min(max(needed, p.config.RequestBytes), producerconfig.RequestBytesMax)
}

// dialer puts conn above the TLS layer, where requests and responses are readable.
func (p *Producer) dialer(owner *client) clientsecurity.DialFunc {
	dial := p.config.Security.Dialer(p.config.ConnectionSetup)
	abort := func(reason error) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.closeClient(owner, reason)
	}

	return func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return newConn(c, owner.ledger, p.config, &p.options, abort), nil
	}
}

// clientEndingErrors are those after which franz-go fails every later record, of all topics or of
// one that was deleted and created again.
var clientEndingErrors = []*kerr.Error{
	kerr.ClusterAuthorizationFailed, kerr.InvalidProducerEpoch, kerr.InvalidProducerIDMapping, kerr.OutOfOrderSequenceNumber,
	kerr.UnknownProducerID, kerr.UnknownServerError, kerr.UnknownTopicID,
}

func isOneOf(err error, list []*kerr.Error) bool {
	kafkaErr, ok := errors.AsType[*kerr.Error](err)
	return ok && slices.Contains(list, kafkaErr)
}

// retire makes new records go to a new client. p.mu must be held.
func (p *Producer) retire(c *client) {
	if p.lanes[c.lane] == c {
		p.lanes[c.lane] = nil
	}
}

// closeIfUnused closes a retired client whose records all have their outcome. p.mu must be held.
func (p *Producer) closeIfUnused(c *client) {
	if c.records == 0 && len(c.held) == 0 && p.lanes[c.lane] != c {
		p.closeClient(c, ErrClosed)
	}
}

// closeClient closes c in the background, which fails its records with reason. p.mu must be held.
func (p *Producer) closeClient(c *client, reason error) {
	if c.closed != nil {
		return
	}
	c.closed = reason
	c.ledger.stopWaiting()
	p.retire(c)
	p.clients = slices.DeleteFunc(p.clients, func(other *client) bool { return other == c })
	p.background.Go(c.kafka.Close)
}

// stickyBytes is how many bytes of records without a key go to one partition before the next.
const stickyBytes = 64 << 10

// partitioner adds Record.Partition and Record.IdempotencyKey to franz-go's version of the Java
// client's partitioner.
type partitioner struct{}

// ForTopic implements kgo.Partitioner.
func (partitioner) ForTopic(topic string) kgo.TopicPartitioner {
	const adaptive, hashKeys = true, true
	java := kgo.UniformBytesPartitioner(stickyBytes, adaptive, hashKeys, nil).ForTopic(topic)
	return topicPartitioner{java.(kgo.TopicBackupPartitioner)}
}

type topicPartitioner struct{ kgo.TopicBackupPartitioner }

// RequiresConsistency implements kgo.TopicPartitioner.
func (p topicPartitioner) RequiresConsistency(r *kgo.Record) bool {
	s := sendOf(r)
	return s.partition != unknown || s.keys != nil || p.TopicBackupPartitioner.RequiresConsistency(r)
}

// PartitionByBackup implements kgo.TopicBackupPartitioner.
func (p topicPartitioner) PartitionByBackup(r *kgo.Record, partitions int, backup kgo.TopicBackupIter) int {
	s := sendOf(r)
	if s.partition == unknown {
		if s.keys != nil && r.Key == nil {
			r = &kgo.Record{Key: r.Headers[len(r.Headers)-1].Value}
		}
		return p.TopicBackupPartitioner.PartitionByBackup(r, partitions, backup)
	}
	s.noPartition = int(s.partition) >= partitions // franz-go then fails the record
	return int(s.partition)
}
