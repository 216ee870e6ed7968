package command

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/cli"
)

// clientHelp ends the help text of every client command.
const clientHelp = `Exit codes: 0 success; 1 full or partial failure, described on stderr; 2 usage error;
130 interrupted.`

// environment returns the cli.Env of this process.
func environment() cli.Env {
	inBytes, _ := fileSize(os.Stdin)
	_, outFile := fileSize(os.Stdout)
	return cli.Env{
		In: os.Stdin, Out: os.Stdout, Err: os.Stderr, Prompt: promptWriter{}, HideInput: hideInput,
		InTerminal: isTerminal(os.Stdin), OutTerminal: isTerminal(os.Stdout), ErrTerminal: isTerminal(os.Stderr),
		InBytes: inBytes, OutFile: outFile, OutPipe: watchPipe(os.Stdout), OutWritable: stdoutWritable,
		Now: time.Now, Random: rand.Float64,
	}
}

// promptWriter writes to the terminal on stdin, wherever stdout and stderr are redirected.
type promptWriter struct{}

// Write implements io.Writer. A terminal on stdin is writable unless it was opened by a
// redirection, as in "< /dev/tty".
func (promptWriter) Write(text []byte) (int, error) {
	if n, err := os.Stdin.Write(text); err == nil {
		return n, nil
	}
	tty, err := os.OpenFile("/dev/tty", os.O_WRONLY, 0)
	if err != nil {
		return os.Stderr.Write(text)
	}
	defer tty.Close()
	return tty.Write(text)
}

// fileSize returns the size of f and whether it is a regular file.
func fileSize(f *os.File) (bytes int64, regular bool) {
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return 0, false
	}
	return info.Size(), true
}

// isTerminal reports whether f is a terminal, the only kind of file with a window size.
func isTerminal(f *os.File) bool {
	_, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	return err == nil
}

// jsonFlag adds --json.
func jsonFlag(cmd *cobra.Command, to *bool, usage string) {
	cmd.Flags().BoolVarP(to, "json", "J", false, usage)
}

// jsonUsage describes --json for commands that print results.
const jsonUsage = "print JSON, one object per line"

// delimiterFlag adds -D.
func delimiterFlag(cmd *cobra.Command, to *string, usage string) {
	cmd.Flags().StringVarP(to, "delimiter", "D", `\n`, usage+" (default: newline)")
	cmd.Flag("delimiter").DefValue = "" // pflag would print it with the backslash doubled
}

// topicFlags adds -b and -p to a command whose argument is a topic. The returned function validates
// and returns all three after the flags are parsed.
func topicFlags(cmd *cobra.Command, partitionUsage string) (read func(args []string) (brokers cli.Brokers, topic string, partition int32, err error)) {
	given := brokersFlag(cmd)
	number := cmd.Flags().Int32P("partition", "p", 0, partitionUsage)
	return func(args []string) (brokers cli.Brokers, topic string, partition int32, err error) {
		if partition, err = partitionFlag(cmd, "partition", *number, 0, cli.AnyPartition); err == nil {
			brokers, err = given()
		}
		return brokers, args[0], partition, err
	}
}

// parseFlag parses a flag's value and prefixes any error with the flag's name.
func parseFlag[From, To any](flag string, text From, parse func(From) (To, error)) (To, error) {
	v, err := parse(text)
	if err != nil {
		err = fmt.Errorf("%s: %w", flag, err)
	}
	return v, err
}

// partitionFlag returns value, which must be at least lowest, if the flag was given, and none
// otherwise.
func partitionFlag(cmd *cobra.Command, name string, value, lowest, none int32) (int32, error) {
	switch {
	case !cmd.Flags().Changed(name):
		return none, nil
	case value < lowest:
		return 0, fmt.Errorf("--%s: invalid value %d: must be at least %d", name, value, lowest)
	default:
		return value, nil
	}
}

// exclusiveFlags returns an error if the flag name was given together with any of others.
func exclusiveFlags(cmd *cobra.Command, name string, others ...string) error {
	for _, other := range others {
		if cmd.Flags().Changed(name) && cmd.Flags().Changed(other) {
			return fmt.Errorf("--%s and --%s are mutually exclusive", name, other)
		}
	}
	return nil
}

// exactlyOne accepts exactly one non-empty argument. what names it in the error.
func exactlyOne(what string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 1 && args[0] != "" {
			return nil
		}
		return fmt.Errorf("expected one %s: %s (see --help)", what, cmd.UseLine())
	}
}

// failed marks err as a runtime failure, as opposed to a usage error. It returns nil for nil.
func failed(err error) error {
	if err == nil {
		return nil
	}
	return failure{err}
}

// secondSignal returns a context that ends at the second signal from now. The first signal ends ctx
// and starts a graceful stop; the second aborts it.
//
// It subscribes immediately. Main restores the default action just before ctx ends, so with a later
// subscription a quick second signal would kill the process before it reports undelivered records.
func secondSignal(ctx context.Context) (context.Context, context.CancelFunc) {
	second, cancel := context.WithCancel(context.WithoutCancel(ctx))
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	go func() {
		defer signal.Stop(signals)
		for range cap(signals) {
			select {
			case <-signals:
			case <-second.Done():
				return
			}
		}
		cancel()
	}()
	return second, cancel
}
