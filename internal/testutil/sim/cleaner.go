package sim

import (
	"context"
	"errors"
	"iter"
	"math"
	"time"

	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/cleaner"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// cleanerBackoff is how long a cleaner waits after a failed pass, or while it cannot run.
const cleanerBackoff = 100 * time.Millisecond

var errPassStopped = errors.New("pass stopped by the simulator")

// pass is a call of Replica.Clean or Replica.Erase. It is a coroutine that returns to the event
// queue at each call of Options.Pace, so that anything can happen between its steps.
type pass struct {
	member *member
	erases bool
	step   func() (_ struct{}, more bool)
	stop   func()
	err    error // the result, once step has no more
}

// CleaningDue implements partition.CleaningObserver. Nothing else starts the cleaner, so a missing
// call leaves a replica uncleaned.
func (h *host) CleaningDue() {
	h.member.cleaningDue = true
	h.member.process.clean(0)
}

// clean schedules the next step of the process's cleaner, which runs one pass at a time.
func (p *process) clean(after time.Duration) {
	if p.cleaning {
		return
	}
	p.cleaning = true
	w := p.node.world
	p.later(after+w.pace(w.swarm.PassStep), func() {
		p.cleaning = false
		switch {
		case p.broken:
		case p.node.stalled || w.now < p.node.cleanerResumes && !w.healed:
			p.clean(cleanerBackoff)
		case p.pass != nil:
			p.stepPass()
		default:
			p.beginPass()
		}
	})
}

func (p *process) beginPass() {
	w, members := p.node.world, p.ordered()
	for _, at := range w.rng.Perm(len(members)) {
		m := members[at]
		if m.cleaningDue = m.cleaningDue && m.partition.Cleaning().Due; !m.cleaningDue && !m.eraseDue {
			continue
		}
		// Small maps and files, drawn anew, cut each replica's passes differently.
		stepBytes := 512 << w.rng.IntN(5)
		options := cleaner.Options{
			MapBytes: 256 << w.rng.IntN(7), FileBytes: 1024 << w.rng.IntN(6), Salt: [16]byte{byte(w.rng.Uint32())},
			StepBytes: func() int { return stepBytes },
		}
		p.pass, m.eraseDue = &pass{member: m, erases: m.eraseDue}, false
		begun := p.pass
		begun.step, begun.stop = iter.Pull(func(yield func(struct{}) bool) {
			options.Pace = func(int, int) error {
				if !yield(struct{}{}) {
					return errPassStopped
				}
				return nil
			}
			if begun.erases {
				begun.err = m.erase(func() error { return options.Pace(0, 0) })
			} else {
				_, begun.err = m.partition.Clean(context.Background(), options)
			}
		})
		w.passes = append(w.passes, begun)
		p.clean(0)
		return
	}
}

func (p *process) stepPass() {
	w, n, running := p.node.world, p.node, p.pass
	m := running.member
	generation := m.log.Prefix().Manifest().Generation
	_, more := running.step()
	if m.log.Prefix().Manifest().Generation != generation {
		m.checkPrefix()
	}
	p.wake()
	if more {
		p.clean(0)
		w.overtakePass(m)
		w.strikePass(p)
		return
	}
	p.pass = nil
	err := running.err
	w.trace.add(w.now, "node %d g%d: cleaned up to %d: %v", n.id, m.spec.group, m.log.Prefix().Manifest().CleanPoint, err)
	switch {
	case err == nil:
		if !running.erases {
			w.counts[passesDone]++
		}
		p.clean(0)
		return
	case errors.Is(err, partition.ErrInterrupted):
		w.counts[passesInterrupted]++
	case vfs.IsDiskFull(err), errors.Is(err, vfs.ErrDiskFull), errors.Is(err, errSync), m.expectedCorruption(err):
		w.counts[passesFailed]++
	default:
		w.fail("node %d group %d: pass: %v", n.id, m.spec.group, err)
	}
	p.clean(cleanerBackoff)
}

// overtakePass sometimes suspends a pass, and deletes the records that it is cleaning.
func (w *world) overtakePass(m *member) {
	if w.swarm.Delete == 0 || w.closing || w.lulled() || !w.fault(10) {
		return
	}
	if leader := w.leader(m.spec); leader != nil && !leader.process.frozen {
		m.process.node.cleanerResumes = w.now + time.Second
		w.trim(leader, -1)
	}
}

// strikePass aims a fault at a pass between two steps.
func (w *world) strikePass(p *process) {
	if !w.fault(w.swarm.PassFaults) {
		return
	}
	switch w.rng.IntN(4) {
	case 0:
		w.counts[passesCrashed]++
		p.node.crash(p)
	case 1:
		w.counts[passesCrashed]++
		p.node.powerOff()
	case 2:
		p.node.disk.FailSync(errSync)
	case 3:
		p.node.fill()
	}
}

// close closes the replica. Close would wait for a suspended pass, so that is stopped first.
func (m *member) close() error {
	if p := m.process; p.pass != nil && p.pass.member == m {
		p.pass.stop()
		p.pass = nil
	}
	return m.raft.Close()
}

// slowCleaner suspends a node's cleaner for seconds, and makes the node lead meanwhile.
func (w *world) slowCleaner() {
	n, pause := w.nodes[w.rng.IntN(len(w.nodes))], w.between(time.Second, 6*time.Second)
	w.trace.add(w.now, "node %d: the cleaner pauses for %v", n.id, pause)
	n.cleanerResumes = w.now + pause
	for _, spec := range w.partitions {
		if spec.on(n.id) {
			w.after(w.between(0, pause), func() { w.leadAgain(spec, n.id) })
		}
	}
}

// checkCompaction runs the leaders' periodic check. Deposed leaders get it too.
func (w *world) checkCompaction() {
	for _, n := range w.nodes {
		if p := n.process; p != nil && !p.frozen {
			for _, m := range p.ordered() {
				if m.partition != nil {
					m.partition.ApplyCompaction(math.MaxInt64, 0)
					m.wake()
				}
			}
		}
	}
}
