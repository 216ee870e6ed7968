package sim

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/oncemq/oncemq/internal/storage/pacing"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// Counters of the situations of freeing files in steps that some seeds must reach.
const (
	freeSteps       = "steps that shortened a removed file"
	freeStepsInline = "removals that took their steps themselves"
	freeRests       = "rests between those steps for slow syncs"
	freeKilled      = "crashes with a partly freed file"
	freeCut         = "power losses with a partly freed file"
	freeFilled      = "steps after the disk had filled"
	freeAtOnce      = "removals on a full disk"
	freeWithReader  = "removals of a file that another program reads"
)

var freeSituations = []string{
	freeSteps, freeStepsInline, freeRests, freeKilled, freeCut, freeFilled, freeAtOnce, freeWithReader,
}

// freeRestMax is the longest rest that counts as progress.
const freeRestMax = time.Second

// freeing draws how files are freed. Half of the seeds free all files at once, because the directory
// sync before the steps would hide a missing one. It has its own source, and so leaves those alone.
func (s *Swarm) freeing(seed uint64) {
	d := drawer{rand.New(rand.NewPCG(seed, 7))}
	if d.IntN(2) == 0 {
		s.FreeUnitBytes = 256 << d.IntN(5)
		s.Interrupt = d.maybe(time.Second, 6*time.Second)
	}
}

// freer is the file system of a process. It runs the steps of a pacing.Freer as events, and judges
// them by what the disk has seen.
type freer struct {
	*pacing.Freer
	process *process
	disk    *memfs.FS
	pacer   *pacing.Pacer
	// rest is how long the current step has rested. No virtual time passes during an event, so the
	// Pacer's clock runs ahead by that much, and the next step comes that much later.
	rest time.Duration
}

func newFreer(p *process) *freer {
	n := p.node
	f := &freer{process: p, disk: n.disk}
	f.pacer = pacing.New(pacing.Config{
		Now:        func() time.Time { return n.clock.Now().Add(f.rest) },
		After:      f.after,
		NearlyFull: func() bool { return n.full },
	})
	f.Freer = pacing.NewFreer(pacing.FreerConfig{FS: n.disk, Pacer: f.pacer, UnitBytes: n.world.swarm.FreeUnitBytes, Go: f.schedule})
	return f
}

// after implements pacing.Config.After.
func (f *freer) after(d time.Duration) <-chan time.Time {
	n := f.process.node
	n.world.counts[freeRests]++
	if n.full || d > freeRestMax {
		n.world.fail("node %d rests for %v before it frees more space; disk full: %t", n.id, d, n.full)
	}
	f.rest += d

	elapsed := make(chan time.Time)
	close(elapsed)
	return elapsed
}

// schedule implements pacing.FreerConfig.Go. A step takes as long as a flush.
func (f *freer) schedule(step func()) {
	p, w := f.process, f.process.node.world
	p.later(f.rest+w.pace(w.swarm.Flush), func() {
		switch {
		case p.node.process != p: // its start has failed
		case p.node.stalled:
			p.later(tickTime, func() { f.schedule(step) })
		default:
			w.countIf(freeFilled, p.node.full)
			f.watch(step)
			f.rest = 0
			f.strike()
		}
	})
}

// Remove implements vfs.FS.
func (f *freer) Remove(name string) (err error) {
	n, w := f.process.node, f.process.node.world
	if w.swarm.FreeUnitBytes > 0 && w.fault(50) {
		f.addReader(name)
	}

	handles := f.disk.Handles()
	w.countIf(freeStepsInline, f.watch(func() { err = f.Freer.Remove(name) }) > 0)
	w.countIf(freeAtOnce, n.full && w.swarm.FreeUnitBytes > 0)
	if n.full && f.disk.Handles() > handles {
		w.fail("node %d keeps the space of %s although its disk is full", n.id, name)
	}
	return err
}

// addReader has another program, such as cp, keep a file open for a while.
func (f *freer) addReader(name string) {
	w := f.process.node.world
	if file, err := f.disk.Open(name); err == nil {
		w.counts[freeWithReader]++
		w.after(w.between(0, time.Second), func() { _ = file.Close() }) // nothing was written
	}
}

// watch checks a call that may shorten removed files, and returns how often it has.
func (f *freer) watch(call func()) (steps int) {
	n, before := f.process.node, f.disk.Removals()
	call()

	after := f.disk.Removals()
	steps = after.Steps - before.Steps
	n.world.counts[freeSteps] += steps
	if after.Unsafe != nil {
		n.world.fail("node %d: %v", n.id, after.Unsafe)
	}
	if n.full && steps > 0 {
		n.world.fail("node %d frees a file in steps although its disk is full", n.id)
	}
	return steps
}

// strike injects the fault of Swarm.Interrupt, if one is due and a file is partly freed.
func (f *freer) strike() {
	n, w := f.process.node, f.process.node.world
	if !w.interruptDue || w.healed || f.disk.Removals().Partial == 0 {
		return
	}
	w.interruptDue = false
	[]func(){func() { n.crash(f.process) }, n.powerOff, n.fill}[w.rng.IntN(3)]()
}

// countPartial counts a situation if the node has freed only a part of a file.
func (n *node) countPartial(situation string) {
	n.world.countIf(situation, n.disk.Removals().Partial > 0)
}

// checkFreed checks that the space of every removed file becomes free.
func (w *world) checkFreed() {
	w.await(drillMax, "the freeing of removed files", func() error {
		for _, n := range w.nodes {
			if r := n.disk.Removals(); n.process != nil && (r.Open > 0 || r.Unsafe != nil) {
				return fmt.Errorf("node %d has the removed files %+v", n.id, r)
			}
		}
		return nil
	})
}
