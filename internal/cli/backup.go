package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// listedLinesMax limits each list in the text output of Backup and Restore.
const listedLinesMax = 20

// BackupOptions configures Backup.
type BackupOptions struct {
	Brokers Brokers
	FS      vfs.FS
	Dir     string
	// Timeout and SkipUnavailable are those of backup.Options.
	Timeout         time.Duration
	SkipUnavailable bool
	JSON            bool
}

// backedUp is the output of Backup.
type backedUp struct {
	Directory   string `json:"directory"`
	CopiedBytes int64  `json:"copied_bytes"`
	backup.Summary
}

// Backup creates or updates a backup, and prints what it covers.
func Backup(ctx context.Context, env Env, o BackupOptions) error {
	n := env.reporter()
	c, err := connect(ctx, o.Brokers, n, adminclient.Options()...)
	if err != nil {
		return err
	}
	defer c.close()
	var progress backup.Progress
	end := showCopy(env, n, &progress)
	s, err := backup.Run(ctx, backup.Options{
		FS: o.FS, Dir: o.Dir, Source: newBackupSource(c), Timeout: o.Timeout, SkipUnavailable: o.SkipUnavailable,
		Now: env.Now, After: time.After, Progress: &progress,
	})
	end()
	if err != nil {
		return fmt.Errorf("back up to %s: %w", o.Dir, explainBackupError(ctx, err))
	}
	if o.JSON {
		return PrintJSON(env.Out, backedUp{o.Dir, progress.Bytes.Load(), s})
	}
	lines := []string{fmt.Sprintf("backed up cluster %s to %s: %s (%s copied now)", s.ClusterID, o.Dir, describeBackup(s), FormatBytes(float64(progress.Bytes.Load())))}
	var dropped []string
	for _, topic := range s.DroppedTopics {
		dropped = append(dropped, "  "+topic)
	}
	lines = appendList(lines, "The cluster has deleted these topics, so their records are no longer in the backup:", dropped)
	var corrupt []string
	for _, name := range s.CorruptFiles {
		corrupt = append(corrupt, "  "+name)
	}
	lines = appendList(lines, "These files of earlier runs were corrupt and have been replaced; check the backup's disk:", corrupt)
	return printLines(env.Out, append(lines, describeCoverage(s)...))
}

func explainBackupError(ctx context.Context, err error) error {
	const kept = "any previous backup in the directory is unchanged"
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("%w; %s", ErrInterrupted, kept)
	case errors.Is(err, backup.ErrDiverged):
		return fmt.Errorf("%w\nkeep this backup, which is unchanged, and back up to a new directory", err)
	case errors.Is(err, backup.ErrCorrupt):
		return fmt.Errorf("%w\nback up to a new directory", err)
	case errors.Is(err, backup.ErrUnavailable):
		return fmt.Errorf("%w\n%s; see `oncemq cluster status`, or leave out unavailable partitions with --skip-unavailable", err, kept)
	case vfs.IsDiskFull(err):
		return fmt.Errorf("%w\n%s; free some space and run the command again", err, kept)
	}
	return err
}

// Restore restores or verifies a backup, and prints what may be lost. It sets o.Progress.
func Restore(ctx context.Context, env Env, o backup.RestoreOptions, asJSON bool) error {
	o.Progress = &backup.Progress{}
	end := showCopy(env, env.reporter(), o.Progress)
	r, err := backup.Restore(ctx, o)
	end()
	if err != nil && ctx.Err() != nil {
		err = ErrInterrupted
	}
	switch {
	case errors.Is(err, backup.ErrCorrupt) && !o.SkipCorrupt:
		return fmt.Errorf("restore %s: %w\nuse another copy of the backup; if its manifest and metadata are intact, --skip-corrupt restores the rest", o.Dir, err)
	case err != nil:
		return fmt.Errorf("restore %s: %w", o.Dir, err)
	case asJSON:
		return PrintJSON(env.Out, r)
	}
	verdict := "is intact"
	if o.SkipCorrupt {
		verdict = "can be restored with --skip-corrupt"
	}
	lines := []string{fmt.Sprintf("the backup of cluster %s in %s %s: %s", r.Backup.ClusterID, o.Dir, verdict, describeBackup(r.Backup))}
	if r.ClusterID != nil {
		lines[0] = fmt.Sprintf("restored cluster %s to %s, as node 1 of the new cluster %s: %s", r.Backup.ClusterID, o.Data, *r.ClusterID, describeBackup(r.Backup))
	}
	lines = append(lines, describeCoverage(r.Backup)...)
	lines = appendList(lines, "A restore also loses these records, because of corrupt or missing files:", describeSkipped(r.Skipped))
	lines = appendList(lines, "A restore forgets the idempotency keys of these records, so their resends are stored again:",
		describeSkipped(r.ForgottenKeys))
	lines = appendList(lines, "These committed offsets are beyond the end of their log, so a restore lowers them:", describeMoved(r.Lowered))
	lines = appendList(lines, "These committed offsets are among the lost records, so a restore raises them:", describeMoved(r.Raised))
	if len(r.DroppedSettings) > 0 {
		lines = append(lines, "The dynamic configs of "+nameNodes(r.DroppedSettings)+" are not restored; the cluster-wide ones are.")
	}
	var inherited []string
	for _, name := range slices.Sorted(maps.Keys(r.InheritedSettings)) {
		inherited = append(inherited, "  "+name+"="+r.InheritedSettings[name])
	}
	lines = appendList(lines, "These settings of the old nodes keep data for longer, and replace the defaults after a restore:", inherited)
	if r.ClusterID != nil {
		lines = append(lines,
			"New records reuse the offsets after the end of the backup, and consumer groups read again what they processed since.",
			"Next:",
			"  1. Stop the old cluster's nodes, and all producers and consumers.",
			"  2. Run `oncemq serve --data "+o.Data+"` with the old static settings. Retention applies at once, and a backup of",
			"     release 0.2.0 or earlier does not have the old nodes' retention.",
			"  3. Restart all producers and consumers. A record that a restarted producer sends again is deduplicated only by an idempotency key.",
			"  4. Every partition has one replica, and acknowledges with one copy whatever min.insync.replicas says. To grow, give this node",
			"     --peer-listen, start others with --join, and run `oncemq topic alter TOPIC --replication-factor 3`.")
	}
	return printLines(env.Out, lines)
}

func describeMoved(offsets []backup.LoweredOffset) (lines []string) {
	for _, o := range offsets {
		lines = append(lines, fmt.Sprintf("  group %s, %s/%d: from %d to %d", o.Group, o.Topic, o.Partition, o.From, o.To))
	}
	return lines
}

func describeSkipped(ranges []backup.SkippedRecords) (lines []string) {
	for _, s := range ranges {
		lines = append(lines, fmt.Sprintf("  %s/%d: offsets %d to %d", s.Topic, s.Partition, s.From, s.To-1))
	}
	return lines
}

func describeBackup(s backup.Summary) string {
	return strings.Join([]string{
		FormatCount(int64(s.Topics), "topic"), FormatCount(int64(s.PartitionCount), "partition"), FormatCount(s.Records, "record"), FormatBytes(float64(s.Bytes)),
	}, ", ")
}

// describeCoverage says what a backup has and what may be missing.
func describeCoverage(s backup.Summary) []string {
	var stale []string
	for _, p := range s.Partitions {
		if p.AsOf == nil {
			stale = append(stale, fmt.Sprintf("  %s/%d: all records are missing", p.Topic, p.Partition))
		} else if p.Stale {
			stale = append(stale, fmt.Sprintf("  %s/%d: records from offset %d on are missing (as of %s)", p.Topic, p.Partition, p.End, p.AsOf.Format(time.RFC3339)))
		}
	}
	return appendList([]string{
		"The backup has the topics, configs, committed offsets and retained records that were acknowledged with acks=all before " + s.AsOf.Format(time.RFC3339) + ".",
		"Anything later may be missing; --json lists the end offset of each partition.",
	}, "Exceptions, which were unavailable or just being created:", stale)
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
func showCopy(env Env, n *reporter, p *backup.Progress) (end func()) {
	view := waitView{reporter: n, now: env.Now, start: env.Now(), lineAt: env.Now()}
	return every(waitInterval, func() {
		done, total, bytes := p.Partitions.Load(), p.TotalPartitions.Load(), p.Bytes.Load()
		view.part = max(view.part, p.Part())
		view.show(fmt.Sprintf("%d of %s, %s", done, FormatCount(total, "partition"), FormatThroughput(bytes, env.Now().Sub(view.start))))
	}, n.clearStatus)
}
