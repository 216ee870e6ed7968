//go:build integration

package nodesim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

// The rules of ordered queues.
const (
	keyOvertaken  rule = "a record was delivered before its key's previous one was accepted or skipped"
	keyReversed   rule = "a record was delivered after its key's next one"
	holdChanged   rule = "a held key was replayed although it was copied, or kept although it was not"
	resolvedTwice rule = "a held key was retried or skipped twice by the same request"
)

// What these rules could verify, as keys of checkResult.counts.
const (
	ordersVerified = "ordered queues: deliveries found after their predecessor"
	skipsVerified  = "ordered queues: records found skipped"
)

// checkOrder checks the deliveries of the records in a read against those of their keys' previous ones.
func (q queueHistory) checkOrder(read *op) {
	newest := map[string]sighting{}
	for _, seen := range read.sightings() {
		key := q.sends[seen.value][0].key
		previous, follows := newest[key]
		newest[key] = seen
		if !follows {
			continue
		}

		for _, got := range q.deliveriesOf(seen) {
			if got.end <= read.start {
				q.checkSuccessor(previous, got)
			}
		}
	}
}

func (q queueHistory) deliveriesOf(seen sighting) []*op {
	return filter(q.byOffset[seen.offset], func(o *op) bool { return o.kind == shareDelivery && o.value == seen.value })
}

// checkSuccessor checks a delivery of the record that follows another of its key.
func (q queueHistory) checkSuccessor(previous sighting, got *op) {
	// A record that has returned, for example after a restore, must be finished again.
	var since time.Duration
	for _, o := range q.deliveriesOf(previous) {
		switch {
		case q.startsAnew(o, got), q.startsAnew(got, o):
		case o.start >= got.end:
			q.report(keyReversed, got, o)
		case o.end <= got.start:
			since = max(since, o.start)
		}
	}

	passed := slices.ContainsFunc(q.resets, func(reset *op) bool { return previous.offset < reset.offset && reset.start <= got.end })
	switch {
	case q.mayBeAccepted(previous, since, got.end), q.mayBeAcceptedLate(previous, since, got.end),
		q.mayBeResolved(shareSkip, previous.offset, since, got.end):
		q.counts[ordersVerified]++
	case !passed && !q.mayBeSkipped(previous):
		q.report(keyOvertaken, append(slices.Clone(q.byOffset[previous.offset]), got)...)
	}
}

// mayBeAcceptedLate reports whether an earlier accept without a response may have arrived in a period. It
// succeeds if its member has the record again, in a new session that has reached the same epoch.
func (q queueHistory) mayBeAcceptedLate(seen sighting, from, until time.Duration) bool {
	return slices.ContainsFunc(q.byOffset[seen.offset], func(ack *op) bool {
		isArrival := func(o *op) bool {
			return o.kind == delayed && o.topic == ack.topic && strings.Contains(o.detail, " Share") && max(from, ack.start) <= o.end && o.start <= until
		}
		return ack.ack == share.Accept && ack.value == seen.value && ack.code == noResponse && slices.ContainsFunc(q.history.ops, isArrival)
	})
}

// mayBeResolved reports whether an operator may have retried or skipped an offset in a period.
func (q queueHistory) mayBeResolved(how kind, offset int64, from, until time.Duration) bool {
	return slices.ContainsFunc(q.resolutions, func(o *op) bool {
		return o.kind == how && o.offset == offset && o.start <= until && (from <= o.end || !o.ok())
	})
}

func TestCheckerOrderedQueues(t *testing.T) {
	got := func(second int, offset int64, count int) *op {
		return at(second, op{kind: shareDelivery, offset: offset, value: 100 + offset, count: count})
	}
	acked := func(second int, offset int64, as share.AckType) *op {
		return at(second, op{kind: shareAck, offset: offset, value: 100 + offset, ack: as})
	}
	resolved := func(second int, how kind) *op { return at(second, op{kind: how}) }

	policies := map[string]queuePolicy{"orders": {ordered: true}}
	calm, restored := history{policies: policies}, history{policies: policies, rewinds: []time.Duration{planTime}}
	overtaken := []rule{keyOvertaken}

	// The second record is delivered in second 12.
	const key = customerPrefix + "1"
	checkPlantedDrills(t, "plain", []*op{
		produced(2, 100, 0).withKey(key), produced(2, 101, 1).withKey(key), got(3, 0, 1), got(12, 1, 1), acked(14, 1, share.Accept),
		at(20, op{kind: shareDrained, values: []int64{100, 101}, highWatermark: 2, letters: []deadLetter{{value: 100}}}),
	}, []plantedDrill{
		{"in order", nil, calm, []*op{acked(4, 0, share.Accept)}},
		{"accepted too late", overtaken, calm, []*op{acked(14, 0, share.Accept)}},
		{"accepted without the lock", overtaken, calm, []*op{acked(4, 0, share.Accept).fails(kerr.InvalidRecordState.Code), acked(14, 0, share.Accept)}},
		{"the accept is lost", overtaken, calm, []*op{acked(4, 0, share.Accept).fails(noResponse), got(6, 0, 2)}},
		{"the accept arrives late", nil, calm, []*op{
			acked(4, 0, share.Accept).fails(noResponse), got(6, 0, 2), at(8, op{kind: delayed, detail: "worker ShareFetch"}),
		}},

		{"skipped", nil, calm, []*op{acked(4, 0, share.Reject), resolved(6, shareSkip)}},
		{"only has a dead letter", []rule{recordSkipped, keyOvertaken}, calm, []*op{acked(4, 0, share.Reject)}},
		{"retried", nil, calm, []*op{acked(4, 0, share.Reject), resolved(6, shareRetry), got(8, 0, 1), acked(10, 0, share.Accept)}},

		{"replayed", nil, restored, []*op{acked(4, 0, share.Accept), got(8, 0, 1), acked(10, 0, share.Accept)}},
		{"overtaken in a replay", overtaken, restored, []*op{acked(4, 0, share.Accept), got(8, 0, 1)}},
		{"replayed too late", []rule{keyReversed}, restored, []*op{acked(4, 0, share.Accept), got(16, 0, 1)}},
	})
}
