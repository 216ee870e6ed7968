package main

import (
	"errors"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// useDecimalFlags makes every integer flag of cmd and its subcommands decimal. pflag parses Go
// literals, so a zero-padded "--partition 010" would select partition 8.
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

// decimalValue wraps a flag value that holds an integer or a list of integers.
type decimalValue struct{ pflag.Value }

// Set implements pflag.Value.
func (v decimalValue) Set(text string) error {
	numbers := strings.Split(text, ",")
	for i, number := range numbers {
		n, err := strconv.ParseInt(number, 10, 64)
		if errors.Is(err, strconv.ErrRange) {
			return errors.New("out of range")
		}
		if err != nil {
			return errors.New("must be a decimal integer")
		}
		numbers[i] = strconv.FormatInt(n, 10)
	}
	return v.Value.Set(strings.Join(numbers, ","))
}
