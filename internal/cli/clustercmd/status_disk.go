package clustercmd

import (
	"errors"
	"io"
	"time"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// printDiskUsage prints the forecast and the topics of the node whose disk fills first.
func printDiskUsage(w io.Writer, s adminapi.Status) error {
	n := firstToFill(s.Nodes)
	if n == nil {
		return nil
	}
	usage := n.DiskUsage

	t := cmdutil.NewTable("LARGE OR GROWING TOPIC", "SIZE", "GROWTH PER DAY")
	for _, topic := range usage.Topics {
		growth := "?"
		if usage.BytesPerDay != nil {
			growth = formatGrowth(topic.BytesPerDay)
		}
		t.Add(topic.Topic, cmdutil.FormatBytes(float64(topic.Bytes)), growth)
	}

	err := escape.Linef(w, "")
	if usage.BytesPerDay == nil {
		err = errors.Join(err, escape.Linef(w, "The disk of node %d has no forecast until a minute after its start:", n.ID))
	} else {
		observed := time.Duration(usage.ObservedMillis) * time.Millisecond
		err = errors.Join(err, escape.Linef(w, "The disk of node %d fills by %s a day, at the rate of the last %s:",
			n.ID, formatGrowth(*usage.BytesPerDay), roughly(observed)))
	}
	err = errors.Join(err, t.Print(w))

	if rest := unlistedGrowth(usage); rest > 0 && rest >= *usage.BytesPerDay/10 {
		err = errors.Join(err, escape.Linef(w, "Other topics and other files on that disk take %s a day.", formatGrowth(rest)))
	}
	return err
}

// unlistedGrowth returns the bytes per day that the listed topics do not explain.
func unlistedGrowth(usage *adminapi.DiskUsage) int64 {
	if usage.BytesPerDay == nil {
		return 0
	}

	rest := *usage.BytesPerDay
	for _, topic := range usage.Topics {
		rest -= max(topic.BytesPerDay, 0)
	}
	return rest
}

// firstToFill returns the node whose disk is full soonest, or else has the least free space. It
// returns nil if no node has reported a topic.
func firstToFill(nodes []adminapi.Node) (first *adminapi.Node) {
	for i := range nodes {
		if n := &nodes[i]; n.DiskUsage != nil && len(n.DiskUsage.Topics) > 0 && (first == nil || fillsBefore(n, first)) {
			first = n
		}
	}
	return first
}

func fillsBefore(a, b *adminapi.Node) bool {
	x, y := a.DiskUsage.FullInMillis, b.DiskUsage.FullInMillis
	if x == nil && y == nil {
		x, y = a.FreeBytes, b.FreeBytes
	}
	return x != nil && (y == nil || *x < *y)
}

// describeFullIn returns a node's cell in the column FULL IN.
func describeFullIn(n adminapi.Node) string {
	switch usage := n.DiskUsage; {
	case n.DiskFull:
		return "full"
	case usage == nil || usage.BytesPerDay == nil:
		return "?"
	case usage.FullInMillis == nil:
		return "-"
	default:
		return roughly(time.Duration(*usage.FullInMillis) * time.Millisecond)
	}
}

// roughly formats a duration in the largest unit of which it has at least two, rounded down.
func roughly(d time.Duration) string {
	const day, year = 24 * time.Hour, 365 * 24 * time.Hour
	switch {
	case d >= 2*year:
		return humanize.Count(int64(d/year), "year")
	case d >= 2*day:
		return humanize.Count(int64(d/day), "day")
	case d >= 2*time.Hour:
		return humanize.Count(int64(d/time.Hour), "hour")
	default:
		return humanize.Count(int64(d/time.Minute), "minute")
	}
}

func formatGrowth(bytes int64) string {
	if bytes < 0 {
		return "-" + cmdutil.FormatBytes(float64(-bytes))
	}
	return cmdutil.FormatBytes(float64(bytes))
}
