package group

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

const skipHelp = `Dismiss failed records of a share group that need no retry. Their dead letters stay, but no longer count
as open, and "oncemq group retry --all" leaves them out. The command writes a mark to the dead-letter
topic, and needs cluster version 6.

POSITION is PARTITION:OFFSET in the dead-letter topic. --all --dry-run lists the positions, and
"oncemq group retry --help" explains their status. A dead letter that has been retried stays retried.

In an ordered queue, a failed record with a key holds that key. The command gives such a record up for
good, and the key continues with its next one. POSITION can then also be the record's
TOPIC:PARTITION:OFFSET, as "oncemq group describe" shows it. That and --all need no dead letter.

It is safe to repeat the command. The exit code is 1 if a selected record cannot be skipped, which
includes a TOPIC:PARTITION:OFFSET that no longer holds its key. The others are still skipped.

` + cmdutil.ClientHelp

func skipCommand() *cobra.Command {
	o := &settleOptions{skip: true}
	cmd := o.command(&cobra.Command{
		Use:   "skip GROUP (POSITION... | --all)",
		Short: "Dismiss failed records of a share group",
		Long:  skipHelp,
		Example: `  oncemq group skip workers 0:17
  # let a held key of an ordered queue continue
  oncemq group skip chargers charges:4:17`,
	})

	cmd.Flags().BoolVar(&o.selected.Force, "force", false, "also close dead letters whose partition does not know its held keys yet, or may not be read; those stay held")
	cmdutil.YesFlag(cmd, &o.yes)
	return cmd
}

// confirmSkip asks before all failed records are dismissed.
func (o *settleOptions) confirmSkip(ctx context.Context, env cmdutil.Env) error {
	if !o.all || o.yes || o.selected.DryRun {
		return nil
	}
	return env.ConfirmAlways(ctx, "this dismisses all selected failed records, and the record of a held key cannot be retried afterward; --dry-run lists them",
		fmt.Sprintf("Skip the failed records of group %s?", escape.Name(o.group)))
}
