package command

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
			for text, want := range map[string]string{"010": "10", "+0010": "10", "0_10": "10", "09": "9", "00": "0", "100": "100", "0x10": "16"} {
				err := f.Value.Set(text)
				// a list flag appends
				values := strings.Split(strings.Trim(f.Value.String(), "[]"), ",")
				if err != nil || values[len(values)-1] != want {
					t.Errorf("%s --%s %s = %s (%v), want %s", cmd.CommandPath(), f.Name, text, f.Value, err, want)
				}
			}
			for _, text := range []string{"ten", "1.0", "", "99999999999999999999"} {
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
