package raftlog

import (
	"math/rand/v2"
	"testing"
)

// The position that SyncAll returns rises with every Advance, and survives a power loss, also across
// a rewrite of the file. Advance does not record the new boot.
func TestSyncedPositionSurvivesPowerLoss(t *testing.T) {
	mem, rng := newStateFS(t), rand.New(rand.NewPCG(1, 2))
	s := createState(t, mem)
	var last StatePosition
	for round := range 20 {
		must(t, s.Advance())
		if round%5 == 4 {
			s.mu.Lock()
			s.rewrite()
			s.mu.Unlock()
			must(t, s.Advance())
		}
		reported, err := s.SyncAll()
		must(t, err)
		if reported <= last {
			t.Fatalf("round %d: position %d after Advance, was %d", round, reported, last)
		}
		must(t, s.Advance())
		mem = mem.CrashClone(50, rng)
		var report StateReport
		s, report = openState(t, mem, boot2)
		last, err = s.SyncAll()
		must(t, err)
		if last < reported || report.SameBoot {
			t.Fatalf("round %d: position %d after a power loss, was %d; report %+v", round, last, reported, report)
		}
	}
}
