package producer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// batchErrors reject a batch for its content. franz-go gets them only from the response for the
// first batch of a partition, and fails the batches behind it with the same error.
var batchErrors = []*kerr.Error{
	kerr.CorruptMessage, kerr.InvalidRecord, kerr.InvalidRequiredAcks, kerr.InvalidTimestamp, kerr.MessageTooLarge,
	kerr.PolicyViolation, kerr.RecordListTooLarge, kerr.UnsupportedCompressionType, kerr.UnsupportedForMessageFormat,
}

// rejections are the errors that prove that an attempt stored nothing. Any other may follow the
// append: Kafka returns even NOT_LEADER_OR_FOLLOWER for a batch that the next leader has.
var rejections = slices.Concat(batchErrors, []*kerr.Error{
	kerr.ClusterAuthorizationFailed, kerr.InvalidProducerEpoch, kerr.InvalidTopicException, kerr.NotEnoughReplicas,
	kerr.OutOfOrderSequenceNumber, kerr.TopicAuthorizationFailed, kerr.UnknownProducerID, kerr.UnknownTopicID,
	kerr.UnknownTopicOrPartition,
})

// producerStateAge is how long after a stored batch the broker is trusted to know the producer.
// Kafka's default is a day.
const producerStateAge = time.Minute

// ledger decides whether a failed record is certainly not stored. franz-go's error cannot tell,
// because it describes only the last attempt of the partition's first batch.
//
// The ledger sees every batch that a client encodes, every produce request and every response, but
// not which records they hold. So it assumes that an attempt may hold any record that entered the
// buffer before the attempt ended. It is safe for concurrent use.
type ledger struct {
	lastSent   func() uint64 // number of the last record that entered the buffer
	idempotent bool

	mu        sync.Mutex
	unwritten int    // batches that are encoded, but not passed to a connection yet
	inFlight  int    // requests
	doubtful  uint64 // lastSent when an attempt last ended with an unknown outcome
	stored    uint64 // lastSent when a batch was last stored
	ignored   uint64 // lastSent when franz-go may last have dropped a response
	storedAt  map[partitionID]time.Time
	// unfenced means that a batch was rejected and sequence numbers may not stop the ones behind it:
	// without idempotence, or if Kafka has forgotten the producer. franz-go sends such batches until it
	// acts on the response, which is certain only once the client is empty.
	unfenced bool
	problem  error // the last failure since a batch was stored
}

// partitionID names a partition as a response does: by the topic's name or by its ID.
type partitionID struct {
	topic   string
	topicID [16]byte
	index   int32
}

func newLedger(lastSent func() uint64, idempotent bool) *ledger {
	return &ledger{lastSent: lastSent, idempotent: idempotent, storedAt: make(map[partitionID]time.Time)}
}

// notStored reports whether the record with the given number, which franz-go has failed with err,
// is certainly not stored.
func (l *ledger) notStored(number uint64, err error) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if number <= l.doubtful {
		return false
	}
	// The record was in the rejected batch, or behind it and so out of sequence.
	if isOneOf(err, batchErrors) && !l.unfenced && number > l.ignored {
		return true
	}
	// Every attempt since the record entered the buffer, if there was any, has been rejected.
	return l.unwritten == 0 && l.inFlight == 0 && number > l.stored
}

// beginRequest notes that a request with that many batches is about to be written.
func (l *ledger) beginRequest(batches int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unwritten -= batches
	l.inFlight++
}

// endRequest follows the calls of noteResponse for all batches of a request.
func (l *ledger) endRequest() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.inFlight--
}

// loseRequests ends requests that get no response. problem may be nil.
func (l *ledger) loseRequests(n int, problem error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.inFlight -= n
	l.doubtful = l.lastSent()
	if problem != nil {
		l.problem = problem
	}
}

// noteIgnored notes that franz-go may retry batches without looking at their responses.
func (l *ledger) noteIgnored() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ignored = l.lastSent()
}

// noteEmpty notes that all records of the client have their result.
func (l *ledger) noteEmpty() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unfenced = false
}

// noteResponse records the broker's response for one batch. err is nil if it was stored.
func (l *ledger) noteResponse(partition partitionID, err *kerr.Error, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		l.stored, l.storedAt[partition], l.problem = l.lastSent(), now, nil
		return
	}
	l.problem = err
	if !slices.Contains(rejections, err) {
		l.doubtful = l.lastSent()
	}
	// franz-go sends one batch at a time until the partition has stored one.
	if at, pipelined := l.storedAt[partition]; pipelined && (!l.idempotent || now.Sub(at) > producerStateAge) {
		l.unfenced = true
	}
}

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (l *ledger) OnBrokerConnect(broker kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	if err == nil || errors.Is(err, context.Canceled) || errors.Is(err, kgo.ErrClientClosed) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.problem = fmt.Errorf("broker %s is unreachable: %w", net.JoinHostPort(broker.Host, strconv.Itoa(int(broker.Port))), err)
}

// lastProblem returns the last failure since a batch was stored, or nil.
func (l *ledger) lastProblem() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.problem
}

// countingCompressor tells the ledger of each batch that franz-go encodes. franz-go calls it under
// the lock that it needs to fail the batch, so no record can fail unnoticed on its way to the
// connection.
type countingCompressor struct {
	codec  kgo.Compressor // nil without compression
	ledger *ledger
}

// Compress implements kgo.Compressor.
func (c countingCompressor) Compress(dst *bytes.Buffer, src []byte, flags ...kgo.CompressFlag) ([]byte, kgo.CompressionCodecType) {
	c.ledger.mu.Lock()
	c.ledger.unwritten++
	c.ledger.mu.Unlock()
	if c.codec == nil {
		return src, kgo.CodecNone
	}
	return c.codec.Compress(dst, src, flags...)
}
