//go:build !race

package nodesim

const defaultFirstSeed, defaultSeeds = 1, 10
