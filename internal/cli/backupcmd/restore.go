package backupcmd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const restoreHelp = `Verify the backup in DIR and write it into the empty data directory NEW, as node 1 of a cluster with
a new ID. Topic IDs, configs, offsets and committed offsets stay the same. A restore that fails
leaves nothing that a broker would start on. Run the command as the user that runs the broker.

Replicas
  Every partition starts with one replica, and grows back to its replication factor as you start
  nodes with --join. Until then it is under-replicated, and rejects acks=all if min.insync.replicas
  asks for more. To stay on one node, run "oncemq topic alter TOPIC --replication-factor 1".
  Offset commits, transaction outcomes and conflicts are stored with one copy until a second
  node can take them.

Deleted topics
  A topic that was deleted before the last backup run is left out and listed. --undelete brings it
  back with its configs and committed offsets, as of the last run that copied it. If several had its
  name, choose one as NAME@ID. If another topic has the name now, append =NEW_NAME.

Read-only topics
  A topic that a planned promotion had handed over to another cluster is restored read-only and
  listed. If that cluster is lost, or no client has used it, make the topic writable with
  "oncemq mirror cancel --force --from ADDRESS", where ADDRESS is that of the restored node.

What may be lost
  Records, commits and topic changes from after the start of the last backup run. New records reuse
  the offsets of lost ones, and consumer groups read again what they processed after that time. A
  committed offset beyond the end of its log is lowered to that end and listed. The same applies to
  share groups, which get the records again that they finished after that time. A backup of a cluster
  below version 6 has only their start offsets, which are up to 30 s older. They then get all later
  records again, even accepted ones, with a delivery count of 1.

  With --skip-corrupt, the listed records: a partition keeps only its newest run of intact segment
  files, and restarts at offset 0 if it has none. A committed offset among the records that are lost
  at the beginning is raised and listed. A transaction whose marker is lost is aborted and listed,
  unless the corrupt file still proves its outcome. --dry-run shows all of this beforehand.

Settings and retention
  Give the new node the old static settings and the dynamic configs of single nodes. The command
  restores only those that keep data for longer than the defaults, and lists them. The oldest format
  of backups has no static settings.

  No record expires until retention.ms has passed since the node's first start, so topics can grow
  to twice their usual size. Committed offsets and tombstones also get their whole period again.
  retention.bytes applies at once.

Clients
  Restart all producers and consumers. A producer that keeps running gets
  OUT_OF_ORDER_SEQUENCE_NUMBER (45) if its last batches are lost.

` + backupExitHelp

// RestoreCommand returns `oncemq restore`.
func RestoreCommand() *cobra.Command {
	o := backup.RestoreOptions{BackupFS: vfs.OSForReading(), Random: rand.Reader}
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "restore DIR --data NEW",
		Short: "Create a new cluster of one node from a backup",
		Long:  restoreHelp,
		Example: `  oncemq restore /mnt/backup/payments --data /var/lib/oncemq
  oncemq restore /mnt/backup/payments --data /var/lib/oncemq --undelete orders=orders-old
  oncemq restore /mnt/backup/payments --dry-run`,
		Args: cmdutil.ExactlyOne("backup directory"),
	}
	data := cmd.Flags().String("data", "", "empty or missing data directory `NEW`")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "only verify the backup and show what it holds")
	cmd.Flags().BoolVar(&o.SkipCorrupt, "skip-corrupt", false, "leave out corrupt or missing segment files and list the lost records, instead of failing")
	undelete := cmd.Flags().StringSlice("undelete", nil, "bring back the deleted topic `NAME[@ID][=NEW_NAME]`; may be repeated")
	cmdutil.JSONFlag(cmd, &asJSON, cmdutil.JSONUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if o.Dir, err = cmdutil.AbsolutePath(args[0]); err != nil {
			return err
		}
		if *data == "" && !o.DryRun {
			return errors.New("either --data or --dry-run is required")
		}
		if *data != "" {
			if o.Data, err = cmdutil.AbsolutePath(*data); err != nil {
				return err
			}
		}
		if o.Undelete, err = parseUndeletions(*undelete); err != nil {
			return err
		}
		if o.Boot, err = broker.BootID(); err != nil {
			return cmdutil.Failed(err)
		}
		return cmdutil.Failed(restore(cmd.Context(), cmdutil.EnvOf(cmd), o, asJSON))
	}
	return cmd
}

func parseUndeletions(values []string) (undeletions []backup.Undeletion, _ error) {
	var topics []string
	for _, value := range values {
		topic, name, renamed := strings.Cut(value, "=")
		if topic == "" || renamed && name == "" {
			return nil, fmt.Errorf("--undelete: invalid value %q: must be NAME[@ID][=NEW_NAME]", value)
		}
		topics = append(topics, topic)
		undeletions = append(undeletions, backup.Undeletion{Topic: topic, As: name})
	}
	return undeletions, cmdutil.RejectDuplicates("topic", topics)
}

// explainRestoreError adds the next step to an error of backup.Restore.
func explainRestoreError(o backup.RestoreOptions, err error) error {
	deleted, inDeletedTopic := errors.AsType[*backup.DeletedTopicError](err)
	switch {
	case errors.Is(err, backup.ErrCorrupt) && inDeletedTopic:
		return fmt.Errorf("%w\nall topics that were not deleted are intact; give this one up with `oncemq backup prune DIR %s`, or use another copy", err, deleted.Topic)
	case errors.Is(err, backup.ErrCorrupt) && !o.SkipCorrupt:
		return fmt.Errorf("%w\nuse another copy of the backup; if its manifest and metadata are intact, --skip-corrupt restores the rest", err)
	case errors.Is(err, backup.ErrNoSuchTopic):
		return fmt.Errorf("%w\n--dry-run without --undelete lists the deleted topics; one that was deleted after the last backup run is restored anyway", err)
	case errors.Is(err, metadata.ErrTopicExists):
		return fmt.Errorf("%w\nrestore it under another name with --undelete NAME=NEW_NAME", err)
	}
	return err
}

// restore restores or verifies a backup, and prints what may be lost. It sets o.FS,
// o.DiskClock and o.Progress.
func restore(ctx context.Context, env cmdutil.Env, o backup.RestoreOptions, asJSON bool) error {
	o.FS = freeInSteps(ctx, vfs.OS(), env.Now)
	o.DiskClock = env.Now
	o.Progress = &backup.Progress{}
	end := showCopy(env.Reporter(), o.Progress)
	r, err := backup.Restore(ctx, o)
	end()
	if err != nil && ctx.Err() != nil {
		err = cmdutil.ErrInterrupted
	}
	switch {
	case err != nil:
		return fmt.Errorf("restore %s: %w", o.Dir, explainRestoreError(o, err))
	case asJSON:
		return cmdutil.PrintJSON(env.Out, r)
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
	lines = appendList(lines, "A restore brings back these deleted topics:", describeUndeleted(r.Undeleted))
	lines = appendList(lines, "A restore leaves out these deleted topics, unless --undelete names them:", describeDeleted(r.Backup.DeletedTopics))
	lines = append(lines, describeHandedOver(r.HandedOver)...)
	lines = appendList(lines, "A restore also loses these records, because of corrupt or missing files:", describeSkipped(r.Skipped))
	lines = appendList(lines, "A restore aborts these transactions even if they were committed, so read_committed consumers lose their records:",
		describeUndecided(r.Undecided))
	lines = appendList(lines, "These lost records are in compacted topics, so their keys get older values back, even if they were deleted:",
		describeSkipped(r.OlderValues))
	lines = appendList(lines, "A restore forgets the idempotency keys of these records, so their resends are stored again:",
		describeSkipped(r.ForgottenKeys))
	lines = appendList(lines, "These committed offsets are beyond the end of their log, so a restore lowers them:", describeMoved(r.Lowered))
	lines = appendList(lines, "These committed offsets are among the lost records, so a restore raises them:", describeMoved(r.Raised))
	if len(r.DroppedSettings) > 0 {
		lines = append(lines, "The dynamic configs of "+humanize.Nodes(r.DroppedSettings)+" are not restored; the cluster-wide ones are.")
	}
	var inherited []string
	for _, name := range slices.Sorted(maps.Keys(r.InheritedSettings)) {
		inherited = append(inherited, "  "+name+"="+r.InheritedSettings[name])
	}
	lines = appendList(lines, "These settings of the old nodes keep data for longer, and replace the defaults after a restore:", inherited)
	if r.ClusterID != nil {
		shares := "Share groups get the records again that they finished after the start of the last backup run."
		if !r.HasDeliveries {
			shares = "Share groups resume from a start offset up to 30 s older than the backup, and get all later records again, even accepted ones."
		}
		lines = append(lines,
			"New records reuse the offsets after the end of the backup, and consumer groups read again what they processed since.",
			shares,
			"Next:",
			"  1. Stop the old cluster's nodes, and all producers and consumers.",
			"  2. Run `oncemq serve --data "+o.Data+"` with the old static settings.",
			"     No record expires until retention.ms has passed since this start; retention.bytes applies at once.",
			"     Leave out --founders, --join and --node-id, and change any --cluster-id to the new ID.",
			"     Under systemd or with --cluster-id-file, set --cluster-id on every node, since the file has the old ID.",
			"  3. Give this node --peer-listen, start the others with --join, and run `oncemq cluster status --wait`. Partitions grow",
			"     back to their replication factor, and reject acks=all while they have fewer replicas than min.insync.replicas.",
			"     To stay on one node, run `oncemq topic alter TOPIC --replication-factor 1` for each under-replicated topic.",
			"  4. Restart all producers and consumers. A record that a restarted producer sends again is deduplicated only by an idempotency key.")
	}
	return printLines(env.Out, lines)
}

func describeUndeleted(topics []backup.UndeletedTopic) (lines []string) {
	for _, t := range topics {
		line := fmt.Sprintf("  %s as %s: %s", t.String(), t.As, describeContent(t.DeletedTopic))
		if len(t.LostGroups) > 0 {
			line += "; WARNING: these groups lose their offsets in it: " + strings.Join(t.LostGroups, ", ")
		}
		lines = append(lines, line)
	}
	return lines
}

// describeHandedOver lists the read-only topics, and says how to make them writable.
func describeHandedOver(topics []backup.HandedOverTopic) []string {
	if len(topics) == 0 {
		return nil
	}

	var items []string
	for _, t := range topics {
		items = append(items, fmt.Sprintf("  %s: handed over to cluster %s", t.Topic, t.ClusterID))
	}
	return append(appendList(nil, "These topics are restored read-only, because of a planned promotion:", items),
		"If that cluster is lost or unused, make them writable with `oncemq mirror cancel --force --from ADDRESS`, where ADDRESS is that of the restored node.")
}

func describeMoved(offsets []backup.LoweredOffset) (lines []string) {
	for _, o := range offsets {
		lines = append(lines, fmt.Sprintf("  group %s, %s/%d: from %d to %d", o.Group, o.Topic, o.Partition, o.From, o.To))
	}
	return lines
}

func describeUndecided(transactions []backup.UndecidedTransaction) (lines []string) {
	for _, t := range transactions {
		lines = append(lines, fmt.Sprintf("  %s/%d: the records of producer %d at offsets %d to %d", t.Topic, t.Partition, t.ProducerID, t.From, t.To-1))
	}
	return lines
}

func describeSkipped(ranges []backup.SkippedRecords) (lines []string) {
	for _, s := range ranges {
		lines = append(lines, fmt.Sprintf("  %s/%d: offsets %d to %d", s.Topic, s.Partition, s.From, s.To-1))
	}
	return lines
}
