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
	"syscall"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cli"
	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Exit codes. They are a stable interface: scripts and service managers use them to decide whether
// a restart can help.
const (
	exitFailure = 1
	exitUsage   = 2
	exitInUse   = 3
	exitNewer   = 4
	exitCorrupt = 5
	// exitInterrupted is what a shell reports for a process that was killed by Ctrl-C.
	exitInterrupted = 130
)

// Main runs the command line args, which exclude the program name, and returns the exit code. It
// installs handlers for SIGINT and SIGTERM.
func Main(args []string) int { return MainWithFS(vfs.OS(), args) }

// MainWithFS is Main with the file system on which `serve` keeps its data directory.
func MainWithFS(fsys vfs.FS, args []string) int {
	signaled, restore := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	ctx, cancel := context.WithCancelCause(context.WithValue(context.Background(), fsKey{}, fsys))
	// A second signal kills the process. Restore the default action before the command sees the
	// first signal: otherwise a second one, sent after the command logs that it is stopping, could
	// still be caught and dropped.
	context.AfterFunc(signaled, func() {
		restore()
		cancel(context.Cause(signaled))
	})
	return run(ctx, args)
}

// fsKey is the context key of the file system that MainWithFS passes to the commands.
type fsKey struct{}

// fileSystem returns the file system in ctx, or nil for the default.
func fileSystem(ctx context.Context) vfs.FS {
	fsys, _ := ctx.Value(fsKey{}).(vfs.FS)
	return fsys
}

func run(ctx context.Context, args []string) int {
	return execute(ctx, rootCommand(), args)
}

// execute runs a command line, prints its error and returns the exit code.
func execute(ctx context.Context, root *cobra.Command, args []string) int {
	root.SetArgs(args)
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error { return flagError(cmd, args, err) })
	cmd, err := root.ExecuteContextC(ctx)
	if err != nil {
		root.PrintErrln("oncemq: " + escape.Error(withDenialAdvice(cmd, err)))
	}
	return exitCode(err)
}

func rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "oncemq",
		Short: "A Kafka-compatible message broker that deduplicates retries",
		Long: `OnceMQ is a Kafka-compatible message broker. It deduplicates the retries of idempotent producers,
fsyncs before it acknowledges, and replicates with Raft.

  oncemq serve                   start a broker on 127.0.0.1:9092, with its data in ./oncemq-data
  oncemq topic create payments   create a topic
  oncemq produce payments        send lines from stdin as records
  oncemq consume payments        print the records
  oncemq cluster status          show the nodes and the partitions that need attention
  oncemq demo                    watch three brokers deduplicate a retried payment
  oncemq dev --nodes 3           start a temporary cluster
  oncemq verify --chaos          check a cluster for lost and duplicated records
  oncemq bench --rate 1000       measure throughput and latency`,
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	runRoot(root)
	root.AddCommand(serveCommand(), devCommand(), topicCommand(), produceCommand(), consumeCommand(), groupCommand(), producersCommand(),
		nodeCommand(), clusterCommand(), secretCommand(), userCommand(), aclCommand(), quotaCommand(), profileCommand(), backupCommand(), restoreCommand(),
		verifyCommand(), benchCommand(), checkDataCommand(), acceptLossCommand(), demoCommand(), versionCommand())
	useDecimalFlags(root)
	trackRepeatedFlags(root)
	root.PersistentPreRun = warnRepeatedFlags
	return root
}

// runRoot makes the root command print its help, or its version for --version. Cobra's own flag
// needs a template for this output, and text/template keeps the linker from removing unused methods.
func runRoot(root *cobra.Command) {
	version := root.Flags().BoolP("version", "v", false, "version for oncemq")
	root.Args = func(cmd *cobra.Command, args []string) error {
		if *version {
			return nil
		}
		return rejectUnknownCommand(cmd, args)
	}
	root.RunE = func(cmd *cobra.Command, _ []string) error {
		if !*version {
			return cmd.Help()
		}
		_, err := fmt.Fprintln(cmd.OutOrStdout(), versionLine())
		return err
	}
}

// rejectUnknownCommand rejects any argument to a command that only groups subcommands.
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

// noArguments rejects positional arguments.
func noArguments(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	return fmt.Errorf("unexpected argument %q: %s takes only flags (see --help)", args[0], cmd.CommandPath())
}

// failure marks a runtime error. Any unmarked error is a usage error.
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
	case errors.Is(err, datadir.ErrInUse), errors.Is(err, node.ErrSuperseded), errors.Is(err, backup.ErrInUse):
		return exitInUse
	case errors.Is(err, datadir.ErrNewerFormat), errors.Is(err, backup.ErrNewerFormat):
		return exitNewer
	case errors.Is(err, datadir.ErrCorrupt), errors.Is(err, bootstrap.ErrEmptied), errors.Is(err, node.ErrNoCluster),
		errors.Is(err, node.ErrRejected), errors.Is(err, backup.ErrCorrupt):
		return exitCorrupt
	case errors.Is(err, bootstrap.ErrFounders), errors.Is(err, bootstrap.ErrJoin), errors.Is(err, node.ErrWrongCluster),
		errors.Is(err, node.ErrNeedsVersion2):
		return exitUsage
	default:
		return exitFailure
	}
}
