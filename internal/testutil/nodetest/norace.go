//go:build !race

package nodetest

// CrashStride is the distance between the crash points that a test tries.
const CrashStride = 1
