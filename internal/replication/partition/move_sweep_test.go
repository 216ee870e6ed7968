//go:build !race

package partition

import "testing"

// The sweep steps all replicas from one goroutine, so the race detector would only slow it down.
func TestMovesSurviveFaults(t *testing.T) { sweepMoves(t, 11) }
