package dedupe

import (
	"bytes"
	"encoding/hex"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

func TestRunCoversOnlySequencesFromBeforeLeaderChange(t *testing.T) {
	for _, start := range []batch.Sequence{0, 100, maxSequence - 5, maxSequence - 25} {
		table, next := New(Rules2, floorAll), batch.Offset(0)
		of := func(epoch batch.Epoch, first, last int32) batch.Identity {
			return batch.Identity{ID: 7, Epoch: epoch, First: batch.AddSequence(start, first&math.MaxInt32), Last: batch.AddSequence(start, last&math.MaxInt32)}
		}
		write := func(epoch batch.Epoch, from, to int32) {
			for ; from < to; from += 2 {
				table.Record(of(epoch, from, from+1), next, 0)
				next += 2
			}
		}
		want := func(what string, s batch.Identity, reason Reason) {
			t.Helper()
			if d := table.Decide(s); d.Reason != reason {
				t.Errorf("start %d, %s: decision = %+v, want %v", start, what, d, reason)
			}
		}
		write(0, 0, 20)
		want("sixth-oldest batch without a leader change", of(0, 8, 9), Stale)
		table.SetLeaderStart(next)
		want("before the first write under the new leader", of(0, 8, 9), Stale)
		write(0, 20, 22)
		want("first batch", of(0, 0, 1), BeforeLeaderChange)
		want("other boundaries", of(0, 1, 11), BeforeLeaderChange)
		want("overlaps the window", of(0, 11, 12), Stale)
		want("in the window", of(0, 12, 13), InWindow)
		want("starts before the run", of(0, -1, 1), Stale)
		want("ends after the run", of(0, 0, 22), Stale)
		write(0, 22, 40)
		want("last batch of the old leader", of(0, 18, 19), BeforeLeaderChange)
		want("spans the leader change", of(0, 19, 20), Stale)
		want("first batch of the new leader", of(0, 20, 21), Stale)
		table.SetLeaderStart(next)
		want("after a second leader change", of(0, 18, 19), BeforeLeaderChange)
		write(0, 40, 42)
		want("after a write under the third leader", of(0, 20, 21), BeforeLeaderChange)

		table.Expire([]ExpiredProducer{{ID: 7, NextSequence: batch.AddSequence(start, 42)}})
		write(0, 50, 52)
		table.SetLeaderStart(next)
		write(0, 52, 70)
		want("skipped after the expiry", of(0, 48, 49), Stale)
		want("first batch after the expiry", of(0, 50, 51), BeforeLeaderChange)

		start = 0
		table.SetLeaderStart(next)
		write(1, 0, 20)
		want("new epoch without a leader change", of(1, 0, 1), Stale)
		want("old epoch", of(0, 0, 1), OldEpoch)
	}
}

// A few producers write long runs across an upgrade, leader changes, expiries, epochs and wraps,
// with dropped batches in between. The pending state, and a table that is parsed again and again,
// must agree with the model.
func TestRunsAndAppendTimesAgainstModel(t *testing.T) {
	reasons, timed, dropped := map[Reason]int{}, 0, 0
	for seed := range uint64(40) {
		rng := rand.New(rand.NewPCG(seed, 0))
		l := &leader{old: true, table: New(Rules1, 0)}
		l.pendingState = NewPendingState(l.table)
		for step := range 80 {
			state, id := l.whole(), batch.ProducerID(rng.IntN(2))
			known, s := state.known[id], batch.Identity{ID: id}
			if len(known) > 0 {
				s.Epoch, s.First = known[0].identity.Epoch, modelNext(known)
			} else if state.covered(id) {
				s.First = maxSequence - batch.Sequence(rng.IntN(20))
			}
			for _, b := range known {
				shifted := b.identity
				shifted.First = batch.AddSequence(shifted.First, math.MaxInt32)
				for _, retry := range []batch.Identity{b.identity, shifted} {
					if distance(retry.First, retry.Last) == math.MaxInt32 {
						continue
					}
					got, want := l.pendingState.Decide(retry), state.decide(retry)
					if got != want || len(l.pending) == 0 && l.table.Decide(retry) != want {
						t.Fatalf("seed %d step %d: Decide(%+v) = %+v, want %+v", seed, step, retry, got, want)
					}
					if reasons[got.Reason]++; got.AppendTime != 0 {
						timed++
					} else if got.Dropped {
						dropped++
					}
				}
			}
			switch n := rng.IntN(100); {
			case step == int(seed):
				l.propose(modelEvent{upgrade: true})
			case n < 8 && !state.old:
				l.propose(modelEvent{leaderStart: new(l.next())})
			case n < 10:
				if list := l.pendingState.Idle(0, 1); len(list) > 0 {
					l.propose(modelEvent{expire: list})
				}
			case n < 30:
				for len(l.pending) > 0 {
					l.apply()
				}
				parsed, err := Parse(l.table.Clone().AppendTo(nil))
				if err != nil {
					t.Fatalf("seed %d step %d: %v", seed, step, err)
				}
				l.table, l.pendingState = parsed, NewPendingState(parsed)
			default:
				if n < 32 {
					s.Epoch, s.First = s.Epoch+1, 0
				}
				if s.Last = batch.AddSequence(s.First, rng.Int32N(3)); n > 96 {
					s.Last = batch.AddSequence(s.First, rng.Int32N(math.MaxInt32))
				}
				e := modelEvent{identity: s, base: l.next(), appendTime: int64(step * rng.IntN(3) / 2)}
				if !state.old && e.base > 0 && rng.IntN(6) < int(seed%6) {
					e.response = &[]batch.Offset{NoOffset, 0, e.base - 1}[rng.IntN(3)]
				}
				if l.pendingState.Decide(s).Outcome == Append {
					l.propose(e)
				}
			}
			if what := l.mismatch(l.whole()); what != "" {
				t.Fatalf("seed %d step %d: %s is wrong", seed, step, what)
			}
		}
	}
	if reasons[BeforeLeaderChange] == 0 || reasons[Stale] == 0 || timed == 0 || dropped == 0 {
		t.Errorf("decisions = %v, %d with a time, %d dropped; want both kinds of old retry, and some of each", reasons, timed, dropped)
	}
}

// sampleRules2 returns a table with a producer that has not written since the upgrade, and one that
// has written under a new leader, with an append time.
func sampleRules2() *Table {
	t := New(Rules1, 0)
	t.Record(batch.Identity{ID: 7, Last: 2}, 0, 0)
	t.Record(batch.Identity{ID: 8}, 3, 0)
	t.SetLeaderStart(9) // ignored
	modelEvent{upgrade: true}.apply(t)
	t.SetLeaderStart(4)
	t.Record(batch.Identity{ID: 7, First: 3, Last: 4}, 4, 1000)
	return t
}

func TestLayoutOfRules2(t *testing.T) {
	fields := []struct{ valid, invalid string }{
		{"0002" + "ffffffffffffffff", ""},
		{"0000000000000004", "ffffffffffffffff"}, // leader start
		{"00000000" + "00000000" + "00000002", ""},
		{"0000000000000007" + "0000" + "00000005" + "ffffffffffffffff" + "02", ""},
		{"00000000" + "00000002" + "0000000000000000" + "00000003" + "00000004" + "0000000000000004", ""},
		{"00000005", "00000004"}, // run length
		{"00000002", "00000006"}, // records under the newest leader
		{"01", "02"},
		{"0000000000000000", "ffffffffffffffff"}, // append times
		{"00000000000003e8", "0000000000000000"},
		{"0000000000000008" + "0000" + "00000001" + "ffffffffffffffff" + "01", ""},
		{"00000000" + "00000000" + "0000000000000003", ""},
		{"00000000", "00000001"},
		{"00000000", "00000001"},
		{"00", "01"},
	}
	encode := func(broken int) []byte {
		var text strings.Builder
		for i, f := range fields {
			if i == broken {
				f.valid = f.invalid
			}
			text.WriteString(f.valid)
		}
		data, err := hex.DecodeString(text.String())
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	valid := encode(-1)
	if got := sampleRules2().AppendTo(nil); !bytes.Equal(got, valid) {
		t.Fatalf("got  %x\nwant %x", got, valid)
	}
	for i, f := range fields {
		if _, err := Parse(encode(i)); f.invalid != "" && err == nil {
			t.Errorf("Parse accepted %s in field %d", f.invalid, i)
		}
	}
	for n := range valid {
		if _, err := Parse(valid[:n]); err == nil {
			t.Errorf("Parse accepted the first %d bytes", n)
		}
	}
}
