package sharequeue

import (
	"reflect"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

func TestNewSessionWaitsForACallThatBeganAfterIt(t *testing.T) {
	f := newFixture(t)
	f.fetch(sessionID(1), upTo(5))
	f.holdCalls = true
	f.step(f.leader.Maintain)

	// The report's reply has the state ID from before this reset.
	f.position = share.Position{ID: share.StateID{2}, Start: 40}
	newcomer := f.fetch(sessionID(2), upTo(5))
	f.want(f.fetch(sessionID(1), upTo(5)), "offsets 5-9 (attempt 1)")
	if len(f.calls) != 1 {
		t.Fatalf("%d calls are in flight, want 1", len(f.calls))
	}
	f.reply()
	f.want(newcomer, nothing)

	f.reply()
	f.want(newcomer, "offsets 40-44 (attempt 1)")
	f.wantAck(share.ErrNotLocked, sessionID(1), ack(share.Accept, offsets(0, 4)))
}

// Only a group with the current defaults stops at the last stable offset.
func TestReportConfirmsNoSession(t *testing.T) {
	f := newFixture(t)
	f.defaults = settings.CurrentShareDefaults
	f.observe(func(l *Log) { l.LastStable = 7 })
	f.want(f.fetch(sessionID(1), upTo(5)), "offsets 0-4 (attempt 1)")
	f.failOver()

	// The new leader's join fails, and the fetch has ended before its first report.
	f.callErr = errTest
	impatient := newFetch(sessionID(2), upTo(10))
	impatient.MaxWait = 0
	f.want(f.start(impatient), nothing)
	f.callErr = nil
	f.advance(time.Second)
	f.step(f.leader.Maintain)

	f.want(f.fetch(sessionID(2), upTo(10)), "offsets 0-4 (attempt 2), offsets 5-6 (attempt 1)")
}

func TestSessionGetsTheDefaultsOfARecreatedGroup(t *testing.T) {
	for after, want := range map[settings.ShareDefaults]string{
		settings.EarlierShareDefaults: "offsets 0-9 (attempt 1)",
		settings.CurrentShareDefaults: "offsets 0-6 (attempt 1)",
	} {
		f := newFixture(t)
		if after == settings.EarlierShareDefaults {
			f.defaults = settings.CurrentShareDefaults
		}
		f.observe(func(l *Log) { l.LastStable = 7 })
		f.fetch(sessionID(1), upTo(5))

		f.position, f.defaults = share.Position{ID: share.StateID{2}}, after
		f.step(f.leader.Maintain)
		f.want(f.fetch(sessionID(1), upTo(10)), want)
	}
}

func TestSessionJoinsAgainWhenItAddsThePartitionAgain(t *testing.T) {
	f := newFixture(t)
	f.fetch(sessionID(1), upTo(5))
	f.position = share.Position{ID: share.StateID{2}}

	added := newFetch(sessionID(1), upTo(5))
	added.Added = true
	f.want(f.start(added), "offsets 0-4 (attempt 1)")
}

func TestResetDropsADeliveryInFlight(t *testing.T) {
	f := newFixture(t)
	f.fetch(sessionID(1), upTo(5))
	f.slowDisk = true
	old := f.fetch(sessionID(1), upTo(5))

	f.position = share.Position{ID: share.StateID{2}, Start: 5}
	newcomer := f.fetch(sessionID(2), upTo(5))
	f.slowDisk = false
	f.run()
	f.want(old, nothing)
	f.want(newcomer, "offsets 5-9 (attempt 1)")
	f.wantAck(nil, sessionID(2), ack(share.Accept, offsets(5, 9)))
}

func TestResetStaysWithinTheLog(t *testing.T) {
	for asked, want := range map[batch.Offset]batch.Offset{3: 10, 50: 50, 500: 100} {
		f := newFixture(t)
		f.observe(func(l *Log) { l.Start = 10 })
		f.position.Start = asked
		f.fetch(sessionID(1), upTo(1))
		f.wantStart(want)
		if missed := f.counts[share.Deleted]; missed != (share.Range{First: asked, Next: 10}).Len() {
			t.Errorf("a start at offset %d counts %d records as deleted", asked, missed)
		}
	}
}

func TestFailedJoinIsRepeatedWhileTheFetchWaits(t *testing.T) {
	for name, change := range map[string]func(*fixture){
		"error":     func(f *fixture) { f.callErr = errTest },
		"no offset": func(f *fixture) { f.position = share.Position{} },
		"full disk": func(f *fixture) { f.full = true },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			position := f.position
			change(f)
			waiting := f.fetch(sessionID(1), upTo(5))
			f.advance(time.Second)
			f.want(waiting, nothing)

			f.callErr, f.position, f.full = nil, position, false
			f.advance(joinPause)
			f.want(waiting, "offsets 0-4 (attempt 1)")
		})
	}
}

func TestOnlyACommittedStartOffsetIsReported(t *testing.T) {
	f := newFixture(t)
	f.fetch(sessionID(1), upTo(5))
	f.wantAck(nil, sessionID(1), ack(share.Accept, offsets(0, 1)))
	f.slowDisk = true
	f.startAck(sessionID(1), ack(share.Accept, offsets(2, 4)))

	f.step(f.leader.Maintain)
	if want := []share.Position{{ID: f.position.ID, Start: 2}}; !reflect.DeepEqual(f.reports, want) {
		t.Errorf("reports %+v, want %+v", f.reports, want)
	}
}

func TestOnlyAReplyWithoutOffsetRemovesTheGroup(t *testing.T) {
	f := newFixture(t)
	f.fetch(sessionID(1), upTo(5))
	f.end(sessionID(1))

	f.position, f.callErr = share.Position{}, errTest
	f.step(f.leader.Maintain)
	f.wantStart(0)

	f.callErr = nil
	f.step(f.leader.Maintain)
	if len(f.committed.Groups()) != 0 || len(f.leader.queues) != 0 {
		t.Errorf("%d groups and %d queues are left", len(f.committed.Groups()), len(f.leader.queues))
	}
}
