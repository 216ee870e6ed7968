package consume

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

const shareHelp = `Share groups
  With --share-group the command is a worker on a queue: each record goes to one member, in no
  particular order. A record that it does not accept loses one of its attempts, so it fetches only what
  it expects to handle. If the group limits the attempts, a record gets a dead letter or is dropped
  after its last one, and the command warns of that. A failed acknowledgment is reported, and causes
  exit code 1. %D and --json show the delivery count.

  Without --exec, a record is accepted once it is fsynced in the output file, or the reader of a pipe has
  read it. That reader may not have processed it yet.

  By default a group starts at the oldest record, reads committed ones, and delays each further attempt.
  "oncemq group alter" changes that, and "oncemq group reset" moves the group, so -o, -p and
  --isolation-level do not apply. Nor do filters, since no other member would get the records that they
  leave out. -e exits once all records are finished or locked by other members. It waits for delayed
  ones, and without a dead-letter topic their attempts never end by default. If the group is paused,
  or only the records of held keys are left, -e exits with code 1. A record that cannot be decoded is
  neither printed nor accepted, and ends the command with exit code 1.

`

// notForShareGroups has the flags that do not apply to a share group, with the reasons.
var notForShareGroups = []struct {
	flags  []string
	reason string
}{
	{[]string{"group"}, "a group is either a consumer group or a share group"},
	{[]string{"partition"}, "the group assigns the partitions"},
	{[]string{"offset", "from-beginning"}, "all members have one position; move it with `oncemq group reset GROUP --share`"},
	{[]string{"isolation-level"}, "it is a setting of the group; `oncemq group alter` changes share.isolation.level"},
	{[]string{"key", "header", "text", "field"}, "no other member would get the records that a filter leaves out; search the topic without a group"},
}

// shareGroupFlag adds --share-group. The returned function validates it after the flags are parsed.
func shareGroupFlag(cmd *cobra.Command, o *options) (check func() error) {
	cmd.Flags().StringVar(&o.shareGroup, "share-group", "", "join share `GROUP` as a worker, and accept each record once it is processed or written")
	_ = cmd.RegisterFlagCompletionFunc("share-group", func(cmd *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
		return cmdutil.CompleteGroups(cmd, nil, typed)
	})
	return func() error {
		if cmd.Flags().Changed("share-group") && o.shareGroup == "" {
			return errors.New("--share-group: a group name is required")
		}
		for _, rule := range notForShareGroups {
			if err := cmdutil.ExclusiveFlags(cmd, "share-group", rule.flags...); err != nil {
				return fmt.Errorf("%w: %s", err, rule.reason)
			}
		}
		return nil
	}
}
