//go:build race

package nodesim

// defaultSeeds is lower with the race detector, which makes a seed several times slower.
const defaultSeeds = 4
