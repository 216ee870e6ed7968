package command

import (
	"slices"

	"github.com/spf13/cobra"
)

// withTopicFlag lets --topic stand for the arguments of cmd, as in Kafka's tools.
func withTopicFlag(cmd *cobra.Command) *cobra.Command {
	names := cmd.Flags().StringArrayP("topic", "t", nil, "`TOPIC`, instead of the argument")
	return withArgumentFlag(cmd, "topic", names)
}

// withGroupFlag is withTopicFlag for --group.
func withGroupFlag(cmd *cobra.Command) *cobra.Command {
	names := cmd.Flags().StringArrayP("group", "G", nil, "`GROUP`, instead of the argument")
	return withArgumentFlag(cmd, "group", names)
}

// withArgumentFlag makes cmd validate, complete and use the values of a flag as further arguments.
func withArgumentFlag(cmd *cobra.Command, flag string, values *[]string) *cobra.Command {
	validate, run := cmd.Args, cmd.RunE
	cmd.Args = func(cmd *cobra.Command, args []string) error { return validate(cmd, slices.Concat(args, *values)) }
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return run(cmd, slices.Concat(args, *values)) }
	_ = cmd.RegisterFlagCompletionFunc(flag, cmd.ValidArgsFunction)
	return cmd
}
