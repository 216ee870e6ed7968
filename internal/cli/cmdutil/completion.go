package cmdutil

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// completionTimeout limits how long shell completion waits for a broker.
const completionTimeout = time.Second

// FirstArgOnly restricts a completion to the command's first argument.
func FirstArgOnly(complete cobra.CompletionFunc) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return complete(cmd, args, typed)
	}
}

// CompleteTopics completes a list of distinct topics.
func CompleteTopics(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	return FetchNames(cmd, args, func(ctx context.Context, admin *kadm.Client) []string {
		details, _ := admin.ListTopics(ctx)
		return details.Names()
	}), cobra.ShellCompDirectiveNoFileComp
}

// CompleteGroups completes a list of distinct groups.
func CompleteGroups(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	return FetchNames(cmd, args, func(ctx context.Context, admin *kadm.Client) []string {
		listed, _ := admin.ListGroups(ctx)
		return listed.Groups()
	}), cobra.ShellCompDirectiveNoFileComp
}

// FetchNames returns the names that request gets from the brokers within a second, for shell
// completion. It omits those that are already typed or not printable. Errors are silent.
func FetchNames(cmd *cobra.Command, typed []string, request func(context.Context, *kadm.Client) []string) []string {
	brokers, _, err := loadConnection(cmd)
	if err != nil {
		return nil
	}
	client, err := kgo.NewClient(append(brokers.Security.Options(), kgo.SeedBrokers(brokers.Addresses...))...)
	if err != nil {
		return nil
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
	defer cancel()
	// The shell reads a line per name and treats a tab as a separator, and it has no way to insert
	// a name from its escaped form.
	return slices.DeleteFunc(request(ctx, kadm.NewClient(client)), func(name string) bool {
		return escape.Text(name) != name || slices.Contains(typed, name)
	})
}

// CompleteSetting makes a flag complete the names of the settings that have an effect, each
// followed by suffix.
func CompleteSetting(cmd *cobra.Command, flag string, settings []settings.Setting, suffix string) {
	var names []string
	for _, s := range settings {
		if s.Effective() {
			names = append(names, s.Name+suffix)
		}
	}
	_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(names, cobra.ShellCompDirectiveNoFileComp|cobra.ShellCompDirectiveNoSpace))
}

// CompleteWord makes a flag complete one of words.
func CompleteWord(cmd *cobra.Command, flag string, words ...string) {
	_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(words, cobra.ShellCompDirectiveNoFileComp))
}

// CompleteProfiles completes the name of a profile.
func CompleteProfiles(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	names, _ := ProfileStore().Names()
	return names, cobra.ShellCompDirectiveNoFileComp
}

// CompleteNodes completes a node ID.
func CompleteNodes(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
	brokers, _, err := loadConnection(cmd)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return fetchNodeIDs(cmd.Context(), brokers), cobra.ShellCompDirectiveNoFileComp
}

// fetchNodeIDs returns the IDs of the nodes that are not removed, or nil on any error.
func fetchNodeIDs(ctx context.Context, brokers Brokers) (ids []string) {
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()
	c, err := Connect(ctx, brokers, &Reporter{w: io.Discard}, adminclient.Options()...)
	if err != nil {
		return nil
	}
	defer c.Close()
	s, _ := NewClusterAdmin(c).Status(ctx, adminapi.StatusArguments{}, false)
	for _, n := range s.Nodes {
		if n.State != adminapi.NodeRemoved {
			ids = append(ids, fmt.Sprint(n.ID))
		}
	}
	return ids
}
