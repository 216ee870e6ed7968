package apachekafka

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// TerminatedStatus is the JVM's exit status after a graceful shutdown on SIGTERM.
const TerminatedStatus = 128 + int(syscall.SIGTERM)

// maxOutput limits the result of Output, in bytes.
const maxOutput = 4 << 10

// Process is one run of a node, or of another program that a test runs beside Kafka.
type Process struct {
	cmd     *exec.Cmd
	log     string // path of the output file
	started time.Time
	done    chan struct{} // closed on exit
}

// StartProcess starts a program whose output is appended to a file.
func StartProcess(log, name string, args ...string) (*Process, error) {
	out, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, fmt.Errorf("open log: %w", err)
	}
	defer out.Close() // the child has its own descriptor
	cmd := exec.Command(name, args...)
	cmd.Stdout, cmd.Stderr = out, out
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start: %w", err)
	}
	p := &Process{cmd: cmd, log: log, started: time.Now(), done: make(chan struct{})}
	go func() {
		_ = cmd.Wait() // the exit status is read from ProcessState
		close(p.done)
	}()
	return p, nil
}

// PID returns the process ID.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Done is closed when the process has exited.
func (p *Process) Done() <-chan struct{} { return p.done }

// Signal sends a signal. It fails if the process has exited.
func (p *Process) Signal(s syscall.Signal) error {
	if err := p.cmd.Process.Signal(s); err != nil {
		return fmt.Errorf("send signal %v: %w", s, err)
	}
	return nil
}

// Pause sends SIGSTOP and waits until the process has stopped.
func (p *Process) Pause() error {
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	return brokerproc.AwaitStopped(p.cmd.Process.Pid)
}

// Resume sends SIGCONT.
func (p *Process) Resume() error { return p.Signal(syscall.SIGCONT) }

// Kill sends SIGKILL if the process is running, and waits for it to exit.
func (p *Process) Kill() error {
	err := p.cmd.Process.Signal(syscall.SIGKILL)
	if err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("kill: %w", err)
	}
	<-p.done
	return nil
}

// Terminate sends SIGTERM and returns the exit status: TerminatedStatus after a graceful shutdown,
// or -1 if a signal killed the process.
func (p *Process) Terminate(ctx context.Context) (status int, err error) {
	if err := p.Signal(syscall.SIGTERM); err != nil {
		return 0, err
	}
	select {
	case <-p.done:
		return p.cmd.ProcessState.ExitCode(), nil
	case <-ctx.Done():
		return 0, fmt.Errorf("wait for exit: %w", context.Cause(ctx))
	}
}

// Output returns the tail of the node's output across all its runs.
func (p *Process) Output() string {
	out, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	return string(out[max(0, len(out)-maxOutput):])
}
