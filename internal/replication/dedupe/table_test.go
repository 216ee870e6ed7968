package dedupe

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

func TestDecideAllocatesNothing(t *testing.T) {
	table := New(Rules2, 3)
	identity := batch.Identity{ID: 7 << 32, Epoch: 1, First: 0, Last: 4}
	table.Record(identity, 0, 0)
	pendingState := NewPendingState(table)
	proposed := batch.Identity{ID: 8 << 32, Epoch: 1, First: 0, Last: 4}
	pendingState.Record(proposed, 5, 0)
	expired := batch.Identity{ID: 8<<32 | 1, Epoch: 1, First: 0, Last: 4}
	table.Record(expired, 10, 0)
	pendingState.Expire([]ExpiredProducer{{ID: expired.ID, Epoch: 1, NextSequence: 5}})
	for _, base := range []batch.Identity{identity, proposed, expired, {ID: 8<<32 | 2}, {ID: 1}, {ID: 9 << 32}, {ID: -1, Epoch: -1, First: -1, Last: -1}} {
		for _, s := range []batch.Identity{
			base, {ID: base.ID, Epoch: 1, First: 5, Last: 5}, {ID: base.ID, Epoch: 1, First: 9, Last: 9},
			{ID: base.ID, Epoch: 0}, {ID: base.ID, Epoch: 2}, {ID: base.ID, Epoch: 2, First: 1, Last: 1},
		} {
			if n := testing.AllocsPerRun(10, func() { table.Decide(s) }); n != 0 {
				t.Errorf("Table.Decide(%+v) allocates %v times", s, n)
			}
			if n := testing.AllocsPerRun(10, func() { pendingState.Decide(s) }); n != 0 {
				t.Errorf("PendingState.Decide(%+v) allocates %v times", s, n)
			}
		}
	}
}

// When 1,300 blocks expire in random order, the lowest ones merge into the floor.
func TestExcessWatermarksMergeIntoFloor(t *testing.T) {
	const seed = 20
	rng := rand.New(rand.NewPCG(seed, seed))
	m, table, base := &model{}, New(Rules2, 0), batch.Offset(0)
	step := func(e modelEvent) {
		e.apply(table)
		m.events = append(m.events, e)
	}
	for _, start := range rng.Perm(1300) {
		id := batch.ProducerID(start)<<32 | batch.ProducerID(rng.IntN(3))
		step(modelEvent{identity: batch.Identity{ID: id}, base: base})
		step(modelEvent{expire: []ExpiredProducer{{ID: id, NextSequence: 1}}})
		base++
	}
	state := m.state()
	if got, want := table.AppendTo(nil), state.bytes(); !bytes.Equal(got, want) {
		t.Fatalf("seed %d: encoding =\n%x, want\n%x", seed, got, want)
	}
	if err := table.Check(); err != nil {
		t.Fatal(err)
	}
	if n := len(table.watermarks.list); n != maxWatermarks {
		t.Errorf("%d watermarks, want %d", n, maxWatermarks)
	}
	table, err := Parse(table.AppendTo(nil))
	if err != nil {
		t.Fatal(err)
	}
	for start := range batch.ProducerID(1302) {
		for counter := range batch.ProducerID(4) {
			s := batch.Identity{ID: start<<32 | counter, First: 1, Last: 1}
			if got, want := table.Decide(s), state.decide(s); got != want {
				t.Fatalf("seed %d: Decide(%+v) = %+v, want %+v", seed, s, got, want)
			}
		}
	}
}

// Changes to any part of a table or its clone do not affect the other.
func TestCloneIsIndependent(t *testing.T) {
	change := func(table *Table) {
		table.SetClock(3000)
		table.Record(batch.Identity{ID: 7, Epoch: 258, First: 3, Last: 3}, 30, 0) // known
		table.Record(batch.Identity{ID: 3<<32 | 10}, 31, 0)                       // new
		table.Expire([]ExpiredProducer{{ID: 3<<32 | 10, NextSequence: 1}})        // raises a watermark
		table.Record(batch.Identity{ID: 4 << 32}, 32, 0)
		// adds a watermark
		table.Expire([]ExpiredProducer{{ID: 4 << 32, NextSequence: 1}, {ID: 3<<32 | 8, Epoch: 2, NextSequence: 1}})
	}
	want := sample().AppendTo(nil)
	for name, pick := range map[string]func(one, other *Table) (changed, left *Table){
		"the clone": func(one, other *Table) (*Table, *Table) { return other, one },
		"the table": func(one, other *Table) (*Table, *Table) { return one, other },
	} {
		one := sample()
		// spare capacity that a shallow copy would share
		one.watermarks.list = slices.Grow(one.watermarks.list, 8)
		changed, left := pick(one, one.Clone())
		if !bytes.Equal(changed.AppendTo(nil), want) {
			t.Errorf("%s differs from the sample", name)
		}
		change(changed)
		if bytes.Equal(changed.AppendTo(nil), want) || !bytes.Equal(left.AppendTo(nil), want) || left.Check() != nil {
			t.Errorf("after changing %s, the other is\n%s", name, show(left))
		}
	}
}

// A producer enters the overlay once, and its state in the table is unchanged.
func TestProposalsDoNotTouchTheTable(t *testing.T) {
	table := New(Rules2, 0)
	table.Record(batch.Identity{ID: 7, Last: 4}, 0, 0)
	before := table.AppendTo(nil)
	pendingState := NewPendingState(table)
	pendingState.SetClock(5)
	pendingState.Record(batch.Identity{ID: 7, First: 5, Last: 5}, 5, 0)
	pendingState.Record(batch.Identity{ID: 7, Epoch: 1}, 6, 0)
	pendingState.Record(batch.Identity{ID: 8}, 7, 0)
	pendingState.Record(batch.Identity{ID: -1, Epoch: -1, First: -1, Last: -1}, 8, 0)
	pendingState.Applied(batch.Identity{ID: -1, Epoch: -1, First: -1, Last: -1})
	if pendingState.overlay.n != 2 {
		t.Errorf("%d producers in the overlay, want 2", pendingState.overlay.n)
	}
	if !bytes.Equal(table.AppendTo(nil), before) {
		t.Errorf("proposals changed the table to\n%s", show(table))
	}
}

func TestRules(t *testing.T) {
	table := New(Rules2, 0)
	if err := table.SetRules(RulesVersion + 1); !errors.Is(err, ErrUnknownRules) {
		t.Errorf("err = %v, want ErrUnknownRules", err)
	}
	if err := table.SetRules(Rules1); err != nil || table.Rules() != Rules2 {
		t.Errorf("rules %d, %v", table.Rules(), err)
	}
}

// A contract violation panics before it changes any state.
func TestContractViolationsPanic(t *testing.T) {
	for _, c := range []struct {
		name string
		do   func(*Table, *PendingState)
	}{
		{"unknown rules", func(*Table, *PendingState) { New(RulesVersion+1, 0) }},
		{"record a duplicate", func(t *Table, _ *PendingState) { t.Record(batch.Identity{ID: 7, Last: 4}, 20, 0) }},
		{"record a gap", func(t *Table, _ *PendingState) { t.Record(batch.Identity{ID: 7, First: 6, Last: 6}, 20, 0) }},
		{"record a gap of an unknown producer", func(t *Table, _ *PendingState) { t.Record(batch.Identity{ID: 8, First: 1, Last: 1}, 20, 0) }},
		{"record at a used offset", func(t *Table, _ *PendingState) { t.Record(batch.Identity{ID: 7, First: 5, Last: 5}, 14, 0) }},
		{"record a new epoch at a used offset", func(t *Table, _ *PendingState) { t.Record(batch.Identity{ID: 7, Epoch: 1}, 14, 0) }},
		{"record at a negative offset", func(t *Table, _ *PendingState) { t.Record(batch.Identity{ID: 8}, -1, 0) }},
		{"record at too high an offset", func(t *Table, _ *PendingState) { t.Record(batch.Identity{ID: 8}, batch.MaxBaseOffset+1, 0) }},
		{"propose a duplicate", func(_ *Table, h *PendingState) { h.Record(batch.Identity{ID: 7, Last: 4}, 20, 0) }},
		{"propose at a used offset", func(_ *Table, h *PendingState) { h.Record(batch.Identity{ID: 7, First: 5, Last: 5}, 14, 0) }},
		{"negative epoch", func(t *Table, _ *PendingState) { t.Decide(batch.Identity{ID: 7, Epoch: -1}) }},
		{"negative first sequence", func(t *Table, _ *PendingState) { t.Decide(batch.Identity{ID: 7, First: -1}) }},
		{"negative last sequence", func(_ *Table, h *PendingState) { h.Decide(batch.Identity{ID: 8, Last: -1}) }},
		{"all sequences at once", func(_ *Table, h *PendingState) { h.Decide(batch.Identity{ID: 8, First: 5, Last: 4}) }},
		{"applied, not proposed", func(_ *Table, h *PendingState) { h.Applied(batch.Identity{ID: 7, Last: 4}) }},
		{"expire an unknown producer", func(_ *Table, h *PendingState) { h.Expire([]ExpiredProducer{{ID: 8}}) }},
		{"expire with the wrong epoch", func(_ *Table, h *PendingState) { h.Expire([]ExpiredProducer{{ID: 7, Epoch: 1, NextSequence: 5}}) }},
		{"expire with the wrong sequence", func(_ *Table, h *PendingState) { h.Expire([]ExpiredProducer{{ID: 7, NextSequence: 4}}) }},
		{"expiry applied, not proposed", func(_ *Table, h *PendingState) { h.ExpireApplied([]ExpiredProducer{{ID: 7, NextSequence: 5}}) }},
		{"empty expire entry", func(*Table, *PendingState) { AppendExpired(nil, nil) }},
		{"oversized expire entry", func(*Table, *PendingState) { AppendExpired(nil, make([]ExpiredProducer, MaxExpiredPerEntry+1)) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			table := New(Rules2, 0)
			table.Record(batch.Identity{ID: 7, Last: 4}, 10, 0)
			pendingState, before := NewPendingState(table), table.AppendTo(nil)
			defer func() {
				if text, _ := recover().(string); !strings.HasPrefix(text, "BUG: ") {
					t.Errorf("panic = %q, want prefix BUG", text)
				}
				if !bytes.Equal(table.AppendTo(nil), before) || pendingState.overlay.n != 0 || pendingState.Producers() != 1 {
					t.Error("state changed before the panic")
				}
			}()
			c.do(table, pendingState)
		})
	}
}

// Expiring a producer with a pending proposal panics, as does applying more than was proposed.
func TestInvalidExpiryPanics(t *testing.T) {
	f := ExpiredProducer{ID: 7, NextSequence: 5}
	for name, do := range map[string]func(*Table, *PendingState){
		"pending batch": func(_ *Table, h *PendingState) {
			h.Record(batch.Identity{ID: 7, First: 5, Last: 5}, 15, 0)
			h.Expire([]ExpiredProducer{f})
		},
		"pending expiry": func(_ *Table, h *PendingState) { h.Expire([]ExpiredProducer{f}); h.Expire([]ExpiredProducer{f}) },
		"listed twice":   func(_ *Table, h *PendingState) { h.Expire([]ExpiredProducer{f, f}) },
		"pending first batch": func(_ *Table, h *PendingState) {
			h.Record(batch.Identity{ID: 8}, 15, 0)
			h.Expire([]ExpiredProducer{{ID: 8, NextSequence: 1}})
		},
		"expiry applied twice": func(t *Table, h *PendingState) {
			h.Expire([]ExpiredProducer{f})
			h.ExpireApplied([]ExpiredProducer{f})
			h.ExpireApplied([]ExpiredProducer{f})
		},
		"batch applied after expiry": func(t *Table, h *PendingState) {
			h.Expire([]ExpiredProducer{f})
			h.ExpireApplied([]ExpiredProducer{f})
			h.Applied(batch.Identity{ID: 7})
		},
	} {
		t.Run(name, func(t *testing.T) {
			defer func() {
				if text, _ := recover().(string); !strings.HasPrefix(text, "BUG: ") {
					t.Errorf("panic = %q, want prefix BUG", text)
				}
			}()
			table := New(Rules2, 0)
			table.Record(batch.Identity{ID: 7, Last: 4}, 10, 0)
			do(table, NewPendingState(table))
		})
	}
}

// AddsProducer is true exactly when recording the batch increases the producer count.
func TestAddsProducer(t *testing.T) {
	table := New(Rules2, 3)
	table.Record(batch.Identity{ID: 5 << 32, Epoch: 1, Last: 4}, 0, 0)
	seen := map[Reason]bool{}
	for _, s := range []batch.Identity{
		{ID: -1, Epoch: -1, First: -1, Last: -1},
		{ID: 5<<32 | 1}, {ID: 1 << 32, First: 5, Last: 5}, {ID: 5<<32 | 1, First: 5, Last: 5},
		{ID: 5 << 32, Epoch: 1, First: 5, Last: 5}, {ID: 5 << 32, Epoch: 1, Last: 4}, {ID: 5 << 32},
		{ID: 5 << 32, Epoch: 1, First: 6, Last: 6}, {ID: 5 << 32, Epoch: 1, First: 1, Last: 1},
		{ID: 5 << 32, Epoch: 2}, {ID: 5 << 32, Epoch: 2, First: 1, Last: 1},
	} {
		d := table.Decide(s)
		after := table.Clone()
		if d.Outcome == Append {
			after.Record(s, 5, 0)
		}
		if got, want := d.AddsProducer(), after.Producers() > table.Producers(); got != want {
			t.Errorf("%+v, %v: %v, want %v", s, d.Reason, got, want)
		}
		seen[d.Reason] = true
	}
	if len(seen) != int(UnknownProducerNotFromZero)+1 {
		t.Errorf("not every reason was covered: %v", seen)
	}
}

// TestCheck corrupts a table in ways that its methods cannot.
func TestCheck(t *testing.T) {
	for _, c := range []struct {
		name    string
		corrupt func(*Table, *producer)
	}{
		{"(D1) no batch", func(_ *Table, p *producer) { p.n = 0 }},
		{"(D1) too many batches", func(_ *Table, p *producer) { p.n = windowMax + 1 }},
		{"(D1) epoch", func(_ *Table, p *producer) { p.epoch = -1 }},
		{"(D2) first sequence", func(_ *Table, p *producer) { p.first = -1 }},
		{"(D2) last sequence", func(_ *Table, p *producer) { p.last[1] = -1 }},
		{"(D2) all sequences", func(_ *Table, p *producer) { p.last[1] = p.last[0] }},
		{"(D3) negative offset", func(_ *Table, p *producer) { p.base[0] = -1 }},
		{"(D3) offset too high", func(_ *Table, p *producer) { p.base[1] = batch.MaxBaseOffset + 1 }},
		{"(D3) offsets overlap", func(_ *Table, p *producer) { p.base[1] = p.lastOffset(0) }},
		{"(D4) does not start at 0", func(_ *Table, p *producer) { p.first = 1 }},
		{"(D5) clock ahead", func(_ *Table, p *producer) { p.clock = 11 }},
		{"(D5) clock below", func(_ *Table, p *producer) { p.clock = -2 }},
		{"(D6) below the floor", func(t *Table, _ *producer) { t.watermarks.list[0].block = 2 }},
		{"(D6) block out of range", func(t *Table, _ *producer) { t.watermarks.list[1].block = 1 << 31 }},
		{"(D6) duplicate block", func(t *Table, _ *producer) { t.watermarks.list[1].block = 5 }},
		{"(D6) descending", func(t *Table, _ *producer) { t.watermarks.list[1].block = 4 }},
		{"(D6) too many", func(t *Table, _ *producer) {
			for i := range uint32(maxWatermarks) {
				t.watermarks.list = append(t.watermarks.list, watermark{block: 7 + i})
			}
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			table := New(Rules2, 3)
			table.watermarks.list = []watermark{{block: 5}, {block: 6}}
			table.SetClock(10)
			table.Record(batch.Identity{ID: 7 << 32, Last: 4}, 0, 0)
			table.Record(batch.Identity{ID: 7 << 32, First: 5, Last: 9}, 5, 0)
			if err := table.Check(); err != nil {
				t.Fatal(err)
			}
			c.corrupt(table, table.producers.get(7<<32))
			if err := table.Check(); err == nil {
				t.Error("Check() = nil, want an error")
			} else {
				t.Log(err)
			}
		})
	}
}

// The largest batch can be stored at batch.MaxBaseOffset.
func TestHighestOffset(t *testing.T) {
	table := New(Rules2, 0)
	table.Record(batch.Identity{ID: 7, Last: maxSequence - 1}, batch.MaxBaseOffset, 0)
	if _, err := Parse(table.AppendTo(nil)); err != nil {
		t.Error(err)
	}
	d := table.Decide(batch.Identity{ID: 7, Last: maxSequence - 1})
	if d.Last != batch.MaxBaseOffset+batch.Offset(maxSequence)-1 {
		t.Errorf("unexpected last offset %d", d.Last)
	}
}

// Every outcome and reason has a distinct, non-empty name.
func TestNames(t *testing.T) {
	seen := map[string]bool{}
	for v := range OutOfOrder + 1 {
		seen[v.String()] = true
	}
	for r := range UnknownProducerNotFromZero + 1 {
		seen[r.String()] = true
	}
	if len(seen) != int(OutOfOrder)+1+int(UnknownProducerNotFromZero)+1 || seen[""] {
		t.Errorf("names are empty or not distinct: %v", seen)
	}
}
