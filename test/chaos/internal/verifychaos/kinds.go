package verifychaos

import (
	"context"
	"errors"
	"fmt"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

// Fault is a kind of fault that hits some random nodes.
type Fault struct {
	name  string
	nodes int
	on    func(r *chaos.Run, c *brokerproc.Cluster, hit chaos.Nodes) chaos.Fault
	// links and disks say that the fault needs proxies between the nodes, or disks with faults.
	links, disks bool
}

// Kill sends SIGKILL to that many nodes.
func Kill(nodes int) *Fault {
	on := func(_ *chaos.Run, _ *brokerproc.Cluster, hit chaos.Nodes) chaos.Fault { return chaos.Kill(hit) }
	return &Fault{name: "kill", nodes: nodes, on: on}
}

// Restart stops a node with SIGTERM.
func Restart() *Fault {
	on := func(r *chaos.Run, _ *brokerproc.Cluster, hit chaos.Nodes) chaos.Fault {
		return r.Terminate(hit, r.Timeout)
	}
	return &Fault{name: "restart", nodes: 1, on: on}
}

// Pause freezes a node.
func Pause() *Fault {
	on := func(_ *chaos.Run, _ *brokerproc.Cluster, hit chaos.Nodes) chaos.Fault { return chaos.Pause(hit) }
	return &Fault{name: "pause", nodes: 1, on: on}
}

// Isolate partitions a node from the others. Clients still reach it.
func Isolate() *Fault {
	on := func(_ *chaos.Run, c *brokerproc.Cluster, hit chaos.Nodes) chaos.Fault {
		return chaos.Disturb(c.Links, hit.Indexes[0], c.Links.Isolate)
	}
	return &Fault{name: "isolate", nodes: 1, on: on, links: true}
}

// CutPower kills that many nodes, which lose the writes that they have not fsynced, and start again
// with a new boot ID.
func CutPower(nodes int) *Fault {
	on := func(r *chaos.Run, c *brokerproc.Cluster, hit chaos.Nodes) chaos.Fault {
		cut := func(context.Context) (err error) {
			for _, node := range hit.Indexes {
				err = errors.Join(err, c.Disks[node].CutPower())
			}
			return errors.Join(err, hit.Kill())
		}
		reboot := func(ctx context.Context) (err error) {
			for _, node := range hit.Indexes {
				err = errors.Join(err, chaos.WriteBootID(bootIDFile(r, node)))
			}
			return errors.Join(err, hit.Restart(ctx))
		}
		return chaos.Fault{Begin: cut, Heal: reboot}
	}
	return &Fault{name: "cut the power of", nodes: nodes, on: on, disks: true}
}

func bootIDFile(r *chaos.Run, node int) string { return r.Path(fmt.Sprintf("node-%d.boot", node+1)) }

// withBootID returns a wrapper that runs a node in a mount namespace, where it reads its boot ID
// from bootIDFile.
func withBootID(r *chaos.Run, node int) []string {
	const script = `mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"`
	return []string{"unshare", "-Urm", "sh", "-c", script, bootIDFile(r, node)}
}
