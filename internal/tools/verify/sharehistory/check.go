package sharehistory

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// The kinds of violation. The package comment defines them.
const (
	AcquiredAgain     history.Kind = "acquired again"
	ConfirmedTwice    history.Kind = "confirmed twice"
	ConfirmedUnlocked history.Kind = "confirmed without the lock"
	Dropped           history.Kind = "dropped"
	CountNotRising    history.Kind = "count not rising"
	FalseDeadLetter   history.Kind = "false dead letter"
	WrongRecord       history.Kind = "wrong record"
)

// Result has the violations of a History, and what has become of its records.
type Result struct {
	history.Findings
	Fates Fates
}

// Fates counts records.
type Fates struct {
	Accepted int `json:"accepted"` // records whose accept was confirmed
	// AcceptedUnconfirmed is the number of records that were finished after an accept with an unknown
	// outcome.
	AcceptedUnconfirmed int `json:"accepted_unconfirmed"`
	Rejected            int `json:"rejected"`    // records with a dead letter after a reject
	Exhausted           int `json:"exhausted"`   // records with a dead letter and no reject
	Redelivered         int `json:"redelivered"` // records that members got more than once
}

// Check returns the violations. It does not change the History.
func (h *History) Check() Result {
	h.mu.Lock()
	defer h.mu.Unlock()

	var result Result
	places := slices.SortedFunc(maps.Keys(h.records), func(a, b Place) int {
		return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Offset, b.Offset))
	})
	for _, p := range places {
		c := check{record: h.records[p], place: p, result: &result}
		c.content()
		c.counts()
		c.confirmations()
		c.deadLetters(h.limit)
		c.fate(p.Offset < h.starts[p.Partition])
	}
	return result
}

// check examines one record.
type check struct {
	*record
	place    Place
	result   *Result
	reported []history.Kind
}

// report adds a violation, unless the record has one of that kind.
func (c *check) report(kind history.Kind, format string, args ...any) {
	if slices.Contains(c.reported, kind) {
		return
	}
	c.reported = append(c.reported, kind)
	c.result.Add(kind, c.place.Partition, []batch.Offset{c.place.Offset}, "offset %d %s", c.place.Offset, fmt.Sprintf(format, args...))
}

func (c *check) content() {
	if c.conflict {
		c.report(WrongRecord, "had other content in a delivery or a dead letter than was written, or none")
	}
}

// counts compares all pairs of deliveries. Those whose calls overlap may have happened in either
// order, so they only need different counts.
func (c *check) counts() {
	for i, a := range c.deliveries {
		if a.count < 1 {
			c.report(CountNotRising, "was delivered to member %d with count %d", a.Member, a.count)
		}
		for j, b := range c.deliveries {
			if a.count == b.count && i < j || a.count > b.count && a.Ended < b.Began {
				c.report(CountNotRising, "was delivered to member %d with count %d, and then to member %d with count %d",
					a.Member, a.count, b.Member, b.count)
			}
		}
	}
}

func (c *check) confirmations() {
	var first *verdict
	for i, v := range c.verdicts {
		switch {
		case !v.confirmed:
			continue
		case first == nil:
			first = &c.verdicts[i]
		case v.Member != first.Member || v.kind != first.kind:
			c.report(ConfirmedTwice, "got a confirmation for %v, and for %v", first, v)
		default:
			c.report(ConfirmedUnlocked, "got a second confirmation for %v", v)
		}
		c.lock(v)
	}
}

// lock checks that the member with a confirmation had the record's last delivery. This also finds a
// fetch that was already waiting when the confirmation arrived, which the times alone do not.
func (c *check) lock(v verdict) {
	var held *delivery
	for i, d := range c.deliveries {
		if d.Member == v.Member && d.Ended < v.Began {
			held = &c.deliveries[i]
		}
	}
	if held == nil {
		c.report(ConfirmedUnlocked, "got a confirmation for %v, which had not acquired it", v)
		return
	}

	for _, d := range c.deliveries {
		switch {
		case !d.follows(*held):
		case d.Ended < v.Began:
			c.report(ConfirmedUnlocked, "got a confirmation for %v, after member %d had acquired it with count %d", v, d.Member, d.count)
		default:
			c.report(AcquiredAgain, "was delivered to member %d with count %d, although %v was confirmed", d.Member, d.count, v)
		}
	}
}

// follows reports whether d happened after other. The counts decide if the calls overlap.
func (d delivery) follows(other delivery) bool {
	return d.Began > other.Ended || d.count > other.count && d.Ended > other.Began
}

func (c *check) deadLetters(limit share.DeliveryCount) {
	for _, count := range c.letters {
		switch {
		case c.confirmed(share.Accept):
			c.report(FalseDeadLetter, "has a dead letter, although its accept was confirmed")
		case count < limit && !c.tried(share.Reject):
			c.report(FalseDeadLetter, "has a dead letter after %d of %d attempts, and no member rejected it", count, limit)
		}

		for _, d := range c.deliveries {
			if d.count > count {
				c.report(AcquiredAgain, "was delivered to member %d with count %d, although it has a dead letter with count %d",
					d.Member, d.count, count)
			}
		}
	}
}

// fate counts the record. finished means that it is below the group's start offset.
func (c *check) fate(finished bool) {
	fates := &c.result.Fates
	if len(c.deliveries) > 1 {
		fates.Redelivered++
	}

	switch {
	case c.confirmed(share.Accept):
		fates.Accepted++
	case len(c.letters) > 0 && c.tried(share.Reject):
		fates.Rejected++
	case len(c.letters) > 0:
		fates.Exhausted++
	case !finished:
	case c.confirmed(share.Reject):
		c.report(Dropped, "has no dead letter, although its reject was confirmed")
	case c.tried(share.Accept):
		fates.AcceptedUnconfirmed++
	default:
		c.report(Dropped, "is finished after %d known deliveries, but was not accepted and has no dead letter", len(c.deliveries))
	}
}

func (r *record) tried(kind share.AckType) bool {
	return slices.ContainsFunc(r.verdicts, func(v verdict) bool { return v.kind == kind })
}

func (r *record) confirmed(kind share.AckType) bool {
	return slices.ContainsFunc(r.verdicts, func(v verdict) bool { return v.kind == kind && v.confirmed })
}

// String names the verdict in a sentence.
func (v verdict) String() string {
	if v.kind == share.Accept {
		return fmt.Sprintf("the accept of member %d", v.Member)
	}
	return fmt.Sprintf("the reject of member %d", v.Member)
}
