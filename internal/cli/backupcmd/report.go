package backupcmd

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// listedLinesMax limits each list in the text output of backup and restore.
const listedLinesMax = 20

func describeBackup(s backup.Summary) string {
	return strings.Join([]string{
		humanize.Count(int64(s.Topics), "topic"), humanize.Count(int64(s.PartitionCount), "partition"), humanize.Count(s.Records, "record"), cmdutil.FormatBytes(float64(s.Bytes)),
	}, ", ")
}

// describeCoverage says what a backup has and what may be missing.
func describeCoverage(s backup.Summary) []string {
	var stale []string
	for _, p := range s.Partitions {
		if p.AsOf == nil {
			stale = append(stale, fmt.Sprintf("  %s/%d: never copied; none of its records are in the backup", p.Topic, p.Partition))
		} else if p.Stale {
			stale = append(stale, fmt.Sprintf("  %s/%d: copied as of %s; any records from offset %d on are not in the backup",
				p.Topic, p.Partition, p.AsOf.Format(time.RFC3339), p.End))
		}
	}
	lines := appendList([]string{
		"The backup has the topics, configs, committed offsets and retained records that were acknowledged before " + s.AsOf.Format(time.RFC3339) + ".",
		"Anything later may be missing; --json lists the end offset of each partition.",
	}, "Exceptions, which were unavailable, just being created or deleted:", stale)
	if s.TornTransactions {
		lines = append(lines, "WARNING: partitions were unavailable, corrupt or deleted, so a transaction may be committed in only some of its partitions.")
	}
	return lines
}

func describeDeleted(topics []backup.DeletedTopic) (lines []string) {
	for _, t := range topics {
		lines = append(lines, "  "+t.String()+": "+describeContent(t))
	}
	return lines
}

func describeContent(t backup.DeletedTopic) string {
	return fmt.Sprintf("%s, %s, %s, offsets of %s, as of %s", humanize.Count(int64(t.PartitionCount), "partition"), humanize.Count(t.Records, "record"),
		cmdutil.FormatBytes(float64(t.Bytes)), humanize.Count(int64(len(t.Groups)), "group"), t.AsOf.Format(time.RFC3339))
}

// appendList appends a heading and the first items, unless there are none.
func appendList(lines []string, heading string, items []string) []string {
	if len(items) == 0 {
		return lines
	}
	lines = append(append(lines, heading), items[:min(len(items), listedLinesMax)]...)
	if more := len(items) - listedLinesMax; more > 0 {
		lines = append(lines, fmt.Sprintf("  and %d more, which --json lists", more))
	}
	return lines
}

func printLines(w io.Writer, lines []string) error {
	for _, line := range lines {
		if err := escape.Linef(w, "%s", line); err != nil {
			return err
		}
	}
	return nil
}

// showCopy shows the progress of a backup or a restore until the returned function is called.
func showCopy(n *cmdutil.Reporter, p *backup.Progress) (end func()) {
	return n.ShowBar(func(took time.Duration) (float64, string) {
		done, total, bytes := p.Partitions.Load(), p.TotalPartitions.Load(), p.Bytes.Load()
		return p.Part(), fmt.Sprintf("%d of %s, %s", done, humanize.Count(total, "partition"), cmdutil.FormatThroughput(bytes, took))
	})
}
