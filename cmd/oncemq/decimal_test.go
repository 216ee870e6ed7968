package main

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

func TestEveryIntegerFlagIsDecimal(t *testing.T) {
	checked := 0
	for commands := []*cobra.Command{rootCommand()}; len(commands) > 0; commands = commands[1:] {
		cmd := commands[0]
		commands = append(commands, cmd.Commands()...)
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if !strings.Contains(f.Value.Type(), "int") {
				return
			}
			checked++
			if err := f.Value.Set("010"); err != nil || strings.Trim(f.Value.String(), "[]") != "10" {
				t.Errorf("%s --%s 010 = %s (%v), want 10", cmd.CommandPath(), f.Name, f.Value, err)
			}
			for _, text := range []string{"0x10", "0o10", "0b10", "1_0", "1,0x1", "", "99999999999999999999"} {
				if f.Value.Set(text) == nil {
					t.Errorf("%s --%s accepts %q", cmd.CommandPath(), f.Name, text)
				}
			}
		})
	}
	if checked == 0 {
		t.Error("found no integer flag")
	}
}
