//go:build integration

package nodesim

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// plantedPayment returns a check of one payment. The source has acknowledged it at offset 5, and its
// booking at offset 9. It is stored once, booked and accepted.
func plantedPayment() paymentCheck {
	const value = 1
	return paymentCheck{
		source: &history{ops: []*op{
			{kind: produce, topic: "pay", value: value, offset: 5, start: time.Second, end: 2 * time.Second},
			{kind: produce, topic: "bookings", value: value, offset: 9, start: 2 * time.Second, end: 3 * time.Second},
		}},
		standby: &history{ops: []*op{{kind: shareAck, topic: "pay", value: value, ack: share.Accept}}},
		topic:   "pay", group: "workers", bookingTopic: "bookings", deadTopic: "dlq",
		resent: map[int64]bool{}, stored: map[int64]int{value: 1}, booked: map[int64]int{value: 1}, dead: map[int64]int{},
	}
}

func TestCheckerPayments(t *testing.T) {
	type changes []func(*paymentCheck)
	var (
		missing        = func(c *paymentCheck) { clear(c.stored) }
		twice          = func(c *paymentCheck) { c.stored[1] = 2 }
		unbooked       = func(c *paymentCheck) { clear(c.booked) }
		released       = func(c *paymentCheck) { c.standby.ops[0].ack = share.Release }
		dead           = func(c *paymentCheck) { c.dead[1] = 1 }
		resent         = func(c *paymentCheck) { c.resent[1] = true }
		unacknowledged = func(c *paymentCheck) { c.source.ops[0].code = noResponse }
		copied         = func(c *paymentCheck) {
			c.standby.ops = append(c.standby.ops, &op{kind: fetch, topic: "pay", offset: 5, values: []int64{1}})
		}
		planned  = func(c *paymentCheck) { c.planned = true }
		repeated = func(c *paymentCheck) {
			c.source.ops = append(c.source.ops, &op{kind: shareAck, topic: "pay", offset: 5, value: 1, ack: share.Accept})
			c.standby.ops = append(c.standby.ops, &op{kind: shareDelivery, topic: "pay", offset: 5, value: 1})
		}
		unconfirmed = func(c *paymentCheck) { c.source.ops[2].code = noResponse }
		forgotten   = func(c *paymentCheck) {
			c.standby.duplicates = losses{{at: time.Minute, topic: "pay", first: 5, next: 6}}
		}
	)
	onSource := func(topic string, first, next int64) func(*paymentCheck) {
		return func(c *paymentCheck) {
			c.source.losses = losses{{at: time.Minute, topic: topic, first: first, next: next}}
		}
	}
	onStandby := func(topic string, first, next int64) func(*paymentCheck) {
		return func(c *paymentCheck) {
			c.standby.losses = losses{{at: time.Minute, topic: topic, first: first, next: next}}
		}
	}
	listed := func(kind adminapi.DifferenceKind, text string) func(*paymentCheck) {
		return func(c *paymentCheck) { c.differences = []adminapi.Difference{{Kind: kind, Text: text}} }
	}

	for _, tc := range []struct {
		name    string
		want    rule
		changes changes
	}{
		{"complete", "", nil},

		{"missing", paymentLost, changes{missing}},
		{"never acknowledged", "", changes{missing, unacknowledged}},
		{"acknowledged by the standby", paymentLost, changes{missing, unacknowledged, resent}},
		{"given up by the source", "", changes{missing, onSource("pay", 0, 6)}},
		{"given up by the source after the copy", paymentLost, changes{missing, copied, onSource("pay", 0, 6)}},
		{"given up by the standby", "", changes{missing, copied, onStandby("pay", 0, 6)}},
		{"given up and resent", paymentLost, changes{missing, resent, onStandby("pay", 0, 6)}},
		{"others given up", paymentLost, changes{missing, onStandby("pay", 0, 5)}},
		{"lost end not copied again", paymentLost, changes{missing, onStandby("pay", 0, logEnd)}},
		{"listed by the promotion", "", changes{missing, listed(adminapi.RecordsDiffer, "pay lacks records")}},
		{"another topic listed", paymentLost, changes{missing, listed(adminapi.RecordsDiffer, "dlq lacks records")}},

		{"twice", paymentDuplicated, changes{twice}},
		{"key given up", "", changes{twice, forgotten}},
		{"keys listed", "", changes{twice, listed(adminapi.KeysDiffer, "pay lacks keys")}},

		{"not booked", paymentNotBooked, changes{unbooked}},
		{"booking given up", "", changes{unbooked, onSource("bookings", 9, 10)}},
		{"consumer group listed", "", changes{unbooked, listed(adminapi.OffsetsDiffer, "reader is ahead in pay")}},
		{"only the share group listed", paymentNotBooked, changes{unbooked, listed(adminapi.OffsetsDiffer, "workers is ahead in pay")}},

		{"not accepted", paymentNotWorked, changes{released}},
		{"dead letter", "", changes{released, dead}},
		{"dead letters given up", "", changes{released, onStandby("dlq", 0, 1)}},

		{"repeated by a planned promotion", paymentRepeated, changes{planned, repeated}},
		{"repeated by a forced promotion", "", changes{repeated}},
		{"repeated after an unconfirmed accept", "", changes{planned, repeated, unconfirmed}},
	} {
		c := plantedPayment()
		for _, change := range tc.changes {
			change(&c)
		}
		if got := c.check(map[string]int{}); got.rule != tc.want {
			t.Errorf("%s: finding = %q, want %q", tc.name, got, tc.want)
		}
	}
}
