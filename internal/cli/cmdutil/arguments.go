package cmdutil

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// WithSubcommands makes cmd a command that only groups others, and prints its help if none is
// named.
func WithSubcommands(cmd *cobra.Command, subcommands ...*cobra.Command) *cobra.Command {
	cmd.Args = RejectUnknownCommand
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
	cmd.AddCommand(subcommands...)
	return cmd
}

// RejectUnknownCommand rejects any argument to a command that only groups subcommands.
func RejectUnknownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	var names []string
	for _, c := range cmd.Commands() {
		names = append(names, c.Name())
	}
	return fmt.Errorf("unknown command %q%s (`%s --help` lists them)", args[0], settings.Suggest(args[0], names), cmd.CommandPath())
}

// NoArguments rejects positional arguments. It does not print one if the command has an assignment,
// because it may be part of a password, as in `--set ssl.key.password=two words`.
func NoArguments(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	err := fmt.Errorf("unexpected argument %q: %s takes only flags (see --help)", args[0], cmd.CommandPath())
	cmd.Flags().Visit(func(f *pflag.Flag) {
		if form, _ := pflag.UnquoteUsage(f); strings.HasSuffix(form, "=VALUE") {
			err = fmt.Errorf("unexpected argument: --%s takes %s as one argument; quote a value that contains spaces", f.Name, form)
		}
	})
	return err
}

// ExactlyOne accepts exactly one non-empty argument. what names it in the error.
func ExactlyOne(what string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 1 && args[0] != "" {
			return nil
		}
		return fmt.Errorf("expected one %s: %s (see --help)", what, cmd.UseLine())
	}
}

// AtLeastOne accepts one or more distinct, non-empty arguments. what names them in the error.
func AtLeastOne(what string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 || slices.Contains(args, "") {
			return fmt.Errorf("expected one or more %ss: %s (see --help)", what, cmd.UseLine())
		}
		return RejectDuplicates(what, args)
	}
}

// RejectDuplicates returns an error if a name occurs twice. what says what it names.
func RejectDuplicates(what string, names []string) error {
	seen := make(map[string]bool, len(names))
	for _, name := range names {
		if seen[name] {
			return fmt.Errorf("%s %s is given more than once", what, name)
		}
		seen[name] = true
	}
	return nil
}

// WithArgumentFlag makes cmd validate, complete and use the values of a flag as further arguments.
func WithArgumentFlag(cmd *cobra.Command, flag string, values *[]string) *cobra.Command {
	validate, run := cmd.Args, cmd.RunE
	cmd.Args = func(cmd *cobra.Command, args []string) error { return validate(cmd, slices.Concat(args, *values)) }
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return run(cmd, slices.Concat(args, *values)) }
	_ = cmd.RegisterFlagCompletionFunc(flag, cmd.ValidArgsFunction)
	return cmd
}

// ParseNodeIDs parses distinct node IDs.
func ParseNodeIDs(texts []string) (ids []int32, err error) {
	for _, text := range texts {
		id, err := strconv.ParseInt(text, 10, 32)
		if err != nil || id < 1 {
			return nil, fmt.Errorf("invalid node ID %q: must be a number from `oncemq node list`", text)
		}
		if slices.Contains(ids, int32(id)) {
			return nil, fmt.Errorf("node %d is given more than once", id)
		}
		ids = append(ids, int32(id))
	}
	return ids, nil
}
