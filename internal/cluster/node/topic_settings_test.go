//go:build integration

package node_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/peers"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

func TestCompressionSettingsReachPartitionStatus(t *testing.T) {
	t.Parallel()
	n := nodetest.Open(t, memfs.New(), 1)
	defer nodetest.Close(t, n)
	topic := nodetest.Create(t, n, "payments", 1)
	replica, _ := n.Partition(topic.ID, 0)
	nodetest.AlterTopic(t, n, topic, "compression.gzip.level=2", "compression.lz4.level=17", "compression.zstd.level=-7")
	for name, want := range map[string]partition.Compression{
		"producer": {}, "uncompressed": {Enforced: true}, "gzip": {Enforced: true, Codec: 1, Level: 2},
		"snappy": {Enforced: true, Codec: 2}, "lz4": {Enforced: true, Codec: 3, Level: 17}, "zstd": {Enforced: true, Codec: 4, Level: -7},
	} {
		nodetest.AlterTopic(t, n, topic, "compression.type="+name)
		if want.Enforced {
			want.MaxBatchBytes = 1048588
		}
		if got := replica.Status().Compression; got != want {
			t.Errorf("compression.type=%s: Status has %+v, want %+v", name, got, want)
		}
	}
}

func TestExtremeRetentionHasItsEffect(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		brief := nodetest.Config
		brief.Settings.Retention = time.Hour
		n := nodetest.OpenWith(t, memfs.New(), brief)
		defer nodetest.Close(t, n)
		for i, c := range []struct {
			set     []string
			after   time.Duration
			deleted bool
		}{
			{[]string{"retention.ms=9223372036854775807", "segment.ms=9223372036854775807", "retention.bytes=-9"}, 3 * time.Hour, false},
			{[]string{"retention.ms=0"}, 10 * time.Minute, true},
			{[]string{"retention.ms=-1", "retention.bytes=0"}, 10 * time.Minute, true},
		} {
			topic := nodetest.Create(t, n, string(rune('a'+i)), 1)
			nodetest.AlterTopic(t, n, topic, c.set...)
			if a := nodetest.ProduceAt(t, n, topic, 0, 1<<40, 0); a.Err != nil {
				t.Fatal(a.Err)
			}
			nodetest.Advance(c.after)
			if replica, _ := n.Partition(topic.ID, 0); (replica.Status().LogStart == 1) != c.deleted {
				t.Errorf("%v: log start offset = %d, want deleted = %v", c.set, replica.Status().LogStart, c.deleted)
			}
		}
	})
}

func TestLimitsForClientsDoNotApplyToOffsetsTopic(t *testing.T) {
	t.Parallel()
	strict := nodetest.Config
	strict.Settings = strict.Settings.With(map[string]string{
		"message.max.bytes": "0", "log.retention.ms": "1", "log.retention.bytes": "0", "offsets.topic.num.partitions": "1",
		"log.message.timestamp.before.max.ms": "0", "log.message.timestamp.after.max.ms": "0",
	})
	n := nodetest.OpenWith(t, memfs.New(), strict)
	defer nodetest.Close(t, n)
	if a := nodetest.ProduceAt(t, n, nodetest.Create(t, n, "payments", 1), 0, 1<<40, 0); !errors.Is(a.Err, partition.ErrTooLarge) {
		t.Errorf("batch for an ordinary topic = %+v, want ErrTooLarge", a)
	}
	offsets, err := n.InternalTopic(t.Context(), metadata.OffsetsTopic)
	if err != nil {
		t.Fatal(err)
	}
	if err := n.AlterTopic(t.Context(), offsets, metadata.Change{Unset: []string{"max.message.bytes"}}); err != nil {
		t.Fatal(err)
	}
	if a := nodetest.ProduceAt(t, n, offsets, 0, 1<<40, 0); a.Err != nil {
		t.Errorf("batch for %s: %v", offsets.Name, a.Err)
	}
	if s := effectiveSettingsOf(n, offsets); s.Retention >= 0 || s.RetentionBytes >= 0 || s.TimestampBeforeMax == 0 || s.TimestampAfterMax == 0 {
		t.Errorf("settings of %s = %+v, want no retention and no timestamp limits", offsets.Name, s)
	}
}

func TestMinISRAboveReplicationFactorIsCappedWithWarning(t *testing.T) {
	nodetest.InBubble(t, func(t *testing.T) {
		const warning = `acks=all waits for all replicas" topic=payments min_insync_replicas=2147483647 replication_factor=1`
		var logs logtest.Buffer
		fs := memfs.New()
		n := nodetest.OpenWithLog(t, fs, nodetest.Config, &logs)
		topic, repaired := nodetest.Create(t, n, "payments", 1), nodetest.Create(t, n, "repaired", 1)
		nodetest.AlterTopic(t, n, repaired, "min.insync.replicas=2")
		nodetest.AlterTopic(t, n, repaired, "min.insync.replicas=1")
		logs.Take()
		nodetest.AlterTopic(t, n, topic, "min.insync.replicas=2147483647")
		logtest.WantOnly(t, logs.Take(), "config=min.insync.replicas value=2147483647 previous=(default)", warning)
		if a := nodetest.ProduceAt(t, n, topic, 0, 1<<40, 0); a.Err != nil {
			t.Errorf("acks=all: %v", a.Err)
		}
		nodetest.Close(t, n)
		n = nodetest.OpenWithLog(t, fs, nodetest.Config, &logs)
		defer nodetest.Close(t, n)
		logtest.WantOnly(t, logs.Take(), warning)
	})
}

// Once a change of dedup.by has succeeded, no node writes under the old settings. That takes no
// time while all nodes respond.
func TestChangeOfKeysWaitsForAnIsolatedNode(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		leader, follower, _ := c.Roles()
		n, topic := c.Node(follower), c.CreateOn("payments", nil, follower)
		id, began := nodetest.ProducerID(t, n), time.Now()
		set := func(ctx context.Context, by string) error {
			return c.Node(leader).AlterTopic(ctx, topic, metadata.Change{Set: metadata.Settings{"dedup.by": by}})
		}
		err := set(t.Context(), "content")
		if seen, _ := n.Topics().ByID(topic.ID); err != nil || seen.Settings["dedup.by"] != "content" || time.Since(began) >= peers.StatusInterval {
			t.Fatalf("with all nodes up: %v after %v, and the leader has %v", err, time.Since(began), seen.Settings)
		}

		c.Net.Isolate(c.Address(follower))
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := set(short, "none"); !errors.Is(err, node.ErrKeySettingsPending) {
			t.Fatalf("within the isolated node's lease: %v, want a timeout", err)
		}
		if err := set(t.Context(), "none"); err != nil {
			t.Fatal(err)
		}
		if a := nodetest.ProduceAt(t, n, topic, 0, id, 0); !errors.Is(a.Err, raftgroup.ErrNotLeader) {
			t.Errorf("write under the old settings: %+v", a)
		}
		c.Net.Reconnect(c.Address(follower))
	})
}

// A topic forgets the keys of deleted records if their source has changed, even if it changed back
// before any partition noticed. Other changes keep the keys.
func TestKeysAreForgottenExactlyWhenTheirSourceChanged(t *testing.T) {
	t.Parallel()
	set := func(name, value string) metadata.Change { return metadata.Change{Set: metadata.Settings{name: value}} }
	off, on := set("dedup.by", "none"), set("dedup.by", "key")
	replace := metadata.Change{Replace: true, Set: on.Set}
	for name, test := range map[string]struct {
		changes []metadata.Change
		forgets bool
	}{
		"off and on":            {[]metadata.Change{off, on}, true},
		"unset and on":          {[]metadata.Change{{Unset: []string{"dedup.by"}}, on}, true},
		"another source":        {[]metadata.Change{set("dedup.by", "content"), on}, true},
		"replaced twice":        {[]metadata.Change{{Replace: true}, replace}, true},
		"replaced afterward":    {[]metadata.Change{off, on, replace}, true},
		"longer window":         {[]metadata.Change{off, set("dedup.window.ms", "90000000"), on}, true},
		"the same source again": {[]metadata.Change{on, replace}, false},
		"an unused header":      {[]metadata.Change{set("dedup.header", "a"), set("dedup.header", "b")}, false},
		"other settings":        {[]metadata.Change{set("retention.ms", "-1"), set("dedup.keys.max", "1000")}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := nodetest.StartCluster(t, 3)
				defer c.StopAll()
				topic := c.CreateOn("payments", on.Set, 1, 2, 3)
				nodetest.PutKeys(t, c.Node(1), topic, 0, 2, []byte("value"))
				p, _ := c.Node(1).Partition(topic.ID, 0)
				_, err := p.DeleteRecords(t.Context(), 1)
				nodetest.MustSucceed(t, err)
				for _, change := range test.changes {
					if err := c.Node(2).AlterTopic(t.Context(), topic, change); err != nil {
						t.Fatal(err)
					}
				}
				nodetest.Eventually(t, "the end of the learning", func() bool { return p.Status().KeysUnread == 0 })
				want := []batch.Offset{0, 1} // the deleted record is in a batch with the other
				if test.forgets {
					want = append(want, 2)
				}
				for range 2 { // the keys are forgotten only once
					c.StopAll()
					c.StartAll()
					leader := c.Node(c.Leader(topic, 0))
					nodetest.PutKeys(t, leader, topic, 0, 2, []byte("value"))
					nodetest.CheckStored(t, leader, topic, want...)
				}
			})
		})
	}
}

func TestPartitionsOfATopicShareTheSecretOfTheirKeys(t *testing.T) {
	t.Parallel()
	n := nodetest.Open(t, memfs.New(), 1)
	defer nodetest.Close(t, n)
	keys := metadata.Settings{"dedup.by": "key"}
	secretOf := func(topic *metadata.Topic, index int32) keyrules.SecretID {
		replica, _ := n.Partition(topic.ID, index)
		_, err := replica.LookUpKey(t.Context(), []byte("key"))
		nodetest.MustSucceed(t, err)
		return replica.Status().KeyScheme.SecretID()
	}
	alter := func(topic *metadata.Topic, change metadata.Change) {
		nodetest.MustSucceed(t, n.AlterTopic(t.Context(), topic, change))
	}

	created, err := n.CreateTopic(t.Context(), node.NewTopic{Name: "created", Partitions: 3, Replication: 1, Settings: keys}, false)
	nodetest.MustSucceed(t, err)
	altered := nodetest.Create(t, n, "altered", 3)
	alter(altered, metadata.Change{Set: keys})

	// Each partition takes the secret when it is first used, and no change in between may replace it.
	for _, topic := range []*metadata.Topic{created, altered} {
		first := secretOf(topic, 0)
		for i, change := range []metadata.Change{{Set: keys}, {Set: keys, Replace: true}} {
			if alter(topic, change); secretOf(topic, int32(i+1)) != first {
				t.Errorf("topic %s has another secret after the change %+v", topic.Name, change)
			}
		}
	}
	if secretOf(created, 0) == secretOf(altered, 0) {
		t.Error("two topics have the same secret")
	}
}

// Only a caller that skips validation can store this combination.
func TestTopicScopeWithContentFallsBackToPartitionScope(t *testing.T) {
	nodetest.InCluster(t, 3, func(t *testing.T, c *nodetest.Cluster) {
		topic := c.CreateOn("payments", map[string]string{"dedup.by": "content", "dedup.scope": "topic"}, 1)
		for range 2 {
			nodetest.PutKeys(t, c.Node(1), topic, 0, 1, []byte("same"))
		}
		nodetest.CheckStored(t, c.Node(1), topic, 0)
	})
}
