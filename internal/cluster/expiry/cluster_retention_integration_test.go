//go:build integration

package expiry_test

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
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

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
					c := nodetest.StartClusterWith(t, 3, func(cfg *node.Config) {
						v := &cfg.Settings
						v.RetentionInterval, v.ProducerExpiryInterval, v.CleanerBackoff = time.Second, time.Second, time.Second
						if *v = v.With(test.all); objects && cfg.PeerAddress == "node3:9192" {
							*v = v.With(map[string]string{name: test.objection})
						}
					})
					defer c.StopAll()
					topic := c.CreateOn("payments", nil, 1, 2) // the third node has no replica
					c.Kill(3)
					if err := c.Node(1).AlterNodes(t.Context(), 3, metadata.Change{Replace: true}); err != nil {
						t.Fatal(err)
					}
					c.StopAll()
					c.MustRestart(1, 2)
					n, written := c.Node(c.Leader(topic, 0)), time.Now()
					nodetest.PutKeys(t, n, topic, 0, 1, []byte("old"))
					nodetest.PutKeys(t, n, topic, 0, 1, []byte("new"))
					acked := make(nodetest.Acks, 1)
					const encodedRecord = "\x10\x00\x00\x00\x02k\x02v\x00" // the key k and the value v
					nodetest.Submit(t, n, topic, nodetest.SubmissionOf(t, nodetest.ProducerID(t, n), 0, acked, encodedRecord))
					if a := <-acked; a.Err != nil {
						t.Fatal(a.Err)
					}
					nodetest.Advance(70 * time.Second)

					n = c.Node(c.Leader(topic, 0))
					_, cutoff, err := n.OffsetExpiryCutoff(t.Context())
					p, _ := n.Partition(topic.ID, 0)
					if got := (remains{len(nodetest.StoredOffsets(t, n, topic)), p.Status().Producers > 0, cutoff.Before(written)}); got != want || err != nil {
						t.Errorf("%+v remains, want %+v; error %v", got, want, err)
					}
				})
			})
		}
	}
}

// Duplicates store nothing, so they do not count toward retention.bytes, even in segments that also
// have records.
func TestDuplicatesPushNoRecordOut(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, 1, func(cfg *node.Config) { cfg.Settings.RetentionInterval, cfg.Settings.SegmentBytes = time.Second, 4096 })
		defer c.StopAll()
		topic := c.CreateOn("payments", map[string]string{"dedup.by": "key", "retention.bytes": "8192"}, 1)
		for key := range 10 {
			for range 40 {
				nodetest.PutKeys(t, c.Node(1), topic, key, key+1, []byte("v"))
			}
		}
		for range 2 {
			nodetest.Advance(5 * time.Second)
			nodetest.CheckStored(t, c.Node(1), topic, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9)
			c.StopAll()
			c.MustRestart(1)
		}
		c.Leader(topic, 0)
		for key := 10; key < 14; key++ {
			nodetest.PutKeys(t, c.Node(1), topic, key, key+1, make([]byte, 4096))
		}
		nodetest.Advance(5 * time.Second)
		nodetest.CheckStored(t, c.Node(1), topic, 12, 13)
	})
}

// A leader that has not heard of a longer retention deletes nothing, with or without its lease.
func TestRetentionNeedsConfirmedMetadata(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		c.RestartWith(0, nil)
		leader, follower, _ := c.Roles()
		n, topic := c.Node(follower), c.CreateOn("payments", map[string]string{"retention.ms": "500"}, follower)
		c.Net.Isolate(c.Address(follower))
		if err := c.Node(leader).AlterTopic(t.Context(), topic, metadata.Change{Set: metadata.Settings{"retention.ms": "-1"}}); err != nil {
			t.Fatal(err)
		}
		if a := nodetest.ProduceAt(t, n, topic, 0, nodetest.ProducerID(t, n), 0); a.Err != nil {
			t.Fatal(a.Err)
		}
		nodetest.Advance(20 * time.Second)
		c.Net.Reconnect(c.Address(follower))
		nodetest.Advance(20 * time.Second)
		if got := logStartOn(c, topic); got != 0 {
			t.Errorf("log start = %d, want 0", got)
		}
	})
}

// A producer stays deduplicated until all nodes consider it expired.
func TestProducerExpirationNeedsAllNodes(t *testing.T) {
	t.Parallel()
	for odd, expires := range map[int]bool{1: false, 2: false, 3: true} {
		synctest.Test(t, func(t *testing.T) {
			c := nodetest.StartCluster(t, 3)
			defer c.StopAll()
			c.RestartWith(odd, func(v *settings.Values) { v.ProducerExpiration = time.Second })
			n, topic := c.Node(1), c.CreateOn("payments", nil, 1, 2, 3)
			id := nodetest.ProducerID(t, n)
			nodetest.ProduceAt(t, n, topic, 0, id, 0)
			nodetest.Advance(70 * time.Second)
			if a := nodetest.ProduceAt(t, n, topic, 0, id, 0); a.Err != nil || (a.Base == 1) != expires {
				t.Errorf("short expiration on %d nodes: retry = %+v", odd, a)
			}
		})
	}
}

// One node's clock or setting neither moves the cutoff for committed offsets nor the cluster's
// time, and both differences are logged and measured.
func TestOneNodeDrifts(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartCluster(t, 3)
		c.CollectLogs()
		c.StopAll()
		c.Configure = func(cfg *node.Config) {
			retention := "10080"
			if cfg.PeerAddress == c.Address(1) {
				retention = "1"
			}
			cfg.Settings = cfg.Settings.With(map[string]string{"offsets.retention.minutes": retention})
		}
		c.StartAll()

		for _, ahead := range []time.Duration{8 * day, -8 * day, 0} {
			c.Clock(1).Ahead.Store(int64(ahead))
			nodetest.Advance(2 * peers.StatusInterval)
			n := c.Node(1)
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
			drift := c.Node(2).Stats().Drift[1]
			if drift.Node != 1 || (drift.ClockSkew-ahead).Abs() > time.Second || !slices.Equal(drift.DifferingSettings, []string{"offsets.retention.minutes"}) {
				t.Errorf("clock ahead by %v: %+v", ahead, drift)
			}
		}
		c.Net.Isolate(c.Address(1))
		if _, _, err := c.Node(1).OffsetExpiryCutoff(t.Context()); err == nil || errors.Is(err, raftgroup.ErrStopped) {
			t.Errorf("isolated node: %v", err)
		}
		c.StopAll()
		for _, want := range []string{"wall clock differs", "wall clock matches", "setting=offsets.retention.minutes value=10080 peer_value=1"} {
			if got := strings.Count(c.Log(2).String(), want); got != 1 {
				t.Errorf("%q is logged %d times, want once", want, got)
			}
		}
	})
}
