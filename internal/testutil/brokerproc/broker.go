package brokerproc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/testcache"
)

// outputBytesMax is how much of the tail of a process's output is kept.
const outputBytesMax = 64 << 10

// Build puts the oncemq binary into dir and returns its path. The working directory must be
// inside the module. Call it from a test, not from TestMain: see package testcache.
func Build(ctx context.Context, dir string) (string, error) { return build(ctx, dir, "cmd/oncemq") }

// FaultBroker is the package of the binary that ClusterConfig.DiskFaults needs.
const FaultBroker = "./internal/testutil/brokerproc/faultbroker"

// BuildWithDiskFaults is Build for FaultBroker.
func BuildWithDiskFaults(ctx context.Context, dir string) (string, error) {
	return build(ctx, dir, path.Clean(FaultBroker))
}

func build(ctx context.Context, dir, pkg string) (string, error) {
	pkg = "github.com/oncemq/oncemq/" + pkg
	if err := testcache.DependOn(ctx, pkg); err != nil {
		return "", err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}

	// Unlike `go build`, `go run` keeps the executable in the build cache, so all tests and programs
	// share one build. With -exec, it copies the executable instead of running it.
	binary := filepath.Join(dir, filepath.Base(pkg))
	cmd := exec.CommandContext(ctx, "go", "run", "-exec", "cp", pkg, binary)
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build binary: %w\n%s", err, out)
	}
	return binary, nil
}

// Config describes a broker process.
type Config struct {
	Binary    string
	Data      string   // data directory
	Kafka     string   // HOST:PORT for Kafka clients; "" picks a free port
	Advertise string   // HOST:PORT advertised to clients; "" means Kafka
	HTTP      string   // HOST:PORT of /livez and /readyz; "" picks a free port
	Set       []string // broker settings, NAME=VALUE
	Peer      string   // HOST:PORT of the peer listener; "" for a single broker
	// Founders lists the founding voters as HOST:PORT, identically on all nodes. PeerAdvertise is
	// this node's entry in the list; "" means Peer.
	Founders      []string
	PeerAdvertise string
	Rack          string   // broker.rack; may be empty
	Join          []string // peer addresses of a cluster to join
	Args          []string // further arguments of serve
	// Wrapper is an optional command prefix for the binary and its arguments. It must exec the
	// binary, as `strace -D` does, so that the broker keeps the process ID.
	Wrapper []string
	Env     []string  // NAME=VALUE, added to this process's environment
	Output  io.Writer // if not nil, receives a copy of the process's output
	// OnExit, if not nil, is called if the process exits by itself, before Done is closed. An exit
	// after SIGKILL or SIGTERM from this package, or after ExpectExit, does not count.
	OnExit func(*Broker)
}

func (cfg Config) arguments() []string {
	args := []string{"serve", "--data", cfg.Data, "--listen", cfg.Kafka, "--advertise", cmp.Or(cfg.Advertise, cfg.Kafka), "--http", cfg.HTTP}
	if cfg.Peer != "" {
		args = append(args, "--peer-listen", cfg.Peer)
	}
	if len(cfg.Founders) > 0 {
		args = append(args, "--founders", strings.Join(cfg.Founders, ","))
	}
	if cfg.Rack != "" {
		args = append(args, "--rack", cfg.Rack)
	}
	if len(cfg.Join) > 0 {
		args = append(args, "--join", strings.Join(cfg.Join, ","))
	}
	if cfg.PeerAdvertise != "" {
		args = append(args, "--peer-advertise", cfg.PeerAdvertise)
	}
	for _, assignment := range cfg.Set {
		args = append(args, "--set", assignment)
	}
	return append(args, cfg.Args...)
}

// Broker is one broker process.
type Broker struct {
	cfg     Config
	cmd     *exec.Cmd
	started time.Time
	output  tail
	done    chan struct{}
	mayExit atomic.Bool
}

// Start runs `serve` without waiting for readiness. The caller must kill or terminate the process.
// Every panic ends the process, even one that the broker contains.
func Start(cfg Config) (*Broker, error) {
	for _, addr := range []*string{&cfg.Kafka, &cfg.HTTP} {
		if *addr == "" {
			var err error
			if *addr, err = FreeAddr(); err != nil {
				return nil, err
			}
		}
	}
	b := &Broker{cfg: cfg, done: make(chan struct{})}
	command := slices.Concat(cfg.Wrapper, []string{cfg.Binary}, cfg.arguments())
	b.cmd = exec.Command(command[0], command[1:]...)
	b.cmd.Env = append(os.Environ(), cfg.Env...)
	out := io.MultiWriter(&b.output, &panicWatch{found: func() { _ = b.cmd.Process.Kill() }})
	if cfg.Output != nil {
		out = io.MultiWriter(out, cfg.Output)
	}
	b.cmd.Stdout, b.cmd.Stderr = out, out
	b.started = time.Now()
	if err := b.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", cfg.Binary, err)
	}
	go func() {
		_ = b.cmd.Wait() // the outcome is in ProcessState
		if cfg.OnExit != nil && !b.mayExit.Load() {
			cfg.OnExit(b)
		}
		close(b.done)
	}()
	return b, nil
}

// Config returns the broker's configuration, including the addresses that Start picked.
func (b *Broker) Config() Config { return b.cfg }

// Addr returns the HOST:PORT for Kafka clients.
func (b *Broker) Addr() string { return b.cfg.Kafka }

// PID returns the process ID.
func (b *Broker) PID() int { return b.cmd.Process.Pid }

// Done returns a channel that is closed when the process has exited.
func (b *Broker) Done() <-chan struct{} { return b.done }

// Output returns the last 64 KiB of the process's output.
func (b *Broker) Output() string { return b.output.String() }

// Probe requests path from the HTTP listener and returns the status. It times out after 1 s.
func (b *Broker) Probe(ctx context.Context, path string) (status int, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+b.cfg.HTTP+path, nil)
	if err != nil {
		return 0, fmt.Errorf("GET %s: %w", path, err)
	}
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, fmt.Errorf("GET %s: %w", path, err)
	}
	_ = resp.Body.Close()
	return resp.StatusCode, nil
}

// AwaitReady waits until /readyz returns 200 and returns the time since the process started. It
// fails if the process exits or ctx is done first.
func (b *Broker) AwaitReady(ctx context.Context) (time.Duration, error) {
	for {
		status, err := b.Probe(ctx, "/readyz")
		if err == nil && status == http.StatusOK {
			return time.Since(b.started), nil
		}
		// Backing off saves CPU time and overstates the startup time by at most 2% or 1 ms.
		backoff := min(max(time.Since(b.started)/50, time.Millisecond), 50*time.Millisecond)
		select {
		case <-b.done:
			return 0, fmt.Errorf("wait for readiness: process exited (%v):\n%s", b.cmd.ProcessState, b.Output())
		case <-ctx.Done():
			return 0, fmt.Errorf("wait for readiness: %w, last status %d:\n%s", errors.Join(ctx.Err(), err), status, b.Output())
		case <-time.After(backoff):
		}
	}
}

// ExpectExit keeps the exit of the process from calling Config.OnExit.
func (b *Broker) ExpectExit() { b.mayExit.Store(true) }

// Signal sends a signal to the process.
func (b *Broker) Signal(sig syscall.Signal) error {
	if sig == syscall.SIGKILL || sig == syscall.SIGTERM {
		b.ExpectExit()
	}
	if err := b.cmd.Process.Signal(sig); err != nil {
		return fmt.Errorf("send %v: %w", sig, err)
	}
	return nil
}

// Pause freezes the process with SIGSTOP, like heavy swapping or a long GC pause: connections stay
// open but get no responses. The process has stopped when Pause returns, and can still be killed.
func (b *Broker) Pause() error {
	if err := b.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	return AwaitStopped(b.PID())
}

// Resume continues a paused process.
func (b *Broker) Resume() error { return b.Signal(syscall.SIGCONT) }

// Exited reports whether the process has exited.
func (b *Broker) Exited() bool {
	select {
	case <-b.done:
		return true
	default:
		return false
	}
}

// Wait waits for the process to exit and returns its exit code, or -1 if a signal killed it.
func (b *Broker) Wait(ctx context.Context) (int, error) {
	select {
	case <-b.done:
		return b.cmd.ProcessState.ExitCode(), nil
	case <-ctx.Done():
		return 0, fmt.Errorf("wait for process exit: %w:\n%s", ctx.Err(), b.Output())
	}
}

// CPU returns the user and system CPU time of the process, or 0 while it is running.
func (b *Broker) CPU() time.Duration {
	select {
	case <-b.done:
		return b.cmd.ProcessState.UserTime() + b.cmd.ProcessState.SystemTime()
	default:
		return 0
	}
}

// Terminate sends SIGTERM and waits for the exit code.
func (b *Broker) Terminate(ctx context.Context) (int, error) {
	if err := b.Signal(syscall.SIGTERM); err != nil {
		return 0, err
	}
	return b.Wait(ctx)
}

// Stop is Terminate for a process that must exit with 0.
func (b *Broker) Stop(ctx context.Context) error {
	code, err := b.Terminate(ctx)
	if err == nil && code != 0 {
		err = fmt.Errorf("exit code %d after SIGTERM:\n%s", code, b.Output())
	}
	return err
}

// Kill sends SIGKILL if the process is running, and waits for it to exit.
func (b *Broker) Kill() error {
	if err := b.Signal(syscall.SIGKILL); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	<-b.done
	return nil
}

// tail keeps the last bytes written to it.
type tail struct {
	mu  sync.Mutex
	buf []byte
}

func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.buf = append(t.buf, p...)
	if over := len(t.buf) - outputBytesMax; over > 0 {
		t.buf = append(t.buf[:0], t.buf[over:]...)
	}
	return len(p), nil
}

func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(t.buf)
}

// ClearEnv removes all ONCEMQ_ variables from this process. Call it from TestMain: with a
// developer's ONCEMQ_BOOTSTRAP or ONCEMQ_DATA, a test could change a real cluster.
func ClearEnv() {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "ONCEMQ_") {
			_ = os.Unsetenv(name)
		}
	}
}
