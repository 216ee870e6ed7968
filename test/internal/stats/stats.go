// Package stats summarizes the measurements of tests and benchmarks. Its functions need at least
// one value, and do not reorder their input.
package stats

import (
	"math"
	"slices"
)

// Median returns the middle value, or the mean of the two middle values.
func Median[T ~int64 | ~float64](values []T) T {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// Percentile returns the lowest value that percent (1 to 100) of the values do not exceed.
func Percentile[T ~int64 | ~float64](values []T, percent float64) T {
	sorted := slices.Sorted(slices.Values(values))
	return sorted[int(math.Ceil(float64(len(sorted))*percent/100))-1]
}
