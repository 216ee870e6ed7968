//go:build integration

package node_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/identityrules"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// Copies of all directories run at new addresses and get ahead of the originals. When one restarts,
// it finds the originals older than it remembers. That stops none of them, not even while its own
// original is down.
func TestCopiesCannotStopTheOriginals(t *testing.T) {
	t.Parallel()
	for _, originalDown := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := nodetest.StartCluster(t, 3)
			defer c.StopAll()
			topic := c.Create(1, nodetest.NewTopic("payments", 1, 3))
			c.StopAll()
			drill := c.CopyTo("drill")
			defer drill.StopAll()
			for range 4 {
				drill.StartAll()
				nodetest.Advance(2 * time.Second)
				drill.StopAll()
			}
			c.StartAll()
			if originalDown {
				c.Stop(2)
			}
			// Its seeds make the copy dial the originals, whatever addresses it remembers.
			restarted := c.Launch(drill.Disk(2), node.Config{PeerAddress: drill.Address(2), Join: []string{c.Address(1), c.Address(3)}})
			defer restarted.Stop()
			nodetest.Advance(20 * time.Second)
			leader := c.Node(c.Leader(topic, 0))
			if a := nodetest.ProduceAt(t, leader, topic, 0, nodetest.ProducerID(t, leader), 0); a.Err != nil {
				t.Fatal(a.Err)
			}
			restarted.Stop()
			c.StopAll()
			c.StartAll()
		})
	}
}

// Node 2 is put back to an older state, and node 3 has missed what came later. Node 2 must not
// elect node 3 while node 1, which has it all, is paused.
func TestRestoredNodeWaitsForPausedPeer(t *testing.T) {
	t.Parallel()
	nodetest.WithMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *nodetest.MovingPartition) {
		m.Stop(3)
		older := m.CopyOf(2)
		for range 5 {
			m.Write()
		}
		nodetest.Advance(3 * time.Second)
		m.Stop(2)
		thaw := m.Net.Freeze(m.Address(1))
		m.SetDisk(2, older)
		restored, behind := m.LaunchFounder(2), m.LaunchFounder(3)
		defer restored.Stop()
		if restored.EndsWithin(20 * time.Second) {
			t.Errorf("the restored node has started without node 1: %v", restored.Err)
		}
		thaw()
		restored.WantError(identityrules.ErrRestored, "empty this one")
		m.Set(3, behind.WantNode(3))
		m.Write()
	})
}

// A cluster restarts although a node stays silent for good. In a larger one, the others can vouch
// for a restarting node.
func TestSilentPeerDelaysStartWithinLimits(t *testing.T) {
	t.Parallel()
	for count, limit := range map[int]time.Duration{3: 40 * time.Second, 5: 10 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			c := nodetest.StartCluster(t, count)
			defer c.StopAll()
			c.Stop(2)
			c.Stop(3)
			defer c.Net.Freeze(c.Address(1))()
			began := time.Now()
			if c.MustRestart(2, 3); time.Since(began) > limit {
				t.Errorf("the start of %d nodes took %v, want at most %v", count, time.Since(began), limit)
			}
		})
	}
}

// Node 1 is dead and refuses nothing. Node 2 does not wait for it again at each restart, unless
// node 1 may have run with a later state of node 2's directory.
func TestRestartDoesNotWaitForPeerThatWasGone(t *testing.T) {
	t.Parallel()
	const outage = identityrules.PeerWait + 3*peers.SaveInterval
	for name, test := range map[string]struct {
		before func(c *nodetest.Cluster) // ends with node 2 stopped and node 1 frozen
		waits  bool
	}{
		"gone": {before: func(c *nodetest.Cluster) {
			c.Net.Freeze(c.Address(1))
			nodetest.Advance(outage)
			c.Stop(2)
		}},
		"gone for a moment": {waits: true, before: func(c *nodetest.Cluster) {
			c.Net.Freeze(c.Address(1))
			nodetest.Advance(identityrules.PeerWait / 2)
			c.Stop(2)
		}},
		"gone when an old copy was made": {waits: true, before: func(c *nodetest.Cluster) {
			c.Net.Freeze(c.Address(1))
			nodetest.Advance(outage)
			c.Stop(2)
			nodetest.Advance(identityrules.GoneMemory)
		}},
		"returned": {waits: true, before: func(c *nodetest.Cluster) {
			thaw := c.Net.Freeze(c.Address(1))
			nodetest.Advance(outage)
			thaw()
			nodetest.Advance(5 * time.Second)
			c.Kill(2)
			c.Net.Freeze(c.Address(1))
		}},
		"cut off from node 2 only": {waits: true, before: func(c *nodetest.Cluster) {
			defer c.Net.Hold(c.Address(1), c.Address(2))()
			nodetest.Advance(outage)
			c.Stop(2)
			c.Net.Freeze(c.Address(1))
		}},
		"node 2 was cut off": {waits: true, before: func(c *nodetest.Cluster) {
			c.Net.Isolate(c.Address(2))
			nodetest.Advance(outage)
			c.Stop(2)
			c.Net.Freeze(c.Address(1))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
				defer c.Net.Freeze()()
				test.before(c)
				for restart := range 2 {
					began := time.Now()
					c.MustRestart(2)
					if took := time.Since(began); took >= identityrules.PeerWait != test.waits {
						t.Errorf("restart %d took %v", restart+1, took)
					}
					c.Stop(2)
				}
			})
		})
	}
}

// A node that waits for admission remembers nothing, so nobody waits for its verdict.
func TestBlankPeerDoesNotDelayStart(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.StopAll()
		c.SetDisk(3, memfs.New())
		began := time.Now()
		if c.StartAll(); time.Since(began) > 10*time.Second {
			t.Errorf("the start took %v", time.Since(began))
		}
	})
}

// A copy of a single node does not serve in place of joining, whether the original runs, is down or
// has grown. The original may name itself under another address.
func TestCopiedSingleNodeDoesNotIgnoreJoin(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 0)
		disk := memfs.New()
		nodetest.Close(t, nodetest.Open(t, disk, 0))
		copied := disk.KillClone()
		join := func(seed string) *nodetest.Starting {
			return c.Launch(copied, node.Config{PeerAddress: "copy:9192", Join: []string{seed}})
		}

		early := join("a:9192")
		defer early.Stop()
		early.WantWaiting("start it without --join")
		original := c.Launch(disk, node.Config{PeerAddress: "a:9192", Join: []string{"a:9192", "alias:9192"}})
		defer original.Stop()
		original.WantNode(1)
		early.WantError(bootstrap.ErrJoin, "runs on this data directory or a copy")

		original.Stop()
		cfg, e := nodetest.Config, nodetest.Env(t, disk, 0)
		cfg.PeerAddress, cfg.Join, cfg.PeerListener, e.Dial = "a:9192", []string{"alias:9192"}, c.Net.Listen("a:9192"), c.Net.Dialer("a:9192")
		c.Net.Route("alias:9192", cfg.PeerListener.(*memnet.Listener))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		n, err := nodetest.OpenWithMover(ctx, e, cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer nodetest.Close(t, n)
		second := c.Launch(memfs.New(), node.Config{PeerAddress: "b:9192", Join: []string{"a:9192"}})
		defer second.Stop()
		second.WantNode(2)
		join("b:9192").WantError(bootstrap.ErrJoin, "from before the cluster grew")
	})
}

// All founders are emptied, and their flags do not name the node that has joined. They create no
// second cluster, even if the first founder is no longer dialed or that node stops.
func TestEmptiedFoundersCreateNoSecondCluster(t *testing.T) {
	t.Parallel()
	for _, firstUndialed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := nodetest.StartCluster(t, 3)
			defer c.StopAll()
			c.MustStartAt(4, "node4:9192", c.Address(1))
			for _, id := range nodetest.IDs(1, 3) {
				c.Stop(id)
				c.SetDisk(id, memfs.New())
			}
			nodetest.Advance(time.Minute) // node 4 dials at its lowest rate
			if firstUndialed {
				defer c.Net.Hold("node4:9192", c.Address(1))()
			}
			var founders []*nodetest.Starting
			for _, id := range nodetest.IDs(1, 3) {
				founders = append(founders, c.LaunchFounder(id))
				defer founders[id-1].Stop()
			}
			founders[0].WantWaiting("add --join node4:9192")
			c.Stop(4)
			founders[0].WantWaiting("add --join node4:9192")
		})
	}
}

// A second process on a copy of a data directory fails with a clear error before it is ready, and
// the running node is unaffected.
func TestCopiedDirectoryIsSuperseded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.StartCluster(t, 3)
		topic := c.Create(1, nodetest.NewTopic("payments", 3, 3))
		leader := c.Leader(topic, 0)
		id := nodetest.ProducerID(t, c.Node(leader))
		e := nodetest.Env(t, c.Disk(leader).(*memfs.FS).KillClone(), 0)
		e.Dial = c.Net.Dialer("elsewhere")
		cfg := nodetest.Config
		cfg.Founders, cfg.PeerAddress, cfg.PeerListener = c.Founders(), c.Address(leader), c.Net.Listen("elsewhere")
		opened := make(chan error, 1)
		go func() {
			_, err := nodetest.TryOpen(t.Context(), e, cfg)
			opened <- err
		}()
		for i := range int32(20) {
			if a := nodetest.ProduceAt(t, c.Node(leader), topic, 0, id, i); a.Err != nil || int32(a.Base) != i {
				t.Errorf("batch %d: %+v", i, a)
			}
			time.Sleep(500 * time.Millisecond)
		}
		if err := <-opened; !errors.Is(err, node.ErrSuperseded) || !strings.Contains(err.Error(), "copied") {
			t.Errorf("second process: Open = %v, want ErrSuperseded", err)
		}
		if now := c.Leader(topic, 0); now != leader {
			t.Errorf("the leader has changed from %d to %d", leader, now)
		}
		c.StopAll()
	})
}
