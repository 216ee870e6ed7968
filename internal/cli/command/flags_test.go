package command

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// parseOnly runs a command line up to the command's own work, and returns the command, its stderr
// and the exit code.
func parseOnly(t *testing.T, args ...string) (cmd *cobra.Command, stderr string, code int) {
	t.Helper()
	root := rootCommand(nil)
	for _, c := range commandTree(root) {
		c.Args, c.PreRunE = cobra.ArbitraryArgs, nil
		c.RunE = func(c *cobra.Command, _ []string) error { cmd = c; return nil }
	}
	var out strings.Builder
	root.SetErr(&out)
	code = execute(t.Context(), root, args)
	return cmd, out.String(), code
}

func commandTree(root *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{root}
	for _, sub := range root.Commands() {
		all = append(all, commandTree(sub)...)
	}
	return all
}

func TestHelpShowsNoEmptyDefault(t *testing.T) {
	for _, cmd := range commandTree(rootCommand(nil)) {
		if usage := cmd.LocalFlags().FlagUsages(); strings.Contains(usage, "(default )") || strings.Contains(usage, "(default [])") {
			t.Errorf("%s:\n%s", cmd.CommandPath(), usage)
		}
	}
}

func TestUnknownFlagsGetSuggestions(t *testing.T) {
	for line, want := range map[string]string{
		"topic create --partition 3":                    "unknown flag: --partition: did you mean --partitions?",
		"topic create --replicaton-factor=3":            "did you mean --replication-factor?",
		"topic list -json":                              "did you mean --json?",
		"topic list -j":                                 "did you mean --json?",
		"topic list --zookeeper z":                      "did you mean --bootstrap?",
		"topic list --foo":                              "unknown flag: --foo (see `oncemq topic list --help`)",
		"topic list --to-earliest":                      "unknown flag: --to-earliest (see",
		"topic list --\x1b[2J":                          `unknown flag: --\x1b[2J`,
		"topic describe --unavailable-partitions":       "did you mean --unavailable?",
		"group reset --to-earliest":                     "did you mean --to beginning?",
		"group reset --dry-run":                         "omit it, because that is the default",
		"consume --property print.key=true":             "did you mean --format?",
		"produce -l file":                               "did you mean --file?",
		"serve --override a=b":                          "did you mean --set?",
		"serve --lisen :1":                              "did you mean --listen?",
		"topic --list":                                  "unknown flag: --list: use `oncemq topic list` without it",
		"topic --bootstrap-server b --create --topic t": "unknown flag: --create: use `oncemq topic create` without it",
		"group --group g --reset-offsets":               "use `oncemq group reset` without it",
		"group list --describe":                         "use `oncemq group describe` without it",
		"--list":                                        "use `oncemq topic list` or `oncemq group list` or `oncemq node list` without it",
		"node decomission 2 --yes":                      "unknown command \"decomission\": did you mean decommission?",
		"cluster --generate":                            "use `oncemq cluster rebalance --dry-run` without it",
		"-b b -C -t t":                                  "unknown flag: -C: use `oncemq consume` without it",
	} {
		if _, stderr, code := parseOnly(t, strings.Fields(line)...); code != exitUsage || !strings.Contains(stderr, want) {
			t.Errorf("%q: exit code %d, stderr %q; want %q", line, code, stderr, want)
		}
	}
}

func TestSuggestedFlagsAndCommandsExist(t *testing.T) {
	root := rootCommand(nil)
	for foreign, replacements := range foreignFlags {
		for _, replacement := range replacements {
			name := strings.Fields(replacement)[0][len("--"):]
			if !slices.ContainsFunc(commandTree(root), func(c *cobra.Command) bool { return c.Flag(name) != nil }) {
				t.Errorf("%s: no command has %s", foreign, replacement)
			}
		}
	}
	for action, lines := range actionFlags {
		for _, line := range lines {
			if cmd, stderr, _ := parseOnly(t, strings.Fields(line)...); cmd == nil || cmd.HasSubCommands() {
				t.Errorf("%s: %q is not a command: %s", action, line, stderr)
			}
		}
	}
}

func TestEveryIntegerFlagIsDecimal(t *testing.T) {
	checked := 0
	for commands := []*cobra.Command{rootCommand(nil)}; len(commands) > 0; commands = commands[1:] {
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

func TestServeNeedsNoOtherCommands(t *testing.T) {
	for _, line := range []string{"serve --help", "serve --lisen :9092", "serve topic", "serve --version", "serve --node-id x"} {
		args := strings.Fields(line)
		outcome := func(root *cobra.Command) (string, int) {
			var out strings.Builder
			root.SetOut(&out)
			root.SetErr(&out)
			code := execute(t.Context(), root, args)
			return out.String(), code
		}

		alone := commandsFor(nil, args)
		if n := len(alone.Commands()); n != 1 {
			t.Errorf("%s: the root has %d commands, want 1", line, n)
		}
		got, code := outcome(alone)
		if want, wantCode := outcome(rootCommand(nil)); got != want || code != wantCode {
			t.Errorf("%s: exit code %d with %q, want %d with %q", line, code, got, wantCode, want)
		}
	}
}
