package command

import (
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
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
