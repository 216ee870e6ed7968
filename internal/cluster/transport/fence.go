package transport

import "fmt"

// Two processes may run as one node at the same time when its data directory was copied. Each of them would vote, and say
// that it has stored, in the name of the other one. A peer lets one of them in, the one that it knows already: what the other
// one has in its files is older. It tells them apart by their process numbers, and one that runs from what is left of one
// that has ended by this:
//
//   - The one that is let in has run after a tick that its pings and pongs say back. What else comes from it may have been on
//     its way for long, and go on to come when it has ended.
//   - The other one runs if it goes on in a handshake that began after the first one was let in.
//
// So a process that comes while another one is let in waits until that one has said nothing back for 3 s: it is most likely
// a new start, and the old one has ended unnoticed. When both run for rivalTicks it is told to end. And a process that was let in once, was silent or cut
// off, and so lost its place to another one, is told to end when it comes back; nobody knows then whose files are right, and
// the other one is told to end too. A process that is told so by a peer that has shown who it is takes part in nothing any
// more. It has no vote and no say on what is stored at any peer from which it was refused, for these come by messages.
//
// What is not protected: a majority may be made with both processes when they are let in by different peers at the same
// time, which takes a copy that starts while the first one runs and is cut off from a peer; and with what was forgotten, when
// a copy starts after the first one has ended, as when a directory is put back to an older state. Neither can be told from
// a new start by those who are asked. Two machines that go on from one image of the memory have one process number, and
// take the connections from each other. So a data directory must not be put back, and not be started twice.

const (
	// rivalTicks is for how many ticks two processes of a node must run until the second one is told to end: 5 s.
	rivalTicks = 50
	// formerMax is how many process numbers are remembered for each node, the last ones: the numbers are random, and only a
	// process that still runs after as many new starts would be taken for a new one.
	formerMax = 64
	// rivalsMax is how many processes are remembered that have come while another one is let in, the last ones.
	rivalsMax = 16
)

// place is who was let in as a node, and who else wanted to.
type place struct {
	process uint64 // that is let in, or was last; 0: none yet
	ran     int64  // the last tick after which it ran for sure, as far as lastRan was asked
	turn    int64  // of the last of former, counted from 1
	former  marks  // the processes that have lost the place, with the turn in which they did
	rivals  marks  // those that come while process is let in, with the tick in which they came first
}

// mark is a process with the number of an event; marks are some, the oldest first.
type mark struct {
	process uint64
	at      int64
}

type marks []mark

func (m marks) of(process uint64) (at int64, ok bool) {
	for _, one := range m {
		if one.process == process {
			return one.at, true
		}
	}
	return 0, false
}

// add marks a process. Of more than a number the oldest are forgotten.
func (m *marks) add(process uint64, at int64, most int) {
	if len(*m) >= most {
		*m = append((*m)[:0], (*m)[1:]...)
	}
	*m = append(*m, mark{process, at})
}

// hasLost says in which turn a process has lost its place; 0: it has not.
func (p *place) hasLost(process uint64) int64 {
	turn, _ := p.former.of(process)
	return turn
}

// vacate takes the place away from the process that has it.
func (p *place) vacate() {
	if p.process == 0 {
		return
	}
	p.turn++
	p.former.add(p.process, p.turn, formerMax)
	p.process, p.rivals = 0, nil
}

// take gives the place to a process, which may have it already.
func (p *place) take(process uint64) {
	if process != p.process {
		p.vacate()
		p.process, p.ran = process, 0
	}
}

// contest takes note of a process that comes while another one is let in, which ran after a tick. It says whether both run:
// the other one has come a second time, and that one ran between the two.
func (p *place) contest(process uint64, now, ran int64) bool {
	since, known := p.rivals.of(process)
	if !known {
		since = now
		p.rivals.add(process, now, rivalsMax)
	}
	return ran > since && now-since >= rivalTicks
}

// moment is when a handshake begins: in which turn of the place, and in which tick.
type moment struct{ turn, tick int64 }

func (p *peer) moment() moment {
	p.mu.Lock()
	defer p.mu.Unlock()
	return moment{p.place.turn, p.t.ticks.Load()}
}

// object says what is wrong with letting in a process that has gone on in a handshake that began in a turn; nil: nothing.
// p.mu is held.
func (p *peer) object(process uint64, turn int64) *refusal {
	lost := p.place.hasLost(process)
	switch {
	case lost > turn: // between the two it may have ended
		return otherProcess
	case lost > 0:
		if lost == p.place.turn { // who has taken the place since has not done so from this process
			p.place.vacate()
			p.cut(errTwoProcesses)
		}
		return superseded(p.id)
	}
	now, ran := p.t.ticks.Load(), p.lastRan()
	if p.number == 0 || p.place.process == process || now-ran >= silenceTicks {
		return nil
	}
	if p.place.contest(process, now, ran) {
		return superseded(p.id)
	}
	return otherProcess
}

var otherProcess = &refusal{comeAgain, "another process of this node is connected"}

func superseded(node NodeID) *refusal {
	return &refusal{endThere, fmt.Sprintf("two processes of node %d run at the same time: is its data directory copied?", node)}
}

// lastRan is the last tick after which the process that is let in ran for sure. p.mu is held.
func (p *peer) lastRan() int64 {
	for _, both := range p.attached {
		if c := both[control]; c != nil {
			p.place.ran = max(p.place.ran, c.echoed.Load())
		}
	}
	return p.place.ran
}

// objects is object for who has not connected yet.
func (p *peer) objects(process uint64, turn int64) *refusal {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.object(process, turn)
}

// outdone ends what this transport does, because a peer has told that this process must end.
func (t *Transport) outdone(by NodeID, why *refusal) {
	t.run(func() {
		t.ending.Do(func() {
			t.end()
			t.log.fail("another node has told this process to end", "by", by, "process", t.process, "reason", why.text)
			t.config.Handler.Superseded(by, why.text)
		})
	})
}
