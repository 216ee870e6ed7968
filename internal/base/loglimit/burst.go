package loglimit

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"
)

const (
	// maxValues is the number of distinct values that a summary lists for an attribute.
	maxValues = 8
	// other stands for the values or messages beyond a limit.
	other = "(other)"
)

// burst is what a Summarizer has seen of one message in the current interval.
type burst struct {
	message             string
	end                 time.Time
	written, suppressed int

	// Aggregates of the suppressed lines. The maps are keyed by attribute.
	level  slog.Level // the highest
	counts map[string]map[string]int
	sums   map[string]int64
}

// suppress counts a record, whose logger has the attributes inherited.
func (b *burst) suppress(r slog.Record, inherited []slog.Attr, by Breakdown) {
	b.suppressed++
	if b.suppressed == 1 {
		b.counts, b.sums = make(map[string]map[string]int), make(map[string]int64)
	}
	b.level = max(b.level, r.Level)
	aggregate := func(a slog.Attr) bool {
		if slices.Contains(by.Count, a.Key) {
			b.count(a.Key, a.Value.String())
		}
		if a.Value.Kind() == slog.KindInt64 && slices.Contains(by.Sum, a.Key) {
			b.sums[a.Key] += a.Value.Int64()
		}
		return true
	}
	for _, a := range inherited {
		aggregate(a)
	}
	r.Attrs(aggregate)
}

func (b *burst) count(key, value string) {
	counts := b.counts[key]
	if counts == nil {
		counts = make(map[string]int)
		b.counts[key] = counts
	}
	if counts[value] == 0 && len(counts) >= maxValues {
		value = other
	}
	counts[value]++
}

// summary returns the line that stands for the suppressed ones.
func (b *burst) summary(now time.Time, by Breakdown) slog.Record {
	r := slog.NewRecord(now, b.level, SummaryMessage, 0)
	r.Add("message", b.message, "suppressed", b.suppressed)
	for _, key := range by.Count {
		var pairs []string
		for _, value := range slices.Sorted(maps.Keys(b.counts[key])) {
			pairs = append(pairs, fmt.Sprintf("%s:%d", value, b.counts[key][value]))
		}
		if len(pairs) > 0 {
			r.Add("by_"+key, strings.Join(pairs, " "))
		}
	}
	for _, key := range by.Sum {
		if sum, ok := b.sums[key]; ok {
			r.Add("total_"+key, sum)
		}
	}
	return r
}
