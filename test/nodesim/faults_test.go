//go:build integration

package nodesim

import (
	"cmp"
	"sync"
	"time"
)

// The kinds of fault, as they are counted.
const (
	cutBothWays     = "fault: link cut both ways"
	cutOneWay       = "fault: link cut one way"
	cutToLeader     = "fault: of these, links of the metadata leader"
	isolation       = "fault: node isolated"
	shortDelay      = "fault: delay below a second"
	longDelay       = "fault: delay of seconds"
	connectionReset = "fault: connections reset"
	cleanRestart    = "fault: clean restart"
	powerLoss       = "fault: power loss"
	otherSettings   = "fault: restart with other retention settings"
	shortMajority   = "fault: start in a majority with a shorter retention"
	clockAhead      = "fault: clock ahead"
	clockBehind     = "fault: clock behind"
)

// nemesis injects faults. Network, process and clock faults overlap freely. Code that consumes a
// varying amount of randomness gets its own rng, so a seed fixes the kinds of its faults.
type nemesis struct {
	*workload
	settings map[nodeID]staticSettings // with which each node has first started
	// misconfigured is the only node whose settings change or whose clock is wrong. With two wrong
	// clocks a majority could legally delete almost anything.
	misconfigured nodeID

	countsMu sync.Mutex
	counts   map[string]int
}

// startNodes starts the cluster. In half of the runs only one node has the intended settings, and the
// other two must not outvote it.
func (n *nemesis) startNodes(d rng, intended staticSettings) {
	n.settings = map[nodeID]staticSettings{}
	outvoted := d.chance(50)
	for _, id := range nodes {
		if n.settings[id] = intended; outvoted && id != n.misconfigured.next() {
			n.count(shortMajority)
			n.settings[id] = shortRetention(d)
		}
		n.cluster.start(id, n.settings[id])
	}
}

func shortRetention(d rng) staticSettings {
	return staticSettings{records: pick(d, 7*day, 2*time.Second), offsets: time.Minute}
}

// start injects faults while the workload is active. Each fault has ended when the clients have.
func (n *nemesis) start(d rng) {
	loop := func(pauseMax time.Duration, fault func(rng)) {
		n.spawn(d, func(d rng) {
			for n.hold(d, time.Second, pauseMax); n.active(); n.hold(d, time.Second, pauseMax) {
				fault(d)
			}
		})
	}
	loop(5*time.Second, n.breakLinks)
	loop(25*time.Second, n.restart)
	loop(30*time.Second, n.skewClock)
}

// hold waits for a random time, but not beyond the end of the workload.
func (n *nemesis) hold(d rng, low, high time.Duration) {
	pause(min(d.between(low, high), n.until-n.now()))
}

func (n *nemesis) count(kind string) {
	n.countsMu.Lock()
	defer n.countsMu.Unlock()
	n.counts[kind]++
}

// breakLinks cuts or delays links of one node for a while: all of them, or the one to a peer that
// is usually the metadata leader.
func (n *nemesis) breakLinks(d rng) {
	leader := n.metadataLeader()
	peer := cmp.Or(leader, d.node())
	if d.chance(25) {
		peer = d.node()
	}
	victim := pick(d, peer.others()...)
	if d.chance(15) {
		victim, peer = peer, victim
	}
	inbound := []link{{victim.next(), victim}, {victim.next().next(), victim}}
	kind := pick(d, cutBothWays, cutOneWay, cutOneWay, isolation, isolation, shortDelay, longDelay)
	fault := linkFault{cut: true}
	var links []link
	switch kind {
	case cutBothWays:
		links = both(victim, peer)
	case cutOneWay:
		links = pick(d, []link{{peer, victim}}, []link{{peer, victim}}, []link{{victim, peer}}, inbound)
	case isolation:
		links = linksOf(victim)
	case shortDelay, longDelay:
		links = pick(d, []link{{peer, victim}}, []link{{victim, peer}}, both(victim, peer), inbound, linksOf(victim))
		fault = linkFault{delay: d.between(20*time.Millisecond, 900*time.Millisecond)}
	}
	n.count(kind)
	if (kind == cutBothWays || kind == cutOneWay) && (leader == peer || leader == victim) {
		n.count(cutToLeader)
	}
	n.note("%s: %v %v; the metadata leader is %v", kind, links, fault, leader)
	n.net.set(fault, links...)
	n.raceAdminRequests(d.fork(), victim)
	if kind == longDelay {
		// The delay grows in steps that are too short for the peers to give the connection up, so
		// that a call can arrive after its caller has timed out and retried.
		for range 1 + d.IntN(3) {
			fault.delay += d.between(time.Second, 2*time.Second)
			n.note("the delay is %v", fault.delay)
			n.net.set(fault, links...)
			n.hold(d, 100*time.Millisecond, time.Second)
		}
	}
	if kind == isolation && d.chance(60) || d.chance(25) {
		n.hold(d, 6*time.Second, 12*time.Second) // longer than a metadata lease
	} else {
		n.hold(d, 500*time.Millisecond, 5*time.Second)
	}
	if d.chance(30) {
		n.count(connectionReset)
		n.note("the connections over these links are reset")
		n.net.reset(links...)
	}
	n.note("the links heal")
	n.net.set(linkFault{}, links...)
}

// restart stops a node, cleanly or not, and starts it again. The misconfigured node often gets
// different settings.
func (n *nemesis) restart(d rng) {
	id := pick(d, n.misconfigured, d.node())
	if d.chance(50) {
		n.count(cleanRestart)
		n.note("%v stops", id)
		n.stop(id)
	} else {
		n.count(powerLoss)
		n.note("%v loses power", id)
		n.powerOff(id, d.fork().Rand)
	}
	n.hold(d, 0, pick(d, time.Second, 7*time.Second))
	settings := n.settings[id]
	if id == n.misconfigured && d.chance(75) {
		n.count(otherSettings)
		settings = shortRetention(d)
	}
	n.cluster.start(id, settings)
}

// skewClock steps the misconfigured node's clock by days for a while.
func (n *nemesis) skewClock(d rng) {
	kind, skew := clockAhead, pick(d, 8*day, 100*day)
	if d.chance(40) {
		kind, skew = clockBehind, -skew
	}
	n.count(kind)
	n.stepClock(n.misconfigured, skew)
	n.hold(d, time.Second, 12*time.Second)
	n.stepClock(n.misconfigured, 0)
}
