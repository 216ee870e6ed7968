//go:build integration

package nodesim

import (
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

// The rules of share groups. Records may return after a reset, a restore or an accepted loss, but
// only a reset may skip one.
const (
	recordSkipped        rule = "a share group has skipped a record"
	finishedDelivered    rule = "a finished record was delivered again"
	confirmedTwice       rule = "a record was accepted or rejected twice"
	countRepeated        rule = "a delivery count did not rise"
	resetIgnored         rule = "a record below a reset offset was delivered"
	letterDuplicated     rule = "a dead letter is stored twice"
	shareErrorUnexpected rule = "a worker got an error that clients do not expect"
)

// What these rules could verify, as keys of checkResult.counts.
const (
	acceptsVerified = "share groups: records found accepted"
	lettersVerified = "share groups: records found with a dead letter"
)

// deadLetter is a record of the dead-letter topic.
type deadLetter struct {
	id     string
	offset int64
	value  int64 // noRecord if it has no copy
	count  int   // of its record's deliveries
}

// queueHistory is the requests for one partition that has a share group, in the order of their end.
type queueHistory struct {
	*checker
	policy              queuePolicy
	resets, resolutions []*op
	byOffset            map[int64][]*op // deliveries and acknowledgments
	// sends has the produce requests by value, and byKey by record key.
	sends map[int64][]*op
	byKey map[string][]*op
}

func ofKind(ops []*op, kinds ...kind) []*op {
	return filter(ops, func(o *op) bool { return slices.Contains(kinds, o.kind) })
}

func (c *checker) newQueueHistory(ops []*op) queueHistory {
	sends := ofKind(ops, produce)
	return queueHistory{
		checker:     c,
		policy:      c.policies[ops[0].topic],
		resets:      ofKind(ops, shareReset),
		resolutions: ofKind(ops, shareRetry, shareSkip),
		byOffset:    groupBy(ofKind(ops, shareDelivery, shareAck), func(o *op) int64 { return o.offset }),
		sends:       groupBy(sends, func(o *op) int64 { return o.value }),
		byKey:       groupBy(sends, func(o *op) string { return o.key }),
	}
}

// checkQueue checks the share group of one partition.
func (c *checker) checkQueue(ops []*op) {
	q := c.newQueueHistory(ops)

	for _, o := range filter(ofKind(ops, shareDelivery, shareAck), (*op).ok) {
		for _, earlier := range q.byOffset[o.offset] {
			if earlier == o {
				break
			}
			q.checkPair(earlier, o)
		}
		if o.kind == shareDelivery {
			q.checkDelivery(o)
			q.checkBackoff(o)
		}
		if o.ack == share.Accept && o.count >= q.policy.attempts {
			q.counts[lastAttemptsAccepted]++
		}
	}
	for _, read := range ofKind(ops, shareDrained) {
		q.checkDrained(read)
		if q.policy.ordered {
			q.checkOrder(read)
		}
	}
}

// rewound reports whether a command in a period may have lost delivery state or a reset.
func (h *history) rewound(from, until time.Duration) bool {
	return slices.ContainsFunc(h.rewinds, func(at time.Duration) bool { return from <= at && at <= until })
}

// startsAnew reports whether a command may have changed the delivery state between two requests.
func (q queueHistory) startsAnew(a, b *op) bool {
	from := min(a.start, b.start)
	wasReset := slices.ContainsFunc(q.resets, func(reset *op) bool { return from <= reset.end && reset.start <= b.end })
	return wasReset || q.rewound(from, b.end)
}

// retried reports whether an operator may have given a record new attempts between two of its requests.
func (q queueHistory) retried(a, b *op) bool {
	return a.ack != share.Accept && q.mayBeResolved(shareRetry, a.offset, min(a.start, b.start), b.end)
}

// checkPair checks two requests for one offset. b has succeeded, and a has not ended after it.
func (q queueHistory) checkPair(a, b *op) {
	if !a.ok() || q.startsAnew(a, b) || q.retried(a, b) {
		return
	}

	finishes := func(o *op) bool { return o.ack == share.Accept || o.ack == share.Reject }
	switch inOrder := a.end <= b.start; {
	case finishes(a) && finishes(b):
		q.report(confirmedTwice, a, b)
	case finishes(a) && b.kind == shareDelivery && inOrder:
		q.report(finishedDelivered, a, b)
	case a.kind == shareDelivery && b.kind == shareDelivery && (a.count == b.count || a.count > b.count && inOrder):
		q.report(countRepeated, a, b)
	}
}

// resetInForce returns the last reset before a request, unless that may be lost. It may return nil.
func (q queueHistory) resetInForce(o *op) *op {
	earlier := filter(q.resets, func(reset *op) bool { return reset.start <= o.end })
	if n := len(earlier); n > 0 && earlier[n-1].end <= o.start && !q.rewound(earlier[n-1].start, o.end) {
		return earlier[n-1]
	}
	return nil
}

func (q queueHistory) checkDelivery(o *op) {
	if reset := q.resetInForce(o); reset != nil && o.offset < reset.offset {
		q.report(resetIgnored, reset, o)
	}
	if sent := q.sends[o.value]; len(sent) > 0 && sent[0].transaction != nil && sent[0].transaction.outcome == neverCommitted {
		q.report(abortedRead, sent[0], o)
	}
}

// checkDrained checks that each record that the group has finished was accepted or has a dead letter.
// In an ordered queue, an operator must then also have skipped it.
func (q queueHistory) checkDrained(read *op) {
	lettersOf := groupBy(read.letters, func(l deadLetter) int64 { return l.offset })
	for _, copies := range groupBy(read.letters, func(l deadLetter) string { return l.id }) {
		if len(copies) > 1 && !q.rewound(0, read.end) {
			q.report(letterDuplicated, read)
		}
	}

	for _, letter := range read.letters {
		q.checkLetter(letter, read)
	}

	// After a reset the records must be accepted again.
	since := time.Duration(0)
	if reset := q.resetInForce(read); reset != nil {
		since = reset.end
	}

	for _, seen := range filter(read.sightings(), func(s sighting) bool { return s.offset < read.highWatermark }) {
		hasDeadLetter := slices.ContainsFunc(lettersOf[seen.offset], func(l deadLetter) bool { return l.value == seen.value || l.value == noRecord })

		switch {
		case q.mayBeAccepted(seen, since, read.end):
			q.counts[acceptsVerified]++
		case hasDeadLetter && !q.policy.ordered:
			q.counts[lettersVerified]++
		case hasDeadLetter && q.mayBeResolved(shareSkip, seen.offset, since, read.end):
			q.counts[skipsVerified]++
		case !q.mayBeSkipped(seen):
			q.report(recordSkipped, slices.Concat(q.sends[seen.value], q.byOffset[seen.offset], []*op{read})...)
		}
	}
}

// mayBeAccepted reports whether an accept of a record that may have succeeded began in a period.
func (q queueHistory) mayBeAccepted(seen sighting, from, until time.Duration) bool {
	return slices.ContainsFunc(q.byOffset[seen.offset], func(o *op) bool {
		return o.ack == share.Accept && o.value == seen.value && o.code != kerr.InvalidRecordState.Code && from <= o.start && o.start <= until
	})
}

// mayBeSkipped reports whether a record needs neither an accept nor a dead letter.
func (q queueHistory) mayBeSkipped(seen sighting) bool {
	sent, read := q.sends[seen.value][0], seen.witness

	resets := q.resets
	if reset := q.resetInForce(read); reset != nil {
		resets = []*op{reset}
	}
	passed := slices.ContainsFunc(resets, func(reset *op) bool {
		return seen.offset < reset.offset && sent.start <= reset.end && reset.start <= read.end
	})

	// Another replica may have compacted it.
	replaced := sent.tombstone || slices.ContainsFunc(q.byKey[sent.key], func(o *op) bool { return o.value != seen.value || o.ok() && o.offset > seen.offset })
	replaced = replaced && !strings.HasPrefix(sent.key, customerPrefix)

	// A backup brings back records that the operator had given up, and a plan may give up dead letters.
	// Any earlier record may have had one, because delayed fetches use up attempts unseen.
	givenUp := slices.ContainsFunc(q.givenUp, func(l loss) bool {
		own := l.topic == read.topic && l.partition == read.partition && l.first <= seen.offset && seen.offset < l.next
		return sent.start < l.at && l.at <= read.end && (own && q.restored(l.at, read.end) || l.topic == q.deadLetterTopic)
	})
	return passed || replaced || givenUp
}

// restored reports whether a backup was restored in a period.
func (h *history) restored(from, until time.Duration) bool {
	return slices.ContainsFunc(h.losses, func(l loss) bool { return l.since > 0 && from <= l.at && l.at <= until })
}
