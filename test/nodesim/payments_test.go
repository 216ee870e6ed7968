//go:build integration

package nodesim

import (
	"errors"
	"time"
)

// The application of a takeover has three parts. Producers send payments with idempotency keys, a
// consumer group writes each to a topic of bookings, and a share group works on each.

// paymentsPrefix starts the names of the topics with payments.
const paymentsPrefix = "pay."

var (
	payments         = &feature{name: "payments", configs: topicScope, workload: payAndBook, rule: (*checker).checkKeyed}
	mirroredPayments = &feature{name: "mirrored payments", configs: topicScope, workload: payAtSource, mirrored: true}
	// judgedAtTheEnd is for the topics to which only the rules of the takeover apply.
	judgedAtTheEnd = &feature{name: "judged at the end", rule: func(*checker, topicHistory) {}}
)

// payAndBook is a producer, and a consumer that mostly lags a little.
func payAndBook(a *application) step {
	pay := resendKeys(a)
	b := &bookkeeper{drillTopic: a.drillTopic, partition: a.partition}

	return func(d rng) bool {
		acknowledged := pay(d)
		if d.chance(40) {
			_ = b.book(3) // the next step goes on from the committed offset
		}
		return acknowledged
	}
}

// payAtSource is the workload of a mirror. It runs the whole application on the source, and succeeds
// if the mirror has grown.
func payAtSource(a *application) step {
	t, end := a.original, int64(logEnd)
	connections := t.newSession(a.session.d.fork(), a.session.name, t.topic.name)
	run := payAndBook(&application{drillTopic: t, partition: a.partition, session: connections})
	w := &worker{drillTopic: t, session: connections}

	return func(d rng) (grown bool) {
		run(d)
		w.stepAt(d, a.partition)

		pause(d.between(0, 30*latency))
		if read := a.look(a.partition); read.ok() {
			grown, end = read.highWatermark > end, read.highWatermark
		}
		return grown
	}
}

// look reads a partition from its leader, for the history.
func (t *drillTopic) look(partition int32) *op {
	return t.toLeader(partition, func(to nodeID) *op { return t.scan(to, partition, notFinal) })
}

// bookkeeper is the member of readerGroup for one partition.
type bookkeeper struct {
	*drillTopic
	partition int32
	output    *writer // nil after a failure, which leaves its sequence in doubt
}

// book writes up to n payments from the committed offset on to the bookings, and then commits. It
// returns nil if it has reached the end of the partition.
func (b *bookkeeper) book(n int) error {
	offsets, ok := b.fetchOffsets(readerGroup)
	read := b.look(b.partition)
	if !ok || !read.ok() {
		return errors.New("no response")
	}

	position, next := offsets[groupPartition{readerGroup, b.topic.name, b.partition}].Offset, read.highWatermark
	waiting := filter(read.sightings(), func(s sighting) bool { return s.offset >= position })
	if len(waiting) == 0 {
		return nil
	}
	if len(waiting) > n {
		waiting, next = waiting[:n], waiting[n].offset
	}

	for _, payment := range waiting {
		if b.output == nil {
			b.output = &writer{drillTopic: b.bookings}
		}
		if b.output.value = payment.value; !b.output.attempt().ok() {
			b.output = nil
			return errors.New("a booking has failed")
		}
	}

	if !b.commitReader(b.coordinatorOf(readerGroup), b.topic.name, b.partition, next).ok() || next < read.highWatermark {
		return errors.New("the committed offset is not at the end")
	}
	return nil
}

// resendSince is the runbook's last step. It sends again each payment of the source that was not
// acknowledged before a time, and returns those.
func (s *drill) resendSince(t *drillTopic, since time.Duration) (resent map[int64]bool) {
	var sends []*op
	t.original.record(func(h *history) {
		sends = filter(h.ops, func(o *op) bool { return o.kind == produce && o.topic == t.topic.name })
	})

	safe := map[int64]bool{}
	for _, o := range filter(sends, func(o *op) bool { return o.ok() && o.end < since }) {
		safe[o.value] = true
	}

	var writers []*writer
	for partition := range t.partitions() {
		writers = append(writers, &writer{drillTopic: t, partition: partition})
	}

	resent = map[int64]bool{}
	for _, o := range sends {
		if !safe[o.value] && !resent[o.value] && !s.hasFailed() {
			resent[o.value] = true
			pick(s.d, writers...).write(o.value)
		}
	}
	return resent
}
