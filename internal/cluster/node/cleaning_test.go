//go:build integration

package node_test

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

func openCleaning(
	t *testing.T, mem *memfs.FS, cfg node.Config, broker map[string]string,
) (*nodetest.Node, *metadata.Topic) {
	cfg.Settings.CleanerBackoff = time.Second
	cfg.Settings = cfg.Settings.With(broker)
	n := openWithReserve(t, mem, cfg)
	topic, err := n.CreateTopic(t.Context(), node.NewTopic{Name: "state", Partitions: 1, Replication: -1, Settings: nodetest.CompactedSoon()}, false)
	if err != nil {
		t.Fatal(err)
	}
	return n, topic
}

func alterBrokers(t *testing.T, n *nodetest.Node, name, value string) {
	t.Helper()
	if err := n.AlterNodes(t.Context(), metadata.AllNodes, metadata.Change{Set: metadata.Settings{name: value}}); err != nil {
		t.Fatal(err)
	}
}

func setPolicy(t *testing.T, n *nodetest.Node, topic *metadata.Topic, policy string) {
	t.Helper()
	if err := n.AlterTopic(t.Context(), topic, metadata.Change{Set: metadata.Settings{"cleanup.policy": policy}}); err != nil {
		t.Fatal(err)
	}
}

func cleanerGoroutines() int {
	buf := make([]byte, 4<<20)
	stacks := string(buf[:runtime.Stack(buf, true)])
	return strings.Count(stacks, "cleaning.(*pool).dispatch(") +
		strings.Count(stacks, "cleaning.(*Cleaner).runChecks(")
}

// The test is not parallel, because it counts goroutines.
func TestCleanerRunsOnlyWhileATopicIsCompacted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, topic := openCleaning(t, memfs.New(), nodetest.Config, map[string]string{"log.cleaner.backoff.ms": "3600000"})
		defer nodetest.Close(t, n)
		for round := range batch.Offset(2) {
			nodetest.PutKeys(t, n, topic, 0, 2, []byte("old"))
			nodetest.PutKeys(t, n, topic, 0, 2, []byte("new"))
			nodetest.Advance(time.Minute)
			if s := n.Stats().Cleaner; s.Passes != int64(round) || s.DirtyBytes == 0 || cleanerGoroutines() != 1 {
				t.Fatalf("before the check: %+v, %d goroutines", s, cleanerGoroutines())
			}
			alterBrokers(t, n, "log.cleaner.backoff.ms", "1000")
			nodetest.Advance(5 * time.Second)
			nodetest.CheckStored(t, n, topic, 4*round+2, 4*round+3)
			if s := n.Stats().Cleaner; s.DirtyBytes != 0 || s.Backlog != 0 || s.Failures != 0 || s.ReadBytes == 0 || s.WrittenBytes == 0 {
				t.Fatalf("after the pass: %+v", s)
			}
			setPolicy(t, n, topic, "delete")
			if nodetest.Advance(5 * time.Second); cleanerGoroutines() != 0 {
				t.Fatalf("%d goroutines without a compacted topic", cleanerGoroutines())
			}
			alterBrokers(t, n, "log.cleaner.backoff.ms", "3600000")
			setPolicy(t, n, topic, "compact")
		}
	})
}

func TestSmallKeyMapTakesSeveralPasses(t *testing.T) {
	t.Parallel()
	for size, several := range map[string]bool{"1024": true, "1048576": false} {
		synctest.Test(t, func(t *testing.T) {
			n, topic := openCleaning(t, memfs.New(), nodetest.Config, map[string]string{"log.cleaner.dedupe.buffer.size": size})
			defer nodetest.Close(t, n)
			for i := range 20 {
				nodetest.PutKeys(t, n, topic, i%10*20, i%10*20+20, []byte("value"))
			}
			nodetest.Advance(5 * time.Second)
			if offsets, s := nodetest.StoredOffsets(t, n, topic), n.Stats().Cleaner; len(offsets) != 200 || offsets[0] != 200 || (s.Passes > 1) != several {
				t.Errorf("map of %s bytes: %d records from offset %d after %+v", size, len(offsets), offsets[0], s)
			}
		})
	}
}

// A pass keeps to its rate, yet ends at once when the node or its replica is closed. It resumes
// after a restart.
func TestThrottledPassIsInterruptedAndResumed(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		mem := memfs.New()
		n, topic := openCleaning(t, mem, nodetest.Config, map[string]string{"log.cleaner.io.max.bytes.per.second": "1000"})
		start := func() {
			for range 4 {
				nodetest.PutKeys(t, n, topic, 0, 1, make([]byte, 100_000))
			}
			nodetest.Eventually(t, "a pass", func() bool { return n.Stats().Cleaner.Running == 1 })
		}
		start()
		nodetest.Advance(20 * time.Second)
		if s := n.Stats().Cleaner; s.ReadBytes < 19_000 || s.ReadBytes > 21_000 || s.Backlog != 4 {
			t.Errorf("after 20 s at 1,000 bytes per second: %+v", s)
		}
		began := time.Now()
		if nodetest.Close(t, n); time.Since(began) > time.Second {
			t.Errorf("Close took %v", time.Since(began))
		}

		n = nodetest.Open(t, mem, 1)
		defer nodetest.Close(t, n)
		nodetest.Advance(time.Second)
		nodetest.CheckStored(t, n, topic, 3)

		alterBrokers(t, n, "log.cleaner.io.max.bytes.per.second", "1000")
		start()
		if err := n.DeleteTopic(t.Context(), topic); err != nil {
			t.Fatal(err)
		}
		nodetest.Advance(time.Second)
		if s := n.Stats().Cleaner; s.Running != 0 || s.Failures != 0 || !n.Parts().Cleaner.Idle() {
			t.Errorf("after the topic's deletion: %+v, pool idle: %t", s, n.Parts().Cleaner.Idle())
		}
	})
}

// A compaction that is ordered but not done ends on every replica when the settings no longer allow
// it, and no restart resumes it. It goes on once they allow it again.
func TestWithdrawnCompactionRemovesNothing(t *testing.T) {
	t.Parallel()
	lag := metadata.Settings{"min.compaction.lag.ms": "3600000"}
	for name, changes := range map[string][]metadata.Settings{
		"policy":              {{"cleanup.policy": "delete"}},
		"lag":                 {lag},
		"policy and then lag": {{"cleanup.policy": "delete"}, lag, {"cleanup.policy": "compact"}},
	} {
		for _, nodes := range []int{1, 3} {
			t.Run(name+" on "+node.CountNodes(nodes), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := nodetest.StartClusterWith(t, nodes, func(cfg *node.Config) {
						cfg.Settings.CleanerBackoff, cfg.Settings.CleanerRate = time.Second, 1000
					})
					defer c.StopAll()
					topic := c.CreateOn("state", nodetest.CompactedSoon(), []int32{1, 2, 3}[:nodes]...)
					alter := func(set metadata.Settings) {
						if err := c.Node(1).AlterTopic(t.Context(), topic, metadata.Change{Set: set}); err != nil {
							t.Fatal(err)
						}
					}
					checkAll := func(want ...batch.Offset) {
						t.Helper()
						nodetest.Advance(20 * time.Second)
						for _, n := range c.All() {
							nodetest.CheckStored(t, n, topic, want...)
						}
					}
					for range 4 {
						nodetest.PutKeys(t, c.Node(1), topic, 0, 1, make([]byte, 1000))
					}
					nodetest.Eventually(t, "a pass", func() bool { return c.Node(1).Stats().Cleaner.Running == 1 })
					for _, set := range changes {
						alter(set)
					}
					checkAll(0, 1, 2, 3)
					c.StopAll()
					c.StartAll()
					checkAll(0, 1, 2, 3)
					alter(metadata.Settings{"cleanup.policy": "compact", "min.compaction.lag.ms": "0"})
					checkAll(3)
				})
			})
		}
	}
}

// A pass that does not fit leaves the reserve and the floor alone. It succeeds as soon as its
// result fits, although the disk is still below the low-water mark, and so frees it.
func TestPassOnAFullDisk(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		mem := smallDisk()
		n, topic := openCleaning(t, mem, smallDiskConfig(), nil)
		defer nodetest.Close(t, n)
		for range 10 {
			nodetest.PutKeys(t, n, topic, 0, 2, make([]byte, 50_000))
		}
		filler := nodetest.DiskFiller{Mem: mem}
		filler.Fill(t, 100<<10)
		nodetest.Advance(10 * time.Second)
		names, err := mem.List(nodetest.Config.Dir)
		if s := n.Stats().Cleaner; s.Failures < 3 || s.Passes != 0 || n.Parts().Space.Headroom() <= 0 || !slices.Contains(names, diskspace.ReserveFile) {
			t.Fatalf("on the full disk: %+v, headroom %d, files %v, %v", s, n.Parts().Space.Headroom(), names, err)
		}
		filler.Clear(t)
		filler.Fill(t, 240<<10)
		nodetest.Advance(10 * time.Second)
		if nodetest.CheckStored(t, n, topic, 18, 19); n.Stats().DiskFull {
			t.Error("the disk is still full")
		}
	})
}

// A pass that does not fit above the low-water mark waits, so that it never stops the producers.
func TestPassStaysAboveLowWaterMark(t *testing.T) {
	t.Parallel()
	const mark = 3 << 20
	for _, room := range []int64{100 << 10, 400 << 10, 800 << 10} {
		synctest.Test(t, func(t *testing.T) {
			mem, cfg := memfs.New(), smallDiskConfig()
			mem.SetCapacity(64 << 20)
			cfg.Settings.DiskLowWaterBytes, cfg.Settings.SegmentEntries = mark, 1000
			n, topic := openCleaning(t, mem, cfg, map[string]string{"log.cleaner.io.max.bytes.per.second": "1000000"})
			defer nodetest.Close(t, n)
			for key := range 100 {
				nodetest.PutKeys(t, n, topic, key, key+1, make([]byte, 10_000))
			}
			filler := nodetest.DiskFiller{Mem: mem}
			filler.Fill(t, mark+room)
			for range 200 {
				if nodetest.Advance(100 * time.Millisecond); n.DiskFull() {
					t.Fatalf("with %d bytes above the mark, a pass has filled the disk: %+v", room, n.Stats().Cleaner)
				}
			}
			if s := n.Stats().Cleaner; s.Failures == 0 {
				t.Fatalf("no pass has run out of room: %+v", s)
			}
			filler.Clear(t)
			if nodetest.Advance(10 * time.Second); n.Stats().Cleaner.Backlog != 0 {
				t.Errorf("with free space: %+v", n.Stats().Cleaner)
			}
		})
	}
}

// Compaction removes records only by the broker settings of all nodes, and by the clocks of a
// majority.
func TestCompactionNeedsAllSettingsAndAMajorityOfClocks(t *testing.T) {
	t.Parallel()
	const long = "86400000"
	for name, test := range map[string]struct {
		lenient, strict map[string]string
		ahead           time.Duration
		want            [3][]batch.Offset // with the strict settings on one, two and three nodes
	}{
		"minimum lag": {
			lenient: map[string]string{"log.cleaner.min.compaction.lag.ms": long},
			want:    [3][]batch.Offset{1: {0, 1, 2}, 2: {1, 2}},
		},
		"clock": {
			lenient: map[string]string{"log.cleaner.min.compaction.lag.ms": long}, strict: map[string]string{"log.cleaner.min.compaction.lag.ms": long},
			ahead: 2 * day, want: [3][]batch.Offset{{0, 1, 2}, {1, 2}},
		},
		"delete retention": {
			strict: map[string]string{"log.cleaner.delete.retention.ms": "0"},
			want:   [3][]batch.Offset{1: {1, 2}, 2: {2}},
		},
		"policy compact": {
			lenient: map[string]string{"log.cleanup.policy": "delete"},
			want:    [3][]batch.Offset{1: {0, 1, 2}, 2: {1, 2}},
		},
		"policy delete": {
			lenient: map[string]string{"log.retention.ms": "1"}, strict: map[string]string{"log.cleanup.policy": "delete", "log.retention.ms": "1"},
			want: [3][]batch.Offset{1: {0, 1, 2}, 2: {}},
		},
	} {
		for i, want := range test.want {
			if want == nil {
				continue
			}
			t.Run(fmt.Sprint(name, " on ", i+1), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := nodetest.StartClusterWith(t, 3, func(cfg *node.Config) {
						v := &cfg.Settings
						v.CleanupPolicy, v.CleanerBackoff, v.RetentionInterval, v.CompactionMaxLag = settings.PolicyCompact, time.Second, time.Second, 1
						if slices.Index(cfg.Founders, cfg.PeerAddress) <= i {
							*v = v.With(test.strict)
						} else {
							*v = v.With(test.lenient)
						}
					})
					defer c.StopAll()
					topic := c.CreateOn("state", nil, 1, 2, 3)
					nodetest.PutKeys(t, c.Node(1), topic, 0, 1, []byte("value"))
					nodetest.PutKeys(t, c.Node(1), topic, 0, 1, nil)
					nodetest.PutKeys(t, c.Node(1), topic, 1, 2, []byte("value"))
					for _, node := range nodetest.IDs(1, i+1) {
						c.Clock(node).Ahead.Store(int64(test.ahead))
					}
					nodetest.Advance(10 * time.Second)
					for _, n := range c.All() {
						nodetest.CheckStored(t, n, topic, want...)
					}
				})
			})
		}
	}
}

// A leader that has not heard of a new policy removes nothing by the old one.
func TestPolicyChangeNeedsConfirmedMetadata(t *testing.T) {
	t.Parallel()
	for from, test := range map[string]struct{ to, retention string }{"compact": {"delete", "-1"}, "delete": {"compact", "500"}} {
		t.Run(from, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := nodetest.StartClusterWith(t, 3, func(cfg *node.Config) {
					cfg.Settings.CleanerBackoff, cfg.Settings.RetentionInterval = time.Second, time.Second
				})
				defer c.StopAll()
				leader, follower, _ := c.Roles()
				own := nodetest.CompactedSoon()
				own["cleanup.policy"], own["retention.ms"] = from, test.retention
				n, topic := c.Node(follower), c.CreateOn("state", own, follower)
				c.Net.Isolate(c.Address(follower))
				setPolicy(t, c.Node(leader), topic, test.to)
				nodetest.PutKeys(t, n, topic, 0, 1, []byte("old"))
				nodetest.PutKeys(t, n, topic, 0, 1, []byte("new"))
				nodetest.Advance(20 * time.Second)
				nodetest.CheckStored(t, n, topic, 0, 1)
				c.Net.Reconnect(c.Address(follower))
				nodetest.Advance(20 * time.Second)
				if test.to == "compact" {
					nodetest.CheckStored(t, n, topic, 1)
				} else {
					nodetest.CheckStored(t, n, topic, 0, 1)
				}
			})
		})
	}
}

// The files that a pass has published stay, even if it runs out of space before it frees a segment.
func TestRetriedPassesLeaveRoomForOffsetCommits(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		const floor = 768 << 10
		mem, cfg := memfs.New(), smallDiskConfig()
		mem.SetCapacity(64 << 20)
		cfg.Settings.DiskLowWaterBytes, cfg.Settings.SegmentEntries = 4*floor, 1000
		n, topic := openCleaning(t, mem, cfg, nil)
		defer nodetest.Close(t, n)
		for key := range 100 {
			nodetest.PutKeys(t, n, topic, key, key+1, make([]byte, 10_000))
		}
		filler := nodetest.DiskFiller{Mem: mem}
		filler.Fill(t, floor+800<<10)
		nodetest.Advance(time.Minute)
		free, _, err := mem.Space("/")
		if s := n.Stats().Cleaner; err != nil || s.Failures < 10 || s.Passes != 0 || free < floor+floor/5 {
			t.Errorf("%d bytes are free above the floor, %v, after %+v", free-floor, err, s)
		}
		filler.Clear(t)
		if nodetest.Advance(5 * time.Second); n.Stats().Cleaner.Backlog != 0 {
			t.Errorf("with free space: %+v", n.Stats().Cleaner)
		}
	})
}

// Tombstones whose removal is ordered but not done stay if delete.retention.ms is raised, also
// across a restart, until they have reached it.
func TestWithdrawnTombstoneRemovalWaits(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 1, func(cfg *node.Config) { cfg.Settings.CleanerBackoff = time.Second })
		defer c.StopAll()
		topic := c.CreateOn("state", nodetest.CompactedSoon(), 1)
		n := c.Node(1)
		setRetention := func(ms string) {
			if err := n.AlterTopic(t.Context(), topic, metadata.Change{Set: metadata.Settings{"delete.retention.ms": ms}}); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.PutKeys(t, n, topic, 0, 1, nil)
		nodetest.PutKeys(t, n, topic, 1, 2, make([]byte, 1000))
		nodetest.Advance(10 * time.Second)
		alterBrokers(t, n, "log.cleaner.io.max.bytes.per.second", "100")
		setRetention("0")
		nodetest.Eventually(t, "a pass", func() bool { return n.Stats().Cleaner.Running == 1 })
		setRetention("200000")
		for range 2 {
			nodetest.Advance(time.Minute)
			nodetest.CheckStored(t, c.Node(1), topic, 0, 1)
			c.StopAll()
			c.MustRestart(1)
		}
		nodetest.Advance(3 * time.Minute)
		nodetest.CheckStored(t, c.Node(1), topic, 1)
	})
}

// The last batch ends in a duplicate, and the log starts after its last record. A consumer must
// still get a batch that takes it to the log end.
func TestCompactedLogThatStartsAtADuplicateCanBeReadToItsEnd(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 1, func(cfg *node.Config) { cfg.Settings.CleanerBackoff = time.Second })
		defer c.StopAll()
		set := nodetest.CompactedSoon()
		set["cleanup.policy"], set["dedup.by"] = "compact,delete", "header"
		n, topic := c.Node(1), c.CreateOn("state", set, 1)
		nodetest.SendNumbered(t, n, topic, 0)
		nodetest.SendNumbered(t, n, topic, 1, 0)
		nodetest.CheckStored(t, n, topic, 0, 1)
		const start, end = 2, 3
		p, _ := n.Partition(topic.ID, 0)
		if _, err := p.DeleteRecords(t.Context(), start); err != nil {
			t.Fatal(err)
		}
		nodetest.Eventually(t, "compaction", func() bool { return p.Cleaning().CleanPoint == end })
		b, err := p.Read(nil, start, 1, true)
		if h, ok := batch.ParseHeader(b); err != nil || !ok || h.NextOffset() != end {
			t.Errorf("read at the log start: %d bytes, %v; want a batch that ends at offset %d", len(b), err, end)
		}
	})
}
