package producer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/batch"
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

// outcome is what the ledger knows of a failed record.
type outcome int

const (
	inDoubt outcome = iota
	notStored
	undecided // depends on responses that have not arrived
)

// ledger decides whether a failed record is certainly not stored. franz-go's error cannot tell,
// because it describes only the last attempt of the partition's first batch.
//
// The ledger sees the partitions of every produce request and response, but not their records. So
// it assumes that an attempt may hold any record of its partition that entered the buffer before
// the attempt ended. It is safe for concurrent use.
//
// By that rule alone, every rejection in a busy partition would be in doubt, because earlier
// batches are stored while a record waits. With idempotence the ledger knows more. Say that batches
// A, B and C are in flight, and the broker stores A and rejects B. franz-go fails the records of B
// and C at once, and ignores the response for C. C is out of sequence, but a broker that has
// expired or evicted the producer accepts any sequence. So the records are undecided until that
// response arrives, and not stored if it is a rejection too.
type ledger struct {
	lastSent   func() uint64 // number of the last record that entered the buffer
	topicNames *sync.Map     // see Producer.topicNames

	batchesStored atomic.Uint64

	mu            sync.Mutex
	changed       sync.Cond // signals an event that may decide an outcome
	missedRequest bool      // see doubtAll
	unwritten     int       // batches that are encoded, but not passed to a connection yet
	ignored       uint64    // lastSent when franz-go may last have dropped a response
	byID          map[partitionID]*attempts
	byName        map[partitionName][]*attempts
	problem       error // the last failure since a batch was stored
}

// attempts summarizes the attempts to store batches in one partition.
type attempts struct {
	inFlight int
	doubtful uint64 // lastSent when an attempt last ended with an unknown outcome
	stored   uint64 // lastSent when a batch was last stored
	problem  error  // the last failure since then
	invalid  error  // the last INVALID_RECORD, which the responses for later batches do not replace
	// next is the first batch that is not acknowledged. franz-go ignores responses for any other.
	next position
	// failed is set from an error until next is stored or a new epoch starts.
	failed bool
}

// position is the place of a batch in the sequence of a producer epoch.
type position struct {
	id       batch.ProducerID
	epoch    batch.Epoch
	sequence batch.Sequence
}

// partitionID names a partition as a request does: by the topic's name or by its ID.
type partitionID struct {
	topic   string
	topicID [16]byte
	index   int32
}

// requestBatches are the batches of one produce request.
type requestBatches map[partitionID]batch.Identity

// partitionName names a partition as a record does. The topic is empty if only its ID is known.
type partitionName struct {
	topic string
	index int32
}

func newLedger(lastSent func() uint64, topicNames *sync.Map) *ledger {
	l := &ledger{
		lastSent: lastSent, topicNames: topicNames,
		byID: make(map[partitionID]*attempts), byName: make(map[partitionName][]*attempts),
	}
	l.changed.L = &l.mu
	return l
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

// outcomeOf returns the outcome of the record with the given number, which franz-go has failed with
// err.
func (l *ledger) outcomeOf(partition partitionName, number uint64, err error) outcome {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.decide(partition, number, err)
}

// awaitOutcome is outcomeOf, but waits while the record is undecided. delivery.timeout.ms ends the
// wait through noteIgnored.
func (l *ledger) awaitOutcome(partition partitionName, number uint64, err error) outcome {
	l.mu.Lock()
	defer l.mu.Unlock()
	for {
		if o := l.decide(partition, number, err); o != undecided {
			return o
		}
		l.changed.Wait()
	}
}

// decide is outcomeOf with l.mu held.
func (l *ledger) decide(partition partitionName, number uint64, err error) outcome {
	if l.missedRequest {
		return inDoubt
	}
	// Every attempt since the record entered the buffer, if there was any, has been rejected.
	allRejected := l.unwritten == 0
	// The record was in the rejected batch or behind it, and no earlier attempt has stored it.
	behindRejection := isOneOf(err, batchErrors) && number > l.ignored
	responsesMissing := false
	for _, a := range l.candidates(partition) {
		if number <= a.doubtful {
			return inDoubt
		}
		allRejected = allRejected && a.inFlight == 0 && number > a.stored
		responsesMissing = responsesMissing || a.failed && a.inFlight+l.unwritten > 0
	}
	switch {
	case allRejected, behindRejection && !responsesMissing:
		return notStored
	case behindRejection:
		return undecided
	}
	return inDoubt
}

// storedIn reports whether a partition has acknowledged a batch since the record with the given
// number entered the buffer.
func (l *ledger) storedIn(partition partitionID, number uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := l.byID[partition]
	return a != nil && a.stored >= number
}

// beginRequest notes that a request is about to be written.
func (l *ledger) beginRequest(batches requestBatches) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changed.Broadcast()
	l.unwritten -= len(batches)
	if l.unwritten < 0 { // a batch was not counted when it was encoded
		l.missedRequest = true
	}
	for id, b := range batches {
		a := l.attemptsOf(id)
		switch sameEpoch := b.ID == a.next.id && b.Epoch == a.next.epoch; {
		case sameEpoch && b.First.Precedes(a.next.sequence): // franz-go has dropped the response
			a.next.sequence, a.doubtful = b.First, max(a.doubtful, a.stored)
		case !sameEpoch && a.inFlight == 0:
			a.next, a.failed = position{b.ID, b.Epoch, 0}, false
		}
		a.inFlight++
	}
}

// endRequest follows the calls of noteResponse for all batches of a request.
func (l *ledger) endRequest(batches requestBatches) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changed.Broadcast()
	for id := range batches {
		l.attemptsOf(id).inFlight--
	}
}

// loseRequest ends a request that gets no response. problem may be nil.
func (l *ledger) loseRequest(batches requestBatches, problem error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changed.Broadcast()
	for id := range batches {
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
	l.changed.Broadcast()
	l.missedRequest = true
}

// noteIgnored notes that franz-go may retry batches without looking at their responses.
func (l *ledger) noteIgnored() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changed.Broadcast()
	l.ignored = l.lastSent()
}

// noteResponse records the broker's response for one batch. err is nil if it was stored.
// reason is the broker's message, or empty.
func (l *ledger) noteResponse(partition partitionID, b batch.Identity, err *kerr.Error, reason string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := l.attemptsOf(partition)
	if err == nil {
		a.stored, a.problem, l.problem = l.lastSent(), nil, nil
		if b.ID >= 0 && a.next == (position{b.ID, b.Epoch, b.First}) {
			a.next.sequence, a.failed = batch.AddSequence(b.Last, 1), false
		} else { // franz-go may fail its records although they are stored
			a.doubtful = a.stored
		}
		l.batchesStored.Add(1)
		return
	}
	problem := withReason(err, reason)
	a.failed, a.problem, l.problem = true, problem, problem
	if err == kerr.InvalidRecord {
		a.invalid = problem
	}
	// After a failover, OnceMQ rejects a sequence gap with NOT_LEADER_OR_FOLLOWER.
	if !slices.Contains(rejections, err) && !strings.HasSuffix(reason, batch.GapAdvice) {
		a.doubtful = l.lastSent()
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
	codec := kgo.CodecNone
	if c.codec != nil {
		src, codec = c.codec.Compress(dst, src, flags...)
	}
	c.ledger.mu.Lock()
	defer c.ledger.mu.Unlock()
	c.ledger.unwritten++ // after the compression, for which undecided records need not wait
	return src, codec
}
