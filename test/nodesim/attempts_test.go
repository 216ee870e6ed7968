//go:build integration

package nodesim

import (
	"cmp"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

// The rules of a record's attempts. The first two hold in all drills, and the others for slow workers.
const (
	retriedEarly      rule = "a record returned before its backoff had passed"
	givenUpEarly      rule = "a record was given up before its last attempt"
	givenUpLate       rule = "a record got more attempts than the limit"
	givenUpUnfailed   rule = "a record that no worker failed was given up"
	lastAttemptShared rule = "a last attempt was not its member's only lock"
	ackRejected       rule = "an acknowledgment that was made in time failed"
	queueStalled      rule = "a record waited too long for a worker"
)

// What these rules could verify, as keys of checkResult.counts.
const (
	backoffsVerified     = "share groups: deliveries found after their backoff"
	failuresVerified     = "share groups: dead letters found with a failed last attempt"
	lastAttemptsAccepted = "share groups: last attempts accepted"
	lostWithConnections  = "share groups: dead letters that a broken connection explains"
	crowdedOutByFaults   = "share groups: dead letters that records without locks explain"
)

// queuePolicy is the configs of a share group that its rules depend on.
type queuePolicy struct {
	attempts     int
	lockDuration time.Duration
	// The first delay is backoff, and each further one is twice as long up to backoffMax.
	backoff, backoffMax time.Duration
	// slowWorkers means that the group has no others. They see all deliveries and say what they tried.
	slowWorkers bool
	ordered     bool // share.order=key
}

func (p queuePolicy) delayAfter(attempts int) time.Duration {
	return min(p.backoff<<min(attempts-1, 20), p.backoffMax)
}

// disturbance is a period in which slow workers may lose locks, or nodes may not reach each other.
type disturbance struct {
	from, until time.Duration // until is never while it lasts
	// member, if set, has lost its connections. Otherwise a node has failed, or a leader has changed.
	member string
}

func (h *history) disturbed(from, until time.Duration, matches func(disturbance) bool) bool {
	return slices.ContainsFunc(h.disturbances, func(d disturbance) bool { return d.from <= until && from <= d.until && matches(d) })
}

// affects returns a function that selects the disturbances of the nodes and of one member.
func affects(member string) func(disturbance) bool {
	return func(d disturbance) bool { return d.member == "" || d.member == member }
}

func (m *member) disturbedSince(from time.Duration) (disturbed bool) {
	m.record(func(h *history) { disturbed = h.disturbed(from, never, affects(m.id)) })
	return disturbed
}

// checkBackoff checks a delivery against the record's earlier attempts. A delay begins no earlier
// than an attempt's fetch, nor than its release. A new leader may only lengthen it.
func (q queueHistory) checkBackoff(o *op) {
	for _, earlier := range q.byOffset[o.offset] {
		returns := earlier.kind == shareDelivery || earlier.ack == share.Release
		if q.policy.backoff == 0 || !returns || !earlier.ok() || earlier.count >= o.count || earlier.start >= o.end {
			continue
		}
		if q.startsAnew(earlier, o) || q.retried(earlier, o) {
			continue
		}

		if o.end < earlier.start+q.policy.delayAfter(earlier.count) {
			q.report(retriedEarly, earlier, o)
		}
		q.counts[backoffsVerified]++
	}
}

// checkLetter checks why a record was given up.
func (q queueHistory) checkLetter(letter deadLetter, read *op) {
	ops := q.byOffset[letter.offset]
	evidence := slices.Concat(ops, []*op{read})
	last := slices.MaxFunc(append(ofKind(ops, shareDelivery), &op{}), func(a, b *op) int { return cmp.Compare(a.count, b.count) })

	// A last attempt that expires in a client's buffer is repeated.
	buffered := slices.ContainsFunc(ops, func(o *op) bool { return o.late && o.count >= q.policy.attempts })

	switch {
	case slices.ContainsFunc(ops, func(o *op) bool { return o.ack == share.Reject }):
	case letter.count < q.policy.attempts:
		q.report(givenUpEarly, evidence...)
	case !q.policy.slowWorkers:
	case letter.count > q.policy.attempts && !buffered && !q.disturbed(0, read.end, affects("")):
		q.report(givenUpLate, evidence...)
	case slices.ContainsFunc(ops, func(o *op) bool { return o.ack == share.Release && o.tried && o.count >= q.policy.attempts }):
		q.counts[failuresVerified]++
	case q.lostWithConnection(letter, last):
		q.counts[lostWithConnections]++
	case q.crowdedOut(letter, last):
		q.counts[crowdedOutByFaults]++
	default:
		q.report(givenUpUnfailed, evidence...)
	}
}

// lostWithConnection reports whether a member has lost its connection during a record's last attempt.
// It then looks like one that has crashed, so the attempt counts even if its response never arrives.
// last is the last delivery that a member has seen.
func (q queueHistory) lostWithConnection(letter deadLetter, last *op) bool {
	if last.count < letter.count {
		return q.disturbed(last.start, never, func(d disturbance) bool { return d.member != "" })
	}
	return q.disturbed(last.end, last.end+q.policy.lockDuration, func(d disturbance) bool { return d.member == last.member })
}

// crowdedOut reports whether a fault may have kept a member from trying a last attempt in time. The
// failure of a node counts no attempt, but the member may then be busy with records that no node knows
// of. That does not explain the loss of a record that the member has accepted in time.
func (q queueHistory) crowdedOut(letter deadLetter, last *op) bool {
	accepted := slices.ContainsFunc(q.byOffset[last.offset], func(o *op) bool { return o.ack == share.Accept && o.count == last.count && !o.late })
	lock := q.policy.lockDuration
	return last.count == letter.count && !accepted && q.disturbed(last.end-lock, last.end+lock, affects(last.member))
}
