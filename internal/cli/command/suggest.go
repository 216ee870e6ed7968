package command

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

// flagError rewords a flag parsing error of cmd: it removes the strconv details, suggests a
// replacement for an unknown flag and points to the help. args is the whole command line.
func flagError(cmd *cobra.Command, args []string, err error) error {
	text, _, _ := strings.Cut(err.Error(), ": strconv.")
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		typed := "--" + unknown.GetSpecifiedName()
		if letters := unknown.GetSpecifiedShortnames(); letters != "" {
			typed = "-" + letters
		}
		if action, commands := suggestCommands(cmd, typed, args); len(commands) > 0 {
			return fmt.Errorf("unknown flag: %s: use `%s` without it", action, strings.Join(commands, "` or `"))
		}
		if cmd.HasSubCommands() && cmd.Flags().NArg() > 0 { // the flag may belong to the intended command
			return cmdutil.RejectUnknownCommand(cmd, cmd.Flags().Args())
		}
		text += suggestFlag(cmd, typed)
	}
	return fmt.Errorf("%s (see `%s --help`)", text, cmd.CommandPath())
}

// actionFlags maps the flags that choose the action of a Kafka tool or of kcat to our commands.
var actionFlags = map[string][]string{
	"--create":         {"topic create"},
	"--alter":          {"topic alter"},
	"--list":           {"topic list", "group list", "node list"},
	"--status":         {"cluster status"},
	"--generate":       {"cluster rebalance --dry-run"},
	"--describe":       {"topic describe", "group describe"},
	"--delete":         {"topic delete", "group delete"},
	"--reset-offsets":  {"group reset"},
	"--delete-offsets": {"group delete --topic TOPIC"},
	"-P":               {"produce"},
	"-C":               {"consume"},
	"-L":               {"topic describe"},
	"-Q":               {"topic describe"},
}

// suggestCommands returns an action flag on the command line and the commands that replace it. A
// command with subcommands takes no flags, so there the action need not be the first unknown flag.
func suggestCommands(cmd *cobra.Command, typed string, args []string) (action string, commands []string) {
	action = typed
	if i := slices.IndexFunc(args, func(arg string) bool { return actionFlags[arg] != nil }); i >= 0 && cmd.HasSubCommands() {
		action = args[i]
	}
	_, below, _ := strings.Cut(cmd.CommandPath(), " ")
	family, _, _ := strings.Cut(below, " ")
	for _, command := range actionFlags[action] {
		if strings.HasPrefix(command, family+" ") {
			return action, []string{"oncemq " + command}
		}
		commands = append(commands, "oncemq "+command)
	}
	return action, commands
}

// foreignFlags maps the flags of Kafka's tools and of kcat to ours. The first replacement whose
// flag the command has applies.
var foreignFlags = map[string][]string{
	"--zookeeper":                   {"--bootstrap"},
	"--bootstrap-controller":        {"--bootstrap"},
	"--bootstrap-servers":           {"--bootstrap"},
	"--brokers":                     {"--bootstrap"},
	"--broker":                      {"--bootstrap"},
	"--under-replicated-partitions": {"--under-replicated"},
	"--under-min-isr-partitions":    {"--under-replicated"},
	"--at-min-isr-partitions":       {"--under-replicated"},
	"--unavailable-partitions":      {"--unavailable"},
	"--replicas":                    {"--replication-factor"},
	"-r":                            {"--replication-factor"},
	"--add-config":                  {"--config"},
	"--entity-name":                 {"--topic"},
	"--validate-only":               {"--dry-run"},
	"--verify":                      {"--wait"},
	"--producer":                    {"--produce"},
	"--consumer":                    {"--consume"},
	"--allow-host":                  {"--host"},
	"--deny-host":                   {"--host"},
	"--resource-pattern-type":       {"--topic-prefix"},
	"--password":                    {"--password-file", "--command-config"},
	"--force":                       {"--yes"},
	"--offset-json-file":            {"--before"},
	"--to-earliest":                 {"--to beginning"},
	"--to-latest":                   {"--to end"},
	"--to-offset":                   {"--to N"},
	"--to-datetime":                 {"--to s@TIME"},
	"--by-duration":                 {"--to s@-1h"},
	"--shift-by":                    {"--shift"},
	"-g":                            {"--group"},
	"--include":                     {"--topic"},
	"--whitelist":                   {"--topic"},
	"--timeout-ms":                  {"--exit"},
	"--formatter":                   {"--format"},
	"--formatter-property":          {"--format"},
	"--property":                    {"--format", "--command-config"},
	"--reader-property":             {"--key-separator"},
	"--consumer-property":           {"--command-config"},
	"--command-property":            {"--command-config"},
	"--duration-filter":             {"--min-age"},
	"-X":                            {"--command-config", "--set"},
	"--compression-codec":           {"--compression"},
	"--request-required-acks":       {"--property acks=N"},
	"--batch-size":                  {"--property batch.size=N"},
	"--max-partition-memory-bytes":  {"--property batch.size=N"},
	"--max-memory-bytes":            {"--property buffer.memory=N"},
	"--message-send-max-retries":    {"--property retries=N"},
	"--timeout":                     {"--property linger.ms=N"},
	"-l":                            {"--file"},
	"--throughput":                  {"--rate"},
	"--override":                    {"--set"},
	"--data-dir":                    {"--data"},
	"--log-dirs":                    {"--data"},
	"--listeners":                   {"--listen"},
	"--port":                        {"--listen"},
	"--advertised-listeners":        {"--advertise"},
}

// defaultFlags lists, by command, the flags of Kafka's tools that ask for our default.
var defaultFlags = map[string][]string{
	"oncemq topic list":     {"--exclude-internal"},
	"oncemq topic describe": {"--exclude-internal"},
	"oncemq group describe": {"--all-groups", "--members", "--offsets", "--state", "--verbose"},
	"oncemq group reset":    {"--dry-run"},
}

// suggestFlag returns a suffix for the error about the unknown flag typed, or "".
func suggestFlag(cmd *cobra.Command, typed string) string {
	if slices.Contains(defaultFlags[cmd.CommandPath()], typed) {
		return ": omit it, because that is the default"
	}
	for _, replacement := range foreignFlags[typed] {
		if name, _, _ := strings.Cut(replacement[len("--"):], " "); cmd.Flags().Lookup(name) != nil {
			return ": did you mean " + replacement + "?"
		}
	}
	name, _, _ := strings.Cut(strings.TrimLeft(typed, "-"), "=")
	names := []string{"help"}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if len(name) > 1 || strings.HasPrefix(f.Name, name) {
			names = append(names, f.Name)
		}
	})
	// The dashes are added afterward, because they would count as a similarity.
	return strings.Replace(settings.Suggest(name, names), "mean ", "mean --", 1)
}
