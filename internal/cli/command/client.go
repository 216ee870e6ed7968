package command

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/cli"
)

// clientHelp ends the help text of every command that is a client.
const clientHelp = `Exit codes: 0 done; 1 not everything was done, and the text says what; 2 wrong usage;
130 interrupted before the end.`

// environment is this process as the commands see it.
func environment() cli.Env {
	inBytes, _ := fileSize(os.Stdin)
	_, outFile := fileSize(os.Stdout)
	return cli.Env{
		In: os.Stdin, Out: os.Stdout, Err: os.Stderr, Prompt: promptWriter{},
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

// fileSize is the size of a regular file, as opposed to a terminal, a pipe or a device.
func fileSize(f *os.File) (bytes int64, regular bool) {
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return 0, false
	}
	return info.Size(), true
}

// isTerminal tells whether a file is a terminal: of all files only a terminal has a window.
func isTerminal(f *os.File) bool {
	_, err := unix.IoctlGetWinsize(int(f.Fd()), unix.TIOCGWINSZ)
	return err == nil
}

// brokersFlag adds -b.
func brokersFlag(cmd *cobra.Command) *string {
	return cmd.Flags().StringP("bootstrap", "b", cmp.Or(os.Getenv(config.BootstrapEnv), cli.DefaultBroker),
		"brokers to begin with, `HOST:PORT[,...]`; "+config.BootstrapEnv+" changes the default")
}

// jsonFlag adds --json.
func jsonFlag(cmd *cobra.Command, to *bool, usage string) {
	cmd.Flags().BoolVarP(to, "json", "J", false, usage)
}

// printJSON is what --json means to a command that lists or describes.
const jsonUsage = "print JSON, one object a line"

// delimiterFlag adds -D.
func delimiterFlag(cmd *cobra.Command, to *string, usage string) {
	cmd.Flags().StringVarP(to, "delimiter", "D", `\n`, usage+" (default: a line feed)")
	cmd.Flag("delimiter").DefValue = "" // it would be printed with another backslash
}

// topicFlags adds -b and -p to a command about one topic, its argument. read reads the three when they are given.
func topicFlags(cmd *cobra.Command, partitionUsage string) (read func(args []string) (brokers []string, topic string, partition int32, err error)) {
	given := brokersFlag(cmd)
	number := cmd.Flags().Int32P("partition", "p", 0, partitionUsage)
	return func(args []string) (brokers []string, topic string, partition int32, err error) {
		if partition, err = partitionFlag(cmd, "partition", *number, 0, cli.AnyPartition); err == nil {
			brokers, err = parseFlag("--bootstrap", *given, cli.ParseBrokers)
		}
		return brokers, args[0], partition, err
	}
}

// parsed reads the value of a flag; a mistake in it names the flag.
func parseFlag[From, To any](flag string, text From, parse func(From) (To, error)) (To, error) {
	v, err := parse(text)
	if err != nil {
		err = fmt.Errorf("%s: %w", flag, err)
	}
	return v, err
}

// partitionFlag is a partition when the flag was given, else none.
func partitionFlag(cmd *cobra.Command, name string, value, lowest, none int32) (int32, error) {
	switch {
	case !cmd.Flags().Changed(name):
		return none, nil
	case value < lowest:
		return 0, fmt.Errorf("--%s: %d is below %d", name, value, lowest)
	default:
		return value, nil
	}
}

// apart is an error when a flag was given together with one of others.
func exclusiveFlags(cmd *cobra.Command, name string, others ...string) error {
	for _, other := range others {
		if cmd.Flags().Changed(name) && cmd.Flags().Changed(other) {
			return fmt.Errorf("--%s and --%s do not go together: leave out one", name, other)
		}
	}
	return nil
}

// one accepts exactly one argument, which what names.
func exactlyOne(what string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) == 1 && args[0] != "" {
			return nil
		}
		return fmt.Errorf("name one %s: %s (--help tells more)", what, cmd.UseLine())
	}
}

// failed marks the error of a command that was understood.
func failed(err error) error {
	if err == nil {
		return nil
	}
	return failure{err}
}

// secondSignal returns a context that ends with the second signal from now on: the first ends ctx and asks a command to
// come to its end, the second asks it to leave at once.
//
// It listens from the start. Were it to begin when ctx ends, then main, which puts the default action back just before,
// would come first, and a second signal in between would end the process without a word of what was not
// delivered.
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
