package nodetest

import (
	"crypto/rand"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/offline"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// OfflineEnv is Env for the commands that work on a stopped node.
func OfflineEnv(fs vfs.FS, boot byte) offline.Env {
	return offline.Env{FS: fs, Boot: [16]byte{boot}, Random: rand.Reader}
}

// Confirmed accepts any plan of offline.DiscardCorrupt.
func Confirmed(offline.DiscardPlan) error { return nil }

// ConfirmedWAL accepts any plan of offline.DiscardWAL.
func ConfirmedWAL(offline.WALDiscardPlan) error { return nil }

// Lose returns the arguments of a recovery that gives up these nodes.
func Lose(nodes ...int32) adminapi.RecoverArguments { return adminapi.RecoverArguments{Lost: nodes} }

// RecoverMetadata runs offline.RecoverMetadata on a stopped node, and accepts its plan.
func (c *Cluster) RecoverMetadata(id int32, lost ...int32) (offline.MetadataRecovery, error) {
	e := OfflineEnv(c.Disk(id), c.Boot(id))
	e.Dial = c.Net.Dialer(c.Address(id))
	return offline.RecoverMetadata(c.T.Context(), e, Config.Dir, lost, func(offline.MetadataRecovery) error {
		return nil
	})
}

// MustRecoverMetadata is RecoverMetadata for a recovery that must succeed.
func (c *Cluster) MustRecoverMetadata(id int32, lost ...int32) {
	c.T.Helper()
	if _, err := c.RecoverMetadata(id, lost...); err != nil {
		c.T.Fatal(err)
	}
}

// ForceMetadata makes a stopped node the only metadata voter without asking the other survivors.
func (c *Cluster) ForceMetadata(id int32, lost ...int32) {
	c.T.Helper()
	dir := ReplayedDir(c.T, c.Disk(id), c.Boot(id))
	MustSucceed(c.T, dir.ReadIdentity())
	end, err := raftlog.ReadEnd(dir.MetadataConfig())
	MustSucceed(c.T, err)
	MustSucceed(c.T, dir.ResetMetadata(datadir.LogEnd{Term: end.Term, Index: end.Index}, lost))
	MustSucceed(c.T, dir.Close())
}

// RecoverOn plans and executes a recovery on a node, and checks both results.
func (c *Cluster) RecoverOn(id int32, want string, lost ...int32) {
	c.T.Helper()
	for _, execute := range []bool{false, true} {
		run := c.Node(id).Admin.PlanRecovery
		if execute {
			run = c.Node(id).Admin.Recover
		}

		r, err := run(c.T.Context(), Lose(lost...))
		var rows []string
		for _, p := range r.Partitions {
			rows = append(rows, fmt.Sprintf("%s %s on %d from %d", p.Topic, p.Outcome, p.Node, *p.NextOffset))
		}
		if got := strings.Join(rows, "; "); err != nil || got != want {
			c.T.Fatalf("recovery (execute: %t) = %q, %v, want %q", execute, got, err, want)
		}
	}
}

var (
	namedRecovery = regexp.MustCompile(
		"`oncemq cluster recover(?: --lost (\\d))?(?: --keep payments/0=(\\d))? --execute`")
	namedAcceptLoss = regexp.MustCompile("stop node (\\d) and run `oncemq accept-loss DIR payments/0`")
)

// WantFollowed follows the advice in a message, and checks which commands that takes.
func (m *MovingPartition) WantFollowed(message, commands string) {
	m.T.Helper()
	if got := m.follow(message); got != commands {
		m.T.Fatalf("commands = %q, want %q", got, commands)
	}
}

// follow runs the command that a message names, and then those that the results name. It returns
// the commands, shortened.
func (m *MovingPartition) follow(message string) (commands string) {
	m.T.Helper()
	for steps := 0; message != ""; steps++ {
		recovery := namedRecovery.FindStringSubmatch(message)
		acceptLoss := namedAcceptLoss.FindStringSubmatch(message)
		switch {
		case steps > 3 || recovery == nil && acceptLoss == nil:
			m.T.Fatalf("after %q, a message names no command that works: %s", commands, message)
		case acceptLoss != nil:
			node, _ := strconv.Atoi(acceptLoss[1])
			message = m.AcceptLoss(int32(node))
			commands += "accept-loss; "
		default:
			var arguments adminapi.RecoverArguments
			if node, err := strconv.Atoi(recovery[1]); err == nil {
				arguments.Lost = []int32{int32(node)}
			}
			if node, err := strconv.Atoi(recovery[2]); err == nil {
				arguments.Keep = []adminapi.KeptReplica{{Topic: "payments", Node: int32(node)}}
			}

			r, err := m.Current().Admin.Recover(m.T.Context(), arguments)
			if err != nil || r.Count != 1 {
				m.T.Fatalf("%s = %+v, %v, want one partition", recovery[0], r, err)
			}

			message = r.Partitions[0].Remedy
			commands += fmt.Sprintf("%s on %d; ", r.Partitions[0].Outcome, r.Partitions[0].Node)
		}
	}
	return strings.TrimSuffix(commands, "; ")
}

// AcceptLoss stops a node for offline.DiscardCorrupt, and returns the refusal or "".
func (m *MovingPartition) AcceptLoss(id int32) string {
	m.T.Helper()
	m.Stop(id)
	defer m.Restart(id)
	_, err := offline.DiscardCorrupt(OfflineEnv(m.Disk(id), m.Boot(id)), Config.Dir, "payments", 0, Confirmed, Confirmed)
	if err != nil {
		return err.Error()
	}
	return ""
}
