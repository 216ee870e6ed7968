package localcluster

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/node"
)

// process is one run of a node, from its start to its stop or kill.
type process struct {
	disk    *disk
	network *network
	// broker is nil until the node serves clients.
	broker atomic.Pointer[broker.Broker]
	killed atomic.Bool
	inUse  sync.RWMutex // read-locked by use

	stopping context.Context // canceled by stop and kill
	cancel   context.CancelFunc
	done     chan struct{} // closed when the process has ended
	err      error         // why it failed to start or to stop; set before done is closed
}

func newProcess(disk *disk) *process {
	p := &process{disk: disk, network: newNetwork(), done: make(chan struct{})}
	p.stopping, p.cancel = context.WithCancel(context.Background())
	return p
}

// start starts the broker in the background. If the broker fails while it runs, the process is
// killed and onFailure is called, before the process ends.
func (p *process) start(cfg broker.Config, onFailure func(error)) {
	cfg.Logger = slog.New(mutedAfterKill{cfg.Logger.Handler(), &p.killed})
	cfg.OnFatal = func(err error) {
		if p.kill() {
			onFailure(err)
		}
	}
	go func() {
		defer close(p.done)
		defer p.cancel()
		if err := p.run(cfg); err != nil && !p.killed.Load() && !errors.Is(err, context.Canceled) {
			p.err = err
			cfg.Logger.Error("node exited", "error", err)
		}
	}()
}

func (p *process) run(cfg broker.Config) error {
	b, err := broker.Start(p.stopping, cfg)
	if err != nil {
		return err
	}
	p.broker.Store(b)
	select {
	case <-p.stopping.Done():
	case <-b.Done():
		cfg.OnFatal(errors.New("the Kafka listener has failed"))
	}
	p.inUse.Lock()
	defer p.inUse.Unlock()
	if p.killed.Load() { // possibly before kill could see the broker
		b.Abort()
	}
	return b.Close()
}

// stop begins a graceful shutdown.
func (p *process) stop() {
	p.cancel()
	p.disk.setDelay(0)
}

// kill cuts the broker off and begins its shutdown. It reports whether this was the first call.
func (p *process) kill() bool {
	first := !p.killed.Swap(true)
	p.network.cut() // before the disk, whose errors must reach no client
	p.disk.cut()
	if b := p.broker.Load(); b != nil {
		b.Abort()
	}
	p.cancel()
	return first
}

// alive reports whether the process is starting or serving.
func (p *process) alive() bool { return p.stopping.Err() == nil }

// serving returns the broker, or nil if it is starting or stopping.
func (p *process) serving() *broker.Broker {
	if !p.alive() {
		return nil
	}
	return p.broker.Load()
}

// errNotServing is returned by use.
var errNotServing = errors.New("node is not serving")

// use calls f with the node, which stays open until f returns, and with a context that ends when
// the process stops. It returns errNotServing if the process does not serve, or in place of an
// error that the stop may have caused.
func (p *process) use(ctx context.Context, f func(context.Context, *node.Node) error) error {
	if !p.inUse.TryRLock() {
		return errNotServing
	}
	defer p.inUse.RUnlock()
	b := p.serving()
	if b == nil {
		return errNotServing
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.stopping, cancel)()
	err := f(ctx, b.Node())
	if err != nil && (!p.alive() || p.killed.Load()) {
		return errNotServing
	}
	return err
}

// mutedAfterKill drops the log of a killed broker, which reports only the errors that the kill
// causes.
type mutedAfterKill struct {
	slog.Handler
	killed *atomic.Bool
}

func (m mutedAfterKill) Enabled(ctx context.Context, level slog.Level) bool {
	return !m.killed.Load() && m.Handler.Enabled(ctx, level)
}

func (m mutedAfterKill) WithAttrs(attrs []slog.Attr) slog.Handler {
	return mutedAfterKill{m.Handler.WithAttrs(attrs), m.killed}
}

func (m mutedAfterKill) WithGroup(name string) slog.Handler {
	return mutedAfterKill{m.Handler.WithGroup(name), m.killed}
}

// reacquireTimeout limits the wait for a port that a node's previous process has released.
const reacquireTimeout = 2 * time.Second

// reacquire calls acquire until its error is not busy, or for reacquireTimeout. A closed listener
// can outlive its node: a child that any goroutine forks holds all descriptors until its exec.
func reacquire[T any](busy error, acquire func() (T, error)) (T, error) {
	for start := time.Now(); ; time.Sleep(pollMax) {
		resource, err := acquire()
		if !errors.Is(err, busy) || time.Since(start) > reacquireTimeout {
			return resource, err
		}
	}
}
