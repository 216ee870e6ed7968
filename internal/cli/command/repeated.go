package command

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/cli/escape"
)

// trackRepeatedFlags records every value of the single-valued flags of cmd and its subcommands,
// where pflag keeps only the last. List flags accumulate by themselves, and an alias sets the value
// of its flag.
func trackRepeatedFlags(cmd *cobra.Command) {
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		_, list := f.Value.(pflag.SliceValue)
		if kind := f.Value.Type(); !list && kind != "alias" && !strings.HasSuffix(kind, "Slice") {
			f.Value = &trackedValue{Value: f.Value}
		}
	})
	for _, sub := range cmd.Commands() {
		trackRepeatedFlags(sub)
	}
}

// trackedValue wraps the value of a single-valued flag.
type trackedValue struct {
	pflag.Value
	given []string // distinct values, in the order of their last use
}

// Set implements pflag.Value.
func (v *trackedValue) Set(text string) error {
	if err := v.Value.Set(text); err != nil {
		return err
	}
	value := v.String()
	v.given = append(slices.DeleteFunc(v.given, func(earlier string) bool { return earlier == value }), value)
	return nil
}

// warnRepeatedFlags names the values that a later one replaced. The last value wins because scripts
// override flags by appending them. That holds for --bootstrap too: with merged lists, a command
// could act on the overridden cluster.
func warnRepeatedFlags(cmd *cobra.Command, _ []string) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		var replaced []string
		takesList := f.Name == "bootstrap"
		switch v := f.Value.(type) {
		case *trackedValue:
			replaced = v.given[:max(len(v.given)-1, 0)]
		case *addressList:
			replaced, takesList = v.replaced, true
		}
		for _, dropped := range replaced {
			text := fmt.Sprintf("warning: --%s is given more than once: ignoring %q and using %q", f.Name, dropped, f.Value.String())
			if takesList {
				text += "; to use both, separate them with a comma"
			}
			cmd.PrintErrln("oncemq: " + escape.Message(text))
		}
	})
}
