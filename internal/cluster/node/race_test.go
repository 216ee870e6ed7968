//go:build race

package node

// The race detector makes a cluster several times slower, so only every fifth crash point is tried.
const crashStride = 5
