package producer

import (
	"context"
	"errors"
	"fmt"
	"math"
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
	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// batchErrors reject a batch for its content. franz-go gets them only from the response for the
// first batch of a partition, and fails the batches behind it with the same error.
var batchErrors = []*kerr.Error{
	kerr.CorruptMessage, kerr.InvalidRecord, kerr.InvalidRequiredAcks, kerr.InvalidTimestamp, kerr.MessageTooLarge,
	kerr.PolicyViolation, kerr.RecordListTooLarge, kerr.UnsupportedCompressionType, kerr.UnsupportedForMessageFormat,
}

// vagueErrors are the batchErrors that have many causes, so that only the broker's reason helps.
var vagueErrors = []*kerr.Error{kerr.InvalidRecord, kerr.PolicyViolation}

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
// The ledger sees every batch when it is encoded, when it is written and when its response arrives.
// franz-go does not say which batch held a record, but it fails the records of a batch together and
// in order. So a failed record that has the batchKey of a batch of n records shares that batch's
// outcome with the next n-1 failed records of its partition. Any other record was never written.
//
// Say that batches A and B are in flight, C is buffered, and the broker rejects A. franz-go fails
// all three at once, and ignores the response for B. A and C are not stored. B is out of sequence,
// but a broker that has expired or evicted the producer accepts any sequence. So B is undecided
// until its response arrives.
//
// A batch can hold only records that have entered the buffer before it was written, so the ledger
// keeps times as record numbers. It is safe for concurrent use.
type ledger struct {
	lastSent   func() uint64 // number of the last record that entered the buffer
	topicNames *sync.Map     // see Producer.topicNames

	batchesStored atomic.Uint64
	outcomes      outcomeTable // of the acknowledged records

	mu        sync.Mutex
	changed   sync.Cond // signals an event that may decide an outcome
	missed    uint64    // records up to this number may be in a batch that the ledger has missed
	impatient uint64    // records up to this number wait for no response
	// encoded has the batches that are not passed to a connection yet, by their payload's checksum.
	encoded map[uint32]encodedBatch
	byID    map[partitionID]*attempts
	byName  map[partitionName][]*attempts
	doubts  map[partitionName]doubt
	// batches counts the entries of all attempts.batches, and swept is that count after a sweep.
	batches, swept int
	problem        error // the last failure since a batch was stored
}

// encodedBatch stands for the encoded batches that have one payload.
type encodedBatch struct {
	batchContent
	copies int
	last   uint64 // lastSent at the latest encoding
}

// attempts summarizes the attempts to store batches in one partition.
type attempts struct {
	batches   map[batchKey]*writtenBatch
	inFlight  int
	completed uint64            // number of a recent record that has its result
	forgotten uint64            // the highest writtenBatch.doubtful that sweep has removed
	stored    uint64            // lastSent when a batch was last stored
	problem   error             // the last failure since then
	vague     error             // the last of vagueErrors, which the responses for later batches do not replace
	conflict  *rejectedConflict // until its record has failed
}

// writtenBatch summarizes the attempts to store one batch.
type writtenBatch struct {
	records  int
	inFlight int
	last     uint64 // lastSent at the latest write
	// doubtful is last as of the latest attempt that was not rejected. A success counts too, because
	// franz-go may drop or ignore its response and fail the records.
	doubtful uint64
	// conflicts has the outcomes with which the batch was last rejected for its conflicts, and
	// rejectedAs its identity then. A later batch can have the same batchKey, but not that identity.
	conflicts  wire.Outcomes
	rejectedAs batch.Identity
}

// doubt covers the next failed records of a partition, which are the rest of a batch in doubt.
type doubt struct {
	records int
	last    uint64 // no record with a higher number is in that batch
}

// partitionID names a partition as a request does: by the topic's name or by its ID.
type partitionID struct {
	topic   string
	topicID [16]byte
	index   int32
}

// requestBatches are the batches of one produce request.
type requestBatches map[partitionID]*requestBatch

// requestBatch is one attempt to store a batch.
type requestBatch struct {
	timestamp int64  // of the first record
	payload   uint32 // checksum of what follows the header
	records   int32
	identity  batch.Identity
	position  int // among the batches of its request
	// These are set by beginRequest.
	key       batchKey
	written   *writtenBatch
	conflicts wire.Outcomes // written.conflicts at that time
}

// partitionName names a partition as a record does. The topic is empty if only its ID is known.
type partitionName struct {
	topic string
	index int32
}

func newLedger(lastSent func() uint64, topicNames *sync.Map) *ledger {
	l := &ledger{
		lastSent: lastSent, topicNames: topicNames,
		byID: make(map[partitionID]*attempts), byName: make(map[partitionName][]*attempts),
		encoded: make(map[uint32]encodedBatch), doubts: make(map[partitionName]doubt),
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
		a = &attempts{batches: make(map[batchKey]*writtenBatch)}
		l.byID[id], l.byName[name] = a, append(l.byName[name], a)
	}
	return a
}

// candidates returns the entries that may belong to a record's partition. l.mu must be held.
func (l *ledger) candidates(name partitionName) []*attempts {
	return slices.Concat(l.byName[name], l.byName[partitionName{"", name.index}])
}

// outcomeOf returns the outcome of a record that franz-go has failed. Each failed record must get
// one decided outcome, in the order of its partition.
func (l *ledger) outcomeOf(s *send) outcome {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.decide(s)
}

// awaitOutcome is outcomeOf, but waits while the record is undecided, at most until stopWaiting.
func (l *ledger) awaitOutcome(s *send) outcome {
	l.mu.Lock()
	defer l.mu.Unlock()
	for {
		if o := l.decide(s); o != undecided {
			return o
		}
		l.changed.Wait()
	}
}

// decide is outcomeOf with l.mu held.
func (l *ledger) decide(s *send) outcome {
	if s.record.Partition == unknown { // franz-go sets it before it adds the record to a batch
		return notStored
	}
	name := s.partitionName()
	d, untracked, open := l.doubts[name], s.number <= l.missed, false
	for _, b := range l.encoded {
		if b.first == s.key.content && s.number <= b.last {
			d, open = doubt{max(d.records, b.records), max(d.last, b.last)}, true
		}
	}
	for _, a := range l.candidates(name) {
		untracked = untracked || s.number <= a.forgotten
		if b := a.batches[s.key]; b != nil && (s.number <= b.doubtful || s.number <= b.last && b.inFlight > 0) {
			d, open = doubt{max(d.records, b.records), max(d.last, b.last)}, open || s.number > b.doubtful
		}
	}
	// Only a broker that has just rejected a batch can be expected to respond soon.
	if open && !untracked && s.number > l.impatient && isOneOf(s.failure, rejections) {
		return undecided
	}
	if d.records > 1 {
		l.doubts[name] = doubt{d.records - 1, d.last}
	} else {
		delete(l.doubts, name)
	}
	if untracked || s.number <= d.last {
		return inDoubt
	}
	return notStored
}

// noteCompleted notes that a record has its result, as have those before it in its partition.
func (l *ledger) noteCompleted(partition partitionName, number uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, a := range l.candidates(partition) {
		a.completed = number
	}
}

const (
	// sweepBatchesMin is how many batches the ledger gains at least between two sweeps.
	sweepBatchesMin = 1024
	// keptBatchesMax limits the batches of idle partitions, which no later result clears.
	keptBatchesMax = 2 * bufferedRecordsMax
)

// sweep removes the batches whose records have their results, and above keptBatchesMax all that are
// not in flight. Removing a batch too early can only add doubt. l.mu must be held.
func (l *ledger) sweep() {
	all := l.swept > keptBatchesMax
	l.batches = 0
	for _, a := range l.byID {
		kept := make(map[batchKey]*writtenBatch) // a map does not shrink
		for key, b := range a.batches {
			awaited := b.doubtful > a.completed || b.conflicts != nil && b.last > a.completed
			if b.inFlight > 0 || awaited && !all {
				kept[key] = b
			} else {
				a.forgotten = max(a.forgotten, b.doubtful)
			}
		}
		a.batches = kept
		l.batches += len(kept)
	}
	l.swept = l.batches
}

// storedIn reports whether a partition has acknowledged a batch since the record with the given
// number entered the buffer.
func (l *ledger) storedIn(partition partitionID, number uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	a := l.byID[partition]
	return a != nil && a.stored >= number
}

// noteEncoded notes that a batch is encoded, and that its payload has the given checksum.
func (l *ledger) noteEncoded(payload uint32, content batchContent) {
	l.mu.Lock()
	defer l.mu.Unlock()
	other := l.encoded[payload]
	if other.copies > 0 && other.batchContent != content { // the checksums collide
		l.missed = max(l.missed, l.lastSent())
	}
	l.encoded[payload] = encodedBatch{content, other.copies + 1, l.lastSent()}
}

// beginRequest notes that a request is about to be written. Each of its batches must then be passed
// to noteResponse or endRequest.
func (l *ledger) beginRequest(batches requestBatches) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changed.Broadcast()
	for id, b := range batches {
		encoded := l.encoded[b.payload]
		encoded.copies--
		switch encoded.copies {
		case -1: // the compressor has not seen the batch
			l.missed = math.MaxUint64
		case 0:
			delete(l.encoded, b.payload)
		default:
			l.encoded[b.payload] = encoded
		}
		a, key := l.attemptsOf(id), batchKey{b.timestamp, encoded.first}
		b.key = key
		b.written = a.batches[key]
		if b.written == nil {
			b.written = new(writtenBatch)
			a.batches[key] = b.written
			l.batches++
		}
		b.written.records, b.written.last = max(b.written.records, encoded.records), l.lastSent()
		if b.written.rejectedAs == b.identity {
			b.conflicts = b.written.conflicts
		}
		b.written.inFlight++
		a.inFlight++
	}
	if l.batches > l.swept+max(l.swept/2, sweepBatchesMin) {
		l.sweep()
	}
}

// endAttempt gives an attempt its outcome, and returns its partition's entry. l.mu must be held.
func (l *ledger) endAttempt(partition partitionID, b *requestBatch, o outcome) *attempts {
	l.changed.Broadcast()
	a := l.attemptsOf(partition)
	a.inFlight--
	b.written.inFlight--
	if o == inDoubt {
		b.written.doubtful = b.written.last
	}
	return a
}

// endRequest gives an outcome to the attempts that get no response. problem may be nil.
func (l *ledger) endRequest(batches requestBatches, o outcome, problem error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, b := range batches {
		if a := l.endAttempt(id, b, o); problem != nil {
			a.problem, l.problem = problem, problem
		}
	}
}

// doubtAll puts every record that fails from now on in doubt, after a request was missed.
func (l *ledger) doubtAll() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changed.Broadcast()
	l.missed = math.MaxUint64
}

// stopWaiting puts the records so far in doubt where they would be undecided.
func (l *ledger) stopWaiting() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.changed.Broadcast()
	l.impatient = l.lastSent()
}

// noteResponse records the broker's response for one batch. err is nil if it was stored.
// reason is the broker's message, or empty.
func (l *ledger) noteResponse(partition partitionID, b *requestBatch, err *kerr.Error, reason string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	o := inDoubt
	// After a failover, OnceMQ rejects a sequence gap with NOT_LEADER_OR_FOLLOWER.
	if err != nil && (slices.Contains(rejections, err) || strings.HasSuffix(reason, batch.GapAdvice)) {
		o = notStored
	}
	a := l.endAttempt(partition, b, o)
	if err == nil {
		a.stored, a.problem, l.problem = l.lastSent(), nil, nil
		l.batchesStored.Add(1)
		return
	}
	problem := withReason(err, reason)
	a.problem, l.problem = problem, problem
	if slices.Contains(vagueErrors, err) {
		a.vague = problem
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

// withLastReason returns err, which is one of vagueErrors, with the broker's last reason for it.
func (l *ledger) withLastReason(partition partitionName, err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	// A topic that was created again has a later entry.
	for _, a := range slices.Backward(l.candidates(partition)) {
		if code, ok := errors.AsType[*kerr.Error](a.vague); ok && errors.Is(err, code) {
			return a.vague
		}
	}
	return err
}
