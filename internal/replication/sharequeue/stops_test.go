package sharequeue

import (
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/gaps"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

func TestPauseUsesNoAttemptAndResumeReachesAWaitingFetch(t *testing.T) {
	f := newFixture(t)
	before := f.fetch(sessionID(1), upTo(2))

	// The pause comes while this delivery is being committed.
	f.slowDisk = true
	inFlight := f.fetch(sessionID(2), upTo(2))
	f.settings.Paused = true
	f.slowDisk = false
	f.run()
	f.want(inFlight, nothing)

	f.ackAll(share.Accept, before)
	waiting := f.fetch(sessionID(2), upTo(3))
	f.advance(10 * time.Minute)
	f.want(waiting, nothing)
	if stop := f.progress().Stop; stop != share.Paused {
		t.Fatalf("the queue has stopped for %q", stop)
	}

	f.settings.Paused = false
	f.advance(writePause)
	f.want(waiting, "offsets 2-4 (attempt 1)")
}

func TestRecordsThatAwaitDeadLettersStopTheQueueAndItSaysSo(t *testing.T) {
	f := newFixture(t)
	f.settings.DeadLetterTopic = "dlq"
	all := f.fetch(sessionID(1), upTo(100))
	if stop := f.progress().Stop; stop != share.Flowing {
		t.Fatalf("locks alone have stopped the queue for %q", stop)
	}

	f.ackAll(share.Reject, all)
	f.want(f.fetch(sessionID(1), upTo(100)), nothing)
	if stop := f.progress().Stop; stop != share.DeadLetterLimit {
		t.Errorf("the queue has stopped for %q", stop)
	}
}

func TestCompactedRecordsAreCountedAndOtherGapsAreNot(t *testing.T) {
	f := newFixture(t)
	f.wantAck(nil, sessionID(1), ack(share.Release, f.fetch(sessionID(1), upTo(2)).acquired[0].Range))

	// Offsets 0 to 5 are compacted, apart from a marker at 3. The gap at 7 is above the clean point.
	f.observe(func(l *Log) {
		l.Compacted = 6
		l.Gaps = gaps.List{{First: 3, Next: 4}}
	})
	read := Acquisition{Read: share.Ranges{offsets(0, 8)}, Records: share.Ranges{offset(6), offset(8)}, MaxRecords: 5}
	f.want(f.read(sessionID(1), read), "offset 6 (attempt 1), offset 8 (attempt 1)")

	if n := f.counts[share.Deleted]; n != 5 || !strings.Contains(f.logged.String(), "records=5 first_offset=0") {
		t.Errorf("%d records count as deleted, want 5; the log has %q", n, f.logged.String())
	}
}
