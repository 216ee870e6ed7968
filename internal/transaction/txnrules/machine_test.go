package txnrules

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
)

func TestMarkers(t *testing.T) {
	runScenarios(t, []scenario{
		{"only failed ones are repeated, with a backoff", func(f *fixture, p txn.Pair) {
			ref := f.add(p, pa, pb).ok().Ref
			f.end(p, commit, oldClient).ok()
			done := f.markers[0]
			f.m.MarkerDone(f.now, done, nil)
			f.markers = f.markers[1:]
			for _, backoff := range []Time{10, 20, 40, 80, 160, 320, 500, 500} {
				f.deliver(errLost)
				if f.pass(backoff - 1); len(f.markers) != 0 {
					f.t.Fatalf("markers %v before the backoff of %d ms has passed", f.markers, backoff)
				}
				f.pass(1)
			}
			f.m.MarkerDone(f.now, done, nil) // a duplicate must not count for the other participant
			f.wantState(txn.StatePrepareCommit)
			f.wantMarkers(ref, commit, pb)
			f.wantState(txn.StateCompleteCommit)
		}},
		{"their completion is recorded at once", func(f *fixture, p txn.Pair) {
			ref := f.add(p, pa).ok().Ref
			f.end(p, commit, oldClient).ok()
			f.deliver(nil)

			f.reload()
			f.wantMarkers(ref, commit)
		}},
		{"a retry records which ones are missing", func(f *fixture, p txn.Pair) {
			ref := f.add(p, pa, pb).ok().Ref
			f.end(p, commit, oldClient).ok()
			f.m.MarkerDone(f.now, f.markers[0], nil)
			f.deliver(errLost)
			f.pass(backoffMin)

			f.reload()
			f.wantMarkers(ref, commit, pb)
		}},
		{"lasting failures count as one stalled transaction", func(f *fixture, p txn.Pair) {
			f.add(p, pa, pb).ok()
			f.end(p, commit, oldClient).ok()

			var stalled []int
			for _, err := range []error{errLost, errLost, errLost, errLost, nil} {
				f.deliver(err)
				stalled = append(stalled, f.m.Stats().Stalled)
				f.pass(stalledAfter / 2)
			}
			if want := []int{0, 0, 1, 1, 0}; !reflect.DeepEqual(stalled, want) {
				f.t.Errorf("stalled transactions = %v, want %v", stalled, want)
			}
		}},
	})
}

func TestReads(t *testing.T) {
	f := newFixture(t)
	p := f.start()
	check := func(state txn.State, started Timestamp, participants []txn.Participant, number txn.Number, outcome txn.Outcome) {
		t.Helper()
		want := txn.Description{TransactionalID: testID, Pair: p, State: state, Timeout: 10 * time.Second, Started: int64(started), Participants: participants}
		if got := f.wantState(state); !reflect.DeepEqual(got, want) {
			t.Errorf("Describe() = %+v, want %+v", got, want)
		}
		if want.Participants = nil; !reflect.DeepEqual(f.m.List(), []txn.Description{want}) {
			t.Errorf("List() = %+v, want %+v", f.m.List(), want)
		}
		if got := f.m.Outcome(number); got != outcome {
			t.Errorf("Outcome() = %d in state %s, want %d", got, state, outcome)
		}
	}
	check(txn.StateEmpty, -1, nil, 0, txn.Unknown)
	started, first := f.wall(), f.add(p, pa).ok().Ref.Number
	f.pass(5)
	check(txn.StateOngoing, started, []txn.Participant{pa}, first, txn.Ongoing)
	f.end(p, commit, oldClient)
	check(txn.StatePrepareCommit, started, []txn.Participant{pa}, first, txn.Committed)
	f.deliver(nil)
	check(txn.StateCompleteCommit, started, nil, first, txn.Committed)
	second := f.add(p, pb).ok().Ref.Number
	f.end(p, abort, oldClient)
	check(txn.StatePrepareAbort, f.wall(), []txn.Participant{pb}, second, txn.Aborted)
	f.deliver(nil)
	check(txn.StateCompleteAbort, f.wall(), nil, first, txn.Unknown)
	if _, err := f.m.Describe("other"); !errors.Is(err, txn.ErrNotFound) {
		t.Errorf("Describe() of an unknown ID = %v, want ErrNotFound", err)
	}
}

func TestStatsNameTheOldestTransaction(t *testing.T) {
	f := newFixture(t)
	var pairs []txn.Pair
	began := f.wall()
	for _, f.id = range []string{"c", "b", "a"} {
		pairs = append(pairs, f.start())
		f.add(pairs[len(pairs)-1], pa).ok()
		f.pass(10)
	}
	f.id = "c"
	f.end(pairs[0], commit, oldClient).ok()
	want := Stats{IDs: 3, Ongoing: 2, Ending: 1, Bytes: f.m.stateBytes(), OldestStarted: began + 10}
	for range 2 {
		if got := f.m.Stats(); got != want {
			t.Errorf("Stats() = %+v, want %+v", got, want)
		}
		f.reload()
	}
}

func TestSettings(t *testing.T) {
	runScenarios(t, []scenario{
		{"disabled: an open transaction can grow and end", func(f *fixture, p txn.Pair) {
			ref := f.add(p, pa).ok().Ref
			f.settings.Enabled = false
			f.join(p, pb, newClient).ok()
			p = f.end(p, commit, newClient).ok().Pair
			f.wantMarkers(ref, commit, pa, pb)
			f.join(p, pa, newClient).fails(txn.ErrDisabled)
			f.init(txn.NoPair).fails(txn.ErrDisabled)
			f.init(p).returns(raised(p)) // with which librdkafka finishes an abort
			f.id = "other"
			f.init(p).fails(txn.ErrDisabled)
		}},
		{"disabled: an operator can abort", func(f *fixture, p txn.Pair) {
			ref := f.add(p, pa).ok().Ref
			f.settings.Enabled, f.principal = false, "User:admin"
			c := f.init(txn.NoPair)
			f.pass(WaitMax)
			c.fails(txn.ErrMarkersPending)
			c = f.init(txn.NoPair)
			f.wantMarkers(ref, abort, pa)
			f.add(c.ok().Pair, pa).fails(txn.ErrDisabled)
		}},
		{"full disk: only new IDs and transactions are rejected", func(f *fixture, p txn.Pair) {
			f.add(p, pa).ok()
			f.settings.DiskFull = true
			f.add(p, pb).ok()
			f.end(p, commit, oldClient).ok()
			f.deliver(nil)
			f.add(p, pa).fails(ErrDiskFull)
			f.start()
			f.id = "other"
			f.init(txn.NoPair).fails(ErrDiskFull)
		}},
		{"the timeout is limited", func(f *fixture, p txn.Pair) {
			for d, want := range map[time.Duration]error{-1: txn.ErrTimeout, 0: txn.ErrTimeout, time.Millisecond: nil, time.Hour: nil, time.Hour + time.Millisecond: txn.ErrTimeout} {
				f.initWith(txn.Init{TransactionalID: f.id, Pair: txn.NoPair, Timeout: d}).fails(want)
			}
		}},
		{"a recovery renews the producer ID once", func(f *fixture, p txn.Pair) {
			f.term += raftlog.ForcedTermJump
			f.reload()
			f.add(p, pa).ok()
			p = f.end(p, commit, newClient).ok().Pair
			f.deliver(nil)
			p = f.init(p).returns(txn.Pair{ID: p.ID + 1, Epoch: 2}).Pair
			f.reload()
			f.init(txn.NoPair).returns(raised(p))
		}},
	})
}

func TestLimits(t *testing.T) {
	runScenarios(t, []scenario{
		{"participants", func(f *fixture, p txn.Pair) {
			var all []txn.Participant
			for i := range txn.ParticipantsMax + 1 {
				all = append(all, participant(i))
			}
			f.add(p, all...).fails(txn.ErrTooManyParticipants)
			f.wantState(txn.StateEmpty)
			ref := f.add(p, all[1:]...).ok().Ref
			f.add(p, all[1:]...).ok()
			f.join(p, all[0], newClient).fails(txn.ErrTooManyParticipants)
			f.reload()
			f.end(p, commit, oldClient).ok()
			f.wantMarkers(ref, commit, all[1:]...)
		}},
		{"the length of an ID", func(f *fixture, _ txn.Pair) {
			for _, f.id = range []string{"", strings.Repeat("x", txn.IDBytesMax+1)} {
				f.init(txn.NoPair).fails(txn.ErrInvalidID)
			}
			f.id = f.id[1:]
			p := f.start()
			f.reload()
			f.add(p, pa).ok()
		}},
		{"state", func(f *fixture, p txn.Pair) {
			f.m.held.Add(f.principal, StateBytesMax/2) // in place of 130,000 IDs
			f.add(p, pa).ok()
			f.id = "other"
			f.init(txn.NoPair).fails(txn.ErrFull)
			f.m.held.Add(f.principal, StateBytesMax/2)
			f.id = testID
			f.add(p, pa).ok()
			f.add(p, pb).fails(txn.ErrFull)
			f.end(p, commit, oldClient).ok()
			f.deliver(nil)
			f.add(f.start(), pa).fails(txn.ErrFull)
		}},
		{"waiting requests", func(f *fixture, p txn.Pair) {
			f.add(p, pa).ok()
			f.end(p, commit, oldClient).ok()
			for range 2 { // expired requests make room
				for range waitingMax {
					f.join(p, pa, oldClient).waits()
				}
				f.join(p, pa, oldClient).fails(txn.ErrMarkersPending)
				f.pass(WaitMax)
			}
		}},
	})
}

func TestExpiry(t *testing.T) {
	const expiration = 5 * time.Second
	const after = Time(expiration / time.Millisecond)
	expire := func(f *fixture, want int) {
		f.t.Helper()
		if got := f.m.Expire(f.now, expiration, f.wall()-Timestamp(after)); got != want {
			f.t.Fatalf("Expire() = %d, want %d", got, want)
		}
		f.flush()
	}
	runScenarios(t, []scenario{
		{"an idle ID starts again with epoch 0", func(f *fixture, p txn.Pair) {
			f.pass(after - 1)
			f.reload()
			expire(f, 0)
			f.pass(1)
			expire(f, 1)
			if f.reload(); f.m.Stats() != (Stats{}) {
				f.t.Errorf("Stats() = %+v, want none", f.m.Stats())
			}
			f.add(p, pa).fails(txn.ErrProducerID)
			f.init(txn.NoPair).returns(txn.Pair{ID: p.ID + 1})
		}},
		{"transactions and markers keep an ID", func(f *fixture, p txn.Pair) {
			ref := f.add(p, pa).ok().Ref
			f.pass(after)
			expire(f, 0)
			f.end(p, commit, oldClient).ok()
			f.pass(after)
			expire(f, 0)
			f.deliver(nil)
			expire(f, 1)
			if f.m.Outcome(ref.Number) != txn.Unknown || f.m.Deadline() != 0 || f.m.Bytes() != 0 {
				f.t.Errorf("outcome %d, deadline %d and %d bytes remain", f.m.Outcome(ref.Number), f.m.Deadline(), f.m.Bytes())
			}
		}},
		{"a step of the wall clock expires nothing", func(f *fixture, _ txn.Pair) {
			f.skew = 1 << 30
			expire(f, 0)
		}},
		{"the cluster's cutoff must agree", func(f *fixture, _ txn.Pair) {
			f.pass(after)
			if got := f.m.Expire(f.now, expiration, epoch0); got != 0 {
				f.t.Errorf("Expire() = %d, want 0", got)
			}
		}},
		{"a time in the future does not keep an ID", func(f *fixture, _ txn.Pair) {
			f.skew = -1 << 30
			f.reload()
			f.pass(after)
			expire(f, 1)
		}},
		{"an ID can return before its tombstone is taken", func(f *fixture, _ txn.Pair) {
			f.pass(after)
			f.m.Expire(f.now, expiration, f.wall())
			f.m.Init(f.now, txn.Init{TransactionalID: f.id, Pair: txn.NoPair, Timeout: time.Second}, alice, 9, func(Reply) {})
			f.flush()
			f.reload()
			f.add(txn.Pair{ID: 9}, pa).ok()
		}},
	})
}

func TestPause(t *testing.T) {
	resume := func(f *fixture, c *call, want error) {
		f.t.Helper()
		if err := f.m.Resume(f.now, c.ok().Pause); !errors.Is(err, want) {
			f.t.Fatalf("Resume() = %v, want %v", err, want)
		}
		f.flush()
	}
	runScenarios(t, []scenario{
		{"it holds commits until it is resumed", func(f *fixture, p txn.Pair) {
			pause := f.pause().confirms(withReadIndex)
			ref := f.add(p, pa).ok().Ref
			c := f.end(p, commit, oldClient)
			f.pass(PauseMax - 1)
			c.waits()
			resume(f, pause, nil)
			c.ok()
			f.wantMarkers(ref, commit, pa)
			resume(f, pause, ErrPauseLapsed)
		}},
		{"it waits for the markers of commits only", func(f *fixture, p txn.Pair) {
			f.add(p, pa).ok()
			f.end(p, commit, oldClient).ok()
			pause := f.pause().waits()
			f.deliver(nil)
			f.add(p, pa).ok()
			f.end(p, abort, oldClient).ok()
			resume(f, pause, nil)
			f.pause().ok()
		}},
		{"it lapses before a commit gives up", func(f *fixture, p txn.Pair) {
			f.add(p, pa).ok()
			pause, c := f.pause(), f.end(p, commit, oldClient)
			f.pass(PauseMax)
			c.ok()
			resume(f, pause, ErrPauseLapsed)
		}},
		{"it fails without the markers", func(f *fixture, p txn.Pair) {
			f.add(p, pa).ok()
			f.end(p, commit, oldClient).ok()
			f.reload()
			pause := f.pause()
			f.pass(PauseMax)
			pause.fails(txn.ErrMarkersPending)
		}},
		{"another pause lets the waiting commits pass", func(f *fixture, p txn.Pair) {
			f.add(p, pa).ok()
			first, c := f.pause(), f.end(p, commit, oldClient)
			second := f.pause().waits()
			c.ok()
			f.deliver(nil)
			resume(f, first, ErrPauseLapsed)
			f.reload()
			resume(f, second, ErrPauseLapsed)
		}},
	})
}

// IDs that change, appear or expire between the chunks of a rewrite survive without the old log.
func TestRewriteInChunks(t *testing.T) {
	f := newFixture(t)
	for i := range 6 {
		f.id = fmt.Sprint(i)
		f.start()
	}
	f.log = nil
	for next, chunk := "", 0; chunk == 0 || next != ""; chunk++ {
		next = f.m.LiveRecords(next, func(r Record) bool {
			f.log = append(f.log, r)
			return false
		})
		f.pass(10)
		for _, f.id = range []string{"0", "5", fmt.Sprint("0-", chunk)} {
			f.start()
		}
		if chunk == 2 {
			f.m.Expire(f.now, 25*time.Millisecond, f.wall())
			f.flush()
		}
	}
	if got, want := snapshot(f.load(t, f.log)), snapshot(f.m); !reflect.DeepEqual(got, want) || len(want) != 6 {
		t.Errorf("replayed %x, want the 6 IDs of %x", got, want)
	}
}

// snapshot returns the stored state.
func snapshot(m *Machine) (records []Record) {
	if m.mark.exists() {
		records = append(records, m.mark.record())
	}
	for _, id := range m.IDs() {
		records = append(records, m.entries[id].record())
	}
	return records
}
