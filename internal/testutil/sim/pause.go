package sim

import (
	"slices"
	"time"
)

// backlog holds, in order, the events from one source that arrived during a pause or queued up
// after those. A resumed process handles them one at a time, with no order between sources.
type backlog struct {
	from any
	late []func()
}

// later runs an event in the process after d, unless it has exited. A pause delays the event.
func (p *process) later(d time.Duration, run func()) { p.laterFrom(nil, d, run) }

// laterFrom is later for events from one source, such as a connection. They stay in order across a
// pause.
func (p *process) laterFrom(from any, d time.Duration, run func()) {
	p.node.world.after(d, func() {
		switch b := p.backlog(from); {
		case p.ended:
		case b != nil && (p.frozen || from != nil):
			b.late = append(b.late, run)
		case p.frozen:
			p.backlogs = append(p.backlogs, &backlog{from: from, late: []func(){run}})
		default:
			run()
		}
	})
}

// backlog returns the backlog of a source, or nil.
func (p *process) backlog(from any) *backlog {
	for _, b := range p.backlogs {
		if b.from == from {
			return b
		}
	}
	return nil
}

// pause pauses the process like SIGSTOP, and resumes it after a while.
func (n *node) pause() {
	p := n.process
	if p == nil || p.frozen {
		return
	}
	w := n.world
	w.trace.add(w.now, "node %d is paused", n.id)
	w.counts["pauses"]++
	p.frozen = true
	w.after(w.faultDuration(), p.thaw)
}

func (p *process) thaw() {
	w := p.node.world
	if p.ended || !p.frozen {
		return
	}
	w.trace.add(w.now, "node %d resumes with %d backlogs", p.node.id, len(p.backlogs))
	p.frozen = false
	for _, b := range p.backlogs {
		wait := time.Duration(0)
		if b.from != nil {
			wait = w.between(0, 30*time.Millisecond)
		}
		w.after(wait, func() { p.catchUp(b) })
	}
}

// catchUp runs the next event of a backlog. If the process is paused again, it continues after that
// pause.
func (p *process) catchUp(b *backlog) {
	if p.ended || p.frozen || len(b.late) == 0 {
		return
	}
	next := b.late[0]
	if b.late = b.late[1:]; len(b.late) > 0 {
		p.node.world.after(0, func() { p.catchUp(b) })
	} else {
		p.backlogs = slices.DeleteFunc(p.backlogs, func(other *backlog) bool { return other == b })
	}
	next()
}
