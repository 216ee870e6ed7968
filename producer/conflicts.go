package producer

import (
	"cmp"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// This file makes a conflict fail without the other records of its batch, or those behind it.
//
// franz-go fails all records of a partition after INVALID_RECORD, and records that were then passed
// to it again could be overtaken by new ones. So franz-go never sees that error. Suppose that the
// second record of the batch A, B, C is a conflict:
//
//  1. The broker rejects the batch, and names B. conn turns the error into a retriable one.
//  2. franz-go sends the same batch again, before all later ones. conn adds that B is known.
//  3. The broker stores A and C. franz-go reports a success for all three, and settle fails B.
//
// Without idempotence, the broker goes to the third step at once. If the user may learn of no more
// conflicts, the first step names every record with a known key, and all of those fail.
// wire.KeySource.Isolates is the broker's side of this.

// resendCode makes franz-go send a batch again. It does not reach a caller, because franz-go fails a
// batch with this error only for its timeout or its number of retries, and then names those.
var resendCode = kerr.ConcurrentTransactions.Code

// noteOutcomes records what a response says about the records of a batch. It adapts the response for
// franz-go, and reports whether that has changed it.
func (l *ledger) noteOutcomes(id partitionID, b *requestBatch, response *kmsg.ProduceResponseTopicPartition) (changed bool) {
	outcomes := wire.OutcomesOf(response)
	rejects := wire.RejectsConflicts(response)

	// A retry that is too old for the broker to know its offset has no outcomes either.
	if response.ErrorCode == kerr.DuplicateSequenceNumber.Code && b.conflicts != nil {
		response.ErrorCode = 0
		response.BaseOffset = unknown
	}
	if outcomes == nil && b.conflicts != nil {
		outcomes = wire.UnknownOutcomes()
	}

	if response.ErrorCode == 0 && outcomes != nil {
		response.BaseOffset = l.outcomes.add(describedBatch{
			partition: id, records: int64(b.records), base: response.BaseOffset,
			hasNew: !wire.IsDuplicate(response), outcomes: outcomes, rejects: rejects, known: b.conflicts,
		})
		return true
	}

	index, found := wire.RejectedConflict(response)
	if !found && !rejects {
		return false
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if !rejects {
		l.attemptsOf(id).conflict = &rejectedConflict{batch: b.key, index: index}
		return false
	}
	b.written.conflicts = outcomes
	b.written.rejectedAs = b.identity
	response.ErrorCode = resendCode
	return true
}

// knownConflicts returns the conflicts for which batches of a request were rejected before.
func (batches requestBatches) knownConflicts() (known wire.KnownConflicts) {
	var rejected []*requestBatch
	for _, b := range batches {
		if b.conflicts != nil {
			rejected = append(rejected, b)
		}
	}

	slices.SortFunc(rejected, func(a, b *requestBatch) int { return cmp.Compare(a.position, b.position) })
	for _, b := range rejected {
		known = known.Append(b.position, b.conflicts)
	}
	return known
}

// errUncompared is the cause for a record that may be a rejected conflict.
var errUncompared = errors.New("the topic has this idempotency key, but does not say whether with the same record key " +
	"and value: this user has sent too many conflicts without READ on the topic")

// reject fails a record whose batch is acknowledged.
func (s *send) reject(r recordOutcome) {
	s.rejected = true
	if r.outcome == wire.OutcomeConflict {
		s.failure = newSendError(s.record.Topic, r.retried, conflictError{withReason(kerr.InvalidRecord, wire.MsgKeyConflict)})
	} else {
		s.failure = newSendError(s.record.Topic, true, errUncompared)
	}
}

// conflictError makes the broker's error match ErrConflict too.
type conflictError struct{ error }

func (e conflictError) Unwrap() []error { return []error{ErrConflict, e.error} }

// rejectedConflict is the record for which a broker has rejected a whole batch, because it cannot
// accept the other records without it; see wire.RejectsConflicts.
type rejectedConflict struct {
	batch batchKey
	index int // in the batch
	// failed counts the records of the batch that have failed so far.
	failed int
}

// isRejectedConflict reports whether a record is a rejectedConflict. It must be called for each
// record that fails with INVALID_RECORD, in the order of its partition.
func (l *ledger) isRejectedConflict(s *send) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, a := range l.candidates(s.partitionName()) {
		c := a.conflict
		if c == nil || c.failed == 0 && c.batch != s.key {
			continue
		}

		c.failed++
		if c.failed > c.index {
			a.conflict = nil
			return true
		}
	}
	return false
}
