//go:build !race

package node

// crashStride is the distance between the crash points that a test tries.
const crashStride = 1
