package sharequeue

import (
	"reflect"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

func TestLastAttemptIsItsSessionsOnlyLock(t *testing.T) {
	f := newFixture(t)
	f.lastAttempts(2)
	f.want(f.fetch(sessionID(1), upTo(10)), "offset 0 (attempt 3)")

	wholeBatch := Acquisition{Read: share.Ranges{offsets(0, 8)}, Records: []share.Range{offsets(0, 8)}, MaxRecords: 9, LastAttempt: true}
	f.want(f.read(sessionID(2), wholeBatch), "offset 1 (attempt 3)")

	again := f.fetch(sessionID(1), upTo(10))
	f.want(again, nothing)
	if !again.heldBack {
		t.Error("the fetch is not told that its last attempt holds it back")
	}
	f.wantAck(nil, sessionID(1), ack(share.Accept, offset(0)))
	f.want(again, "offsets 2-11 (attempt 1)")
}

func TestWaitingLastAttemptHoldsBackNoOtherRecord(t *testing.T) {
	f := newFixture(t)
	f.lastAttempts(2)

	// The member's long job is in another partition.
	f.holder(sessionID(1)).locks = 1
	f.want(f.fetch(sessionID(1), upTo(3)), "offsets 2-4 (attempt 1)")

	wholeBatch := Acquisition{Read: share.Ranges{offsets(0, 8)}, Records: []share.Range{offsets(0, 8)}, MaxRecords: 9}
	f.want(f.read(sessionID(1), wholeBatch), "offsets 5-8 (attempt 1)")
	f.want(f.fetch(sessionID(2), upTo(3)), "offset 0 (attempt 3)")
}

func TestOneMemberAtATimeIsDrainedForAPartOfTheWait(t *testing.T) {
	f := newFixture(t)
	f.lastAttempts(1)
	wantDrain := func(id sessionID, mode Mode, want time.Duration) {
		t.Helper()
		f.holder(id).locks++
		r := newFetch(id, upTo(1))
		r.Mode = mode
		if f.start(r); r.drain != want || (want == 0) != (len(r.acquired) > 0) {
			t.Fatalf("session %d is to drain for %v and has got %q, want a drain of %v or else a record", id, r.drain, r, want)
		}
	}

	wantDrain(sessionID(1), Invite, 0)
	f.advance(8 * time.Second)
	wantDrain(sessionID(1), InviteIfIdle, 0)
	wantDrain(sessionID(1), Invite, 2*time.Second)
	wantDrain(sessionID(2), Invite, 0)
	f.advance(12 * time.Second)
	wantDrain(sessionID(2), Invite, 5*time.Second)
	f.advance(8 * time.Hour)
	wantDrain(sessionID(1), Invite, drainMax)
}

func TestLoweredLimitExhaustsNoRecordThatCameWithOthers(t *testing.T) {
	f := newFixture(t)
	f.settings.DeliveryLimit = 10
	for range 3 {
		f.fetch(sessionID(1), upTo(5))
		f.wantAck(nil, sessionID(1), ack(share.Release, offsets(0, 4)))
	}

	f.fetch(sessionID(1), upTo(5))
	f.settings.DeliveryLimit = 3
	f.wantAck(nil, sessionID(1), ack(share.Release, offsets(0, 2)))
	f.end(sessionID(1))
	f.wantExhausted(0)

	f.want(f.fetch(sessionID(2), upTo(5)), "offset 0 (attempt 5)")
	f.end(sessionID(2))
	f.wantExhausted(1)
}

func TestReservedFetchDoesNotWait(t *testing.T) {
	for name, prepare := range map[string]func(*fixture){
		"only ordinary records": func(*fixture) {},
		"no records":            func(f *fixture) { f.observe(func(l *Log) { l.HighWatermark = 0 }) },
		"stale metadata": func(f *fixture) {
			f.lastAttempts(1)
			f.stale = true
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			prepare(f)

			var got Offer
			r := newFetch(sessionID(1), upTo(1))
			r.Mode = Reserved
			r.Offer = func(o Offer) bool {
				got = o
				return true
			}
			f.step(func(now time.Time) { f.leader.Fetch(now, r.Fetch) })
			if !reflect.DeepEqual(got, Offer{NoLastAttempt: true}) {
				t.Errorf("offer = %+v, want NoLastAttempt", got)
			}
		})
	}
}

// A count that stays too high would keep the member from all last attempts.
func TestEveryEndOfALockReachesItsHolder(t *testing.T) {
	for name, end := range map[string]func(*fixture){
		"accept":     func(f *fixture) { f.wantAck(nil, sessionID(1), ack(share.Accept, offsets(0, 2))) },
		"expiry":     func(f *fixture) { f.advance(f.settings.LockDuration) },
		"disconnect": func(f *fixture) { f.end(sessionID(1)) },
		"failover":   (*fixture).failOver,
		"reset": func(f *fixture) {
			f.position.ID = share.StateID{2}
			f.step(f.leader.Maintain)
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.fetch(sessionID(1), upTo(3))

			f.slowDisk = true
			f.fetch(sessionID(1), upTo(3)).gone = true
			if got := f.holder(sessionID(1)).locks; got != 3 {
				t.Fatalf("the holder has %d locks, want the 3 that were sent", got)
			}

			f.slowDisk = false
			end(f)
			if got := f.holder(sessionID(1)).locks; got != 0 {
				t.Errorf("the holder has %d locks left", got)
			}
		})
	}
}
