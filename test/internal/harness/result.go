package harness

import (
	"slices"

	"github.com/oncemq/oncemq/internal/tools/verify/history"
)

// Plus returns the sum of the results of two partitions.
func Plus(v, w history.Result) history.Result {
	v.Sends += w.Sends
	v.Records += w.Records
	v.Unknown += w.Unknown
	v.Repeats += w.Repeats
	v.Lost += w.Lost
	v.Duplicate += w.Duplicate
	v.Phantom += w.Phantom
	v.WrongOffset += w.WrongOffset
	v.Reordered += w.Reordered
	v.Divergent += w.Divergent
	v.Gap += w.Gap
	v.Torn += w.Torn
	v.Contradicted += w.Contradicted
	v.Stale += w.Stale
	v.Examples = append(slices.Clone(v.Examples), w.Examples...)
	return v
}

// WithPrefix returns a copy of v with place, such as a partition name, before each example.
func WithPrefix(v history.Result, place string) history.Result {
	v.Examples = slices.Clone(v.Examples)
	for i, example := range v.Examples {
		v.Examples[i].Place = place + ": " + example.Place
	}
	return v
}
