//go:build integration

package nodesim

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// The planted histories of this file test the rules of the features. Records are written in seconds
// 2 to 4, a plan is confirmed in second 5, and the topic is read afterward.
const planTime = 5 * time.Second

func (o *op) in(partition int32) *op    { o.partition = partition; return o }
func (o *op) withKey(key string) *op    { o.key = key; return o }
func (o *op) deletes(key string) *op    { o.key, o.tombstone = key, true; return o }
func (o *op) partOf(t *transaction) *op { o.transaction = t; return o }

func readBack(partition int32, values ...int64) *op {
	return fetched(8+int(partition), idA, 0, values...).in(partition).afterHealing()
}

func listedRange(partition int32, first, next int64) []loss {
	return []loss{{at: planTime, topic: "orders", partition: partition, first: first, next: next}}
}

// plantedDrill is a history with the rules that it breaks, and what a plan has listed in it.
type plantedDrill struct {
	name string
	want []rule
	plan history
	ops  []*op
}

func checkPlantedDrills(t *testing.T, featureName string, before []*op, cases []plantedDrill) {
	t.Helper()
	f := features[slices.IndexFunc(features, func(f *feature) bool { return f.name == featureName })]

	for _, tc := range cases {
		h := tc.plan
		h.features = map[string]*feature{"orders": f}
		h.ops = slices.Concat([]*op{created(1, idA, forever).byID(idA)}, before, tc.ops)

		var got []rule
		for _, v := range check(&h).violations {
			got = append(got, v.rule)
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: violations = %q, want %q", tc.name, got, tc.want)
		}
	}
}

func TestCheckerCompactedTopics(t *testing.T) {
	value := produced(2, 100, 0).withKey("a")
	update := produced(3, 101, 1).withKey("a")
	tombstone := produced(3, 101, 1).deletes("a")
	unansweredTombstone := produced(3, 101, 0).deletes("a").timesOut()

	secondLost := history{losses: listedRange(0, 1, 2)}
	secondUndone := history{losses: listedRange(0, 1, 2), undone: listedRange(0, 1, 2)}

	checkPlantedDrills(t, "compacted", []*op{value}, []plantedDrill{
		{"not compacted yet", nil, history{}, []*op{update, readBack(0, 100, 101)}},
		{"compacted", nil, history{}, []*op{update, readBack(0, noRecord, 101)}},
		{"only value missing", []rule{recordLost}, history{}, []*op{readBack(0, noRecord)}},
		{"both values missing", []rule{recordLost}, history{}, []*op{update, readBack(0, noRecord, noRecord)}},
		{"older value back", []rule{keyRevived}, history{}, []*op{update, readBack(0, 100, noRecord)}},
		{"tombstone expired", nil, history{}, []*op{tombstone, readBack(0, noRecord, noRecord)}},
		{"unacknowledged tombstone expired", nil, history{}, []*op{unansweredTombstone, readBack(0, noRecord, noRecord)}},
		{"unacknowledged tombstone is older", []rule{recordLost}, history{}, []*op{unansweredTombstone, produced(4, 102, 2).withKey("a"), readBack(0, noRecord, 101, noRecord)}},
		{"deleted key back", []rule{keyRevived}, history{}, []*op{tombstone, readBack(0, 100, noRecord)}},
		{"deleted key back without a warning", []rule{keyRevived}, secondLost, []*op{tombstone, readBack(0, 100, noRecord)}},
		{"deleted key back as listed", nil, secondUndone, []*op{tombstone, readBack(0, 100)}},
		{"older values were listed, but no loss", []rule{recordLost}, history{undone: listedRange(0, 0, 2)}, []*op{update, readBack(0, 100, noRecord)}},
		{"newest value lost as listed", nil, secondLost, []*op{update, readBack(0, noRecord, noRecord)}},
	})
}

func TestCheckerKeyedTopics(t *testing.T) {
	const elsewhere = -1 << 31
	original := produced(2, 100, 0)
	dropped := produced(3, 100, elsewhere).in(1)
	originalLost := history{losses: listedRange(0, 0, 1)}
	pair := history{duplicates: listedRange(1, 0, 1)}
	pair.duplicates[0].copy = &place{0, 0}

	checkPlantedDrills(t, "keyed", nil, []plantedDrill{
		{"copy dropped", nil, history{}, []*op{original, dropped, readBack(0, 100), readBack(1)}},
		{"copy dropped without an original", []rule{recordLost}, history{}, []*op{dropped, readBack(0), readBack(1)}},
		{"copy lost with its original", nil, originalLost, []*op{original, dropped, readBack(0), readBack(1)}},
		{"copy dropped after the loss", []rule{recordLost}, originalLost, []*op{original, produced(6, 100, elsewhere).in(1), readBack(0), readBack(1)}},
		{"in two partitions", []rule{recordDuplicated}, history{}, []*op{original, readBack(0, 100), readBack(1, 100)}},
		{"a listed loss excuses no duplicate", []rule{recordDuplicated}, originalLost, []*op{original, readBack(0, 100), readBack(1, 100)}},
		{"listed duplicate", nil, history{duplicates: listedRange(1, 0, 1)}, []*op{original, readBack(0, 100), readBack(1, 100)}},
		{"other duplicate", []rule{recordDuplicated}, history{duplicates: listedRange(1, 1, 2)}, []*op{original, readBack(0, 100), readBack(1, 100)}},
		{"listed pair", nil, pair, []*op{original, readBack(0, 100), readBack(1, 100)}},
		{"third copy of a listed pair", []rule{recordDuplicated}, pair, []*op{original, readBack(0, 100), readBack(1, 100, 100)}},
		{"first sent after the plan", []rule{recordDuplicated}, history{duplicates: listedRange(0, 0, logEnd)}, []*op{produced(6, 100, 0), readBack(0, 100), readBack(1, 100)}},
		{"forgotten key", nil, history{duplicates: listedRange(0, 0, 1)}, []*op{original, produced(6, 100, 1), readBack(0, 100, 100), readBack(1)}},
	})
}

func TestCheckerTransactions(t *testing.T) {
	withOutcome := func(outcome outcome, first, second int64) []*op {
		txn := &transaction{producer: 7, began: time.Second, outcome: outcome, committedAt: 4 * time.Second}
		return []*op{produced(2, 100, 0).partOf(txn), produced(3, 101, 0).in(1).partOf(txn), readBack(0, first), readBack(1, second)}
	}
	tearing := func(producer batch.ProducerID) history {
		h := history{losses: listedRange(1, 0, 1), tears: []time.Duration{planTime}}
		h.losses[0].transactionsOf = func(id batch.ProducerID) bool { return id == producer }
		return h
	}
	tornAndLost := []rule{transactionTorn, recordLost}

	checkPlantedDrills(t, "transactional", nil, []plantedDrill{
		{"committed", nil, history{}, withOutcome(commitAcknowledged, 100, 101)},
		{"committed and missing", []rule{recordLost}, history{}, withOutcome(commitAcknowledged, noRecord, noRecord)},
		{"committed and torn", tornAndLost, history{}, withOutcome(commitAcknowledged, 100, noRecord)},
		{"aborted", nil, history{}, withOutcome(neverCommitted, noRecord, noRecord)},
		{"aborted and read", []rule{abortedRead}, history{}, withOutcome(neverCommitted, 100, 101)},
		{"undecided and whole", nil, history{}, withOutcome(undecided, 100, 101)},
		{"undecided and missing", nil, history{}, withOutcome(undecided, noRecord, noRecord)},
		{"undecided and torn", []rule{transactionTorn}, history{}, withOutcome(undecided, 100, noRecord)},
		{"torn as listed", nil, tearing(7), withOutcome(commitAcknowledged, 100, noRecord)},
		{"another producer was listed", tornAndLost, tearing(8), withOutcome(commitAcknowledged, 100, noRecord)},
		{"another partition was listed", tornAndLost, tearing(7), withOutcome(commitAcknowledged, noRecord, 101)},
		{"torn without a warning", []rule{transactionTorn}, history{losses: listedRange(1, 0, 1)}, withOutcome(commitAcknowledged, 100, noRecord)},
	})
}

func TestCheckerShareGroups(t *testing.T) {
	got := func(second, count int) *op { return at(second, op{kind: shareDelivery, value: 100, count: count}) }
	acked := func(second int, as share.AckType) *op { return at(second, op{kind: shareAck, value: 100, ack: as}) }
	reset := func(second int, to int64) *op { return at(second, op{kind: shareReset, offset: to}) }
	drained := func(value int64, letters ...deadLetter) *op {
		return at(20, op{kind: shareDrained, values: []int64{value}, highWatermark: 1, letters: letters})
	}
	letter := deadLetter{id: "a-0", value: 100}
	restored := history{rewinds: []time.Duration{planTime}, losses: listedRange(0, 0, logEnd)}
	skipped := []rule{recordSkipped}

	checkPlantedDrills(t, "plain", []*op{produced(2, 100, 0).withKey("a"), got(3, 1)}, []plantedDrill{
		{"accepted", nil, history{}, []*op{acked(4, share.Accept), drained(100)}},
		{"accepted without a response", nil, history{}, []*op{acked(4, share.Accept).fails(noResponse), drained(100)}},
		{"accepted without the lock", skipped, history{}, []*op{acked(4, share.Accept).fails(kerr.InvalidRecordState.Code), drained(100)}},
		{"released and gone", skipped, history{}, []*op{acked(4, share.Release), drained(100)}},
		{"rejected", nil, history{}, []*op{acked(4, share.Reject), drained(100, letter)}},
		{"rejected without a dead letter", skipped, history{}, []*op{acked(4, share.Reject), drained(100)}},
		{"two dead letters", []rule{letterDuplicated}, history{}, []*op{drained(100, letter, letter)}},

		{"delivered again", nil, history{}, []*op{acked(4, share.Release), got(6, 2)}},
		{"same count", []rule{countRepeated}, history{}, []*op{got(6, 1)}},
		{"delivered after its accept", []rule{finishedDelivered}, history{}, []*op{acked(4, share.Accept), got(6, 2)}},
		{"confirmed twice", []rule{confirmedTwice}, history{}, []*op{got(4, 2), acked(6, share.Accept), acked(7, share.Reject)}},

		{"returns after a reset", nil, history{}, []*op{acked(4, share.Accept), reset(6, 0), got(8, 1), acked(9, share.Accept), drained(100)}},
		{"does not return after a reset", skipped, history{}, []*op{acked(4, share.Accept), reset(6, 0), drained(100)}},
		{"passed by a reset", nil, history{}, []*op{reset(6, 1), drained(100)}},
		{"delivered although passed", []rule{resetIgnored}, history{}, []*op{reset(6, 1), got(8, 2)}},

		{"returns after a restore", nil, restored, []*op{acked(4, share.Accept), got(6, 1), acked(7, share.Accept), drained(100)}},
		{"its offset is reused and skipped", skipped, restored, []*op{acked(4, share.Accept), produced(6, 101, 0).withKey("b"), drained(101)}},
		{"dead letter of the offset's former record", skipped, restored, []*op{produced(6, 101, 0).withKey("b"), drained(101, letter)}},
	})
}

func TestCheckerAttempts(t *testing.T) {
	got := func(second, count int) *op {
		return at(second, op{kind: shareDelivery, value: 100, count: count, member: "a"})
	}
	acked := func(second, count int, ack op) *op {
		ack.kind, ack.value, ack.count = shareAck, 100, count
		return at(second, ack)
	}
	failed, untried := op{ack: share.Release, tried: true}, op{ack: share.Release}
	accepted, acceptedLate := op{ack: share.Accept, tried: true}, op{ack: share.Accept, tried: true, late: true}
	givenUp := func(count int) *op {
		return at(200, op{kind: shareDrained, values: []int64{100}, highWatermark: 1, letters: []deadLetter{{value: 100, count: count}}})
	}

	policy := queuePolicy{attempts: 3, lockDuration: 30 * time.Second, backoff: 5 * time.Second, backoffMax: time.Minute, slowWorkers: true}
	calm := history{policies: map[string]queuePolicy{"orders": policy}}
	fault := func(second time.Duration, member string) history {
		return history{policies: calm.policies, disturbances: []disturbance{{second * time.Second, (second + 1) * time.Second, member}}}
	}
	unfailed, notLeader := []rule{givenUpUnfailed}, kerr.NotLeaderForPartition.Code

	checkPlantedDrills(t, "plain", []*op{produced(2, 100, 0), got(3, 1), acked(4, 1, failed), got(10, 2), acked(30, 2, untried)}, []plantedDrill{
		{"waits for twice the backoff", nil, calm, []*op{got(41, 3)}},
		{"waits for the first backoff again", []rule{retriedEarly}, calm, []*op{got(36, 3)}},

		{"fails its last attempt", nil, calm, []*op{got(50, 3), acked(51, 3, failed), givenUp(3)}},
		{"has no last attempt", []rule{givenUpEarly}, calm, []*op{givenUp(2)}},
		{"has two last attempts", []rule{givenUpLate}, calm, []*op{got(50, 3), got(90, 4), acked(91, 4, failed), givenUp(4)}},
		{"has two because a node fails", nil, fault(51, ""), []*op{got(50, 3), got(90, 4), acked(91, 4, failed), givenUp(4)}},

		{"is not tried", unfailed, calm, []*op{got(50, 3), acked(70, 3, untried), givenUp(3)}},
		{"is not tried after a node has failed", nil, fault(45, ""), []*op{got(50, 3), acked(70, 3, untried), givenUp(3)}},
		{"is not tried long after that", unfailed, fault(10, ""), []*op{got(50, 3), acked(70, 3, untried), givenUp(3)}},
		{"is accepted too late", unfailed, calm, []*op{got(50, 3), acked(85, 3, acceptedLate).fails(kerr.InvalidRecordState.Code), givenUp(3)}},
		{"is accepted while a node fails", unfailed, fault(51, ""), []*op{got(50, 3), acked(52, 3, accepted).fails(notLeader), givenUp(3)}},
		{"loses its connection", nil, fault(51, "a"), []*op{got(50, 3), acked(52, 3, accepted).fails(noResponse), givenUp(3)}},
		{"another member loses its connection", unfailed, fault(51, "b"), []*op{got(50, 3), acked(70, 3, untried), givenUp(3)}},
		{"is lost with its response", nil, fault(51, "b"), []*op{givenUp(3)}},
		{"is never seen", unfailed, fault(51, ""), []*op{givenUp(3)}},
	})
}
