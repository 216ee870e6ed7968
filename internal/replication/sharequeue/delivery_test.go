package sharequeue

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/gaps"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

func TestReturnedRecordsAreDeliveredFirst(t *testing.T) {
	f := newFixture(t)
	f.want(f.fetch(sessionID(1), upTo(5)), "offsets 0-4 (attempt 1)")
	f.want(f.fetch(sessionID(2), upTo(5)), "offsets 5-9 (attempt 1)")

	f.wantAck(nil, sessionID(1), ack(share.Accept, offset(0)), ack(share.Release, offset(1)), ack(share.Reject, offset(2)), ack(share.Gap, offset(3)))
	f.want(f.fetch(sessionID(3), upTo(4)), "offset 1 (attempt 2), offset 3 (attempt 2), offsets 10-11 (attempt 1)")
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
	f.fetch(sessionID(1), upTo(5))
	f.fetch(sessionID(2), upTo(5))
	f.wantAck(nil, sessionID(1), ack(share.Accept, offset(0)))

	for _, wrong := range []share.Ack{
		ack(share.Accept, offset(0)),                        // accepted before
		ack(share.Accept, offsets(4, 5)),                    // partly of another session
		ack(share.Renew, offset(50)),                        // never delivered
		ack(share.Release, offset(1)),                       // twice in the request
		ack(share.Accept, share.Range{First: 30, Next: 30}), // empty
	} {
		f.wantAck(share.ErrNotLocked, sessionID(1), ack(share.Accept, offset(1)), wrong)
		f.wantAck(share.ErrNotLocked, sessionID(1), wrong, ack(share.Accept, offset(1)))
	}
	f.wantAck(share.ErrNotLocked, sessionID(7), ack(share.Accept, offset(1)))
	f.wantAck(nil, sessionID(1), ack(share.Accept, offsets(1, 4)))
}

func TestClientsLearnOnlyOfCommittedChanges(t *testing.T) {
	f := newFixture(t)
	f.fetch(sessionID(1), upTo(5))

	f.slowDisk = true
	accept := f.startAck(sessionID(1), ack(share.Accept, offsets(0, 4)))
	delivery := f.fetch(sessionID(2), upTo(5))
	f.want(delivery, nothing)
	f.wantAck(share.ErrNotLocked, sessionID(2), ack(share.Accept, offset(5)))
	if !errors.Is(*accept, errNoResponse) {
		t.Fatalf("an accept got %v before its commit", *accept)
	}

	f.failOver()
	if !errors.Is(*accept, share.ErrNotLeader) || !errors.Is(delivery.err, share.ErrNotLeader) {
		t.Fatalf("the accept got %v and the fetch %v, want ErrNotLeader for both", *accept, delivery.err)
	}
	f.slowDisk = false
	f.want(f.fetch(sessionID(3), upTo(10)), "offsets 0-4 (attempt 2), offsets 5-9 (attempt 1)")
}

func TestRenewalReleaseAndExpiryBelowTheLimitWriteNothing(t *testing.T) {
	f := newFixture(t)
	f.fetch(sessionID(1), upTo(3))
	frames := f.frames

	f.advance(20 * time.Second)
	f.wantAck(nil, sessionID(1), ack(share.Renew, offset(0)), ack(share.Release, offset(1)))
	f.advance(20 * time.Second)
	if f.frames != frames || f.progress().Locked != 1 {
		t.Fatalf("%d frames and %d locks, want none and the renewed one", f.frames-frames, f.progress().Locked)
	}

	f.wantAck(share.ErrNotLocked, sessionID(1), ack(share.Accept, offset(2)))
	f.advance(10 * time.Second)
	f.wantAck(share.ErrNotLocked, sessionID(1), ack(share.Accept, offset(0)))
}

func TestPausedTimeDoesNotCountAgainstALock(t *testing.T) {
	f := newFixture(t)
	f.holder(sessionID(1)).paused = time.Hour // before the delivery
	f.fetch(sessionID(1), upTo(2))
	f.fetch(sessionID(2), upTo(1))

	f.holder(sessionID(1)).paused += time.Minute
	f.advance(time.Minute + f.settings.LockDuration - time.Millisecond)
	f.wantAck(share.ErrNotLocked, sessionID(2), ack(share.Accept, offset(2)))
	f.wantAck(nil, sessionID(1), ack(share.Accept, offset(0)))
	f.advance(time.Millisecond)
	f.wantAck(share.ErrNotLocked, sessionID(1), ack(share.Accept, offset(1)))
}

func TestEveryWayOfFailingExhaustsTheLastAttempt(t *testing.T) {
	for name, fail := range map[string]func(f *fixture, s sessionID){
		"release":    func(f *fixture, s sessionID) { f.wantAck(nil, s, ack(share.Release, offset(0))) },
		"expiry":     func(f *fixture, _ sessionID) { f.advance(f.settings.LockDuration) },
		"disconnect": (*fixture).end,
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			for i, want := range []string{"offset 0 (attempt 1)", "offset 0 (attempt 2)", "offset 0 (attempt 3)"} {
				f.wantExhausted(0)
				f.want(f.fetch(sessionID(i), upTo(1)), want)
				fail(f, sessionID(i))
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
		f.fetch(sessionID(99), upTo(records))
		f.wantAck(nil, sessionID(99), ack(share.Release, offsets(0, records-1)))
	}
}

func TestLastAttemptReturnsIfTheMemberIsNotToBlame(t *testing.T) {
	for name, interrupt := range map[string]func(*fixture){
		"failover": func(f *fixture) {
			f.fetch(sessionID(1), upTo(1))
			f.failOver()
		},
		"eviction": func(f *fixture) {
			f.fetch(sessionID(1), upTo(1))
			f.holder(sessionID(1)).excused = true
			f.end(sessionID(1))
		},
		"stale settings": func(f *fixture) {
			f.fetch(sessionID(1), upTo(1))
			f.stale = true
			f.end(sessionID(1))
			f.stale = false
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.lastAttempts(1)
			interrupt(f)
			f.want(f.fetch(sessionID(2), upTo(5)), "offset 0 (attempt 4)")
		})
	}
}

func TestUnsentDeliveryIsNoAttempt(t *testing.T) {
	for name, interrupt := range map[string]func(*fixture){
		"session ends before the commit": func(f *fixture) {
			f.slowDisk = true
			f.fetch(sessionID(1), upTo(1))
			f.end(sessionID(1))
			f.slowDisk = false
			f.run()
		},
		"fetch ends before the commit": func(f *fixture) {
			f.slowDisk = true
			f.fetch(sessionID(1), upTo(1)).gone = true
			f.slowDisk = false
			f.run()
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			for _, want := range []string{"offset 0 (attempt 1)", "offset 0 (attempt 2)", "offset 0 (attempt 3)"} {
				interrupt(f)
				interrupt(f)

				frames := f.frames
				f.want(f.fetch(sessionID(2), upTo(1)), want)
				if f.frames == frames {
					t.Errorf("%s was sent without a commit", want)
				}

				f.wantExhausted(0)
				f.wantAck(nil, sessionID(2), ack(share.Release, offset(0)))
			}
			f.wantExhausted(1)
		})
	}
}

func TestSlowDiskCostsARecordNoAttempt(t *testing.T) {
	f := newFixture(t)
	f.observe(func(l *Log) { l.HighWatermark = 1 })
	f.slowDisk = true
	for s := range sessionID(5) {
		f.fetch(s, upTo(1))
		f.advance(time.Minute)
		f.end(s)
	}

	waiting := f.fetch(sessionID(9), upTo(1))
	f.slowDisk = false
	f.run()
	f.want(waiting, "offset 0 (attempt 1)")
}

func TestLockLimitCountsOnlyUnfinishedRecords(t *testing.T) {
	f := newFixture(t)
	f.settings.MaxLocks = 10
	wholeBatch := Acquisition{Read: share.Ranges{offsets(0, 99)}, Records: []share.Range{offsets(0, 99)}, MaxRecords: 1}
	f.want(f.read(sessionID(1), wholeBatch), "offsets 0-9 (attempt 1)")

	holder, other := f.fetch(sessionID(1), upTo(20)), f.fetch(sessionID(2), upTo(20))
	if !holder.heldBack || other.heldBack {
		t.Fatalf("held back: %v with locks and %v without, want only the first", holder.heldBack, other.heldBack)
	}

	// Offset 0 stays locked, and takes one lock however far the others get.
	f.end(sessionID(2))
	f.wantAck(nil, sessionID(1), ack(share.Accept, offsets(1, 9)))
	f.want(holder, "offsets 10-18 (attempt 1)")
	f.wantAck(nil, sessionID(1), ack(share.Accept, offsets(10, 18)))
	f.want(f.fetch(sessionID(3), upTo(20)), "offsets 19-27 (attempt 1)")
}

func TestGapsAreFinishedOnlyAsFarAsTheRecordsAreLocked(t *testing.T) {
	f := newFixture(t)
	read := Acquisition{Read: share.Ranges{offsets(0, 19)}, Records: []share.Range{offsets(2, 4), offsets(8, 11), offset(15)}}

	read.MaxRecords, read.Exact = 4, true
	f.want(f.read(sessionID(1), read), "offsets 2-4 (attempt 1), offset 8 (attempt 1)")
	read.MaxRecords, read.Exact = 1, false
	f.want(f.read(sessionID(2), read), "offsets 9-11 (attempt 1)")
	f.want(f.read(sessionID(3), read), "offset 15 (attempt 1)")
	f.want(f.fetch(sessionID(4), upTo(1)), "offset 20 (attempt 1)")

	// Compaction has removed offsets 2 to 4. The locked one stays with its session.
	f.wantAck(nil, sessionID(1), ack(share.Release, offsets(2, 3)))
	f.want(f.read(sessionID(4), Acquisition{Read: share.Ranges{offsets(2, 7)}, MaxRecords: 1}), nothing)
	f.wantStart(4)
}

func TestReadThatProvesNothingSkipsNothing(t *testing.T) {
	f := newFixture(t)
	f.want(f.read(sessionID(1), Acquisition{MaxRecords: 5}), nothing)
	f.want(f.read(sessionID(1), Acquisition{Read: share.Ranges{offsets(10, 29)}, Records: []share.Range{offsets(20, 29)}, MaxRecords: 5}), nothing)
	f.want(f.fetch(sessionID(1), upTo(5)), "offsets 0-4 (attempt 1)")
}

func TestReadCommittedStopsAtTheLastStableOffset(t *testing.T) {
	f := newFixture(t)
	f.settings.ReadCommitted = true
	f.observe(func(l *Log) { l.LastStable = 3 })
	f.want(f.fetch(sessionID(1), upTo(10)), "offsets 0-2 (attempt 1)")

	waiting := f.fetch(sessionID(2), upTo(10))
	f.want(waiting, nothing)
	f.observe(func(l *Log) { l.LastStable = 5 })
	f.want(waiting, "offsets 3-4 (attempt 1)")
}

func TestSlowReaderDelaysOthersByOneTurn(t *testing.T) {
	f := newFixture(t)
	f.fetch(sessionID(3), upTo(1))
	slow := newFetch(sessionID(1), upTo(5))
	slow.slow = true
	f.start(slow)

	accept := f.startAck(sessionID(3), ack(share.Accept, offset(0)))
	next := f.fetch(sessionID(2), upTo(5))
	f.want(next, nothing)
	f.advance(turnDuration)
	f.want(next, "offsets 1-5 (attempt 1)")
	if *accept != nil {
		t.Fatalf("accept: %v", *accept)
	}
}

func TestEndedFetchesTakeNoTurn(t *testing.T) {
	f := newFixture(t)
	f.observe(func(l *Log) { l.HighWatermark = 0 })
	f.fetch(sessionID(1), upTo(5)).gone = true
	expired := newFetch(sessionID(2), upTo(5))
	expired.MaxWait = time.Second
	f.start(expired)
	last := f.fetch(sessionID(3), upTo(5))

	f.advance(2 * time.Second)
	f.observe(func(l *Log) { l.HighWatermark = 5 })
	f.want(last, "offsets 0-4 (attempt 1)")
}

func TestTurnLeavesOutFinishedRecords(t *testing.T) {
	f := newFixture(t)
	f.settings.MaxLocks = 2000
	f.observe(func(l *Log) { l.HighWatermark = 5000 })
	f.fetch(sessionID(1), upTo(1000))
	f.wantAck(nil, sessionID(1), ack(share.Release, offset(0)), ack(share.Accept, offsets(1, 999)))

	if turn := f.fetch(sessionID(1), upTo(500)).turn; !slices.Equal(turn, share.Ranges{offset(0), offsets(1000, 1498)}) {
		t.Errorf("the turn is %+v, want offset 0 and 499 new ones", turn)
	}
}

func TestRetentionFinishesAvailableRecordsAndSaysSo(t *testing.T) {
	f := newFixture(t)
	f.fetch(sessionID(1), upTo(4))
	f.wantAck(nil, sessionID(1), ack(share.Release, offsets(0, 1)))

	f.observe(func(l *Log) { l.Start, l.Gaps = 10, gaps.List{{First: 9, Next: 10}} })
	f.want(f.fetch(sessionID(2), upTo(1)), "offset 10 (attempt 1)")
	if f.counts[share.Deleted] != 7 || !strings.Contains(f.logged.String(), "records=7") {
		t.Errorf("%d records count as deleted, want 7; log: %s", f.counts[share.Deleted], &f.logged)
	}

	f.wantAck(nil, sessionID(1), ack(share.Accept, offsets(2, 3)))
	f.wantStart(10)
}

func TestFullDiskAndStaleMetadataStopDeliveryAndKeepLocks(t *testing.T) {
	for want, set := range map[error]func(*fixture, bool){
		share.ErrDiskFull:  func(f *fixture, on bool) { f.full = on },
		share.ErrNotLeader: func(f *fixture, on bool) { f.stale = on },
	} {
		f := newFixture(t)
		f.fetch(sessionID(1), upTo(5))
		frames := f.frames

		set(f, true)
		f.wantAck(want, sessionID(1), ack(share.Accept, offsets(0, 4)))
		f.want(f.fetch(sessionID(1), upTo(5)), nothing)
		waiting := f.fetch(sessionID(1), upTo(5))
		if waiting.turn.Len() > 0 || f.frames != frames {
			t.Fatalf("%v: the next fetch got the turn %+v, and %d frames were written", want, waiting.turn, f.frames-frames)
		}

		set(f, false)
		f.advance(writePause)
		f.want(waiting, "offsets 5-9 (attempt 1)")
		f.wantAck(nil, sessionID(1), ack(share.Accept, offsets(0, 9)))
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
			kind, s := script[0]%8, sessionID(script[0]/8%2)
			first := batch.Offset(script[1] % 100)
			next := min(first+batch.Offset(script[2]%20), 100)

			switch kind {
			case 5:
				r := x.fetch(s, upTo(1+script[2]%20))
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
				sent := ack(share.AckType(kind), share.Range{First: first, Next: next})
				final := *x.startAck(s, sent) == nil && (sent.Type == share.Accept || sent.Type == share.Reject)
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
