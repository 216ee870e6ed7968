package node

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// A node's default cleanup policy changes nothing about the keys of a topic.
func TestKeysOverrideAnInheritedCompaction(t *testing.T) {
	for policy, deletes := range map[string]bool{"compact": false, "compact,delete": true} {
		broker := settings.Defaults().With(map[string]string{"log.cleanup.policy": policy})
		for by, compacts := range map[string]bool{"header": true, "key": false, "content": false} {
			v := topicSettings(broker, &metadata.Topic{Name: "t", Settings: metadata.Settings{"dedup.by": by}})
			if c := compaction(v); v.Keys.By == settings.KeyByNone || c.Compact != compacts || c.NoDelete == deletes {
				t.Errorf("dedup.by=%s under log.cleanup.policy=%s: %+v and %+v", by, policy, v.Keys, c)
			}
		}
	}
	if v := topicSettings(settings.Defaults(), &metadata.Topic{Name: metadata.OffsetsTopic, Settings: metadata.Settings{"dedup.by": "key"}}); v.Keys.By != settings.KeyByNone {
		t.Errorf("%s has idempotency keys: %+v", metadata.OffsetsTopic, v.Keys)
	}
}

// Once a change of dedup.by has succeeded, no node writes under the old settings. That takes no
// time while all nodes respond.
func TestChangeOfKeysFencesAnIsolatedNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		leader, follower, _ := c.roles()
		n, topic := c.nodes[follower], c.createOn("payments", nil, follower)
		id, began := producerID(t, n), time.Now()
		set := func(ctx context.Context, by string) error {
			return c.nodes[leader].AlterTopic(ctx, topic, metadata.Change{Set: metadata.Settings{"dedup.by": by}})
		}
		err := set(t.Context(), "content")
		if seen, _ := n.Topics().ByID(topic.ID); err != nil || seen.Settings["dedup.by"] != "content" || time.Since(began) >= statusInterval {
			t.Fatalf("with all nodes up: %v after %v, and the leader has %v", err, time.Since(began), seen.Settings)
		}

		c.net.Isolate(c.founders[follower])
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := set(short, "none"); !errors.Is(err, errKeySettingsNotFenced) {
			t.Fatalf("within the isolated node's lease: %v, want a timeout", err)
		}
		if err := set(t.Context(), "none"); err != nil {
			t.Fatal(err)
		}
		if a := produceAt(t, n, topic, 0, id, 0); !errors.Is(a.Err, raftgroup.ErrNotLeader) {
			t.Errorf("write under the old settings: %+v", a)
		}
		c.net.Reconnect(c.founders[follower])
	})
}

// A topic forgets its keys if their source has changed, even if it changed back before any partition
// noticed. Other changes keep the keys.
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
				c := startCluster(t, 3)
				defer c.stopAll()
				topic := c.createOn("payments", on.Set, 0, 1, 2)
				putKeys(t, c.nodes[0], topic, 0, 2, []byte("wrong"))
				for _, change := range test.changes {
					if err := c.nodes[1].AlterTopic(t.Context(), topic, change); err != nil {
						t.Fatal(err)
					}
				}
				want := []batch.Offset{0, 1}
				if test.forgets {
					want = append(want, 2, 3)
				}
				for range 2 { // the keys are forgotten only once
					c.stopAll()
					c.startAll()
					leader := c.nodes[c.leader(topic, 0)]
					putKeys(t, leader, topic, 0, 2, []byte("corrected"))
					checkStored(t, leader, topic, want...)
				}
			})
		})
	}
}
