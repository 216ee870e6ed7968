package sim

import (
	"slices"
	"time"
)

// backlog is what came from one source while a process was paused, or behind such, in the order in which it came. It is
// worked off when the process goes on, one event at a time; who is heard first is not said.
type backlog struct {
	from any
	late []func()
}

// later has something happen in a process when d has passed, if it still runs then; when it is paused, afterwards.
func (p *process) later(d time.Duration, run func()) { p.laterFrom(nil, d, run) }

// laterFrom is later for what comes from a connection, whatever stands for that: it is in order also around a pause.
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

// backlog returns what is kept of a source; nil: nothing.
func (p *process) backlog(from any) *backlog {
	for _, b := range p.backlogs {
		if b.from == from {
			return b
		}
	}
	return nil
}

// pause stops a process as SIGSTOP does, and has it go on after a time.
func (n *node) pause() {
	p := n.process
	if p == nil || p.frozen {
		return
	}
	w := n.world
	w.trace.add(w.now, "node %d is paused", n.id)
	w.counts["pauses"]++
	p.frozen = true
	w.after(w.away(), p.thaw)
}

func (p *process) thaw() {
	w := p.node.world
	if p.ended || !p.frozen {
		return
	}
	w.trace.add(w.now, "node %d goes on, %d sources late", p.node.id, len(p.backlogs))
	p.frozen = false
	for _, b := range p.backlogs {
		wait := time.Duration(0)
		if b.from != nil {
			wait = w.between(0, 30*time.Millisecond)
		}
		w.after(wait, func() { p.catchUp(b) })
	}
}

// catchUp works off the next of a backlog. When the process is paused again meanwhile, it goes on after that.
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
