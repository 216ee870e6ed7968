package command

import (
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const backupExitHelp = `Exit codes: 0 success; 1 failure; 2 usage error; 3 another process uses a directory; 4 a newer
version of oncemq is needed; 5 the backup is corrupt or incomplete; 130 interrupted.`

func backupCommand() *cobra.Command {
	o := cli.BackupOptions{FS: vfs.OS()}
	cmd := &cobra.Command{
		Use:   "backup DIR",
		Short: "Copy a running cluster into a directory",
		Long: `Copy the topics, configs, records and committed offsets of a running cluster into a directory on
this machine. The backup has everything that was acknowledged with acks=all before the command
started, and anything later may be missing. Static settings, from flags and config files, are not
included.

DIR must be empty, missing or a backup of the same cluster. A later run copies only what is new, and
drops the topics and records that the cluster has deleted; to keep an older state, copy DIR between
runs. A run that fails or is interrupted leaves the previous backup valid.

Each run verifies a share of the older files, so that all are read once a week, and copies a corrupt
one again. "oncemq restore DIR --dry-run" verifies all of them at once.

` + backupExitHelp,
		Example: `  oncemq backup /mnt/backup/payments -b broker1:9092
  oncemq backup /mnt/backup/payments --json | jq .as_of`,
		Args: exactlyOne("backup directory"),
	}
	brokers := brokersFlag(cmd)
	cmd.Flags().DurationVar(&o.Timeout, "timeout", 30*time.Second, "how long a partition may be unavailable before the backup fails")
	cmd.Flags().BoolVar(&o.SkipUnavailable, "skip-unavailable", false, "keep the previous copy of such a partition and list it, instead of failing")
	jsonFlag(cmd, &o.JSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if o.Timeout <= 0 {
			return fmt.Errorf("--timeout: invalid value %v: must be positive", o.Timeout)
		}
		if o.Brokers, err = brokers(); err != nil {
			return err
		}
		if o.Dir, err = absolutePath(args[0]); err != nil {
			return err
		}
		return failed(cli.Backup(cmd.Context(), environment(), o))
	}
	return cmd
}

func restoreCommand() *cobra.Command {
	o := backup.RestoreOptions{BackupFS: vfs.OSForReading(), FS: vfs.OS(), Random: rand.Reader}
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "restore DIR --data NEW",
		Short: "Create a new cluster of one node from a backup",
		Long: `Verify the backup in DIR and write it into the empty data directory NEW, as node 1 of a cluster with
a new ID. Topic IDs, configs, offsets and committed offsets stay the same, and every partition has
one replica. To grow the cluster, start nodes with --join and run "oncemq topic alter
--replication-factor". A restore that fails leaves nothing that a broker would start on.
Run the command as the user that runs the broker.

What may be lost
  Records, commits and topic changes from after the start of the last backup run. New records reuse
  the offsets of lost ones, and consumer groups read again what they processed after that time. A
  committed offset beyond the end of its log is lowered to that end and listed.
  Static settings and the dynamic configs of single nodes, so start the node with the old ones.
  Those that keep data for longer than the defaults are listed and replace the defaults. A backup
  of release 0.2.0 or earlier lacks the static ones, and retention applies at once.
  With --skip-corrupt, the listed records: a partition keeps only its newest run of intact segment
  files, and restarts at offset 0 if it has none. A committed offset among the records that are lost
  at the beginning is raised and listed.

Clients
  Restart all producers and consumers. A producer that keeps running gets
  OUT_OF_ORDER_SEQUENCE_NUMBER (45) if its last batches are lost.

` + backupExitHelp,
		Example: `  oncemq restore /mnt/backup/payments --data /var/lib/oncemq
  oncemq restore /mnt/backup/payments --dry-run`,
		Args: exactlyOne("backup directory"),
	}
	data := cmd.Flags().String("data", "", "empty or missing data directory `NEW`")
	cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "only verify the backup and show what it holds")
	cmd.Flags().BoolVar(&o.SkipCorrupt, "skip-corrupt", false, "leave out corrupt or missing segment files and list the lost records, instead of failing")
	jsonFlag(cmd, &asJSON, jsonUsage)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if o.Dir, err = absolutePath(args[0]); err != nil {
			return err
		}
		if *data == "" && !o.DryRun {
			return errors.New("either --data or --dry-run is required")
		}
		if *data != "" {
			if o.Data, err = absolutePath(*data); err != nil {
				return err
			}
		}
		if o.Boot, err = broker.BootID(); err != nil {
			return failed(err)
		}
		return failed(cli.Restore(cmd.Context(), environment(), o, asJSON))
	}
	return cmd
}

func absolutePath(path string) (string, error) {
	path, err := expandHome(path)
	if err != nil {
		return "", err
	}
	return filepath.Abs(path)
}
