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
	"sync/atomic"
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
// The ledger sees the partitions of every produce request and response, but not their records. So
// it assumes that an attempt may hold any record of its partition that entered the buffer before
// the attempt ended. It is safe for concurrent use.
type ledger struct {
	lastSent   func() uint64 // number of the last record that entered the buffer
	idempotent bool
	topicNames *sync.Map // see Producer.topicNames

	batchesStored atomic.Uint64

	mu        sync.Mutex
	blind     bool   // see doubtAll
	unwritten int    // batches that are encoded, but not passed to a connection yet
	ignored   uint64 // lastSent when franz-go may last have dropped a response
	byID      map[partitionID]*attempts
	byName    map[partitionName][]*attempts
	// unfenced has the partitions with a rejected batch where sequence numbers may not stop the ones
	// behind it: without idempotence, or if Kafka has forgotten the producer. franz-go sends such
	// batches until it acts on the response, which is certain only once the client is empty.
	unfenced map[*attempts]bool
	problem  error // the last failure since a batch was stored
}

// attempts summarizes the attempts to store batches in one partition.
type attempts struct {
	inFlight int
	doubtful uint64 // lastSent when an attempt last ended with an unknown outcome
	stored   uint64 // lastSent when a batch was last stored
	storedAt time.Time
	problem  error // the last failure since then
	invalid  error // the last INVALID_RECORD, which the responses for later batches do not replace
}

// partitionID names a partition as a request does: by the topic's name or by its ID.
type partitionID struct {
	topic   string
	topicID [16]byte
	index   int32
}

// partitionName names a partition as a record does. The topic is empty if only its ID is known.
type partitionName struct {
	topic string
	index int32
}

func newLedger(lastSent func() uint64, idempotent bool, topicNames *sync.Map) *ledger {
	return &ledger{
		lastSent: lastSent, idempotent: idempotent, topicNames: topicNames,
		byID: make(map[partitionID]*attempts), byName: make(map[partitionName][]*attempts), unfenced: make(map[*attempts]bool),
	}
}

// attemptsOf returns the entry for a partition of a request. l.mu must be held.
func (l *ledger) attemptsOf(id partitionID) *attempts {
	a := l.byID[id]
	if a == nil {
		name := partitionName{id.topic, id.index}
		if topic, ok := l.topicNames.Load(id.topicID); ok && id.topic == "" {
			name.topic = topic.(string)
		}
		a = new(attempts)
		l.byID[id], l.byName[name] = a, append(l.byName[name], a)
	}
	return a
}

// candidates returns the entries that may belong to a record's partition. l.mu must be held.
func (l *ledger) candidates(name partitionName) []*attempts {
	return slices.Concat(l.byName[name], l.byName[partitionName{"", name.index}])
}

// notStored reports whether the record with the given number, which franz-go has failed with err,
// is certainly not stored.
func (l *ledger) notStored(partition partitionName, number uint64, err error) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.blind {
		return false
	}
	// The record was in the rejected batch, or behind it and so out of sequence.
	fenced := isOneOf(err, batchErrors) && number > l.ignored
	// Every attempt since the record entered the buffer, if there was any, has been rejected.
	rejected := l.unwritten == 0
	for _, a := range l.candidates(partition) {
		if number <= a.doubtful {
			return false
		}
		fenced = fenced && !l.unfenced[a]
		rejected = rejected && a.inFlight == 0 && number > a.stored
	}
	return fenced || rejected
}

// storedIn reports whether a partition has acknowledged a batch since the record with the given
// number entered the buffer.
func (l *ledger) storedIn(partition partitionID, number uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := l.byID[partition]
	return a != nil && a.stored >= number
}

// beginRequest notes that a request with that many batches is about to be written.
func (l *ledger) beginRequest(partitions []partitionID, batches int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.unwritten -= batches; l.unwritten < 0 { // a batch was not counted when it was encoded
		l.blind = true
	}
	for _, id := range partitions {
		l.attemptsOf(id).inFlight++
	}
}

// endRequest follows the calls of noteResponse for all batches of a request.
func (l *ledger) endRequest(partitions []partitionID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, id := range partitions {
		l.attemptsOf(id).inFlight--
	}
}

// loseRequest ends a request that gets no response. problem may be nil.
func (l *ledger) loseRequest(partitions []partitionID, problem error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, id := range partitions {
		a := l.attemptsOf(id)
		a.inFlight--
		a.doubtful = l.lastSent()
		if problem != nil {
			a.problem, l.problem = problem, problem
		}
	}
}

// doubtAll puts every record that fails from now on in doubt, after a request was missed.
func (l *ledger) doubtAll() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.blind = true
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
	clear(l.unfenced)
}

// noteResponse records the broker's response for one batch. err is nil if it was stored.
// reason is the broker's message, or empty.
func (l *ledger) noteResponse(partition partitionID, err *kerr.Error, reason string, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := l.attemptsOf(partition)
	if err == nil {
		a.stored, a.storedAt, a.problem, l.problem = l.lastSent(), now, nil, nil
		l.batchesStored.Add(1)
		return
	}
	problem := withReason(err, reason)
	a.problem, l.problem = problem, problem
	if err == kerr.InvalidRecord {
		a.invalid = problem
	}
	if !slices.Contains(rejections, err) {
		a.doubtful = l.lastSent()
	}
	// franz-go sends one batch at a time until the partition has stored one.
	if pipelined := a.stored > 0; pipelined && (!l.idempotent || now.Sub(a.storedAt) > producerStateAge) {
		l.unfenced[a] = true
	}
}

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (l *ledger) OnBrokerConnect(broker kgo.BrokerMetadata, _ time.Duration, _ net.Conn, err error) {
	if err == nil || errors.Is(err, context.Canceled) || errors.Is(err, kgo.ErrClientClosed) {
		return
	}
	l.noteProblem(fmt.Errorf("broker %s is unreachable: %w", addressOf(broker), err))
}

func addressOf(broker kgo.BrokerMetadata) string {
	return net.JoinHostPort(broker.Host, strconv.Itoa(int(broker.Port)))
}

// noteProblem records a failure that belongs to no partition.
func (l *ledger) noteProblem(problem error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.problem = problem
}

// awaitsResponse reports whether a produce request is in flight.
func (l *ledger) awaitsResponse() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, a := range l.byID {
		if a.inFlight > 0 {
			return true
		}
	}
	return false
}

// lastProblem returns the last failure since a batch was stored, or nil.
func (l *ledger) lastProblem() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.problem
}

// partitionProblem is lastProblem without the responses for other partitions.
func (l *ledger) partitionProblem(partition partitionName) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, response := errors.AsType[*kerr.Error](l.problem); l.problem != nil && !response || isRefusal(l.problem) {
		return l.problem
	}
	for _, a := range l.candidates(partition) {
		if a.problem != nil {
			return a.problem
		}
	}
	return nil
}

// invalidRecord returns the last INVALID_RECORD of a partition, with the broker's reason.
func (l *ledger) invalidRecord(partition partitionName) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	// A topic that was created again has a later entry.
	for _, a := range slices.Backward(l.candidates(partition)) {
		if a.invalid != nil {
			return a.invalid
		}
	}
	return kerr.InvalidRecord
}

// countingCompressor tells the ledger of each batch that franz-go encodes. franz-go calls it under
// the lock that it needs to fail the batch, so no record can fail unnoticed between encoding and
// the write.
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
