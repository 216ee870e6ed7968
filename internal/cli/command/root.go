// Package command defines the oncemq command line: subcommands, flags, help texts and exit codes.
//
// It owns everything that is process-wide: signals, the standard streams, environment variables,
// the file descriptor limit and the heap ballast. Package broker runs the server, and package cli
// implements the client commands.
package command

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/node"
)

// Exit codes. They are part of the interface: scripts and service managers decide by them whether a restart can help.
const (
	exitFailure = 1
	exitUsage   = 2
	exitInUse   = 3
	exitNewer   = 4
	exitCorrupt = 5
	// exitInterrupted is what a shell reports of a process that Ctrl-C ended.
	exitInterrupted = 130
)

// Main runs the command line args, which exclude the program name, and returns the exit code. It
// installs handlers for SIGINT and SIGTERM.
func Main(args []string) int {
	signaled, restore := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	ctx, cancel := context.WithCancelCause(context.Background())
	// A second signal ends the process at once. Its default action is back before the command hears of the first: else the command
	// says that it stops, somebody sends the second one, and that is still caught, and dropped.
	context.AfterFunc(signaled, func() {
		restore()
		cancel(context.Cause(signaled))
	})
	return run(ctx, args)
}

func run(ctx context.Context, args []string) int {
	root := rootCommand()
	root.SetArgs(args)
	err := root.ExecuteContext(ctx)
	if err != nil {
		fmt.Fprintf(os.Stderr, "oncemq: %v\n", err)
	}
	return exitCode(err)
}

func rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "oncemq",
		Short: "A Kafka-compatible broker that writes a retry once and loses nothing it acknowledged",
		Long: `OnceMQ is a Kafka-compatible broker in which a retry is never written twice and an
acknowledged record is never lost. Any Kafka client can use it.

  oncemq serve                   starts a broker on 127.0.0.1:9092, with its data in ./oncemq-data
  oncemq topic create payments   creates a topic
  oncemq produce payments        sends lines as records
  oncemq consume payments        prints them`,
		Version:       versionLine(),
		SilenceErrors: true,
		SilenceUsage:  true,
		Args:          rejectUnknownCommand,
		RunE:          func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	root.SetVersionTemplate("{{.Version}}\n")
	root.SetFlagErrorFunc(flagError)
	root.AddCommand(serveCommand(), topicCommand(), produceCommand(), consumeCommand(), groupCommand(), producersCommand(),
		checkDataCommand(), acceptLossCommand(), versionCommand())
	useDecimalFlags(root)
	return root
}

// subcommand refuses what is no command of cmd, which does nothing by itself.
func rejectUnknownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	var names []string
	for _, c := range cmd.Commands() {
		names = append(names, c.Name())
	}
	return fmt.Errorf("unknown command %q%s (`%s --help` lists them)", args[0], settings.Suggest(args[0], names), cmd.CommandPath())
}

// noArguments refuses whatever is no flag.
func noArguments(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	return fmt.Errorf("%q is one word too many: %s takes flags only (--help tells more)", args[0], cmd.CommandPath())
}

// flagFault takes the Go out of what is said of a wrong flag.
func flagError(cmd *cobra.Command, err error) error {
	text, _, _ := strings.Cut(err.Error(), ": strconv.")
	return fmt.Errorf("%s (`%s --help` tells more)", text, cmd.CommandPath())
}

// failure marks an error that comes from doing what was asked, as opposed to a mistake in asking.
type failure struct{ error }

func (f failure) Unwrap() error { return f.error }

func exitCode(err error) int {
	if err == nil {
		return 0
	}
	if _, ok := errors.AsType[failure](err); !ok {
		return exitUsage
	}
	switch {
	case errors.Is(err, cli.ErrInterrupted):
		return exitInterrupted
	case errors.Is(err, node.ErrInUse):
		return exitInUse
	case errors.Is(err, node.ErrNewerFormat):
		return exitNewer
	case errors.Is(err, node.ErrCorrupt), errors.Is(err, bootstrap.ErrEmptied), errors.Is(err, node.ErrNoCluster):
		return exitCorrupt
	case errors.Is(err, bootstrap.ErrFounders), errors.Is(err, node.ErrWrongCluster):
		return exitUsage
	default:
		return exitFailure
	}
}
