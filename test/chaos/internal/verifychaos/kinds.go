package verifychaos

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// Fault hits some random nodes.
type Fault struct {
	name  string
	nodes int
	// begin is called for each node, and after the fault's duration end is.
	begin, end step
	// prepare, if not nil, is called for each node before any begin.
	prepare step
	// links and disks say that the fault needs proxies between the nodes, or disks with faults.
	links, disks bool
}

type step func(ctx context.Context, brokers *brokerproc.Cluster, node int) error

// Kill sends SIGKILL to that many nodes.
func Kill(nodes int) Fault { return Fault{name: "kill", nodes: nodes, begin: kill, end: start} }

// Restart stops a node with SIGTERM.
func Restart() Fault { return Fault{name: "restart", nodes: 1, begin: terminate, end: start} }

// Pause freezes a node.
func Pause() Fault { return Fault{name: "pause", nodes: 1, begin: pause, end: resume} }

// Isolate partitions a node from the others. Clients still reach it.
func Isolate() Fault { return Fault{name: "isolate", nodes: 1, begin: isolate, end: heal, links: true} }

// CutPower kills that many nodes, which lose the writes that they have not fsynced, and start again
// with a new boot ID.
func CutPower(nodes int) Fault {
	return Fault{name: "cut the power of", nodes: nodes, prepare: cutPower, begin: kill, end: reboot, disks: true}
}

func kill(_ context.Context, c *brokerproc.Cluster, node int) error   { return c.Node(node).Kill() }
func start(_ context.Context, c *brokerproc.Cluster, node int) error  { return c.Start(node) }
func pause(_ context.Context, c *brokerproc.Cluster, node int) error  { return c.Node(node).Pause() }
func resume(_ context.Context, c *brokerproc.Cluster, node int) error { return c.Node(node).Resume() }

func terminate(ctx context.Context, c *brokerproc.Cluster, node int) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	code, err := c.Node(node).Terminate(ctx)
	if err == nil && code != 0 {
		err = fmt.Errorf("exit code %d after SIGTERM:\n%s", code, c.Node(node).Output())
	}
	return err
}

func isolate(_ context.Context, c *brokerproc.Cluster, node int) error {
	c.Links.Isolate(node)
	return nil
}

func heal(_ context.Context, c *brokerproc.Cluster, node int) error {
	c.Links.Heal(node)
	return nil
}

func cutPower(_ context.Context, c *brokerproc.Cluster, node int) error {
	return c.Disks[node].CutPower()
}

func reboot(_ context.Context, c *brokerproc.Cluster, node int) error {
	if err := newBootID(filepath.Dir(c.Config(node).Data), node); err != nil {
		return err
	}
	return c.Start(node)
}

func bootIDFile(dir string, node int) string {
	return filepath.Join(dir, fmt.Sprintf("node-%d.boot", node+1))
}

func newBootID(dir string, node int) error {
	var id [16]byte
	rand.Read(id[:])
	return os.WriteFile(bootIDFile(dir, node), fmt.Appendf(nil, "%x\n", id), 0o600)
}

// withBootID returns a wrapper that runs a node in a mount namespace, where it reads its boot ID from
// bootIDFile. With the machine's ID, the node would take lost writes for corruption.
func withBootID(dir string, node int) []string {
	const script = `mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"`
	return []string{"unshare", "-Urm", "sh", "-c", script, bootIDFile(dir, node)}
}
