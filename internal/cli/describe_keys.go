package cli

import (
	"io"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
)

// printKeys prints a table of the partitions' idempotency keys, if any has some.
func printKeys(out io.Writer, partitions []adminclient.Partition) {
	if !slices.ContainsFunc(partitions, func(p adminclient.Partition) bool { return p.Keys != nil }) {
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
