//go:build race

package nodetest

// CrashStride is the distance between the crash points that a test tries. The race detector makes a
// cluster several times slower.
const CrashStride = 5
