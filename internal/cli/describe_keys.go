package cli

import (
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// describedKeys is the output for the idempotency keys of one partition.
type describedKeys struct {
	Held       int64 `json:"keys_held"`
	Window     int64 `json:"effective_window_ms"`
	Duplicates int64 `json:"duplicates"`
	Conflicts  int64 `json:"conflicts"`
}

// logEnds returns the log end offset of each partition, and the idempotency keys of those that have
// any.
func (l *leaders) logEnds(ctx context.Context, partitions []topicPartition) (results[topicPartition, int64], map[topicPartition]*describedKeys) {
	offsets, keys := make(results[topicPartition, int64], len(partitions)), make(map[topicPartition]*describedKeys)
	type end struct {
		offset int64
		keys   *wire.KeyStats
	}
	read := func(p *kmsg.ListOffsetsResponseTopicPartition) end { return end{p.Offset, wire.KeyStatsOf(p)} }
	for at, r := range listOffsets(ctx, l, partitions, logEnd, wire.RequestKeyStats, read) {
		offsets[at] = result[int64]{r.value.offset, r.err}
		if s := r.value.keys; s != nil {
			keys[at] = &describedKeys{s.Held, s.Window.Milliseconds(), s.Duplicates, s.Conflicts}
		}
	}
	return offsets, keys
}

// printKeys prints a table of the partitions' idempotency keys, if any has some.
func printKeys(out io.Writer, partitions []describedPartition) {
	if !slices.ContainsFunc(partitions, func(p describedPartition) bool { return p.Keys != nil }) {
		return
	}
	rows := newTable("PARTITION", "KEYS HELD", "EFFECTIVE WINDOW", "DUPLICATES", "CONFLICTS")
	for _, p := range partitions {
		if k := p.Keys; k == nil {
			rows.add(p.Partition, "?", "?", "?", "?")
		} else {
			rows.add(p.Partition, k.Held, formatWindow(k.Window), k.Duplicates, k.Conflicts)
		}
	}
	_ = rows.print(out) // the caller's buffer keeps the error
}

// formatWindow formats milliseconds as whole seconds without trailing zero units, such as 24h or
// 1h30m.
func formatWindow(millis int64) string {
	text := (time.Duration(millis) * time.Millisecond).Truncate(time.Second).String()
	return strings.Replace(strings.Replace(text, "h0m0s", "h", 1), "m0s", "m", 1)
}
