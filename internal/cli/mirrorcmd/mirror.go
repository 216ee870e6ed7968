// Package mirrorcmd implements `oncemq mirror`. Package mirror does the copying and the promotion;
// this one connects it to two clusters, and shows its progress on a terminal and as metrics.
package mirrorcmd

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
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

NAMES is a list of regular expressions, separated by commas, that must match whole names. The brokers'
own topics, such as __consumer_offsets, and the group oncemq-mirror are never copied.

"run" and "promote" need these ACLs:

                on the source                  on the destination
  the topics    Read, DescribeConfigs          All
  the groups    Describe, DescribeConfigs      Read, Delete, AlterConfigs
  the cluster   DescribeConfigs                Alter
  with --acls   also Describe on the cluster   also AlterConfigs on the cluster

On the destination the groups include oncemq-mirror. DescribeConfigs on the source's groups and
cluster, and AlterConfigs on the destination's groups, are for the groups' configs. Without share
groups and --acls they are optional. A planned promotion also needs Alter on the source's cluster, if
that is OnceMQ at cluster version 6 or later, and the last row if the copier has --acls. A forced one
needs nothing on the source.`,
	}
	return cmdutil.WithSubcommands(cmd, checkCommand(), runCommand(), statusCommand(), promoteCommand(), cancelCommand())
}

// selectionFlags are --topics and --groups, and their exclusions.
type selectionFlags struct{ topics, groups, excludedTopics, excludedGroups string }

func (f *selectionFlags) addTopics(cmd *cobra.Command) {
	cmdutil.PatternFlag(cmd, &f.topics, "topics", "select the topics that match `NAMES` (default: all)")
	cmdutil.PatternFlag(cmd, &f.excludedTopics, "exclude-topics", "leave out the topics that match `NAMES`")
}

func (f *selectionFlags) addBoth(cmd *cobra.Command) {
	f.addTopics(cmd)
	cmdutil.PatternFlag(cmd, &f.groups, "groups", "select the groups that match `NAMES` (default: all)")
	cmdutil.PatternFlag(cmd, &f.excludedGroups, "exclude-groups", "leave out the groups that match `NAMES`")
}

func (f *selectionFlags) parse() (mirror.Selection, error) {
	selection, err := mirror.NewSelection(f.topics, f.groups)
	if err != nil {
		return selection, err
	}
	return selection.Excluding(f.excludedTopics, f.excludedGroups)
}

func printDifference(w io.Writer, d adminapi.Difference) error {
	return escape.Linef(w, "difference: %s", escape.Name(d.String()))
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
