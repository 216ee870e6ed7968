package command

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/cli"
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

// resolveRepeatedFlags handles the flags that were given with different values. Brokers are merged.
// Otherwise the last value wins with a warning, because scripts override flags by appending them.
func resolveRepeatedFlags(cmd *cobra.Command, _ []string) (err error) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		v, ok := f.Value.(*trackedValue)
		if !ok || len(v.given) < 2 {
			return
		}
		if f.Name == "bootstrap" {
			err = mergeBrokers(cmd, v)
			return
		}
		for _, dropped := range v.given[:len(v.given)-1] {
			warnDropped(cmd, f.Name, dropped, v.String())
		}
	})
	return err
}

func warnDropped(cmd *cobra.Command, flag, dropped, used string) {
	cmd.PrintErrln("oncemq: " + escape.Message(fmt.Sprintf("warning: --%s is given more than once: ignoring %q and using %q", flag, dropped, used)))
}

// mergeBrokers sets v to the brokers of all its values. Only the last one must be valid, since an
// earlier one may be an empty variable that the last overrides.
func mergeBrokers(cmd *cobra.Command, v *trackedValue) error {
	var lists [][]string
	for i, text := range v.given {
		brokers, err := parseFlag("--bootstrap", text, cli.ParseBrokers)
		switch {
		case err == nil:
			lists = append(lists, brokers)
		case i == len(v.given)-1:
			return err
		default:
			warnDropped(cmd, "bootstrap", text, v.String())
		}
	}
	env := cli.Env{Err: cmd.ErrOrStderr()}
	return v.Value.Set(strings.Join(cli.MergeBrokers(cmd.Context(), env, lists), ","))
}
