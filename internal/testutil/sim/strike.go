package sim

// The steps of moves and repairs at which faults are aimed. Each is also a counter.
const (
	stepCreate  = "faults aimed at the creation of a replica"
	stepPropose = "faults aimed at a membership proposal"
	stepApplied = "faults aimed at an applied membership entry"
	stepReport  = "faults aimed at a report of the members"
	stepRetire  = "faults aimed at the removal of a replica"
	stepPatch   = "faults aimed at a patch"
)

// strike sometimes injects a fault during or right after a step that a process takes for a Raft
// group. Faults at random times would rarely hit so short a step.
func (w *world) strike(p *process, spec *groupSpec, step string) {
	if !w.fault(w.swarm.Strike) {
		return
	}
	w.counts[step]++
	n := p.node
	faults := []func(){
		func() { n.crash(p) },
		n.powerOff,
		func() { n.powerOff(); n.restart() },
		func() { n.isolate(); n.powerOff(); n.restart() },
		n.isolate,
		n.pause,
		func() { w.depose(spec) },
		func() { w.leadAgain(spec, w.nodes[w.rng.IntN(len(w.nodes))].id) },
	}
	if w.swarm.Wipe > 0 {
		faults = append(faults, n.wipe)
	}
	fault, delay := faults[w.rng.IntN(len(faults))], w.between(0, 2*w.swarm.Latency+w.swarm.Flush)
	if w.chance(300) {
		delay = 0
	}
	if (step == stepCreate || step == stepRetire || step == stepPatch) && w.chance(500) {
		n.disk.FailSync(errSync) // the step stops halfway
		fault, delay = n.powerOff, 0
	}
	w.after(delay, func() {
		if !w.healed {
			fault()
		}
	})
}
