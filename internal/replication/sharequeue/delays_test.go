package sharequeue

import (
	"fmt"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

// newDelayFixture has one record, and delays of 5, 10, 20 and then 25 s.
func newDelayFixture(t *testing.T) *fixture {
	f := newFixture(t)
	f.observe(func(l *Log) { l.HighWatermark = 1 })
	f.settings.DeliveryLimit = 6
	f.settings.Backoff = share.Backoff{First: 5 * time.Second, Max: 25 * time.Second}
	return f
}

// wantDelay requires that a session gets an attempt of offset 0 after exactly a delay.
func (f *fixture) wantDelay(id sessionID, delay time.Duration, attempt int) {
	f.t.Helper()
	r := f.fetch(id, upTo(1))
	f.advance(delay - time.Millisecond)
	f.want(r, nothing)
	if p := f.progress(); p.Delayed != 1 || p.Locked != 0 || p.Lag != 1 || r.heldBack {
		f.t.Fatalf("progress = %+v and held back = %v, want only one delayed record", p, r.heldBack)
	}

	f.advance(time.Millisecond)
	f.want(r, fmt.Sprintf("offset 0 (attempt %d)", attempt))
}

func TestDelayDoublesAfterEveryWayOfFailing(t *testing.T) {
	for name, fail := range map[string]func(f *fixture, s sessionID){
		"release":    func(f *fixture, s sessionID) { f.wantAck(nil, s, ack(share.Release, offset(0))) },
		"expiry":     func(f *fixture, _ sessionID) { f.advance(f.settings.LockDuration) },
		"disconnect": (*fixture).end,
	} {
		t.Run(name, func(t *testing.T) {
			f := newDelayFixture(t)
			f.fetch(sessionID(0), upTo(1))
			for i, seconds := range []time.Duration{5, 10, 20, 25, 25} {
				fail(f, sessionID(i))
				f.wantDelay(sessionID(i+1), seconds*time.Second, i+2)
			}

			fail(f, sessionID(5))
			f.wantExhausted(1)
			if returned := f.counts[share.Released] + f.counts[share.Expired]; returned != 5 {
				t.Errorf("%d returns are counted, want 5", returned)
			}
		})
	}
}

func TestOtherRecordsPassDelayedOnesUpToTheLimit(t *testing.T) {
	f := newDelayFixture(t)
	f.observe(func(l *Log) { l.HighWatermark = 100 })
	f.settings.MaxLocks = 10
	f.settings.DeliveryLimit = 2 // so last attempts are delayed

	f.fetch(sessionID(1), upTo(4))
	f.wantAck(nil, sessionID(1), ack(share.Release, offsets(0, 3)))
	f.want(f.fetch(sessionID(1), upTo(20)), "offsets 4-9 (attempt 1)")
	f.wantAck(share.ErrNotLocked, sessionID(1), ack(share.Accept, offset(0)))
	f.wantAck(nil, sessionID(1), ack(share.Release, offsets(4, 9)))

	waiting := f.fetch(sessionID(1), upTo(20))
	f.want(waiting, nothing)
	f.advance(5 * time.Second)
	f.want(waiting, "offset 0 (attempt 2)")
}

func TestNewLeaderStartsTheDelaysAgain(t *testing.T) {
	f := newDelayFixture(t)
	f.fetch(sessionID(1), upTo(1))
	f.end(sessionID(1))
	f.wantDelay(sessionID(2), 5*time.Second, 2)
	f.end(sessionID(2))

	f.advance(7 * time.Second)
	f.failOver()
	f.wantDelay(sessionID(3), 10*time.Second, 3)
}

func TestChangedBackoffAppliesToDelayedRecords(t *testing.T) {
	f := newDelayFixture(t)
	f.settings.Backoff.First = 24 * time.Hour
	f.fetch(sessionID(1), upTo(1))
	f.end(sessionID(1))

	f.settings.Backoff.First = time.Second
	f.wantDelay(sessionID(2), time.Second, 2)
	f.end(sessionID(2))

	f.settings.Backoff.First = 0
	f.want(f.fetch(sessionID(3), upTo(1)), "offset 0 (attempt 3)")
}

func TestUnsentDeliveryIsNotDelayed(t *testing.T) {
	f := newDelayFixture(t)
	f.slowDisk = true
	f.fetch(sessionID(1), upTo(1)).gone = true
	f.slowDisk = false
	f.run()
	f.want(f.fetch(sessionID(2), upTo(1)), "offset 0 (attempt 1)")
}
