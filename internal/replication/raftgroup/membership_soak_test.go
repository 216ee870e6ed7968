//go:build soak

package raftgroup_test

import (
	"fmt"
	"testing"
)

func TestMovesSurviveFaultsAtEveryStep(t *testing.T) { sweepMoves(t, 1) }

func TestMovesSurviveFaultsWithManySeeds(t *testing.T) {
	for seed := range uint64(500) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { wander(t, seed) })
	}
}
