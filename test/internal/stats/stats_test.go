//go:build integration

package stats

import "testing"

func TestMedianAndPercentile(t *testing.T) {
	values := []float64{4, 1, 9, 2}
	got := [...]float64{Median(values), Median(values[1:]), Percentile(values, 50), Percentile(values, 51), Percentile(values, 100)}
	if want := [...]float64{3, 2, 2, 4, 9}; got != want {
		t.Errorf("got %v, want %v", got, want)
	}
}
