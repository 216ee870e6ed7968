package command

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/base/escape"
)

// useDecimalFlags makes leading zeros harmless in every integer flag of cmd and its subcommands.
// pflag parses Go literals, so "--partition 010" would select partition 8. An explicit base, as in
// 0x10, keeps its meaning.
func useDecimalFlags(cmd *cobra.Command) {
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if strings.HasPrefix(strings.TrimPrefix(f.Value.Type(), "u"), "int") {
			f.Value = decimalValue{f.Value}
		}
	})
	for _, sub := range cmd.Commands() {
		useDecimalFlags(sub)
	}
}

var leadingZeros = regexp.MustCompile(`^([+-]?)0[0_]*([0-9])`)

// decimalValue wraps a flag value that holds an integer or a list of integers.
type decimalValue struct{ pflag.Value }

// Set implements pflag.Value.
func (v decimalValue) Set(text string) error {
	numbers := strings.Split(text, ",")
	for i, number := range numbers {
		numbers[i] = leadingZeros.ReplaceAllString(number, "$1$2")
	}
	return v.Value.Set(strings.Join(numbers, ","))
}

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
		case interface{ Replaced() []string }: // the listen flags of serve
			replaced, takesList = v.Replaced(), true
		}
		for _, dropped := range replaced {
			text := fmt.Sprintf("warning: --%s is given more than once: ignoring %q and using %q", f.Name, dropped, f.Value.String())
			if mayBeSecret(f, dropped) || mayBeSecret(f, f.Value.String()) {
				text = fmt.Sprintf("warning: --%s is given more than once: using the last value", f.Name)
			}
			if takesList {
				text += "; to use both, separate them with a comma"
			}
			cmd.PrintErrln("oncemq: " + escape.Message(text))
		}
	})
}
