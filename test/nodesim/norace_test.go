//go:build !race

package nodesim

const defaultSeeds = 10
