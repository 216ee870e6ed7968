package sharequeue

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/share"
)

// export returns the committed state of the test's group, as a position for another cluster.
func (f *fixture) export() (p share.Position) {
	f.step(func(now time.Time) { p = f.leader.Export(now, testGroup).Position })
	return p
}

// newImportFixture returns a leader whose coordinator has the state of another: offset 0 has returned,
// 1 awaits its dead letter, and 2 to 9 are accepted.
func newImportFixture(t *testing.T) *fixture {
	source := newFixture(t)
	source.settings.DeadLetterTopic = "dlq"
	source.fetch(sessionID(1), upTo(10))
	source.wantAck(nil, sessionID(1), ack(share.Release, offset(0)), ack(share.Reject, offset(1)), ack(share.Accept, offsets(2, 9)))

	f := newFixture(t)
	f.settings.DeadLetterTopic = "dlq"
	f.position = source.export()
	return f
}

func TestImportedStateKeepsDelaysAndDeadLetters(t *testing.T) {
	f := newImportFixture(t)
	f.settings.Backoff = share.Backoff{First: 5 * time.Second, Max: time.Minute}
	f.want(f.fetch(sessionID(1), upTo(1)), "offset 10 (attempt 1)")
	if len(f.writes) != 1 || f.writes[0].Records[0] != (share.Failed{Range: offset(1), Count: 1, Cause: share.Rejected}) {
		t.Fatalf("writes of dead letters = %+v, want that of offset 1", f.writes)
	}

	f.advance(5 * time.Second)
	f.want(f.fetch(sessionID(2), upTo(2)), "offset 0 (attempt 2), offset 11 (attempt 1)")
}

func TestImportSurvivesAFailoverAfterEachFrame(t *testing.T) {
	for committed := range 2 {
		f := newImportFixture(t)
		f.slowDisk = true
		f.fetch(sessionID(1), upTo(2))
		for _, p := range f.inFlight[:committed] {
			f.committed.Apply(p.frame)
		}

		f.failOver()
		f.slowDisk = false
		f.want(f.fetch(sessionID(2), upTo(2)), "offset 0 (attempt 2), offset 10 (attempt 1)")
	}
}

func TestImportWaitsForDiskSpace(t *testing.T) {
	f := newImportFixture(t)
	f.full = true
	r := f.fetch(sessionID(1), upTo(2))
	f.want(r, nothing)

	f.full = false
	f.advance(time.Second)
	f.want(r, "offset 0 (attempt 2), offset 10 (attempt 1)")
}

func TestDeliveriesBeyondTheLogAreDropped(t *testing.T) {
	f := newImportFixture(t)
	f.observe(func(l *Log) { l.HighWatermark = 5 })
	f.want(f.fetch(sessionID(1), upTo(10)), "offsets 0-4 (attempt 1)")
}

func TestExportMakesANewLeaderRepeatADeadLetter(t *testing.T) {
	f := newImportFixture(t)
	f.fetch(sessionID(1), upTo(1))
	f.failOver()

	if f.export(); len(f.writes) != 1 {
		t.Errorf("writes of dead letters = %+v, want one", f.writes)
	}
}
