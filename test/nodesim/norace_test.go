//go:build integration && !race

package nodesim

// These seeds have every kind of fault, and take about 1.5 s of CPU time each.
const defaultFirstSeed, defaultSeeds = 3, 3
