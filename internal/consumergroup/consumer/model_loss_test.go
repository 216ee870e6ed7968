package consumer

import (
	"strconv"
	"testing"
)

// Any heartbeat response may be lost, and a client may then send no full request. Unlike in
// TestModel, time stands still, so no timeout can remove a member that the coordinator waits for.
// No member may be fenced either.
func TestLostResponsesDoNotStallARebalance(t *testing.T) {
	if *modelSeed != 0 {
		newWorld(t, *modelSeed, map[string]int{}).runWithoutTimeouts()
		return
	}
	for seed := range 10 * *modelSeeds {
		newWorld(t, seed+1, map[string]int{}).runWithoutTimeouts()
	}
}

// runWithoutTimeouts alternates between overlapping rebalances with lost responses, and waiting for
// the group to converge.
func (w *world) runWithoutTimeouts() {
	w.timing.AssignmentInterval = 0
	w.restartWithTopics()

	for range 5 {
		w.faults = true
		for range 60 {
			if w.chance(15) {
				w.changeGroup()
			}
			w.exchange()
		}

		w.faults = false
		for steps := 0; w.unconverged() != ""; steps++ {
			if steps == 1000 {
				w.fatalf("no convergence: %s", w.unconverged())
			}
			w.exchange()
		}
	}
}

// restartWithTopics replaces the coordinator by one that can assign at once.
func (w *world) restartWithTopics() {
	w.kill()
	w.confirmed = true
	w.groups.inlineWork = inlineWorkMax
	w.groups.SetTopics(w.topics)
}

// changeGroup adds a partition, replaces the coordinator, or lets a client join or leave.
func (w *world) changeGroup() {
	switch c := pick(w, w.clients...); {
	case w.chance(10):
		name := pick(w, modelTopics...)
		_, partitions := w.topics.ByName(name)
		w.topics = w.topics.with(name, partitions+1)
		w.groups.SetTopics(w.topics)

	case w.chance(10):
		w.restartWithTopics()
		for _, c := range w.clients {
			c.full = true // as after NOT_COORDINATOR
		}

	case c.protocol == stopped:
		c.instance = nil // a static member would keep its partitions until its session ends
		c.processState = processState{
			protocol: modern, member: c.name + strconv.Itoa(c.process), subscribe: modelTopics,
			assignor: "uniform", full: true, terse: w.chance(70),
		}

	default:
		c.leave()
		c.stop()
	}
	w.take()
}

// exchange lets one client act, and delivers or loses its response.
func (w *world) exchange() {
	c := pick(w, w.clients...)
	c.act()
	w.take()

	if w.faults && w.chance(25) {
		c.disconnect()
	}
	w.commit(len(w.log))
	w.checkOwners()
}
