package sharequeue

import (
	"reflect"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

func withDeadLetters(t *testing.T) *fixture {
	f := newFixture(t)
	f.settings.DeadLetterTopic = "dlq.payments"
	return f
}

func (f *fixture) wantWrite(want ...share.Failed) {
	f.t.Helper()
	if len(f.writes) != 1 || !reflect.DeepEqual(f.writes[0].Records, want) {
		f.t.Fatalf("writes of dead letters %+v, want one of %+v", f.writes, want)
	}
}

func TestFailedRecordIsFinishedOnlyAfterItsDeadLetter(t *testing.T) {
	f := withDeadLetters(t)
	f.lastAttempts(1)
	f.fetch(sessionID(1), upTo(1))
	f.fetch(sessionID(2), upTo(3))

	f.slowDisk = true
	f.end(sessionID(1))
	f.startAck(sessionID(2), ack(share.Reject, offsets(1, 3)))
	if f.step(f.leader.Maintain); len(f.writes) != 0 {
		t.Fatalf("dead letters are written before the failures are committed: %+v", f.writes)
	}

	f.slowDisk = false
	f.run()
	rejected := share.Failed{Range: offsets(1, 3), Count: 1, Cause: share.Rejected}
	f.wantWrite(share.Failed{Range: offset(0), Count: 3, Cause: share.Exhausted}, rejected)
	f.wantStart(0)

	f.endWrite(2, errTest)
	f.wantStart(2)
	f.advance(letterPause)
	rejected.First = 2
	f.wantWrite(rejected)
	f.endWrite(4, nil)
	f.wantStart(4)
	if f.counts[share.DeadLettered] != 4 || len(f.writes) != 0 {
		t.Errorf("%d dead letters are counted and %d writes left, want 4 and none", f.counts[share.DeadLettered], len(f.writes))
	}
}

func TestWaitingDeadLettersOutlastFailoverAndRetention(t *testing.T) {
	f := withDeadLetters(t)
	f.fetch(sessionID(1), upTo(2))
	f.wantAck(nil, sessionID(1), ack(share.Reject, offsets(0, 1)))

	f.observe(func(l *Log) { l.Start = 10 })
	f.failOver()
	f.step(f.leader.Maintain)
	f.wantWrite(share.Failed{Range: offsets(0, 1), Count: 1, Cause: share.Rejected})
	if p := f.progress(); p.Start != 0 || p.DeadLetters != 2 || p.Lag != 92 {
		t.Errorf("progress %+v, want start offset 0, 2 dead letters and a lag of 92", p)
	}
}

func TestWaitingDeadLettersStopDeliveryUntilTheSettingIsRemoved(t *testing.T) {
	f := withDeadLetters(t)
	f.fetch(sessionID(1), upTo(50))
	f.wantAck(nil, sessionID(1), ack(share.Reject, offsets(0, 49)))
	waiting := f.fetch(sessionID(1), upTo(1))
	f.endWrite(0, errTest)

	f.settings.DeadLetterTopic, f.stale = "", true
	f.advance(3 * letterPause)
	f.wantStart(0)
	f.want(waiting, nothing)

	f.stale = false
	f.advance(letterPause)
	f.want(waiting, "offset 50 (attempt 1)")
	f.wantDropped(50, "records=50 first_offset=0")
}

func (f *fixture) wantDropped(records int64, logged string) {
	f.t.Helper()
	if got := f.counts[share.Dropped]; got != records || !strings.Contains(f.logged.String(), logged) {
		f.t.Errorf("%d records count as dropped, want %d and %q in the log: %s", got, records, logged, &f.logged)
	}
}

func TestFailedRecordsWithoutADeadLetterTopicAreLogged(t *testing.T) {
	f := newFixture(t)
	f.lastAttempts(1)
	f.fetch(sessionID(1), upTo(1))
	f.fetch(sessionID(2), upTo(3))

	f.wantAck(nil, sessionID(2), ack(share.Accept, offset(1)), ack(share.Reject, offsets(2, 3)))
	f.wantDropped(2, "records=2 first_offset=2")
	f.end(sessionID(1))
	f.wantDropped(3, "records=1 first_offset=0")
}

func TestDeadLetterOfAnEarlierStateFinishesNothing(t *testing.T) {
	f := withDeadLetters(t)
	f.fetch(sessionID(1), upTo(2))
	f.wantAck(nil, sessionID(1), ack(share.Reject, offsets(0, 1)))

	f.position.ID = share.StateID{2}
	f.want(f.fetch(sessionID(2), upTo(2)), "offsets 0-1 (attempt 1)")
	f.endWrite(2, nil)
	f.wantStart(0)
}

func TestDeadLettersAreWrittenInParts(t *testing.T) {
	f := withDeadLetters(t)
	f.settings.MaxLocks = 2000
	f.observe(func(l *Log) { l.HighWatermark = 2000 })
	f.fetch(sessionID(1), upTo(lettersPerWrite+1))
	f.wantAck(nil, sessionID(1), ack(share.Reject, offsets(0, lettersPerWrite)))

	f.wantWrite(share.Failed{Range: offsets(0, lettersPerWrite-1), Count: 1, Cause: share.Rejected})
	f.endWrite(lettersPerWrite, nil)
	f.wantWrite(share.Failed{Range: offset(lettersPerWrite), Count: 1, Cause: share.Rejected})
}
