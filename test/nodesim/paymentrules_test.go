//go:build integration

package nodesim

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// The rules of a takeover. They hold for every payment that either cluster has acknowledged.
const (
	paymentLost       rule = "a payment is not stored"
	paymentDuplicated rule = "a payment is stored twice"
	paymentNotBooked  rule = "the consumer group has not processed a payment"
	paymentNotWorked  rule = "the share group has not processed a payment"
	paymentRepeated   rule = "a planned promotion repeats a finished job"
)

// paymentsVerified is the key of checkResult.counts for the payments that have needed no excuse.
const paymentsVerified = "takeover: payments stored once and processed"

// paymentCheck judges one topic after the promotion, the resend and the work of its groups. It is pure.
type paymentCheck struct {
	source, standby *history
	differences     []adminapi.Difference // that the promotion has listed

	topic, group            string // the group is the share group
	bookingTopic, deadTopic string

	// planned means that the promotion was. No operator has touched the share group after lastStretch.
	planned     bool
	lastStretch time.Duration

	resent map[int64]bool
	// What the standby holds at the end, by value.
	stored, booked, dead map[int64]int
}

// check returns the first finding, and counts the payments and their excuses.
func (c paymentCheck) check(counts map[string]int) finding {
	sendsOf, bookingsOf := c.sends(c.topic), c.sends(c.bookingTopic)
	copied, accepted := c.copied(), c.accepted()

	for _, value := range slices.Sorted(maps.Keys(sendsOf)) {
		sends := sendsOf[value]
		if !c.resent[value] && !slices.ContainsFunc(sends, (*op).ok) {
			continue
		}

		onSource, onStandby := c.givenUp(sends)
		unprocessed := onSource || onStandby || c.lists(adminapi.RecordsDiffer, c.topic)

		var broken rule
		var excused bool
		switch {
		case c.stored[value] == 0:
			// What the source gives up later must stay on the standby, and a resend must replace a loss.
			broken = paymentLost
			excused = !c.resent[value] && (onSource && !copied[value] || onStandby || c.lists(adminapi.RecordsDiffer, c.topic))
		case c.stored[value] > 1:
			broken = paymentDuplicated
			excused = onSource || onStandby || c.keyForgotten(sends)
		case c.booked[value] == 0:
			broken = paymentNotBooked
			excused = unprocessed || c.bookingGivenUp(bookingsOf[value]) || c.lists(adminapi.OffsetsDiffer, c.topic, readerGroup)
		case !accepted[value] && c.dead[value] == 0:
			broken = paymentNotWorked
			excused = unprocessed || c.deadLettersGivenUp(sends[0]) || c.lists(adminapi.OffsetsDiffer, c.group)
		}

		switch {
		case broken == "":
			counts[paymentsVerified]++
		case excused:
			counts["takeover: named by a plan: "+string(broken)]++
		default:
			return findingOf(broken, "%s has %d copies of %d; seen there before: %v, resent: %v, sent to the source: %v, booked there: %v",
				c.topic, c.stored[value], value, copied[value], c.resent[value], sends, bookingsOf[value])
		}
	}
	return c.checkRepeats(counts)
}

// checkRepeats requires that a planned promotion delivers no record whose accept or reject the source
// has confirmed, or that an operator has skipped there. Only an operator's retry brings a rejected one back.
func (c paymentCheck) checkRepeats(counts map[string]int) finding {
	if !c.planned {
		return finding{}
	}

	retries := ofKind(slices.Concat(c.source.ops, c.standby.ops), shareRetry)
	finishes := func(o *op) bool {
		retried := slices.ContainsFunc(retries, func(r *op) bool { return r.topic == o.topic && r.partition == o.partition && r.offset == o.offset })
		return o.ok() && (o.ack == share.Accept || o.ack == share.Reject && !retried || o.kind == shareSkip)
	}
	deliveries := filter(c.standby.ops, func(o *op) bool { return o.kind == shareDelivery && o.topic == c.topic })
	for _, done := range filter(c.source.ops, func(o *op) bool { return finishes(o) && o.topic == c.topic && o.start >= c.lastStretch }) {
		for _, got := range filter(deliveries, func(o *op) bool { return o.partition == done.partition }) {
			if got.offset == done.offset {
				return findingOf(paymentRepeated, "on the source: %v, on the standby: %v", done, got)
			}
		}

		if slices.ContainsFunc(deliveries, func(o *op) bool { return o.partition == done.partition && o.offset < done.offset }) {
			counts["takeover: finished jobs behind an unfinished one"]++
		}
	}
	return finding{}
}

// sends returns the source's produce requests for a topic, by value.
func (c paymentCheck) sends(topic string) map[int64][]*op {
	sends := filter(c.source.ops, func(o *op) bool { return o.kind == produce && o.topic == topic })
	return groupBy(sends, func(o *op) int64 { return o.value })
}

// copied returns the payments that a read of the standby has returned.
func (c paymentCheck) copied() map[int64]bool {
	copied := map[int64]bool{}
	for _, read := range filter(c.standby.ops, func(o *op) bool { return o.kind == fetch && o.topic == c.topic }) {
		for _, seen := range read.sightings() {
			copied[seen.value] = true
		}
	}
	return copied
}

// accepted returns the payments whose work is done, whether or not a broker has learned of that.
func (c paymentCheck) accepted() map[int64]bool {
	accepted := map[int64]bool{}
	for _, o := range slices.Concat(c.source.ops, c.standby.ops) {
		if o.kind == shareAck && o.topic == c.topic && o.ack == share.Accept {
			accepted[o.value] = true
		}
	}
	return accepted
}

// lastingLosses returns those of a standby without the ends of its logs, which are copied again.
func (h *history) lastingLosses() losses {
	return filter(h.losses, func(l loss) bool { return l.next != logEnd })
}

func (listed losses) mayCoverAny(sends []*op) bool {
	return slices.ContainsFunc(sends, func(o *op) bool { return listed.mayCover(o, never) })
}

// givenUp reports for each cluster whether a plan there has named the record of some requests. A
// record has the same offset on both.
func (c paymentCheck) givenUp(sends []*op) (onSource, onStandby bool) {
	return c.source.losses.mayCoverAny(sends), c.standby.lastingLosses().mayCoverAny(sends)
}

func (c paymentCheck) keyForgotten(sends []*op) bool {
	return slices.Concat(c.source.duplicates, c.standby.duplicates).mayCoverAny(sends) || c.lists(adminapi.KeysDiffer, c.topic)
}

func (c paymentCheck) bookingGivenUp(bookings []*op) bool {
	onSource, onStandby := c.givenUp(bookings)
	return onSource || onStandby
}

// deadLettersGivenUp reports whether a plan has named dead letters since a payment was sent. No
// client knows their offsets.
func (c paymentCheck) deadLettersGivenUp(sent *op) bool {
	return slices.ContainsFunc(slices.Concat(c.source.losses, c.standby.lastingLosses()), func(l loss) bool {
		return l.topic == c.deadTopic && sent.start < l.at
	})
}

// lists reports whether the promotion has listed a difference whose text has all the names.
func (c paymentCheck) lists(kind adminapi.DifferenceKind, names ...string) bool {
	return slices.ContainsFunc(c.differences, func(d adminapi.Difference) bool {
		return d.Kind == kind && !slices.ContainsFunc(names, func(name string) bool { return !strings.Contains(d.Text, name) })
	})
}
