package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// Fault is a fault with its target. Its recovery is left to the cluster.
type Fault struct{ Begin, Heal Step }

// Inject begins the fault, calls hold, and heals the fault even if hold has failed.
func (f Fault) Inject(ctx context.Context, hold Step) error {
	if err := f.Begin(ctx); err != nil {
		return err
	}
	return errors.Join(hold(ctx), f.Heal(ctx))
}

// Target is a program, a database server or some nodes.
type Target interface {
	Kill() error
	Restart(context.Context) error
	Pause() error
	Resume() error
}

// Kill sends SIGKILL, and starts the target again.
func Kill(t Target) Fault {
	return Fault{Begin: func(context.Context) error { return t.Kill() }, Heal: t.Restart}
}

// Pause freezes the target with SIGSTOP.
func Pause(t Target) Fault {
	return Fault{
		Begin: func(context.Context) error { return t.Pause() },
		Heal:  func(context.Context) error { return t.Resume() },
	}
}

// Terminate sends SIGTERM, and starts the nodes again. It is a violation unless a node exits cleanly
// within the timeout.
func (r *Run) Terminate(n Nodes, timeout time.Duration) Fault {
	stop := func(ctx context.Context) error {
		return n.each(func(p Process) error {
			stopping, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()

			if err := p.Stop(stopping); err != nil && ctx.Err() == nil {
				r.Violate("stop %v: %v", n, err)
			}
			return errors.Join(ctx.Err(), p.Kill())
		})
	}
	return Fault{Begin: stop, Heal: n.Restart}
}

// Links is the network between the nodes.
type Links interface {
	Set(from, to int, c brokerproc.Condition)
	Isolate(node int)
	Slow(node int, c brokerproc.Condition)
	Heal(node int)
	Reset(node int)
	Traffic(from, to int) brokerproc.Traffic
}

// Disturb is a fault of a node's links, which begin causes. Clients still reach the node.
func Disturb(links Links, node int, begin func(node int)) Fault {
	return Fault{
		Begin: func(context.Context) error { begin(node); return nil },
		Heal:  func(context.Context) error { links.Heal(node); return nil },
	}
}

// Cluster is OnceMQ or Apache Kafka. Its nodes are numbered from 0.
type Cluster interface {
	Starter
	Nodes() int
	Addr(node int) string // HOST:PORT for clients
	Addrs() []string
	// Process returns the latest process of a node.
	Process(node int) Process
	// Start starts a stopped node, without waiting until it is ready.
	Start(node int) error
}

// Process is one run of a node.
type Process interface {
	Signal(syscall.Signal) error
	Pause() error
	Resume() error
	Kill() error
	// Stop fails unless the process exits cleanly after SIGTERM.
	Stop(context.Context) error
}

// OnceMQ is a Cluster of broker processes.
type OnceMQ struct{ *brokerproc.Cluster }

// Process implements Cluster.
func (o OnceMQ) Process(node int) Process { return o.Node(node) }

// Nodes is the Target with some nodes of a cluster.
type Nodes struct {
	Cluster Cluster
	Indexes []int
}

// Some returns the given nodes.
func Some(c Cluster, indexes ...int) Nodes { return Nodes{Cluster: c, Indexes: indexes} }

// All returns all nodes but the given ones.
func All(c Cluster, except ...int) Nodes {
	n := Nodes{Cluster: c}
	for node := range c.Nodes() {
		if !slices.Contains(except, node) {
			n.Indexes = append(n.Indexes, node)
		}
	}
	return n
}

// String returns the names of the nodes' directories.
func (n Nodes) String() string {
	var names []string
	for _, node := range n.Indexes {
		names = append(names, fmt.Sprint("node-", node+1))
	}
	return strings.Join(names, " ")
}

func (n Nodes) each(action func(Process) error) (err error) {
	for _, node := range n.Indexes {
		err = errors.Join(err, action(n.Cluster.Process(node)))
	}
	return err
}

// Signal sends a signal to each node.
func (n Nodes) Signal(s syscall.Signal) error {
	return n.each(func(p Process) error { return p.Signal(s) })
}

// Kill kills the nodes as nearly at once as possible, and waits for their exits.
func (n Nodes) Kill() error { return errors.Join(n.Signal(syscall.SIGKILL), n.each(Process.Kill)) }

// Pause implements Target.
func (n Nodes) Pause() error { return n.each(Process.Pause) }

// Resume implements Target.
func (n Nodes) Resume() error { return n.each(Process.Resume) }

// Restart starts the nodes, without waiting until they are ready.
func (n Nodes) Restart(context.Context) (err error) {
	for _, node := range n.Indexes {
		err = errors.Join(err, n.Cluster.Start(node))
	}
	return err
}

// WriteBootID writes a new boot ID to a file, for the nodes that start after a power cut. With an
// unchanged ID, a node would take lost writes for corruption.
func WriteBootID(file string) error {
	return os.WriteFile(file, fmt.Appendf(nil, "%016x%016x\n", rand.Uint64(), rand.Uint64()), 0o600)
}
