package runner

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Parse parses flags and rejects positional arguments.
func Parse(flags *flag.FlagSet, args []string) error {
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() != 0 {
		return fmt.Errorf("unexpected argument %q", flags.Arg(0))
	}
	return nil
}

// Number is the type of a flag with bounds.
type Number interface {
	int | float64 | time.Duration
}

// Between defines a flag that accepts the numbers from least to most.
func Between[T Number](flags *flag.FlagSet, value *T, name string, initial, least, most T, usage string) {
	number(flags, value, name, initial, usage, fmt.Sprint(least, " to ", most), func() bool { return *value >= least && *value <= most })
}

// AtLeast defines a flag that accepts the numbers from least on.
func AtLeast[T Number](flags *flag.FlagSet, value *T, name string, initial, least T, usage string) {
	number(flags, value, name, initial, usage, fmt.Sprint("at least ", least), func() bool { return *value >= least })
}

func number[T Number](flags *flag.FlagSet, value *T, name string, initial T, usage, bounds string, inBounds func() bool) {
	define(flags, value, name, initial, usage, bounds, func(text string) bool {
		var err error
		if d, isDuration := any(value).(*time.Duration); isDuration {
			*d, err = time.ParseDuration(text)
		} else {
			_, err = fmt.Sscanln(text, value)
		}
		return err == nil && inBounds()
	})
}

// OneOf defines a flag that accepts one of the choices.
func OneOf(flags *flag.FlagSet, value *string, name, initial string, choices []string, usage string) {
	define(flags, value, name, initial, usage, "one of "+strings.Join(choices, ", "), func(text string) bool {
		*value = text
		return slices.Contains(choices, text)
	})
}

// SomeOf defines a flag that accepts choices with commas between them, or "none".
func SomeOf(flags *flag.FlagSet, value *[]string, name string, initial, choices []string, usage string) {
	define(flags, value, name, initial, usage, "none, or some of "+strings.Join(choices, ","), func(text string) bool {
		*value = nil
		if text != "none" {
			*value = strings.Split(text, ",")
		}
		return !slices.ContainsFunc(*value, func(item string) bool { return !slices.Contains(choices, item) })
	})
}

// define defines a flag whose help and whose error say what is valid.
func define[T any](flags *flag.FlagSet, value *T, name string, initial T, usage, valid string, set func(text string) (ok bool)) {
	*value = initial
	flags.Func(name, usage+"; "+valid, func(text string) error {
		if !set(text) {
			return errors.New("must be " + valid)
		}
		return nil
	})
	flags.Lookup(name).DefValue = fmt.Sprint(initial)
}
