package command

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli"
)

// Shell completion. Errors are silent and yield no suggestions.

// completeTopic and completeGroup complete a command's only argument.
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

// completeTopics completes a list of distinct topics.
func completeTopics(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	return fetchNames(cmd, args, cli.TopicNames), cobra.ShellCompDirectiveNoFileComp
}

// completeGroups completes a list of distinct consumer groups.
func completeGroups(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	return fetchNames(cmd, args, cli.GroupNames), cobra.ShellCompDirectiveNoFileComp
}

// fetchNames gets names from the brokers and omits those already typed.
func fetchNames(cmd *cobra.Command, typed []string, ask func(context.Context, cli.Brokers) []string) []string {
	brokers, _, err := loadConnection(cmd)
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(ask(cmd.Context(), brokers), func(name string) bool { return slices.Contains(typed, name) })
}

// completeProperty completes the name of a producer property.
func completeProperty(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	return cli.ProducerPropertyNames("="), cobra.ShellCompDirectiveNoFileComp | cobra.ShellCompDirectiveNoSpace
}

// completeSetting makes a flag complete the names of the settings that have an effect, each
// followed by suffix.
func completeSetting(cmd *cobra.Command, flag string, settings []settings.Setting, suffix string) {
	var names []string
	for _, s := range settings {
		if s.Effective() {
			names = append(names, s.Name+suffix)
		}
	}
	_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(names, cobra.ShellCompDirectiveNoFileComp|cobra.ShellCompDirectiveNoSpace))
}

// completeWord makes a flag complete one of words.
func completeWord(cmd *cobra.Command, flag string, words ...string) {
	_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(words, cobra.ShellCompDirectiveNoFileComp))
}
