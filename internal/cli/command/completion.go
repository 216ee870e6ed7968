package command

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli"
)

// A shell asks for these while somebody types. What they cannot find out they leave out, without a word.

// completeTopic completes the one argument of a command: a topic. completeGroup does so for a group.
var (
	completeTopic = firstArgOnly(completeTopics)
	completeGroup = firstArgOnly(completeGroups)
)

func firstArgOnly(complete cobra.CompletionFunc) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return complete(cmd, args, typed)
	}
}

// completeTopics completes any number of topics, each named once.
func completeTopics(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	return fetchNames(cmd, args, cli.TopicNames), cobra.ShellCompDirectiveNoFileComp
}

// completeGroups completes any number of groups, each named once.
func completeGroups(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	return fetchNames(cmd, args, cli.GroupNames), cobra.ShellCompDirectiveNoFileComp
}

// others asks the brokers for names, and leaves out those that were typed already.
func fetchNames(cmd *cobra.Command, typed []string, ask func(context.Context, []string) []string) []string {
	brokers, err := cli.ParseBrokers(cmd.Flag("bootstrap").Value.String())
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(ask(cmd.Context(), brokers), func(name string) bool { return slices.Contains(typed, name) })
}

// completeProperty completes the name of a producer property.
func completeProperty(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	return cli.ProducerPropertyNames("="), cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveNoSpace
}

// completeSetting has a flag complete the names of those settings that can have another value than their default, with end
// behind them.
func completeSetting(cmd *cobra.Command, flag string, settings []settings.Setting, suffix string) {
	var names []string
	for _, s := range settings {
		if s.Effective() {
			names = append(names, s.Name+suffix)
		}
	}
	_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(names, cobra.ShellCompDirectiveNoFileComp|cobra.ShellCompDirectiveNoSpace))
}

// completeWord has a flag complete one of a few words.
func completeWord(cmd *cobra.Command, flag string, words ...string) {
	_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(words, cobra.ShellCompDirectiveNoFileComp))
}
