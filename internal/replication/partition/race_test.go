//go:build race

package partition

// The race detector makes a script several times slower, so only every fifth disk operation fails.
const faultStride = 5
