package sharequeue

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/gaps"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

func TestReturnedRecordsAreDeliveredFirst(t *testing.T) {
	f := newFixture(t)
	f.want(f.fetch(1, 5), "0-4/1")
	f.want(f.fetch(2, 5), "5-9/1")

	f.wantAck(nil, 1, ack(share.Accept, 0, 1), ack(share.Release, 1, 2), ack(share.Reject, 2, 3), ack(share.Gap, 3, 4))
	f.want(f.fetch(3, 4), "1-1/2 3-3/2 10-11/1")
	f.wantStart(1)

	want := share.Progress{Group: testGroup, Position: share.Position{ID: f.position.ID, Start: 1}, Lag: 98, Locked: 10}
	if got := f.progress(); got != want {
		t.Errorf("progress %+v, want %+v", got, want)
	}
	if want := ([share.Outcomes]int64{share.Accepted: 1, share.Rejected: 1, share.Dropped: 1, share.Released: 2}); f.counts != want {
		t.Errorf("outcomes %v, want %v", f.counts, want)
	}
}

func TestOnlyTheHolderOfAllLocksCanAcknowledge(t *testing.T) {
	f := newFixture(t)
	f.fetch(1, 5)
	f.fetch(2, 5)
	f.wantAck(nil, 1, ack(share.Accept, 0, 1))

	for _, wrong := range []share.Ack{
		ack(share.Accept, 0, 1),   // accepted before
		ack(share.Accept, 4, 6),   // partly of another session
		ack(share.Renew, 50, 51),  // never delivered
		ack(share.Release, 1, 2),  // twice in the request
		ack(share.Accept, 30, 30), // empty
	} {
		f.wantAck(share.ErrNotLocked, 1, ack(share.Accept, 1, 2), wrong)
		f.wantAck(share.ErrNotLocked, 1, wrong, ack(share.Accept, 1, 2))
	}
	f.wantAck(share.ErrNotLocked, 7, ack(share.Accept, 1, 2))
	f.wantAck(nil, 1, ack(share.Accept, 1, 5))
}

func TestClientsLearnOnlyOfCommittedChanges(t *testing.T) {
	f := newFixture(t)
	f.fetch(1, 5)

	f.slowDisk = true
	accept := f.startAck(1, ack(share.Accept, 0, 5))
	delivery := f.fetch(2, 5)
	f.want(delivery, "")
	f.wantAck(share.ErrNotLocked, 2, ack(share.Accept, 5, 6))
	if !errors.Is(*accept, errNoResponse) {
		t.Fatalf("an accept got %v before its commit", *accept)
	}

	f.failOver()
	if !errors.Is(*accept, share.ErrNotLeader) || !errors.Is(delivery.err, share.ErrNotLeader) {
		t.Fatalf("the accept got %v and the fetch %v, want ErrNotLeader for both", *accept, delivery.err)
	}
	f.slowDisk = false
	f.want(f.fetch(3, 10), "0-4/2 5-9/1")
}

func TestRenewalReleaseAndExpiryBelowTheLimitWriteNothing(t *testing.T) {
	f := newFixture(t)
	f.fetch(1, 3)
	frames := f.frames

	f.advance(20 * time.Second)
	f.wantAck(nil, 1, ack(share.Renew, 0, 1), ack(share.Release, 1, 2))
	f.advance(20 * time.Second)
	if f.frames != frames || f.progress().Locked != 1 {
		t.Fatalf("%d frames and %d locks, want none and the renewed one", f.frames-frames, f.progress().Locked)
	}

	f.wantAck(share.ErrNotLocked, 1, ack(share.Accept, 2, 3))
	f.advance(10 * time.Second)
	f.wantAck(share.ErrNotLocked, 1, ack(share.Accept, 0, 1))
}

func TestEveryWayOfFailingExhaustsTheLastAttempt(t *testing.T) {
	for name, fail := range map[string]func(f *fixture, session uint64){
		"release":    func(f *fixture, s uint64) { f.wantAck(nil, s, ack(share.Release, 0, 1)) },
		"expiry":     func(f *fixture, _ uint64) { f.advance(f.settings.LockDuration) },
		"disconnect": (*fixture).end,
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			for session, want := range []string{"0-0/1", "0-0/2", "0-0/3"} {
				f.wantExhausted(0)
				f.want(f.fetch(uint64(session), 1), want)
				fail(f, uint64(session))
			}
			f.wantExhausted(1)
			f.wantStart(1)
		})
	}
}

func (f *fixture) wantExhausted(want int64) {
	f.t.Helper()
	if got := f.counts[share.Exhausted]; got != want {
		f.t.Fatalf("%d records are exhausted, want %d", got, want)
	}
}

// lastAttempts leaves the first records with one attempt each.
func (f *fixture) lastAttempts(records batch.Offset) {
	for range f.settings.DeliveryLimit - 1 {
		f.fetch(99, int(records))
		f.wantAck(nil, 99, ack(share.Release, 0, records))
	}
}

func TestLastAttemptReturnsIfTheMemberIsNotToBlame(t *testing.T) {
	for name, interrupt := range map[string]func(*fixture){
		"failover": func(f *fixture) {
			f.fetch(1, 1)
			f.failOver()
		},
		"stale settings": func(f *fixture) {
			f.fetch(1, 1)
			f.stale = true
			f.end(1)
			f.stale = false
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.lastAttempts(1)
			interrupt(f)
			f.want(f.fetch(2, 5), "0-0/4")
		})
	}
}

func TestUnsentDeliveryIsNoAttempt(t *testing.T) {
	for name, interrupt := range map[string]func(*fixture){
		"session ends before the commit": func(f *fixture) {
			f.slowDisk = true
			f.fetch(1, 1)
			f.end(1)
			f.slowDisk = false
			f.run()
		},
		"fetch ends before the commit": func(f *fixture) {
			f.slowDisk = true
			f.fetch(1, 1).gone = true
			f.slowDisk = false
			f.run()
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			for _, want := range []string{"0-0/1", "0-0/2", "0-0/3"} {
				interrupt(f)
				interrupt(f)

				frames := f.frames
				f.want(f.fetch(2, 1), want)
				if f.frames == frames {
					t.Errorf("%s was sent without a commit", want)
				}

				f.wantExhausted(0)
				f.wantAck(nil, 2, ack(share.Release, 0, 1))
			}
			f.wantExhausted(1)
		})
	}
}

func TestSlowDiskCostsARecordNoAttempt(t *testing.T) {
	f := newFixture(t)
	f.observe(func(l *Log) { l.HighWatermark = 1 })
	f.slowDisk = true
	for session := range uint64(5) {
		f.fetch(session, 1)
		f.advance(time.Minute)
		f.end(session)
	}

	waiting := f.fetch(9, 1)
	f.slowDisk = false
	f.run()
	f.want(waiting, "0-0/1")
}

func TestLastAttemptIsItsSessionsOnlyLock(t *testing.T) {
	f := newFixture(t)
	f.fetch(99, 2)
	f.want(f.fetch(1, 1), "2-2/1")
	f.wantAck(nil, 99, ack(share.Release, 0, 2))
	f.fetch(99, 2)
	f.wantAck(nil, 99, ack(share.Release, 0, 2))

	busy := f.fetch(1, 10)
	f.want(busy, "")
	f.want(f.fetch(2, 10), "0-0/3")
	f.want(f.read(3, Acquisition{Read: offsets(0, 9), Records: []share.Range{offsets(0, 9)}, MaxRecords: 9}), "1-1/3")
	f.want(busy, "3-12/1")

	again := f.fetch(2, 10)
	f.want(again, "")
	if !busy.heldBack || !again.heldBack {
		t.Errorf("held back: %v while the last attempt was next, %v while it was locked", busy.heldBack, again.heldBack)
	}
	f.wantAck(nil, 2, ack(share.Accept, 0, 1))
	f.want(again, "13-22/1")
}

func TestLockLimitCountsOnlyUnfinishedRecords(t *testing.T) {
	f := newFixture(t)
	f.settings.MaxLocks = 10
	wholeBatch := Acquisition{Read: offsets(0, 100), Records: []share.Range{offsets(0, 100)}, MaxRecords: 1}
	f.want(f.read(1, wholeBatch), "0-9/1")

	holder, other := f.fetch(1, 20), f.fetch(2, 20)
	if !holder.heldBack || other.heldBack {
		t.Fatalf("held back: %v with locks and %v without, want only the first", holder.heldBack, other.heldBack)
	}

	// Offset 0 stays locked, and takes one lock however far the others get.
	f.end(2)
	f.wantAck(nil, 1, ack(share.Accept, 1, 10))
	f.want(holder, "10-18/1")
	f.wantAck(nil, 1, ack(share.Accept, 10, 19))
	f.want(f.fetch(3, 20), "19-27/1")
}

func TestGapsAreFinishedOnlyAsFarAsTheRecordsAreLocked(t *testing.T) {
	f := newFixture(t)
	read := Acquisition{Read: offsets(0, 20), Records: []share.Range{offsets(2, 5), offsets(8, 12), offsets(15, 16)}}

	read.MaxRecords, read.Exact = 4, true
	f.want(f.read(1, read), "2-4/1 8-8/1")
	read.MaxRecords, read.Exact = 1, false
	f.want(f.read(2, read), "9-11/1")
	f.want(f.read(3, read), "15-15/1")
	f.want(f.fetch(4, 1), "20-20/1")

	// Compaction has removed offsets 2 to 4. The locked one stays with its session.
	f.wantAck(nil, 1, ack(share.Release, 2, 4))
	f.want(f.read(4, Acquisition{Read: offsets(2, 8), MaxRecords: 1}), "")
	f.wantStart(4)
}

func TestReadThatProvesNothingSkipsNothing(t *testing.T) {
	f := newFixture(t)
	f.want(f.read(1, Acquisition{MaxRecords: 5}), "")
	f.want(f.read(1, Acquisition{Read: offsets(10, 30), Records: []share.Range{offsets(20, 30)}, MaxRecords: 5}), "")
	f.want(f.fetch(1, 5), "0-4/1")
}

func TestReadCommittedStopsAtTheLastStableOffset(t *testing.T) {
	f := newFixture(t)
	f.settings.ReadCommitted = true
	f.observe(func(l *Log) { l.LastStable = 3 })
	f.want(f.fetch(1, 10), "0-2/1")

	waiting := f.fetch(2, 10)
	f.want(waiting, "")
	f.observe(func(l *Log) { l.LastStable = 5 })
	f.want(waiting, "3-4/1")
}

func TestSlowReaderDelaysOthersByOneTurn(t *testing.T) {
	f := newFixture(t)
	f.fetch(3, 1)
	slow := newFetch(1, 5)
	slow.slow = true
	f.start(slow)

	accept := f.startAck(3, ack(share.Accept, 0, 1))
	next := f.fetch(2, 5)
	f.want(next, "")
	f.advance(turnDuration)
	f.want(next, "1-5/1")
	if *accept != nil {
		t.Fatalf("accept: %v", *accept)
	}
}

func TestEndedFetchesTakeNoTurn(t *testing.T) {
	f := newFixture(t)
	f.observe(func(l *Log) { l.HighWatermark = 0 })
	f.fetch(1, 5).gone = true
	expired := newFetch(2, 5)
	expired.MaxWait = time.Second
	f.start(expired)
	last := f.fetch(3, 5)

	f.advance(2 * time.Second)
	f.observe(func(l *Log) { l.HighWatermark = 5 })
	f.want(last, "0-4/1")
}

func TestTurnEndsBeforeALongRunOfFinishedRecords(t *testing.T) {
	f := newFixture(t)
	f.settings.MaxLocks = 2000
	f.observe(func(l *Log) { l.HighWatermark = 5000 })
	f.fetch(1, 1000)
	f.wantAck(nil, 1, ack(share.Release, 0, 1), ack(share.Accept, 1, 1000))

	if turn := f.fetch(1, 500).turn; turn != offsets(0, 1) {
		t.Errorf("the turn is %+v, want only offset 0", turn)
	}
}

func TestRetentionFinishesAvailableRecordsAndSaysSo(t *testing.T) {
	f := newFixture(t)
	f.fetch(1, 4)
	f.wantAck(nil, 1, ack(share.Release, 0, 2))

	f.observe(func(l *Log) { l.Start, l.Gaps = 10, gaps.List{{First: 9, Next: 10}} })
	f.want(f.fetch(2, 1), "10-10/1")
	if f.counts[share.Deleted] != 7 || !strings.Contains(f.logged.String(), "records=7") {
		t.Errorf("%d records count as deleted, want 7; log: %s", f.counts[share.Deleted], &f.logged)
	}

	f.wantAck(nil, 1, ack(share.Accept, 2, 4))
	f.wantStart(10)
}

func TestFullDiskAndStaleMetadataStopDeliveryAndKeepLocks(t *testing.T) {
	for want, set := range map[error]func(*fixture, bool){
		share.ErrDiskFull:  func(f *fixture, on bool) { f.full = on },
		share.ErrNotLeader: func(f *fixture, on bool) { f.stale = on },
	} {
		f := newFixture(t)
		f.fetch(1, 5)
		frames := f.frames

		set(f, true)
		f.wantAck(want, 1, ack(share.Accept, 0, 5))
		f.want(f.fetch(1, 5), "")
		waiting := f.fetch(1, 5)
		if waiting.turn.Len() > 0 || f.frames != frames {
			t.Fatalf("%v: the next fetch got the turn %+v, and %d frames were written", want, waiting.turn, f.frames-frames)
		}

		set(f, false)
		f.advance(writePause)
		f.want(waiting, "5-9/1")
		f.wantAck(nil, 1, ack(share.Accept, 0, 10))
	}
}

// FuzzAcknowledgments has two sessions fetch and acknowledge anything. No record may be confirmed
// twice or return afterward, and each delivery must raise its count.
func FuzzAcknowledgments(f *testing.F) {
	f.Add([]byte{5, 0, 9, 1, 0, 3, 2, 3, 2, 13, 0, 9, 6, 0, 0, 5, 0, 9, 7, 0, 0, 5, 0, 9, 3, 3, 1})

	f.Fuzz(func(t *testing.T, script []byte) {
		x := newFixture(t)
		var confirmed [100]bool
		var counts [100]share.DeliveryCount

		for ; len(script) >= 3; script = script[3:] {
			kind, session := script[0]%8, uint64(script[0]/8%2)
			first := batch.Offset(script[1] % 100)
			next := min(first+batch.Offset(script[2]%20), 100)

			switch kind {
			case 5:
				r := x.fetch(session, 1+int(script[2]%20))
				r.gone = true
				for _, a := range r.acquired {
					for i := a.First; i < a.Next; i++ {
						if confirmed[i] || a.Count <= counts[i] {
							t.Fatalf("offset %d has count %d after %d; confirmed: %v", i, a.Count, counts[i], confirmed[i])
						}
						counts[i] = a.Count
					}
				}
			case 6:
				x.advance(time.Duration(script[1]) * time.Second)
			case 7:
				x.failOver()
			default:
				sent := ack(share.AckType(kind), first, next)
				final := *x.startAck(session, sent) == nil && (sent.Type == share.Accept || sent.Type == share.Reject)
				for i := first; final && i < next; i++ {
					if confirmed[i] || counts[i] == 0 {
						t.Fatalf("offset %d is confirmed after %d deliveries; before: %v", i, counts[i], confirmed[i])
					}
					confirmed[i] = true
				}
			}
		}
	})
}
