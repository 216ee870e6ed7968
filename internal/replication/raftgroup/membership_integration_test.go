//go:build integration

package raftgroup_test

import "testing"

func TestMovesSurviveFaults(t *testing.T) { sweepMoves(t, 11) }
