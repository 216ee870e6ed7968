//go:build !race

package partition

// faultStride is the distance between the disk operations that fail in turn.
const faultStride = 1
