package cmdutil

import (
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// ClientHelp ends the help text of every client command.
const ClientHelp = `Exit codes: 0 success; 1 full or partial failure, described on stderr; 2 usage error;
130 interrupted.`

// ConfirmHelp and WaitHelp describe --yes and --wait of the node and cluster commands.
const (
	ConfirmHelp = `The command says what will happen and asks for confirmation. Without a terminal, --yes is required.`
	WaitHelp    = `--wait shows the progress until the end. Ctrl-C ends only the wait.`
)

// JSONFlag adds --json.
func JSONFlag(cmd *cobra.Command, to *bool, usage string) {
	cmd.Flags().BoolVarP(to, "json", "J", false, usage)
}

// JSONUsage describes --json for commands that print results.
const JSONUsage = "print JSON, one object per line"

// DelimiterFlag adds -D.
func DelimiterFlag(cmd *cobra.Command, to *string, usage string) {
	cmd.Flags().StringVarP(to, "delimiter", "D", `\n`, usage+" (default: newline)")
	cmd.Flag("delimiter").DefValue = "" // pflag would print it with the backslash doubled
}

// ParseFlag parses a flag's value and prefixes any error with the flag's name.
func ParseFlag[From, To any](flag string, text From, parse func(From) (To, error)) (To, error) {
	v, err := parse(text)
	if err != nil {
		err = fmt.Errorf("%s: %w", flag, err)
	}
	return v, err
}

// CheckPositive validates the value of a flag.
func CheckPositive(flag string, value time.Duration) error {
	if value <= 0 {
		return fmt.Errorf("%s: invalid value %v: must be positive", flag, value)
	}
	return nil
}

// ParseTopicConfigs parses NAME=VALUE assignments and rejects duplicates. Durations and sizes with
// units become plain numbers. It validates neither the names nor the values.
func ParseTopicConfigs(assignments []string) (map[string]string, error) {
	configs := make(map[string]string, len(assignments))
	for _, a := range assignments {
		name, value, err := settings.Cut(a)
		if err != nil {
			return nil, err
		}
		if _, duplicate := configs[name]; duplicate {
			return nil, fmt.Errorf("%s is set more than once", name)
		}
		if configs[name], err = settings.Normalize(name, value); err != nil {
			// The exit code is that of a value which the broker rejects.
			return nil, Failed(fmt.Errorf("invalid value %q for %s: %w", value, name, err))
		}
	}
	return configs, nil
}

// OptionalInt returns value, which must be at least lowest, if the flag was given, and none
// otherwise.
func OptionalInt(cmd *cobra.Command, name string, value, lowest, none int32) (int32, error) {
	switch {
	case !cmd.Flags().Changed(name):
		return none, nil
	case value < lowest:
		return 0, fmt.Errorf("--%s: invalid value %d: must be at least %d", name, value, lowest)
	default:
		return value, nil
	}
}

// ExclusiveFlags returns an error if the flag name was given together with any of others.
func ExclusiveFlags(cmd *cobra.Command, name string, others ...string) error {
	for _, other := range others {
		if cmd.Flags().Changed(name) && cmd.Flags().Changed(other) {
			return fmt.Errorf("--%s and --%s are mutually exclusive", name, other)
		}
	}
	return nil
}

// YesFlag adds --yes.
func YesFlag(cmd *cobra.Command, to *bool) {
	cmd.Flags().BoolVarP(to, "yes", "y", false, "do not ask for confirmation")
}

// WaitFlag adds --wait.
func WaitFlag(cmd *cobra.Command, to *bool, until string) {
	cmd.Flags().BoolVar(to, "wait", false, "show the progress until "+until)
}

// TopicsFlag adds --topic. The returned function lists the topics of the arguments and the flag.
func TopicsFlag(cmd *cobra.Command, usage string) (topics func(args []string) []string) {
	named := cmd.Flags().StringSliceP("topic", "t", nil, usage)
	_ = cmd.RegisterFlagCompletionFunc("topic", CompleteTopics)
	return func(args []string) []string { return slices.Concat(args, *named) }
}

// AliasFlag adds other names for a flag that takes a value. The help does not list them.
func AliasFlag(cmd *cobra.Command, name string, aliases ...string) {
	for _, alias := range aliases {
		cmd.Flags().VarPF(aliasValue{cmd.Flags(), name}, alias, "", "same as --"+name).Hidden = true
	}
}

// aliasValue sets another flag, exactly as if that flag had been given.
type aliasValue struct {
	flags *pflag.FlagSet
	name  string
}

// Set implements pflag.Value.
func (v aliasValue) Set(text string) error {
	flag := v.flags.Lookup(v.name)
	err := flag.Value.Set(text)
	flag.Changed = true
	return err
}

// String implements pflag.Value.
func (aliasValue) String() string { return "" }

// Type implements pflag.Value.
func (aliasValue) Type() string { return "alias" }
