//go:build !race

package node

// crashStride is the distance between the crash points that crashDuring tries.
const crashStride = 1
