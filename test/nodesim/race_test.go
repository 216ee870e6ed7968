//go:build integration && race

package nodesim

// The race detector makes a seed several times slower. These two seeds have every kind of fault.
const defaultFirstSeed, defaultSeeds = 3, 2
