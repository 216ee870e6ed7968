package identityrules

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestJudge(t *testing.T) {
	known := Directory{Disk: [16]byte{1}, Admitted: 5, Sequence: 20, Process: 7}
	removed := known
	removed.Removed = true
	for name, c := range map[string]struct {
		known, claimed Directory
		want           error
	}{
		"restart":              {known, Directory{Disk: known.Disk, Admitted: 5, Sequence: 20, Process: 8}, nil},
		"reconnect":            {known, Directory{Disk: known.Disk, Admitted: 5, Sequence: 10, Process: 7}, nil},
		"newer disk":           {known, Directory{Disk: [16]byte{2}, Admitted: 6, Process: 8}, nil},
		"older state":          {known, Directory{Disk: known.Disk, Admitted: 5, Sequence: 19, Process: 8}, ErrRestored},
		"older disk":           {known, Directory{Disk: [16]byte{2}, Admitted: 4, Sequence: 99, Process: 8}, ErrRetired},
		"disk of the same age": {known, Directory{Disk: [16]byte{2}, Admitted: 5, Sequence: 99, Process: 8}, ErrOtherDisk},
		"removed node":         {removed, known, ErrRemoved},
	} {
		if reason, verdict := Judge(2, c.known, c.claimed); !errors.Is(verdict, c.want) || (reason == "") != (c.want == nil) {
			t.Errorf("%s: Judge = %q, %v, want %v", name, reason, verdict, c.want)
		}
	}
}

func seeds(findings ...Finding) (all []Seed) {
	for _, f := range findings {
		all = append(all, Seed{Address: "seed:1", Finding: f})
	}
	return all
}

func polled(d time.Duration, answers ...Answer) Polled {
	p := Polled{For: d}
	for _, a := range answers {
		p.Peers = append(p.Peers, Peer{"peer:1", a})
	}
	return p
}

func ordered(others ...Survivor) Ordered {
	return Ordered{Node: 2, Lost: []int32{4, 5}, Others: others}
}

func TestSteps(t *testing.T) {
	const goes, waits, refused, cancels = "goes on", "waits", "is refused", "cancels its order"
	one, three := []string{"a:1"}, []string{"a:1", "b:1", "c:1"}
	otherTLS := []Dialer{{"host", errors.New("no secret")}}
	for name, c := range map[string]struct {
		evidence Evidence
		want     string
	}{
		"no seed responds":           {Probed{Seeds: seeds(Nobody), JoinsOthers: true}, goes},
		"one seed is foreign":        {Probed{Seeds: seeds(Foreign, Member)}, goes},
		"only foreign seeds":         {Probed{Seeds: seeds(Foreign, Blank)}, refused},
		"a twin runs":                {Probed{Seeds: seeds(Member, Twin)}, refused},
		"single node finds a member": {Probed{Seeds: seeds(Member), Alone: true}, refused},
		"single node cannot join":    {Probed{Seeds: seeds(Nobody), Alone: true, JoinsOthers: true}, waits},
		"single node names itself":   {Probed{Seeds: seeds(Nobody, Self), Alone: true, JoinsOthers: true}, goes},
		"single node is to grow":     {Probed{Seeds: seeds(Blank), Alone: true, JoinsOthers: true}, goes},

		"founder has just started":  {Listened{For: ListenWait - 1, Founders: three}, waits},
		"founder is not dialed":     {Listened{For: ListenWait, Founders: three}, goes},
		"a founder dials":           {Listened{ListenWait, []Dialer{{Address: "b:1"}}, three}, goes},
		"a later node dials":        {Listened{time.Hour, []Dialer{{Address: "b:1"}, {Address: "d:1"}}, three}, waits},
		"sole founder is dialed":    {Listened{0, []Dialer{{Address: "d:1"}}, one}, refused},
		"founders' secrets differ":  {Listened{ListenWait, otherTLS, three}, goes},
		"sole founder has lost TLS": {Listened{0, otherTLS, one}, refused},

		"a peer is down":           {polled(0, Accepted, Absent), goes},
		"one of three is silent":   {polled(PeerWait-1, Accepted, Silent), waits},
		"it stays silent":          {polled(PeerWait, Accepted, Silent), goes},
		"it was gone before":       {polled(shortPeerWait, Accepted, Gone), goes},
		"only one of two was gone": {polled(PeerWait-1, Silent, Gone), waits},
		"one of five is slow":      {polled(0, Accepted, Accepted, Accepted, Silent), waits},
		"one of five is silent":    {polled(shortPeerWait, Accepted, Accepted, Accepted, Silent), goes},
		"another one is down":      {polled(shortPeerWait, Accepted, Accepted, Absent, Silent), waits},
		"directory is new":         {Polled{shortPeerWait, []Peer{{"peer:1", Silent}}, true}, goes},

		"no survivor is newer":      {ordered(Survivor{1, true, false, 0}, Survivor{3, true, false, -1}), goes},
		"a survivor is silent":      {ordered(Survivor{1, true, false, 0}, Survivor{Node: 3}), waits},
		"a survivor is newer":       {ordered(Survivor{Node: 1}, Survivor{3, true, false, 1}), cancels},
		"a lower ID has an order":   {ordered(Survivor{1, true, true, 0}), cancels},
		"a higher ID has an order":  {ordered(Survivor{3, true, true, 0}), waits},
		"an older log has an order": {ordered(Survivor{1, true, true, -1}), waits},
		"a lost node has returned":  {Ordered{Returned: 4}, cancels},
	} {
		got := goes
		if d := new(Machine).Step(c.evidence); d.Refusal != nil {
			got = refused
		} else if d.Wait != "" {
			got = waits
		} else if d.Cancel != "" {
			got = cancels
		}
		if got != c.want {
			t.Errorf("%s: the node %s, want: %s", name, got, c.want)
		}
	}
}

func TestFirstRefusalIsFinal(t *testing.T) {
	var m Machine
	m.Step(Rejected{ErrRemoved})
	for _, later := range []Evidence{polled(0, Accepted), Rejected{ErrRestored}} {
		if err := m.Step(later).Refusal; !errors.Is(err, ErrRemoved) || !strings.Contains(err.Error(), "shut down for good") {
			t.Errorf("refusal after %T = %v, want the first", later, err)
		}
	}
}

// The two kinds have different exit codes.
func TestSupersededProcessHasNoRejectedDirectory(t *testing.T) {
	for verdict, rejected := range map[error]bool{ErrSuperseded: false, ErrRetired: true, ErrRemoved: true, ErrRestored: true} {
		if err := new(Machine).Step(Rejected{verdict}).Refusal; !errors.Is(err, verdict) || errors.Is(err, ErrRejected) != rejected {
			t.Errorf("refusal for %q = %v, want ErrRejected: %t", verdict, err, rejected)
		}
	}
}
