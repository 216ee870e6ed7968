package sharehistory

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

const (
	limit = 3
	value = Value(42)
)

// story writes the history of one record. In s.deliver(2, 1).reject(2, Confirmed).letter(1), member
// 2 gets the record with delivery count 1 and rejects it, the broker confirms that, and a dead
// letter with that count is written.
type story struct {
	*History
	place Place
}

func (s story) call(member int32) Call { return Call{Member: member, Began: s.Now(), Ended: s.Now()} }

func (s story) deliver(member int32, count share.DeliveryCount) story {
	s.Delivered(s.call(member), s.place, value, count)
	return s
}

// deliverAround enters a fetch that is in flight during other calls.
func (s story) deliverAround(member int32, count share.DeliveryCount, meanwhile func()) story {
	began := s.Now()
	meanwhile()
	s.Delivered(Call{Member: member, Began: began, Ended: s.Now()}, s.place, value, count)
	return s
}

func (s story) accept(member int32, outcome Outcome) story {
	s.Acknowledged(s.call(member), s.place, share.Accept, outcome)
	return s
}

func (s story) reject(member int32, outcome Outcome) story {
	s.Acknowledged(s.call(member), s.place, share.Reject, outcome)
	return s
}

func (s story) letter(count share.DeliveryCount) story {
	s.DeadLetter(s.place, value, count)
	return s
}

// newStory returns the story of a record that the group has finished.
func newStory() story {
	s := story{History: New(limit), place: Place{Partition: 2, Offset: 7}}
	s.Produced(s.place, value)
	s.Finished(2, 8)
	return s
}

func TestCorrectHistoriesPass(t *testing.T) {
	for _, test := range []struct {
		name string
		tell func(story)
		want Fates
	}{
		{"accept", func(s story) { s.deliver(1, 1).accept(1, Confirmed) }, Fates{Accepted: 1}},
		{"repeated accept", func(s story) { s.deliver(1, 1).accept(1, Confirmed).accept(1, NotLocked) }, Fates{Accepted: 1}},
		{"stored accept without a response", func(s story) { s.deliver(1, 1).accept(1, Unknown) }, Fates{AcceptedUnconfirmed: 1}},
		{"lost accept", func(s story) { s.deliver(1, 1).accept(1, Unknown).deliver(2, 2).accept(2, Confirmed) }, Fates{Accepted: 1, Redelivered: 1}},
		{"late accept", func(s story) { s.deliver(1, 1).deliver(2, 2).accept(1, NotLocked).accept(2, Confirmed) }, Fates{Accepted: 1, Redelivered: 1}},
		{"lost delivery", func(s story) { s.deliver(1, 1).deliver(1, 3).accept(1, Confirmed) }, Fates{Accepted: 1, Redelivered: 1}},
		{"slow response to the first delivery", func(s story) {
			s.deliverAround(1, 1, func() { s.deliver(2, 2).accept(2, Confirmed) })
		}, Fates{Accepted: 1, Redelivered: 1}},
		{"reject with a repeated dead letter", func(s story) { s.deliver(1, 1).reject(1, Confirmed).letter(1).letter(1) }, Fates{Rejected: 1}},
		{"stored reject without a response", func(s story) { s.deliver(1, 1).reject(1, Unknown).letter(1) }, Fates{Rejected: 1}},
		{"all attempts lost", func(s story) { s.letter(limit) }, Fates{Exhausted: 1}},
		{"lost accept of the last attempt", func(s story) { s.deliver(1, limit).accept(1, Unknown).letter(limit) }, Fates{Exhausted: 1}},
		{"not finished yet", func(s story) { s.deliver(1, 1).reject(1, Confirmed).Finished(2, 7) }, Fates{}},
	} {
		s := newStory()
		test.tell(s)
		if got := s.Check(); len(got.Violations)+len(got.Evidence) > 0 || got.Fates != test.want {
			t.Errorf("%s: result = %+v, want no violation and %+v", test.name, got, test.want)
		}
	}
}

func TestPlantedViolationsAreFound(t *testing.T) {
	type kinds = []history.Kind
	for _, test := range []struct {
		name string
		tell func(story)
		want kinds
	}{
		{"accepted record returns", func(s story) { s.deliver(1, 1).accept(1, Confirmed).deliver(2, 2) }, kinds{AcquiredAgain}},
		{"rejected record returns", func(s story) { s.deliver(1, 1).reject(1, Confirmed).deliver(2, 2).letter(2) }, kinds{AcquiredAgain}},
		{"accepted record goes to a waiting fetch", func(s story) {
			s.deliverAround(2, 2, func() { s.deliver(1, 1).accept(1, Confirmed) })
		}, kinds{AcquiredAgain}},
		{"crash forgets an accept", func(s story) { s.deliver(1, 1).accept(1, Confirmed).deliver(2, 1).accept(2, Confirmed) },
			kinds{AcquiredAgain, ConfirmedTwice, CountNotRising}},
		{"record returns after its dead letter", func(s story) { s.deliver(1, limit).letter(limit).deliver(2, limit+1) }, kinds{AcquiredAgain}},
		{"late accept is confirmed too", func(s story) { s.deliver(1, 1).deliver(2, 2).accept(2, Confirmed).accept(1, Confirmed) },
			kinds{ConfirmedTwice, ConfirmedUnlocked}},
		{"accept and reject are confirmed", func(s story) { s.deliver(1, 1).accept(1, Confirmed).reject(1, Confirmed) }, kinds{ConfirmedTwice}},
		{"repeated accept is confirmed", func(s story) { s.deliver(1, 1).accept(1, Confirmed).accept(1, Confirmed) }, kinds{ConfirmedUnlocked}},
		{"only the late accept is confirmed", func(s story) { s.deliver(1, 1).deliver(2, 2).accept(1, Confirmed) }, kinds{ConfirmedUnlocked}},
		{"accept without a delivery", func(s story) { s.accept(1, Confirmed) }, kinds{ConfirmedUnlocked}},
		{"never delivered", func(story) {}, kinds{Dropped}},
		{"finished after an accept that failed", func(s story) { s.deliver(1, 1).accept(1, NotLocked) }, kinds{Dropped}},
		{"no dead letter after a reject", func(s story) { s.deliver(1, 1).accept(1, Unknown).deliver(2, 2).reject(2, Confirmed) }, kinds{Dropped}},
		{"no dead letter after a reject without a response", func(s story) { s.deliver(1, 1).reject(1, Unknown) }, kinds{Dropped}},
		{"no dead letter after the last attempt", func(s story) { s.deliver(1, limit) }, kinds{Dropped}},
		{"count stays", func(s story) { s.deliver(1, 1).deliver(2, 1).accept(2, Confirmed) }, kinds{CountNotRising}},
		{"count falls", func(s story) { s.deliver(1, 2).deliver(2, 1).accept(2, Confirmed) }, kinds{CountNotRising}},
		{"count is 0", func(s story) { s.deliver(1, 0).accept(1, Confirmed) }, kinds{CountNotRising}},
		{"concurrent fetches share a count", func(s story) {
			s.deliverAround(2, 1, func() { s.deliver(1, 1) }).accept(2, Confirmed)
		}, kinds{CountNotRising}},
		{"dead letter after an accept", func(s story) { s.deliver(1, limit).accept(1, Confirmed).letter(limit) }, kinds{FalseDeadLetter}},
		{"dead letter with attempts left", func(s story) { s.deliver(1, 1).reject(1, NotLocked).letter(1) }, kinds{FalseDeadLetter}},
		{"delivery of another record", func(s story) {
			s.Delivered(s.call(1), s.place, value+1, 1)
			s.accept(1, Confirmed)
		}, kinds{WrongRecord}},
		{"dead letter without content", func(s story) { s.DeadLetter(Place{Partition: 2, Offset: 7}, Unreadable, limit) }, kinds{WrongRecord}},
	} {
		s := newStory()
		test.tell(s)
		got := s.Check()
		if found := slices.Sorted(maps.Keys(got.Violations)); !slices.Equal(found, test.want) || len(got.Evidence) != len(found) {
			t.Errorf("%s: result = %+v, want one example each of %q", test.name, got, test.want)
		}
		for _, e := range got.Evidence {
			if e.Partition != s.place.Partition || e.Offsets[0] != s.place.Offset || !strings.HasPrefix(e.Detail, "offset 7 ") {
				t.Errorf("%s: example = %+v, want the record's place", test.name, e)
			}
		}
	}
}

func TestAllViolationsAreCountedAndTheFirstShown(t *testing.T) {
	h := New(limit)
	for offset := range batch.Offset(100) {
		h.Produced(Place{Offset: offset}, Value(offset+1))
	}
	h.Finished(0, 90)

	got := h.Check()
	if got.Violations[Dropped] != 90 || len(got.Evidence) != history.MaxEvidence || got.Evidence[history.MaxEvidence-1].Offsets[0] != history.MaxEvidence-1 {
		t.Errorf("result = %+v, want 90 dropped records, with the first as examples", got)
	}
}
