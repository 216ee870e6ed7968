package cmdutil

import (
	"errors"

	"github.com/spf13/cobra"
)

// patternList is a flag whose repetitions add to the list.
type patternList string

func (l *patternList) String() string { return string(*l) }

func (l *patternList) Type() string { return "string" }

// Set rejects an empty value. That is usually an unset variable of a script, and would select
// everything.
func (l *patternList) Set(value string) error {
	if value == "" {
		return errors.New("a regular expression is required")
	}
	if *l != "" {
		*l += ","
	}
	*l += patternList(value)
	return nil
}

// PatternFlag adds a flag for a list of regular expressions, separated by commas.
func PatternFlag(cmd *cobra.Command, pattern *string, name, usage string) {
	cmd.Flags().Var((*patternList)(pattern), name, usage)
	_ = cmd.RegisterFlagCompletionFunc(name, cobra.NoFileCompletions)
}
