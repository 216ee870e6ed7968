package dedupe

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// TestVectors runs the scenarios in testdata/vectors, one per file. The commands are:
//
//	new [floor=N|all]     create a partition at offset 0
//	send                  decide each batch on the table, and record it on Append
//	ask                   like send, without recording
//	lead                  become leader, with an empty PendingState
//	propose, ask-pending  like send and ask, on the PendingState
//	propose-clock MS      propose a clock entry
//	idle BEFORE [LIMIT]   list the producers that could expire
//	propose-expire BEFORE [LIMIT]  propose their expiry
//	apply [N]             commit and apply the oldest N proposals (default: all)
//	withdraw N            drop the newest N proposals
//	step-down             lose leadership and all proposals
//	clock MS              apply a clock entry
//	expire                apply an expire or evict entry
//	raise-watermarks      apply a raise-watermarks entry
//	restart               replace the table with its encoded and parsed copy
//	show                  print the table
//
// A batch is "PRODUCER eEPOCH FIRST..LAST [at OFFSET]", a producer is "COUNTER" or "BLOCK/COUNTER",
// and MAX is 2147483647. "none N" is a batch of N records without a producer ID. Every decision is
// also compared with the model, which includes the proposals when checking the PendingState.
func TestVectors(t *testing.T) {
	datadriven.Walk(t, "testdata/vectors", func(t *testing.T, path string) {
		s := &scenario{}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string { return s.run(t, d) })
	})
}

// scenario is the state while one file runs.
type scenario struct {
	table      *Table
	model      *model
	end        batch.Offset // log end offset of the applied entries
	leader     *leader      // nil unless the replica is leader
	pendingEnd batch.Offset
}

func (s *scenario) run(t *testing.T, d *datadriven.TestData) string {
	if d.Cmd != "new" && s.table == nil {
		d.Fatalf(t, "the first command must be new")
	}
	if out, ok := s.lead(t, d); ok {
		return out
	}
	switch d.Cmd {
	case "new":
		*s = scenario{model: &model{}}
		if len(d.CmdArgs) > 0 && d.CmdArgs[0].Vals[0] == "all" {
			s.model.floor = math.MaxUint32
		} else {
			d.MaybeScanArgs(t, "floor", &s.model.floor)
		}
		s.table = New(Rules2, s.model.floor)
	case "send", "ask", "propose", "ask-pending":
		var out strings.Builder
		for line := range strings.Lines(d.Input) {
			fmt.Fprintln(&out, s.batch(t, d, strings.Fields(line)))
		}
		return out.String()
	case "clock":
		ms := int64(number(t, d, d.CmdArgs[0].Key))
		s.entry(modelEvent{clock: &ms})
	case "expire":
		list := []ExpiredProducer{}
		for line := range strings.Lines(d.Input) {
			words := strings.Fields(line)
			list = append(list, ExpiredProducer{
				ID:           producerID(t, d, words[0]),
				Epoch:        batch.Epoch(number(t, d, strings.TrimPrefix(words[1], "e"))),
				NextSequence: batch.Sequence(number(t, d, strings.TrimPrefix(words[2], "next="))),
			})
		}
		s.entry(modelEvent{expire: list})
		return show(s.table)
	case "raise-watermarks":
		s.entry(modelEvent{everything: true})
	case "restart":
		data := s.table.AppendTo(nil)
		state := s.model.state()
		if want := state.bytes(); !bytes.Equal(data, want) {
			d.Fatalf(t, "encoding = %x, want %x", data, want)
		}
		parsed, err := Parse(data)
		if err != nil {
			d.Fatalf(t, "%v", err)
		}
		s.table, s.leader = parsed, nil
		return show(s.table)
	case "show":
		return show(s.table)
	default:
		d.Fatalf(t, "unknown command")
	}
	return ""
}

// lead executes the leader's commands.
func (s *scenario) lead(t *testing.T, d *datadriven.TestData) (out string, ok bool) {
	switch d.Cmd {
	case "lead":
		s.leader = &leader{floor: s.model.floor, table: s.table, pendingState: NewPendingState(s.table), applied: slices.Clone(s.model.events)}
		s.pendingEnd = s.end
	case "propose-clock":
		ms := int64(number(t, d, d.CmdArgs[0].Key))
		s.leader.propose(modelEvent{clock: &ms})
	case "idle", "propose-expire":
		before, limit := int64(number(t, d, d.CmdArgs[0].Key)), math.MaxInt
		if len(d.CmdArgs) > 1 {
			limit = number(t, d, d.CmdArgs[1].Key)
		}
		list := s.leader.pendingState.Idle(before, limit)
		if want, _ := s.leader.idle(s.leader.whole(), before, limit); !slices.Equal(list, want) {
			d.Fatalf(t, "Idle = %+v, want %+v", list, want)
		}
		if d.Cmd == "propose-expire" {
			s.leader.propose(modelEvent{expire: list})
		}
		for _, f := range list {
			out += fmt.Sprintf("%s e%d next=%d\n", showID(f.ID), f.Epoch, f.NextSequence)
		}
	case "apply":
		out = s.apply(t, d)
	case "withdraw":
		s.leader.withdraw(len(s.leader.pending) - number(t, d, d.CmdArgs[0].Key))
	case "step-down":
		s.leader = nil
	default:
		return "", false
	}
	if s.leader != nil {
		if what := s.leader.mismatch(s.leader.whole()); what != "" {
			d.Fatalf(t, "%s is wrong", what)
		}
	}
	return out, true
}

func (s *scenario) entry(e modelEvent) {
	e.apply(s.table)
	s.model.events = append(s.model.events, e)
	if s.leader != nil {
		s.leader.applied = append(s.leader.applied, e)
	}
}

// batch executes one line of send, ask, propose or ask-pending.
func (s *scenario) batch(t *testing.T, d *datadriven.TestData, words []string) string {
	onPending, records := strings.HasSuffix(d.Cmd, "pending") || d.Cmd == "propose", !strings.HasPrefix(d.Cmd, "ask")
	end := &s.end
	if onPending {
		if s.leader == nil {
			d.Fatalf(t, "command requires lead")
		}
		end = &s.pendingEnd
	}
	identity, size := batch.Identity{ID: -1, Epoch: -1, First: -1, Last: -1}, batch.Offset(0)
	if words[0] == "none" {
		size = batch.Offset(number(t, d, words[1]))
	} else {
		first, last, _ := strings.Cut(words[2], "..")
		identity = batch.Identity{
			ID:    producerID(t, d, words[0]),
			Epoch: batch.Epoch(number(t, d, strings.TrimPrefix(words[1], "e"))),
			First: batch.Sequence(number(t, d, first)),
			Last:  batch.Sequence(number(t, d, last)),
		}
		size = length(identity)
		if len(words) == 5 {
			*end = batch.Offset(number(t, d, words[4]))
		}
	}
	decide, state, record := s.table.Decide, s.model.state(), s.entry
	if onPending {
		decide, state, record = s.leader.pendingState.Decide, s.leader.whole(), s.leader.propose
	}
	decision := decide(identity)
	if decision != state.decide(identity) {
		d.Fatalf(t, "Decide(%v) = %+v, want %+v", words, decision, state.decide(identity))
	}
	if !records || decision.Outcome != Append {
		return describe(decision, -1)
	}
	e := modelEvent{identity: identity, base: *end}
	record(e)
	*end += size
	return describe(decision, e.base)
}

func (s *scenario) apply(t *testing.T, d *datadriven.TestData) string {
	n := len(s.leader.pending)
	if len(d.CmdArgs) > 0 {
		n = number(t, d, d.CmdArgs[0].Key)
	}
	for range n {
		e := s.leader.pending[0]
		if e.isBatch() {
			if got := s.table.Decide(e.identity); got.Outcome != Append {
				d.Fatalf(t, "apply %+v: %v, %v", e.identity, got.Outcome, got.Reason)
			}
			s.end = e.base + length(e.identity)
		}
		s.leader.apply()
		s.model.events = append(s.model.events, e)
	}
	return fmt.Sprintf("%d proposals left\n%s", len(s.leader.pending), show(s.table))
}

// describe formats a decision. base is the offset at which the batch was recorded, or -1.
func describe(d Decision, base batch.Offset) string {
	line := fmt.Sprintf("%v %v", d.Outcome, d.Reason)
	switch {
	case d.Outcome == Append && base >= 0:
		line += fmt.Sprintf(" at %d", base)
	case d.Outcome == Duplicate:
		line += fmt.Sprintf(" of %d..%d", d.Base, d.Last)
	case d.Outcome == Fenced:
		line += fmt.Sprintf(", epoch %d seen", d.SeenEpoch)
	case d.Outcome == OutOfOrder:
		line += fmt.Sprintf(", %d expected", d.Expected)
	}
	return line
}

// show formats a table. It omits clocks until the first clock entry.
func show(t *Table) string {
	var out strings.Builder
	if t.clock >= 0 {
		fmt.Fprintf(&out, "clock %d\n", t.clock)
	}
	switch t.watermarks.floor {
	case 0:
	case math.MaxUint32:
		fmt.Fprintln(&out, "floor all")
	default:
		fmt.Fprintf(&out, "floor %d/0\n", t.watermarks.floor)
	}
	for _, k := range t.watermarks.list {
		fmt.Fprintf(&out, "watermark %d/%d\n", k.block, k.counter)
	}
	for _, e := range t.producers.ascending() {
		p := e.value
		fmt.Fprintf(&out, "%s e%d next %d", showID(e.id), p.epoch, p.next())
		if t.clock >= 0 {
			fmt.Fprintf(&out, " clock %d", p.clock)
		}
		out.WriteString(":")
		for i := range int(p.n) {
			fmt.Fprintf(&out, " %d..%d@%d", p.firstOf(i), p.last[i], p.base[i])
		}
		out.WriteString("\n")
	}
	if out.Len() == 0 {
		return "nothing\n"
	}
	return out.String()
}

func showID(id batch.ProducerID) string {
	if id < 1<<32 {
		return strconv.Itoa(int(id))
	}
	return fmt.Sprintf("%d/%d", id>>32, id&math.MaxUint32)
}

func producerID(t *testing.T, d *datadriven.TestData, word string) batch.ProducerID {
	if start, counter, ok := strings.Cut(word, "/"); ok {
		return batch.ProducerID(number(t, d, start))<<32 | batch.ProducerID(number(t, d, counter))
	}
	return batch.ProducerID(number(t, d, word))
}

// number parses a decimal number, MAX, or MAX-N.
func number(t *testing.T, d *datadriven.TestData, word string) int {
	rest, ok := strings.CutPrefix(word, "MAX")
	n := 0
	if rest != "" {
		var err error
		if n, err = strconv.Atoi(rest); err != nil {
			d.Fatalf(t, "%v", err)
		}
	}
	if ok {
		n += math.MaxInt32
	}
	return n
}
