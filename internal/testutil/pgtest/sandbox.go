package pgtest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// nobody is the user and group ID under which root runs the servers, which refuse to run as root.
const nobody = 65534

// janitorScript reads the ID of each process that starts, and an empty line when it has exited. Its
// input ends when the sandbox is closed or this process dies. It then kills the last process with
// its children, and removes the directory. A parent-death signal would miss paused children.
const janitorScript = `
while read -r line; do pid=$line; done
if [ -n "$pid" ]; then kill -STOP "$pid" && kill -KILL $(pgrep -P "$pid") "$pid"; fi
rm -rf "$0" || { sleep 1; rm -rf "$0"; }`

// sandbox is a temporary directory in which one program at a time runs without privileges.
type sandbox struct {
	dir   string
	owner *syscall.Credential // nil unless this process is root's
	log   logTail

	janitor      *exec.Cmd // nil once the sandbox is closed
	janitorInput io.WriteCloser
	process      *process // the latest
}

type process struct {
	name string
	pid  int
	// exited is closed when the process and its children, which share its output, have exited.
	exited chan struct{}
	err    error
}

func newSandbox() (*sandbox, error) {
	b := &sandbox{}
	parent := os.TempDir()
	if os.Geteuid() == 0 {
		b.owner = &syscall.Credential{Uid: nobody, Gid: nobody}
		if !reachableByAll(parent) {
			parent = "/tmp"
		}
	}

	var err error
	if b.dir, err = os.MkdirTemp(parent, "pgtest"); err != nil {
		return nil, err
	}
	if err := errors.Join(b.own(b.dir), b.startJanitor()); err != nil {
		return nil, errors.Join(err, b.close(), os.RemoveAll(b.dir))
	}
	return b, nil
}

func reachableByAll(dir string) bool {
	info, err := os.Stat(dir)
	if err != nil || info.Mode()&0o001 == 0 {
		return false
	}

	parent := filepath.Dir(dir)
	return parent == dir || reachableByAll(parent)
}

func (b *sandbox) startJanitor() error {
	janitor := exec.Command("/bin/sh", "-c", janitorScript, b.dir)
	janitor.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that it survives Ctrl-C
	input, err := janitor.StdinPipe()
	if err != nil {
		return err
	}
	if err := janitor.Start(); err != nil {
		return err
	}

	b.janitor = janitor
	b.janitorInput = input
	return nil
}

func (b *sandbox) path(name string) string { return filepath.Join(b.dir, name) }

func (b *sandbox) own(path string) error {
	if b.owner == nil {
		return nil
	}
	return os.Chown(path, nobody, nobody)
}

func (b *sandbox) write(name, content string) error {
	if err := os.WriteFile(b.path(name), []byte(content), 0o600); err != nil {
		return err
	}
	return b.own(b.path(name))
}

func (b *sandbox) start(name string, args ...string) error {
	program, err := Program(name)
	if err != nil {
		return err
	}

	cmd := exec.Command(program, args...)
	cmd.Dir = b.dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + b.dir, "LC_ALL=C", "TZ=UTC"}
	cmd.Stdout = &b.log
	cmd.Stderr = &b.log
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: b.owner, Setpgid: true}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", name, err)
	}

	p := &process{name: name, pid: cmd.Process.Pid, exited: make(chan struct{})}
	b.process = p
	_, err = fmt.Fprintln(b.janitorInput, p.pid)
	go func() {
		p.err = cmd.Wait()
		_, _ = fmt.Fprintln(b.janitorInput) // fails only if the janitor is gone
		close(p.exited)
	}()
	return err
}

// run runs a program to its end.
func (b *sandbox) run(ctx context.Context, name string, args ...string) error {
	if err := b.start(name, args...); err != nil {
		return err
	}
	return b.wait(ctx)
}

// serve starts a server and waits until it has logged the text ready.
func (b *sandbox) serve(ctx context.Context, ready, name string, args ...string) error {
	logged := b.log.expect(ready)
	if err := b.start(name, args...); err != nil {
		return err
	}

	select {
	case <-logged:
		return nil
	case <-b.process.exited:
		return b.failure(errors.Join(errors.New("exited at the start"), b.process.err))
	case <-ctx.Done():
		return b.failure(errors.Join(ctx.Err(), b.kill()))
	}
}

// wait waits for the program to succeed, and kills it if the context ends first.
func (b *sandbox) wait(ctx context.Context) error {
	select {
	case <-b.process.exited:
		return b.failure(b.process.err)
	case <-ctx.Done():
		return b.failure(errors.Join(ctx.Err(), b.kill()))
	}
}

func (b *sandbox) failure(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w\n%s", b.process.name, err, &b.log)
}

func (b *sandbox) running() bool {
	if b.process == nil {
		return false
	}

	select {
	case <-b.process.exited:
		return false
	default:
		return true
	}
}

func (b *sandbox) signal(signal syscall.Signal) error {
	if !b.running() {
		return errors.New("the server is not running")
	}
	return syscall.Kill(b.process.pid, signal)
}

// signalAll signals the program and its children. Each child of PostgreSQL has a session of its
// own, so no process group has them all.
func (b *sandbox) signalAll(signal syscall.Signal) error {
	// A stopped parent neither starts children nor frees their IDs.
	if err := b.signal(syscall.SIGSTOP); err != nil {
		return err
	}
	if err := brokerproc.AwaitStopped(b.process.pid); err != nil {
		return err
	}

	pids, err := children(b.process.pid)
	for _, pid := range pids {
		_ = syscall.Kill(pid, signal) // macOS fails for a child that has exited
	}
	return errors.Join(err, b.signal(signal))
}

func children(parent int) ([]int, error) {
	pgrep := exec.Command("pgrep", "-P", strconv.Itoa(parent))
	output, err := pgrep.Output()
	if err != nil && pgrep.ProcessState.ExitCode() != 1 { // 1 means that there are none
		return nil, fmt.Errorf("list child processes: %w", err)
	}

	var pids []int
	for field := range strings.FieldsSeq(string(output)) {
		pid, err := strconv.Atoi(field)
		if err != nil {
			return nil, fmt.Errorf("list child processes: %w", err)
		}
		pids = append(pids, pid)
	}
	return pids, nil
}

func (b *sandbox) stop(ctx context.Context, signal syscall.Signal) error {
	if err := b.signal(signal); err != nil {
		return err
	}
	return b.wait(ctx)
}

func (b *sandbox) kill() error {
	if err := b.signalAll(syscall.SIGKILL); err != nil {
		return err
	}

	<-b.process.exited
	return nil
}

func (b *sandbox) close() error {
	janitor := b.janitor
	if janitor == nil {
		return nil
	}
	b.janitor = nil

	var err error
	if b.running() {
		err = b.kill()
	}
	return errors.Join(err, b.janitorInput.Close(), janitor.Wait())
}
