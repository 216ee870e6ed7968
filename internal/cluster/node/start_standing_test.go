package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/cluster/standing"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

// copyTo returns a stopped cluster on copies of c's directories, at other addresses of c's network.
func (c *testCluster) copyTo(prefix string) *testCluster {
	copies := &testCluster{t: c.t, net: c.net, nodes: make([]*Node, len(c.nodes)), boots: slices.Clone(c.boots)}
	for i := range c.nodes {
		copies.founders, copies.fs = append(copies.founders, fmt.Sprintf("%s%d:9192", prefix, i+1)), append(copies.fs, c.copyOf(i))
	}
	return copies
}

// Copies of all directories run at new addresses and get ahead of the originals. When one restarts,
// it finds the originals older than it remembers. That stops none of them, not even while its own
// original is down.
func TestCopiesCannotStopTheOriginals(t *testing.T) {
	t.Parallel()
	for _, originalDown := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, 3)
			defer c.stopAll()
			topic := c.create(0, newTopic("payments", 1, 3))
			c.stopAll()
			drill := c.copyTo("drill")
			defer drill.stopAll()
			for range 4 {
				drill.startAll()
				advance(2 * time.Second)
				drill.stopAll()
			}
			c.startAll()
			if originalDown {
				c.stop(1)
			}
			// Its seeds make the copy dial the originals, whatever addresses it remembers.
			restarted := c.launch(drill.fs[1], Config{PeerAddress: drill.founders[1], Join: []string{c.founders[0], c.founders[2]}})
			defer restarted.stop()
			advance(20 * time.Second)
			leader := c.nodes[c.leader(topic, 0)]
			if a := produceAt(t, leader, topic, 0, producerID(t, leader), 0); a.Err != nil {
				t.Fatal(a.Err)
			}
			restarted.stop()
			c.stopAll()
			c.startAll()
		})
	}
}

// Node 2 is put back to an older state, and node 3 has missed what came later. Node 2 must not
// elect node 3 while node 1, which has it all, is paused.
func TestRestoredNodeWaitsForPausedPeer(t *testing.T) {
	t.Parallel()
	withMovingPartition(t, []int32{1, 2, 3}, func(t *testing.T, m *movingPartition) {
		m.stop(2)
		older := m.copyOf(1)
		for range 5 {
			m.write()
		}
		advance(3 * time.Second)
		m.stop(1)
		thaw := m.net.Freeze(m.founders[0])
		m.fs[1] = older
		restored, behind := m.launchFounder(1), m.launchFounder(2)
		defer restored.stop()
		if restored.endsWithin(20 * time.Second) {
			t.Errorf("the restored node has started without node 1: %v", restored.err)
		}
		thaw()
		restored.wantError(standing.ErrRestored, "empty this one")
		m.set(2, behind.wantNode(3))
		m.write()
	})
}

// A cluster restarts although a node stays silent for good. In a larger one, the others can vouch
// for a restarting node.
func TestSilentPeerDelaysStartWithinLimits(t *testing.T) {
	t.Parallel()
	for count, limit := range map[int]time.Duration{3: 40 * time.Second, 5: 10 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, count)
			defer c.stopAll()
			c.stop(1)
			c.stop(2)
			defer c.net.Freeze(c.founders[0])()
			began := time.Now()
			if c.mustRestart(1, 2); time.Since(began) > limit {
				t.Errorf("the start of %d nodes took %v, want at most %v", count, time.Since(began), limit)
			}
		})
	}
}

// Node 1 is dead and refuses nothing. Node 2 does not wait for it again at each restart, unless
// node 1 may have run with a later state of node 2's directory.
func TestRestartDoesNotWaitForPeerThatWasGone(t *testing.T) {
	t.Parallel()
	const outage = standing.PeerWait + 3*peers.SaveInterval
	for name, test := range map[string]struct {
		before func(c *testCluster) // ends with node 2 stopped and node 1 frozen
		waits  bool
	}{
		"gone": {before: func(c *testCluster) {
			c.net.Freeze(c.founders[0])
			advance(outage)
			c.stop(1)
		}},
		"gone for a moment": {waits: true, before: func(c *testCluster) {
			c.net.Freeze(c.founders[0])
			advance(standing.PeerWait / 2)
			c.stop(1)
		}},
		"gone when an old copy was made": {waits: true, before: func(c *testCluster) {
			c.net.Freeze(c.founders[0])
			advance(outage)
			c.stop(1)
			advance(standing.GoneMemory)
		}},
		"returned": {waits: true, before: func(c *testCluster) {
			thaw := c.net.Freeze(c.founders[0])
			advance(outage)
			thaw()
			advance(5 * time.Second)
			c.kill(1)
			c.net.Freeze(c.founders[0])
		}},
		"cut off from node 2 only": {waits: true, before: func(c *testCluster) {
			defer c.net.Hold(c.founders[0], c.founders[1])()
			advance(outage)
			c.stop(1)
			c.net.Freeze(c.founders[0])
		}},
		"node 2 was cut off": {waits: true, before: func(c *testCluster) {
			c.net.Isolate(c.founders[1])
			advance(outage)
			c.stop(1)
			c.net.Freeze(c.founders[0])
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c := startCluster(t, 3)
				defer c.stopAll()
				defer c.net.Freeze()()
				test.before(c)
				for restart := range 2 {
					began := time.Now()
					c.mustRestart(1)
					if took := time.Since(began); took >= standing.PeerWait != test.waits {
						t.Errorf("restart %d took %v", restart+1, took)
					}
					c.stop(1)
				}
			})
		})
	}
}

// A node that waits for admission remembers nothing, so nobody waits for its verdict.
func TestBlankPeerDoesNotDelayStart(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		c.stopAll()
		c.fs[2] = memfs.New()
		began := time.Now()
		if c.startAll(); time.Since(began) > 10*time.Second {
			t.Errorf("the start took %v", time.Since(began))
		}
	})
}

// A copy of a single node does not serve in place of joining, whether the original runs, is down or
// has grown. The original may name itself under another address.
func TestCopiedSingleNodeDoesNotIgnoreJoin(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := &testCluster{t: t, net: memnet.New()}
		disk := memfs.New()
		closeNode(t, open(t, disk, 0))
		copied := disk.KillClone()
		join := func(seed string) *starting {
			return c.launch(copied, Config{PeerAddress: "copy:9192", Join: []string{seed}})
		}

		early := join("a:9192")
		defer early.stop()
		early.wantWaiting("start it without --join")
		original := c.launch(disk, Config{PeerAddress: "a:9192", Join: []string{"a:9192", "alias:9192"}})
		defer original.stop()
		original.wantNode(1)
		early.wantError(bootstrap.ErrJoin, "runs on this data directory or a copy")

		original.stop()
		cfg, e := config, env(t, disk, 0)
		cfg.PeerAddress, cfg.Join, cfg.PeerListener, e.Dial = "a:9192", []string{"alias:9192"}, c.net.Listen("a:9192"), c.net.Dialer("a:9192")
		c.net.Route("alias:9192", cfg.PeerListener.(*memnet.Listener))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		n, err := openWithMover(ctx, e, cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer closeNode(t, n)
		second := c.launch(memfs.New(), Config{PeerAddress: "b:9192", Join: []string{"a:9192"}})
		defer second.stop()
		second.wantNode(2)
		join("b:9192").wantError(bootstrap.ErrJoin, "from before the cluster grew")
	})
}

// All founders are emptied, and their flags do not name the node that has joined. They create no
// second cluster, even if the first founder is no longer dialed or that node stops.
func TestEmptiedFoundersCreateNoSecondCluster(t *testing.T) {
	t.Parallel()
	for _, firstUndialed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, 3)
			defer c.stopAll()
			c.mustStartAt(3, "node4:9192", c.founders[0])
			for i := range 3 {
				c.stop(i)
				c.fs[i] = memfs.New()
			}
			advance(time.Minute) // node 4 dials at its lowest rate
			if firstUndialed {
				defer c.net.Hold("node4:9192", c.founders[0])()
			}
			var founders []*starting
			for i := range 3 {
				founders = append(founders, c.launchFounder(i))
				defer founders[i].stop()
			}
			founders[0].wantWaiting("add --join node4:9192")
			c.stop(3)
			founders[0].wantWaiting("add --join node4:9192")
		})
	}
}

// A second process on a copy of a data directory fails with a clear error before it is ready, and
// the running node is unaffected.
func TestCopiedDirectoryIsSuperseded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		topic := c.create(0, newTopic("payments", 3, 3))
		leader := c.leader(topic, 0)
		id := producerID(t, c.nodes[leader])
		e := env(t, c.fs[leader].(*memfs.FS).KillClone(), 0)
		e.Dial = c.net.Dialer("elsewhere")
		cfg := config
		cfg.Founders, cfg.PeerAddress, cfg.PeerListener = c.founders, c.founders[leader], c.net.Listen("elsewhere")
		opened := make(chan error, 1)
		go func() {
			_, err := Open(t.Context(), e, cfg)
			opened <- err
		}()
		for i := range int32(20) {
			if a := produceAt(t, c.nodes[leader], topic, 0, id, i); a.Err != nil || int32(a.Base) != i {
				t.Errorf("batch %d: %+v", i, a)
			}
			time.Sleep(500 * time.Millisecond)
		}
		if err := <-opened; !errors.Is(err, ErrSuperseded) || !strings.Contains(err.Error(), "copied") {
			t.Errorf("second process: Open = %v, want ErrSuperseded", err)
		}
		if now := c.leader(topic, 0); now != leader {
			t.Errorf("the leader has changed from %d to %d", leader+1, now+1)
		}
		c.stopAll()
	})
}
