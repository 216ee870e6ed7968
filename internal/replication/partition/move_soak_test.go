//go:build soak

package partition

import "testing"

func TestMovesSurviveFaultsAtEveryStep(t *testing.T) { sweepMoves(t, 1) }
