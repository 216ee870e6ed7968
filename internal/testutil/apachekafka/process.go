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

// TerminatedStatus is the exit status of a node that SIGTERM has ended in good order: that of a JVM.
const TerminatedStatus = 128 + int(syscall.SIGTERM)

// outputMax bounds what Output returns.
const maxOutput = 4 << 10

// Process is one run of a node.
type Process struct {
	cmd     *exec.Cmd
	log     string // path of what it prints
	started time.Time
	done    chan struct{} // closed when it has ended
}

// startProcess starts a program whose output is appended to a file.
func startProcess(log, name string, args ...string) (*Process, error) {
	out, err := os.OpenFile(log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, fmt.Errorf("open a log: %w", err)
	}
	defer out.Close() // the process has its own
	cmd := exec.Command(name, args...)
	cmd.Stdout, cmd.Stderr = out, out
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start: %w", err)
	}
	p := &Process{cmd: cmd, log: log, started: time.Now(), done: make(chan struct{})}
	go func() {
		_ = cmd.Wait() // how it ended is read from its state
		close(p.done)
	}()
	return p, nil
}

// Signal sends a signal. To a process that has ended it is an error.
func (p *Process) Signal(s syscall.Signal) error {
	if err := p.cmd.Process.Signal(s); err != nil {
		return fmt.Errorf("send signal %v: %w", s, err)
	}
	return nil
}

// Pause stops it with SIGSTOP. It stands still when Pause returns.
func (p *Process) Pause() error {
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	return brokerproc.AwaitStopped(p.cmd.Process.Pid)
}

// Resume lets it go on.
func (p *Process) Resume() error { return p.Signal(syscall.SIGCONT) }

// Kill ends it with SIGKILL, when it still runs, and waits for its end.
func (p *Process) Kill() error {
	err := p.cmd.Process.Signal(syscall.SIGKILL)
	if err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("kill: %w", err)
	}
	<-p.done
	return nil
}

// Terminate sends SIGTERM, waits for the end, and returns the exit status: TerminatedStatus after an end in good order, -1 when
// a signal has ended it.
func (p *Process) Terminate(ctx context.Context) (status int, err error) {
	if err := p.Signal(syscall.SIGTERM); err != nil {
		return 0, err
	}
	select {
	case <-p.done:
		return p.cmd.ProcessState.ExitCode(), nil
	case <-ctx.Done():
		return 0, fmt.Errorf("wait for the end: %w", context.Cause(ctx))
	}
}

// Output is the end of what this node has printed, in all its runs.
func (p *Process) Output() string {
	out, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	return string(out[max(0, len(out)-maxOutput):])
}
