package keyround

import (
	"fmt"
	"hash/maphash"
	"math"
	"strings"
)

// This file visits every state of the model. It finds deadlocks and livelocks as strongly connected
// components (Tarjan's algorithm) that have an undecided batch, and in which a fair run can stay
// forever. A run is fair if it takes every step that remains possible, other than a fault.

type action uint8

const (
	serves action = iota
	servesLate
	// From here on, only faults concern another partition.
	asks
	collects
	decides
	commits
	learnsSettings
	stepsDown
	// The remaining actions need not happen, and count as faults.
	elects
	meets
	expires
	timesOut
	takesLateReply
)

var actionNames = [...]string{
	"works on the query of", "works on a late query of", "starts a round", "records the replies", "decides",
	"commits an entry", "proposes new settings", "loses its deposed leader", "elects a leader",
	"meets the leader of", "proposes the key's expiry",
	"times out on", "takes a late reply of",
}

type step struct {
	action           action
	partition, other int
	result           world
}

func (s *step) String() string {
	text := fmt.Sprintf("partition %d %s", s.partition, actionNames[s.action])
	if s.other != s.partition {
		text += fmt.Sprintf(" partition %d", s.other)
	}
	return text
}

// bit identifies the step in a set of steps. It is 0 for a fault.
func (s *step) bit() uint64 {
	switch {
	case s.action >= elects:
		return 0
	case s.action >= asks:
		return 1 << ((int(asks)*maxPartitions+int(s.action-asks))*maxPartitions + s.partition)
	default:
		return 1 << ((int(s.action)*maxPartitions+s.partition)*maxPartitions + s.other)
	}
}

// component summarizes the visited part of a strongly connected component.
type component struct {
	lowest                int32  // the lowest position in search.open that it reaches
	alwaysPossible, taken uint64 // sets of steps
}

// closed is the position of a state whose component is complete.
const closed = math.MaxInt32

// search identifies states by 64-bit hashes to save memory. Among 100 million states, the chance of
// any collision is 0.03%.
type search struct {
	model
	seed      maphash.Seed
	positions map[uint64]int32 // in open, for each visited state
	open      []uint64
	broken    violation
	trace     []string // the steps that lead to the violation
}

// explore returns the number of visited states, and the first violation with the steps to it.
func explore(sc scenario, weakened weakness) (states int, broken violation, trace string) {
	s := search{model: model{scenario: sc, weakened: weakened}, seed: maphash.MakeSeed(), positions: map[uint64]int32{}}
	s.visit(new(s.initial()))
	return len(s.positions), s.broken, strings.Join(s.trace, "\n")
}

func (s *search) visit(w *world) component {
	s.forget(w)
	hash := maphash.Comparable(s.seed, *w)
	if position, seen := s.positions[hash]; seen {
		return component{lowest: position, alwaysPossible: math.MaxUint64}
	}
	position, first := int32(len(s.open)), len(s.steps)
	s.positions[hash], s.open = position, append(s.open, hash)
	broken, finished := s.check(w)
	if broken != "" {
		s.broken = broken
		return component{}
	}
	s.addSteps(w)
	steps, c := s.steps[first:], component{lowest: position}
	for i := range steps {
		c.alwaysPossible |= steps[i].bit()
	}
	for i := range steps {
		next := s.visit(&steps[i].result)
		if s.broken != "" {
			s.trace = append([]string{steps[i].String()}, s.trace...)
			return component{}
		}
		if next.lowest != closed { // the step stays within the component
			c.lowest = min(c.lowest, next.lowest)
			c.alwaysPossible &= next.alwaysPossible
			c.taken |= next.taken | steps[i].bit()
		}
	}
	s.steps = s.steps[:first]
	if c.lowest < position {
		return c
	}
	if !finished && c.alwaysPossible&^c.taken == 0 {
		s.broken = neverDecided
	}
	for _, member := range s.open[position:] {
		s.positions[member] = closed
	}
	s.open = s.open[:position]
	return component{lowest: closed}
}
