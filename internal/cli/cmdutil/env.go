package cmdutil

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/base/panics"
	"github.com/oncemq/oncemq/internal/kafka/clientsecurity"
)

// Env holds a command's standard streams, clock and source of randomness.
type Env struct {
	In  io.Reader
	Out io.Writer // records and results
	Err io.Writer // warnings, progress and summaries
	// Prompt shows questions on the terminal that In reads. It is used only if InTerminal is set.
	Prompt io.Writer
	// These report which streams are terminals, where a user can type or watch a status line.
	InTerminal, OutTerminal, ErrTerminal bool
	InBytes                              int64 // size of In if it is a regular file, else 0
	// Out is a regular file, so progress can be shown on Err
	OutFile bool
	// OutSync makes what was written to Out durable. It is nil unless Out is a regular file.
	OutSync func() error
	// OutPipe is nil unless Out is a pipe, a socket or a terminal.
	OutPipe PipeState
	// OutReceiptOnly means that OutPipe cannot see the reader, as with TCP to another machine. Bytes
	// then count as read once the reader's system has received them.
	OutReceiptOnly bool

	Now func() time.Time
	// returns numbers in [0, 1); must be safe for concurrent use
	Random func() float64

	// outWritable waits up to a timeout until a write to Out would not block. It is used only if
	// OutPipe is set.
	outWritable func(timeout time.Duration) bool

	// Dial, if not nil, replaces TCP for the connections of this package, so that a test can run
	// a command against a cluster in memory.
	Dial clientsecurity.DialFunc
}

// Reporter returns a new Reporter on Err. While one shows a status line, all messages must go
// through that one.
func (e Env) Reporter() *Reporter { return &Reporter{w: e.Err, Terminal: e.ErrTerminal, now: e.Now} }

// NewGuard returns a guard on the system's clock.
func NewGuard(log *slog.Logger) *panics.Guard { return panics.NewGuard(log, time.Now) }

// envKey is the context key of the Env that replaces that of the process.
type envKey struct{}

// WithEnv returns a context in which commands use env instead of the process's streams and clock.
func WithEnv(ctx context.Context, env Env) context.Context {
	return context.WithValue(ctx, envKey{}, env)
}

// EnvOf returns the Env of a running command: that of WithEnv, or else that of the process.
func EnvOf(cmd *cobra.Command) Env {
	if env, ok := cmd.Context().Value(envKey{}).(Env); ok {
		return env
	}

	env := Env{Err: os.Stderr, ErrTerminal: isTerminal(os.Stderr), Prompt: promptWriter{}, Now: time.Now, Random: rand.Float64}
	env.SetInput(os.Stdin)
	env.setOutput(os.Stdout)
	return env
}

// setOutput makes f the output.
func (e *Env) setOutput(f *os.File) {
	e.Out = f
	e.OutTerminal = isTerminal(f)
	e.OutPipe, e.OutReceiptOnly = watchOutput(f)
	e.outWritable = func(timeout time.Duration) bool { return writable(int(f.Fd()), timeout) }

	_, e.OutFile = fileSize(f)
	if e.OutFile {
		e.OutSync = func() error { return syncOutput(f) }
	}
}

// syncOutput syncs f, unless its file system has no way to do that.
func syncOutput(f *os.File) error {
	err := f.Sync()
	if errors.Is(err, unix.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}

// SetInput makes f the input instead of stdin. The caller closes f.
func (e *Env) SetInput(f *os.File) {
	e.In, e.InTerminal = f, isTerminal(f)
	e.InBytes, _ = fileSize(f)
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
