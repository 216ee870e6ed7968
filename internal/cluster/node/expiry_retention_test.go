package node

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

const day = 24 * time.Hour

// restartWith restarts all nodes with frequent checks, and with other settings on the first few.
func (c *testCluster) restartWith(odd int, change func(*settings.Values)) {
	c.t.Helper()
	c.stopAll()
	c.configure = func(cfg *Config) {
		cfg.Settings.RetentionInterval, cfg.Settings.ProducerExpiryInterval = time.Second, time.Second
		if slices.Index(c.founders, cfg.PeerAddress) < odd {
			change(&cfg.Settings)
		}
	}
	c.startAll()
}

func (c *testCluster) logStart(topic *metadata.Topic) batch.Offset {
	c.t.Helper()
	p, _ := c.nodes[c.leader(topic, 0)].Partition(topic.ID, 0)
	return p.Status().LogStart
}

// Records are deleted only by the settings of all three nodes, and by the clocks of two.
func TestRetentionNeedsAllSettingsAndAMajorityOfClocks(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		change func(*settings.Values)
		topic  map[string]string
		ahead  time.Duration
		needed int
	}{
		"time":  {change: func(v *settings.Values) { v.Retention = time.Second }, needed: 3},
		"size":  {change: func(v *settings.Values) { v.RetentionBytes = 0 }, needed: 3},
		"clock": {change: func(*settings.Values) {}, topic: map[string]string{"retention.ms": "604800000"}, ahead: 8 * day, needed: 2},
	} {
		for odd, want := range map[int]batch.Offset{test.needed - 1: 0, test.needed: 1} {
			t.Run(name+" on "+countNodes(odd), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := startCluster(t, 3)
					defer c.stopAll()
					c.restartWith(odd, test.change)
					topics := []*metadata.Topic{c.createOn("replicated", test.topic, 0, 1, 2), c.createOn("single", test.topic, 0)}
					for _, topic := range topics {
						if a := produceAt(t, c.nodes[0], topic, 0, producerID(t, c.nodes[0]), 0); a.Err != nil {
							t.Fatal(a.Err)
						}
					}
					for i := range odd {
						c.clocks[i].ahead.Store(int64(test.ahead))
					}
					advance(10 * time.Second)
					c.kill(2) // its objection stands
					advance(10 * time.Second)
					for _, topic := range topics {
						if got := c.logStart(topic); got != want {
							t.Errorf("%s: log start = %d, want %d", topic.Name, got, want)
						}
					}
				})
			})
		}
	}
}

// One node's static setting prevents every kind of deletion, also while that node is down and the
// others have restarted since. A node that is down and has the same settings prevents none.
func TestNodeThatIsDownStillObjectsToDeletion(t *testing.T) {
	t.Parallel()
	type remains struct {
		records           int
		producer, offsets bool
	}
	short := map[string]string{"log.retention.ms": "1000"}
	compacts := map[string]string{"log.cleanup.policy": "compact", "log.cleaner.max.compaction.lag.ms": "1000"}
	for name, test := range map[string]struct {
		all       map[string]string
		objection string // the third node's value of the setting
		deleted   remains
	}{
		"log.retention.ms":                  {short, "-1", remains{0, true, true}},
		"log.retention.bytes":               {map[string]string{"log.retention.bytes": "0"}, "-1", remains{0, true, true}},
		"log.cleanup.policy":                {compacts, "delete", remains{2, true, true}},
		"log.cleaner.min.compaction.lag.ms": {compacts, "3600000", remains{2, true, true}},
		"producer.id.expiration.ms":         {map[string]string{"producer.id.expiration.ms": "1000"}, "3600000", remains{3, false, true}},
		"offsets.retention.minutes":         {map[string]string{"offsets.retention.minutes": "1"}, "60", remains{3, true, false}},
	} {
		for objects, want := range map[bool]remains{true: {3, true, true}, false: test.deleted} {
			t.Run(fmt.Sprintf("%s differs=%t", name, objects), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := startClusterWith(t, 3, func(cfg *Config) {
						v := &cfg.Settings
						v.RetentionInterval, v.ProducerExpiryInterval, v.CleanerBackoff = time.Second, time.Second, time.Second
						if *v = v.With(test.all); objects && cfg.PeerAddress == "node3:9192" {
							*v = v.With(map[string]string{name: test.objection})
						}
					})
					defer c.stopAll()
					topic := c.createOn("payments", nil, 0, 1) // the third node has no replica
					c.kill(2)
					if err := c.nodes[0].AlterNodes(t.Context(), 3, metadata.Change{Replace: true}); err != nil {
						t.Fatal(err)
					}
					c.stopAll()
					c.mustRestart(0, 1)
					n, written := c.nodes[c.leader(topic, 0)], time.Now()
					putKeys(t, n, topic, 0, 1, []byte("old"))
					putKeys(t, n, topic, 0, 1, []byte("new"))
					acked := make(done, 1)
					const encodedRecord = "\x10\x00\x00\x00\x02k\x02v\x00" // the key k and the value v
					submit(t, n, topic, submissionOf(t, producerID(t, n), 0, acked, encodedRecord))
					if a := <-acked; a.Err != nil {
						t.Fatal(a.Err)
					}
					advance(70 * time.Second)

					n = c.nodes[c.leader(topic, 0)]
					_, cutoff, err := n.OffsetExpiryCutoff(t.Context())
					p, _ := n.Partition(topic.ID, 0)
					if got := (remains{len(storedOffsets(t, n, topic)), p.Status().Producers > 0, cutoff.Before(written)}); got != want || err != nil {
						t.Errorf("%+v remains, want %+v; error %v", got, want, err)
					}
				})
			})
		}
	}
}

// putOldRecord stores a record that the default retention deletes.
func putOldRecord(t *testing.T, n *Node, topic *metadata.Topic) {
	t.Helper()
	b, acked := record.Append(make([]byte, batch.HeaderSize), 0, nil, []byte("v")), make(done, 1)
	header := batch.PutHeader(b, 1, time.Now().Add(-8*day).UnixMilli())
	submit(t, n, topic, &partition.Submission{Batch: b, Header: header, Done: acked, Acks: -1})
	if a := <-acked; a.Err != nil {
		t.Fatal(a.Err)
	}
}

func checkAfterRetention(t *testing.T, n *Node, topic *metadata.Topic, want ...batch.Offset) {
	t.Helper()
	if p, _ := n.Partition(topic.ID, 0); !p.Status().Ready {
		t.Fatalf("node %d does not lead", n.NodeID())
	}
	n.applyRetention()
	advance(time.Second)
	checkStored(t, n, topic, want...)
}

// Nodes that join with the default retention do not outvote the first one. A cluster-wide setting
// overrides the static ones of all nodes.
func TestJoinedNodesDoNotOutvoteAStaticRetention(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startClusterWith(t, 1, func(cfg *Config) { cfg.Settings.Retention = -1 })
		defer c.stopAll()
		var n *Node
		for id := range int32(2) {
			joined := c.launch(memfs.New(), Config{PeerAddress: fmt.Sprintf("joined%d:9192", id), Join: c.founders, Settings: settings.Defaults()})
			defer joined.stop()
			n = joined.wantNode(id + 2)
		}
		topic, err := n.CreateTopic(t.Context(), NewTopic{Name: "payments", Assignment: [][]int32{{3, 2, 1}}}, false)
		if err != nil {
			t.Fatal(err)
		}
		putOldRecord(t, n, topic)
		checkAfterRetention(t, n, topic, 0)
		alterBrokers(t, n, "log.retention.ms", "604800000")
		checkAfterRetention(t, n, topic)
	})
}

// The only node with a longer retention leaves, and the default of the others still deletes
// nothing. The leader logs why, and a retention that is set applies.
func TestDefaultDoesNotReplaceTheRetentionOfANodeThatIsGone(t *testing.T) {
	t.Parallel()
	decommission := func(t *testing.T, c *testCluster) {
		if err := adminOf(c.nodes[0]).ChangeNodeState(t.Context(), 3, "", metadata.NodeDecommissioning); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the removal", func() bool { node, _ := c.nodes[0].Topics().Node(3); return node.State == metadata.NodeRemoved })
	}
	for name, test := range map[string]struct {
		leave func(*testing.T, *testCluster)
		log   string
	}{
		"dead":           {func(*testing.T, *testCluster) {}, `settings_of="node 3"`},
		"decommissioned": {decommission, `settings_of="former nodes"`},
		"replaced": {func(_ *testing.T, c *testCluster) {
			c.fs[2] = memfs.New()
			c.mustRestart(2)
		}, `settings_of="former nodes"`},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				byDefault := func(cfg *Config) { cfg.Settings.Retention, cfg.Settings.OffsetsReplication = 7*day, 2 }
				c := startClusterWith(t, 3, func(cfg *Config) {
					if byDefault(cfg); cfg.PeerAddress == "node3:9192" {
						cfg.Settings.Retention = -1
					}
				})
				defer c.stopAll()
				topic := c.createOn("payments", nil, 0, 1)
				putOldRecord(t, c.nodes[0], topic)
				c.kill(2)
				c.configure = byDefault
				test.leave(t, c)
				if err := c.nodes[0].AlterNodes(t.Context(), metadata.AllNodes, metadata.Change{Replace: true}); err != nil {
					t.Fatal(err)
				}
				c.logs = make([]logtest.Buffer, 3)
				c.stop(0)
				c.stop(1)
				c.mustRestart(0, 1)
				advance(10 * time.Second)
				leader := c.leader(topic, 0)
				checkAfterRetention(t, c.nodes[leader], topic, 0)
				if want := test.log + " retention_ms=-1"; !strings.Contains(c.logs[leader].String(), want) {
					t.Errorf("the leader has not logged %s:\n%s", want, c.logs[leader].String())
				}

				alterBrokers(t, c.nodes[leader], "log.retention.ms", "604800000")
				checkAfterRetention(t, c.nodes[leader], topic)
			})
		})
	}
}

// Duplicates store nothing, so they do not count toward retention.bytes, even in segments that also
// have records.
func TestDuplicatesPushNoRecordOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startClusterWith(t, 1, func(cfg *Config) { cfg.Settings.RetentionInterval, cfg.Settings.SegmentBytes = time.Second, 4096 })
		defer c.stopAll()
		topic := c.createOn("payments", map[string]string{"dedup.by": "key", "retention.bytes": "8192"}, 0)
		for key := range 10 {
			for range 40 {
				putKeys(t, c.nodes[0], topic, key, key+1, []byte("v"))
			}
		}
		for range 2 {
			advance(5 * time.Second)
			checkStored(t, c.nodes[0], topic, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9)
			c.stopAll()
			c.mustRestart(0)
		}
		c.leader(topic, 0)
		for key := 10; key < 14; key++ {
			putKeys(t, c.nodes[0], topic, key, key+1, make([]byte, 4096))
		}
		advance(5 * time.Second)
		checkStored(t, c.nodes[0], topic, 12, 13)
	})
}

// A retention that is reverted deletes nothing, even if a check has already approved the deletion.
func TestRevertedRetentionDeletesNothing(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"retention.ms", "retention.bytes"} {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, 1)
			defer c.stopAll()
			n, topic := c.nodes[0], c.createOn("payments", map[string]string{name: "0"}, 0)
			putKeys(t, n, topic, 0, 1, []byte("v"))
			advance(time.Second)
			if err := n.AlterTopic(t.Context(), topic, metadata.Change{Unset: []string{name}}); err != nil {
				t.Fatal(err)
			}
			p, _ := n.Partition(topic.ID, 0)
			p.ApplyRetention(1)
			advance(time.Second)
			checkStored(t, n, topic, 0)
		})
	}
}

// A leader that has not heard of a longer retention deletes nothing, with or without its lease.
func TestRetentionNeedsConfirmedMetadata(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		c.restartWith(0, nil)
		leader, follower, _ := c.roles()
		n, topic := c.nodes[follower], c.createOn("payments", map[string]string{"retention.ms": "500"}, follower)
		c.net.Isolate(c.founders[follower])
		if err := c.nodes[leader].AlterTopic(t.Context(), topic, metadata.Change{Set: metadata.Settings{"retention.ms": "-1"}}); err != nil {
			t.Fatal(err)
		}
		if a := produceAt(t, n, topic, 0, producerID(t, n), 0); a.Err != nil {
			t.Fatal(a.Err)
		}
		advance(20 * time.Second)
		c.net.Reconnect(c.founders[follower])
		advance(20 * time.Second)
		if got := c.logStart(topic); got != 0 {
			t.Errorf("log start = %d, want 0", got)
		}
	})
}

// A producer stays deduplicated until all nodes consider it expired.
func TestProducerExpirationNeedsAllNodes(t *testing.T) {
	t.Parallel()
	for odd, expires := range map[int]bool{1: false, 2: false, 3: true} {
		synctest.Test(t, func(t *testing.T) {
			c := startCluster(t, 3)
			defer c.stopAll()
			c.restartWith(odd, func(v *settings.Values) { v.ProducerExpiration = time.Second })
			n, topic := c.nodes[0], c.createOn("payments", nil, 0, 1, 2)
			id := producerID(t, n)
			produceAt(t, n, topic, 0, id, 0)
			advance(70 * time.Second)
			if a := produceAt(t, n, topic, 0, id, 0); a.Err != nil || (a.Base == 1) != expires {
				t.Errorf("short expiration on %d nodes: retry = %+v", odd, a)
			}
		})
	}
}

// One node's clock or setting neither moves the cutoff for committed offsets nor the cluster's
// time, and both differences are logged and measured.
func TestOneNodeDrifts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		c.logs = make([]logtest.Buffer, 3)
		c.restartWith(1, func(v *settings.Values) { v.OffsetsRetention = time.Minute })
		for _, ahead := range []time.Duration{8 * day, -8 * day, 0} {
			c.clocks[0].ahead.Store(int64(ahead))
			advance(2 * peers.StatusInterval)
			n := c.nodes[0]
			now, cutoff, err := n.OffsetExpiryCutoff(t.Context())
			if off := time.Until(now) - min(ahead, 0); off.Abs() > time.Second {
				t.Errorf("clock ahead by %v: the agreed time is off by %v", ahead, off)
			}
			if age := time.Since(cutoff); err != nil || age < 7*day || ahead >= 0 && age > 7*day+time.Second {
				t.Errorf("clock ahead by %v: cutoff is %v old, %v", ahead, age, err)
			}
			if off := time.Since(n.ClusterTime()); off.Abs() > time.Second {
				t.Errorf("clock ahead by %v: cluster time is off by %v", ahead, off)
			}
			drift := c.nodes[1].Stats().Drift[1]
			if drift.Node != 1 || (drift.ClockSkew-ahead).Abs() > time.Second || !slices.Equal(drift.DifferingSettings, []string{"offsets.retention.minutes"}) {
				t.Errorf("clock ahead by %v: %+v", ahead, drift)
			}
		}
		c.net.Isolate(c.founders[0])
		if _, _, err := c.nodes[0].OffsetExpiryCutoff(t.Context()); err == nil || errors.Is(err, raftgroup.ErrStopped) {
			t.Errorf("isolated node: %v", err)
		}
		c.stopAll()
		for _, want := range []string{"wall clock differs", "wall clock matches", "setting=offsets.retention.minutes value=10080 peer_value=1"} {
			if got := strings.Count(c.logs[1].String(), want); got != 1 {
				t.Errorf("%q is logged %d times, want once", want, got)
			}
		}
	})
}

func TestPollAgreesOnTheTime(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		votes map[int32]int64
		nodes []int32
		want  int64 // -1: no majority
	}{
		"the median":          {map[int32]int64{1: 9, 2: 5, 3: 1}, []int32{1, 2, 3}, 5},
		"not above this node": {map[int32]int64{1: 1, 2: 5, 3: 9}, []int32{1, 2, 3}, 1},
		"one down":            {map[int32]int64{1: 9, 3: 1}, []int32{1, 2, 3}, 1},
		"two down":            {map[int32]int64{1: 9}, []int32{1, 2, 3}, -1},
		"two replicas":        {map[int32]int64{1: 9, 2: 5, 3: 9}, []int32{1, 2}, 5},
		"one replica":         {map[int32]int64{1: 9, 2: 5, 3: 5}, []int32{1}, 9},
		"five replicas":       {map[int32]int64{1: 9, 2: 9, 3: 5, 4: 1, 5: 1}, []int32{1, 2, 3, 4, 5}, 5},
	} {
		p := &poll{self: 1, voters: map[int32]voter{}}
		for node, vote := range test.votes {
			p.voters[node] = voter{now: time.UnixMilli(vote)}
		}
		now, ok := p.now(test.nodes)
		got := now.UnixMilli()
		if ok != (test.want >= 0) || ok && got != test.want {
			t.Errorf("%s: %d, %t; want %d", name, got, ok, test.want)
		}
	}
}

// A peer whose clock is ahead does not make a recent deletion look old, even as the only peer: a
// producer that outlived the topic continues in its successor.
func TestRecreationWithAPeersClockAhead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		c.roles()
		n, topic := c.nodes[0], c.createOn("payments", nil, 0)
		id := producerID(t, n)
		c.kill(2)
		if err := deleteAndAwait(t.Context(), n, topic); err != nil {
			t.Fatal(err)
		}
		c.clocks[1].ahead.Store(int64(8 * day))
		advance(2 * peers.StatusAgeMax)
		if a := produceAt(t, n, c.createOn("payments", nil, 0), 0, id, 5); a.Err != nil {
			t.Errorf("the surviving producer: %+v", a)
		}
	})
}
