package expiry_test

import (
	"errors"
	"maps"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// period is the retention or lag of the mirrors, and outage is much longer.
const (
	period       = 2 * time.Minute
	periodMillis = "120000"
	outage       = 5 * period
)

// standby is a cluster with a mirror. The tests write to its partition directly, as only the server
// tells the copier from other clients.
type standby struct {
	*nodetest.Cluster
	topic *metadata.Topic
}

func runStandby(t *testing.T, nodes int, configs map[string]string, test func(*testing.T, standby)) {
	stored := metadata.MirrorNotes(adminapi.NewMirror{}, 1)
	maps.Copy(stored, configs)
	runWithTopic(t, nodes, stored, test)
}

func runWithTopic(t *testing.T, nodes int, configs map[string]string, test func(*testing.T, standby)) {
	nodetest.InBubble(t, func(t *testing.T) {
		c := nodetest.StartClusterWith(t, nodes, func(cfg *node.Config) {
			cfg.Settings.RetentionInterval = time.Second
			cfg.Settings.CleanerBackoff = time.Second
		})
		defer c.StopAll()

		test(t, standby{c, c.CreateOn("t", configs, c.IDs()...)})
	})
}

func (s standby) put(key int, value []byte) {
	nodetest.PutKeys(s.T, s.Node(1), s.topic, key, key+1, value)
}

func (s standby) promote(p adminapi.Promotion) {
	n := s.Node(1)
	p.Time = time.Now().UnixMilli()
	nodetest.MustSucceed(s.T, n.AlterTopic(s.T.Context(), s.topic, s.topic.MirrorChange(adminapi.MirrorSealed)))

	sealed, _ := n.Topics().ByID(s.topic.ID)
	nodetest.MustSucceed(s.T, n.AlterTopic(s.T.Context(), sealed, sealed.PromotionChange(p)))
}

func (s standby) wantAfter(d time.Duration, offsets ...batch.Offset) {
	s.T.Helper()
	nodetest.Advance(d)
	nodetest.CheckStored(s.T, s.Node(1), s.topic, offsets...)
}

// A mirror follows its source's log start, whatever limits it has copied.
func TestMirrorHasNoRetention(t *testing.T) {
	t.Parallel()
	for name, limit := range map[string]string{"retention.bytes": "0", "retention.ms": "1000"} {
		t.Run(name, func(t *testing.T) {
			runStandby(t, 1, map[string]string{name: limit, "segment.ms": "1000"}, func(_ *testing.T, s standby) {
				s.put(0, []byte("older"))
				s.wantAfter(10*time.Second, 0)
				s.put(1, []byte("newer"))
				s.wantAfter(10*time.Second, 0, 1)
			})
		})
	}
}

func TestPromotionPausesRetention(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		forced        *bool
		checkpointAge time.Duration
		pause         time.Duration
	}{
		"forced":                   {new(true), time.Second, period},
		"without a recorded kind":  {nil, time.Second, period},
		"planned, and long sealed": {new(false), outage, period},
		"planned":                  {new(false), 30 * time.Second, 30 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			runStandby(t, 1, map[string]string{"retention.ms": periodMillis}, func(_ *testing.T, s standby) {
				s.put(0, []byte("unread"))
				s.wantAfter(outage, 0)

				s.promote(adminapi.Promotion{Forced: test.forced, Checkpoint: time.Now().Add(-test.checkpointAge).UnixMilli()})
				s.CrashAll(true)
				s.MustRestart(1)
				s.wantAfter(test.pause-10*time.Second, 0)
				s.wantAfter(20 * time.Second)
			})
		})
	}
}

// An operator whose disk fills can end the pause with either limit.
func TestLowerLimitsApplyAfterAForcedPromotion(t *testing.T) {
	t.Parallel()
	for _, limit := range []string{"retention.bytes=0", "retention.ms=1000"} {
		t.Run(limit, func(t *testing.T) {
			runStandby(t, 1, map[string]string{"retention.ms": periodMillis}, func(t *testing.T, s standby) {
				s.put(0, []byte("unread"))
				s.promote(adminapi.Promotion{Forced: new(true)})
				nodetest.AlterTopic(t, s.Node(1), s.topic, limit)
				s.wantAfter(10 * time.Second)
			})
		})
	}
}

func compacted(name string) map[string]string {
	return map[string]string{"cleanup.policy": "compact", "segment.ms": "1000", "min.cleanable.dirty.ratio": "0", name: periodMillis}
}

func TestTombstoneOutlastsAnOutage(t *testing.T) {
	runStandby(t, 1, compacted("delete.retention.ms"), func(_ *testing.T, s standby) {
		s.put(0, []byte("deleted"))
		s.put(0, nil)
		s.put(1, []byte("kept"))
		s.wantAfter(outage, 1, 2)

		s.promote(adminapi.Promotion{Forced: new(true)})
		s.put(2, []byte("new"))
		s.wantAfter(period-10*time.Second, 1, 2, 3)
		s.wantAfter(20*time.Second, 2, 3)
	})
}

func TestReplacedValueOutlastsAnOutage(t *testing.T) {
	runStandby(t, 1, compacted("min.compaction.lag.ms"), func(_ *testing.T, s standby) {
		s.put(0, []byte("replaced"))
		s.put(0, []byte("kept"))
		s.wantAfter(outage, 0, 1)

		s.promote(adminapi.Promotion{Forced: new(true)})
		s.wantAfter(period-10*time.Second, 0, 1)
		s.wantAfter(20*time.Second, 1)
	})
}

func TestMirrorIsCompactedWhileRecordsArrive(t *testing.T) {
	t.Parallel()
	for name, want := range map[string][]batch.Offset{"delete.retention.ms": {2}, "min.compaction.lag.ms": {1, 2}} {
		t.Run(name, func(t *testing.T) {
			runStandby(t, 1, compacted(name), func(_ *testing.T, s standby) {
				s.put(0, []byte("deleted"))
				s.put(0, nil)
				nodetest.Advance(period + 30*time.Second)

				s.put(1, []byte("later"))
				s.wantAfter(10*time.Second, want...)
			})
		})
	}
}

// min.insync.replicas is meant for the producers after the promotion, and is capped at the replication
// factor.
func TestMinInSyncReplicasAppliesFromThePromotion(t *testing.T) {
	runStandby(t, 3, map[string]string{"min.insync.replicas": "4"}, func(t *testing.T, s standby) {
		id := nodetest.ProducerID(t, s.Node(1))
		produce := func(sequence int32) error {
			return nodetest.ProduceAt(t, s.Node(s.Leader(s.topic, 0)), s.topic, 0, id, sequence).Err
		}

		s.Kill(3)
		nodetest.Advance(time.Minute)
		nodetest.MustSucceed(t, produce(0))

		s.promote(adminapi.Promotion{})
		nodetest.Advance(time.Second)
		if err := produce(1); !errors.Is(err, partition.ErrNotEnoughReplicas) {
			t.Fatalf("with two of three replicas: %v, want ErrNotEnoughReplicas", err)
		}

		s.MustRestart(3)
		nodetest.Advance(10 * time.Second)
		nodetest.MustSucceed(t, produce(1))
	})
}
