package transport

import "fmt"

// Process fencing. If a data directory is copied, two processes can run as the same node, and each
// would vote and acknowledge entries on behalf of the other. A peer admits only the process it
// already knows, because the other's data is older. It identifies processes by their random process
// IDs, and uses two facts to distinguish a live process from the remains of a dead one:
//
//   - The admitted process was alive after any tick that its pings and pongs echo. Its other frames
//     prove nothing: they may be delayed and arrive after it has died.
//   - Another process is alive if it continues a handshake that started after the first was
//     admitted.
//
// A newcomer therefore waits until the admitted process has echoed nothing for 3 s, which most
// likely means an unnoticed restart. If both are alive for rivalTicks, the newcomer is fenced. A
// process that was replaced while frozen or partitioned is fenced when it returns, and so is its
// replacement, because it is then unknown whose data is correct. A process fenced by an identified
// peer stops participating. Votes and acknowledgments are messages, so it has no influence on any
// peer that rejects it.
//
// Fencing does not cover these cases:
//
//   - A copy starts while the original is running but partitioned from a peer. Different peers then
//     admit different processes, and both can count toward a majority.
//   - A copy starts after the original has stopped, as when a directory is restored from a backup.
//     It has lost later votes and entries. Only a peer that remembers a later state of the node
//     can tell it from a restart (sequence.go).
//   - Two machines resume from one memory image. They share a process ID and take over each other's
//     connections.
//
// So a data directory must never be restored to an older state or started twice.

const (
	// rivalTicks is how long two processes of a node must both run before the second is fenced: 5
	// s.
	rivalTicks = 50
	// formerMax is the number of most recent former process IDs kept per node. IDs are random, so
	// only a process that outlives that many restarts is mistaken for a new one.
	formerMax = 64
	// rivalsMax is the number of most recent rival processes kept per node.
	rivalsMax = 16
)

// processFence tracks which process is admitted as a node, and which others were or tried to be.
type processFence struct {
	process uint64 // the current or last admitted process; 0 if none yet
	// last tick at which it was known to be alive, as of the last call of lastAlive
	alive      int64
	generation int64         // number of processes replaced so far
	former     processEvents // replaced processes, each with the generation of its replacement
	// processes that dialed while another was admitted, each with the tick of its first attempt
	rivals processEvents
}

// processEvent is a process with a generation or tick. processEvents lists them oldest first.
type processEvent struct {
	process uint64
	at      int64
}

type processEvents []processEvent

func (m processEvents) of(process uint64) (at int64, ok bool) {
	for _, one := range m {
		if one.process == process {
			return one.at, true
		}
	}
	return 0, false
}

// add appends an event, dropping the oldest beyond limit.
func (m *processEvents) add(process uint64, at int64, limit int) {
	if len(*m) >= limit {
		*m = append((*m)[:0], (*m)[1:]...)
	}
	*m = append(*m, processEvent{process, at})
}

// replacedIn returns the generation in which a process was replaced, or 0 if it was not.
func (p *processFence) replacedIn(process uint64) int64 {
	generation, _ := p.former.of(process)
	return generation
}

// vacate moves the admitted process to former.
func (p *processFence) vacate() {
	if p.process == 0 {
		return
	}
	p.generation++
	p.former.add(p.process, p.generation, formerMax)
	p.process, p.rivals = 0, nil
}

// take admits a process, which may already be admitted.
func (p *processFence) take(process uint64) {
	if process != p.process {
		p.vacate()
		p.process, p.alive = process, 0
	}
}

// contest records an attempt by a rival while the admitted process was alive at tick alive. It
// reports whether both are running: the rival first tried at least rivalTicks ago, and the admitted
// process was alive since.
func (p *processFence) contest(process uint64, now, alive int64) bool {
	since, known := p.rivals.of(process)
	if !known {
		since = now
		p.rivals.add(process, now, rivalsMax)
	}
	return alive > since && now-since >= rivalTicks
}

// moment is the fence generation and tick at which a handshake starts.
type moment struct{ generation, tick int64 }

func (p *peer) moment() moment {
	p.mu.Lock()
	defer p.mu.Unlock()
	return moment{p.fence.generation, p.t.ticks.Load()}
}

// checkFence returns the reason to reject a process that continued a handshake started in the given
// generation, or nil. p.mu must be held.
func (p *peer) checkFence(process uint64, generation int64) *rejection {
	lost := p.fence.replacedIn(process)
	switch {
	case lost > generation: // replaced after the handshake started, so it may be dead
		return otherProcess
	case lost > 0:
		if lost == p.fence.generation { // fence only its direct replacement
			p.fence.vacate()
			p.closeAll(errTwoProcesses)
		}
		return superseded(p.id)
	}
	now, alive := p.t.ticks.Load(), p.lastAlive()
	if p.connections == 0 || p.fence.process == process || now-alive >= idleTimeoutTicks {
		return nil
	}
	if p.fence.contest(process, now, alive) {
		return superseded(p.id)
	}
	return otherProcess
}

var otherProcess = &rejection{rejectRetry, "another process of this node is connected"}

func superseded(node NodeID) *rejection {
	return &rejection{rejectFenced, fmt.Sprintf("node %d has two running processes: was its data directory copied?", node)}
}

// lastAlive returns the last tick at which the admitted process was known to be alive. p.mu must be
// held.
func (p *peer) lastAlive() int64 {
	for _, both := range p.attached {
		if c := both[control]; c != nil {
			p.fence.alive = max(p.fence.alive, c.echoed.Load())
		}
	}
	return p.fence.alive
}

// supersede stops the transport because a peer has fenced this process.
func (t *Transport) supersede(by NodeID, why *rejection) {
	t.run(func() {
		t.endOnce(func() {
			t.end()
			t.log.fail("this process was fenced by a peer and must exit", "by", by, "process", t.process, "reason", why.text)
			t.config.Handler.Superseded(by, why.text)
		})
	})
}
