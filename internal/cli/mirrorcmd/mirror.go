// Package mirrorcmd implements `oncemq mirror`. Package mirror does the copying and the promotion;
// this one connects it to two clusters, and shows its progress on a terminal and as metrics.
package mirrorcmd

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/mirror"
)

// Command returns `oncemq mirror`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "mirror",
		Short: "Copy topics from another cluster, with the same offsets",
		Long: `Move from Kafka, or keep a standby. A mirror is a read-only topic with the committed records of a
topic in another cluster, at the same offsets, with its settings and its groups' positions. The source
is OnceMQ, or Kafka 2.8 or later. Promotion makes a mirror an ordinary topic.

-b, -F, --profile and the environment select the destination, as for every command. Only --from and
--from-config select the source, so neither cluster gets the other's credentials. An address alone
means plaintext without a login.

A REGEX must match a whole name. Topics that start with __ and the group oncemq-mirror are never
copied. Nor are share groups, which cannot read a mirror; "oncemq mirror promote --help" has their steps.

"run" and "promote" need these ACLs:

  on the source        Read and DescribeConfigs on the topics, and Describe on the groups
  on the destination   Alter on the cluster, All on the topics, and Read and Delete on the groups
                       and on the group oncemq-mirror
  "run --acls" also    Describe and DescribeConfigs on the source cluster, and AlterConfigs on the
                       destination cluster`,
	}
	return cmdutil.WithSubcommands(cmd, checkCommand(), runCommand(), statusCommand(), promoteCommand())
}

// selectionFlags are --topics and --groups, and their exclusions.
type selectionFlags struct{ topics, groups, excludedTopics, excludedGroups string }

func addPattern(cmd *cobra.Command, pattern *string, name, usage string) {
	cmd.Flags().StringVar(pattern, name, "", usage)
	_ = cmd.RegisterFlagCompletionFunc(name, cobra.NoFileCompletions)
}

func (f *selectionFlags) addTopics(cmd *cobra.Command) {
	addPattern(cmd, &f.topics, "topics", "select the topics that match `REGEX` (default: all)")
	addPattern(cmd, &f.excludedTopics, "exclude-topics", "leave out the topics that match `REGEX`")
}

func (f *selectionFlags) addBoth(cmd *cobra.Command) {
	f.addTopics(cmd)
	addPattern(cmd, &f.groups, "groups", "select the consumer groups that match `REGEX` (default: all)")
	addPattern(cmd, &f.excludedGroups, "exclude-groups", "leave out the consumer groups that match `REGEX`")
}

// parse rejects a flag that is given but empty. That is usually an unset variable of a script, and
// would select everything.
func (f *selectionFlags) parse(cmd *cobra.Command) (mirror.Selection, error) {
	for _, name := range []string{"topics", "groups", "exclude-topics", "exclude-groups"} {
		if flag := cmd.Flag(name); flag != nil && flag.Changed && flag.Value.String() == "" {
			return mirror.Selection{}, fmt.Errorf("--%s: a regular expression is required", name)
		}
	}

	selection, err := mirror.NewSelection(f.topics, f.groups)
	if err != nil {
		return selection, err
	}
	return selection.Excluding(f.excludedTopics, f.excludedGroups)
}

// checkPositive validates the value of a flag.
func checkPositive(flag string, value time.Duration) error {
	if value <= 0 {
		return fmt.Errorf("%s: invalid value %v: must be positive", flag, value)
	}
	return nil
}

// timeOrNil returns a checkpoint's time for JSON, in which a missing one is null.
func timeOrNil(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return new(t.UTC().Truncate(time.Millisecond))
}

// formatCheckpoint returns a checkpoint's time and age, or "none".
func formatCheckpoint(t *time.Time, now time.Time) string {
	if t == nil {
		return "none"
	}
	return fmt.Sprintf("%s (%v ago)", t.Format(time.RFC3339), now.Sub(*t).Truncate(time.Second))
}
