// Package command is the root of the oncemq command line. It assembles the commands, handles the
// first signal, and turns an error into a message and an exit code. It also has `profile` and
// `version`.
//
// Every other family of commands has a package beside this one, in which a command's flags, help
// and implementation share a file. The families do not import each other; what they share is in
// package cmdutil. To add a command, write it in its family, and name the ACLs that it needs in
// rightsOf. A new family also goes into rootCommand.
//
// The tests that run whole command lines are in this package, so that the tests of most families
// need not link a broker.
package command

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/oncemq/oncemq/internal/cli/access"
	"github.com/oncemq/oncemq/internal/cli/backupcmd"
	"github.com/oncemq/oncemq/internal/cli/chartcmd"
	"github.com/oncemq/oncemq/internal/cli/clustercmd"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cli/consume"
	"github.com/oncemq/oncemq/internal/cli/group"
	"github.com/oncemq/oncemq/internal/cli/key"
	"github.com/oncemq/oncemq/internal/cli/mirrorcmd"
	"github.com/oncemq/oncemq/internal/cli/offlinecmd"
	"github.com/oncemq/oncemq/internal/cli/outboxcmd"
	"github.com/oncemq/oncemq/internal/cli/produce"
	"github.com/oncemq/oncemq/internal/cli/serve"
	"github.com/oncemq/oncemq/internal/cli/toolscmd"
	"github.com/oncemq/oncemq/internal/cli/topic"
	"github.com/oncemq/oncemq/internal/cli/transaction"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// Main runs the command line args, which exclude the program name, and returns the exit code. It
// installs handlers for SIGINT and SIGTERM.
func Main(args []string) int { return MainWithFS(vfs.OS(), args) }

// MainWithFS is Main with the file system on which `serve` keeps its data directory.
func MainWithFS(fsys vfs.FS, args []string) int {
	signaled, restore := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	ctx, cancel := context.WithCancelCause(context.Background())
	// A second signal kills the process. Restore the default action before the command sees the
	// first signal: otherwise a second one, sent after the command logs that it is stopping, could
	// still be caught and dropped.
	context.AfterFunc(signaled, func() {
		restore()
		cancel(context.Cause(signaled))
	})
	return execute(ctx, commandsFor(fsys, args), args)
}

// commandsFor returns the root command for a command line. A broker gets no other commands, because
// their flags and help would take 2 MiB of its memory.
func commandsFor(fsys vfs.FS, args []string) *cobra.Command {
	if len(args) > 0 && args[0] == "serve" {
		return rootWith(serve.Command(thisProcess(fsys)))
	}
	return rootCommand(fsys)
}

// execute runs a command line, prints its error and returns the exit code.
func execute(ctx context.Context, root *cobra.Command, args []string) int {
	root.SetArgs(args)
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error { return flagError(cmd, args, err) })
	cmd, err := root.ExecuteContextC(ctx)
	if err != nil {
		root.PrintErrln("oncemq: " + errorMessage(cmd, args, withDenialAdvice(cmd, err)))
	}
	return exitCode(err)
}

func thisProcess(fsys vfs.FS) serve.Process {
	return serve.Process{FS: fsys, Version: buildVersion(), Revision: revision(), Exit: exitOnFatal}
}

func rootCommand(fsys vfs.FS) *cobra.Command {
	process := thisProcess(fsys)
	return rootWith(
		serve.Command(process), serve.DevCommand(process.Version), serve.HealthCommand(),
		topic.Command(), topic.ProducersCommand(), produce.Command(), consume.Command(), group.Command(), key.Command(),
		transaction.Command(), mirrorcmd.Command(), outboxcmd.Command(),
		clustercmd.NodeCommand(), clustercmd.Command(offlinecmd.RecoverCommand(), offlinecmd.ForkCommand()),
		access.SecretCommand(), access.UserCommand(), access.ACLCommand(), access.QuotaCommand(),
		backupcmd.Command(), backupcmd.RestoreCommand(), offlinecmd.CheckDataCommand(), offlinecmd.AcceptLossCommand(),
		toolscmd.VerifyCommand(), toolscmd.BenchCommand(), toolscmd.DemoCommand(),
		profileCommand(), versionCommand(), chartcmd.Command(),
	)
}

func rootWith(commands ...*cobra.Command) *cobra.Command {
	root := &cobra.Command{
		Use:   "oncemq",
		Short: "A Kafka-compatible message broker that stores each payment once",
		Long: `OnceMQ is a Kafka-compatible message broker for records that must be neither lost nor repeated, such
as payments. A topic with idempotency keys stores a payment once, even if your application sends it
again. The brokers fsync before they acknowledge, and replicate with Raft.

Start a broker with "oncemq serve". Then, in another terminal:

  oncemq topic create invoices --idempotency-keys
  echo 40.00 | oncemq produce invoices -H idempotency-key=invoice-17   # stored
  echo 40.00 | oncemq produce invoices -H idempotency-key=invoice-17   # acknowledged, not stored
  oncemq consume invoices -e                                           # prints it once

"oncemq demo" shows the same with three brokers, and "oncemq cluster check --payment-topics invoices"
tests a cluster before it goes into production.`,
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	runRoot(root)
	root.AddCommand(commands...)
	useDecimalFlags(root)
	trackRepeatedFlags(root)
	root.PersistentPreRun = warnRepeatedFlags
	return root
}

// runRoot makes the root command print its help, or its version for --version. Cobra's own flag
// needs a template for this output, and text/template keeps the linker from removing unused
// methods.
func runRoot(root *cobra.Command) {
	version := root.Flags().BoolP("version", "v", false, "version for oncemq")
	root.Args = func(cmd *cobra.Command, args []string) error {
		if *version {
			return nil
		}
		return cmdutil.RejectUnknownCommand(cmd, args)
	}
	root.RunE = func(cmd *cobra.Command, _ []string) error {
		if !*version {
			return cmd.Help()
		}
		_, err := fmt.Fprintln(cmd.OutOrStdout(), versionLine())
		return err
	}
}
