package expiry_test

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// putBackdated stores a record that is dated 8 days ago.
func (s standby) putBackdated(key string, value []byte) {
	b := record.Append(make([]byte, batch.HeaderSize), 0, []byte(key), value)
	h := batch.PutHeader(b, 1, time.Now().Add(-8*24*time.Hour).UnixMilli())

	acks := make(nodetest.Acks, 1)
	leader := s.Node(s.Leader(s.topic, 0))
	nodetest.Submit(s.T, leader, s.topic, &partition.Submission{Batch: b, Header: h, Done: acks, Acks: -1})
	nodetest.MustSucceed(s.T, (<-acks).Err)
}

func TestBackdatedRecordStaysForItsRetention(t *testing.T) {
	t.Parallel()
	for name, meanwhile := range map[string]func(standby){
		"nothing happens": func(standby) { nodetest.Advance(period / 4) },
		"the leader is down": func(s standby) {
			leader := s.Leader(s.topic, 0)
			s.Kill(leader)
			nodetest.Advance(period / 4)
			s.MustRestart(leader)
		},
		"all nodes are without power": func(s standby) {
			s.CrashAll(true)
			nodetest.Advance(period / 4)
			s.MustRestart(s.IDs()...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.InBubble(t, func(t *testing.T) {
				c := nodetest.StartClusterWith(t, 3, func(cfg *node.Config) { cfg.Settings.RetentionInterval = time.Second })
				defer c.StopAll()
				s := standby{c, c.CreateOn("t", map[string]string{"retention.ms": periodMillis}, c.IDs()...)}

				s.putBackdated("payment", []byte("unread"))
				expires := time.Now().Add(period)
				s.wantAfter(period/4, 0)

				meanwhile(s)
				s.wantAfter(time.Until(expires)-5*time.Second, 0)
				s.wantAfter(10 * time.Second)
			})
		})
	}
}

// A planned promotion hardly pauses retention, and a mirror's records have the source's timestamps.
func TestMirroredRecordAgesFromItsCopy(t *testing.T) {
	runStandby(t, 1, map[string]string{"retention.ms": periodMillis}, func(_ *testing.T, s standby) {
		s.putBackdated("payment", []byte("unread"))
		s.wantAfter(period/2, 0)

		s.promote(adminapi.Promotion{Forced: new(false), Checkpoint: time.Now().UnixMilli()})
		s.wantAfter(period/2-10*time.Second, 0)
		s.wantAfter(20 * time.Second)
	})
}

// A restore pauses retention, so the test asks what would expire later.
func TestRestoreKeepsAppendTimes(t *testing.T) {
	runWithTopic(t, 1, nil, func(t *testing.T, s standby) {
		s.putBackdated("payment", []byte("unread"))
		s.wantAfter(10*time.Second, 0)
		appended := time.Now().Add(-10 * time.Second)

		s.restore()
		replica, _ := s.Node(1).Partition(s.topic.ID, 0)
		extent, _ := replica.Extent()
		hour := &partition.Settings{Retention: time.Hour, RetentionBytes: -1}
		for d, want := range map[time.Duration]batch.Offset{-time.Second: 0, time.Second: 1} {
			if got := extent.ExpiredBefore(hour, appended.Add(time.Hour+d)); got != want {
				t.Errorf("%v after the retention: expired before offset %d, want %d", d, got, want)
			}
		}
	})
}

func TestBackdatedTombstoneStaysForItsRetention(t *testing.T) {
	runWithTopic(t, 1, compacted("delete.retention.ms"), func(_ *testing.T, s standby) {
		s.putBackdated("deleted", []byte("value"))
		s.putBackdated("deleted", nil)
		s.putBackdated("kept", []byte("value"))
		s.wantAfter(period-10*time.Second, 1, 2)
		s.wantAfter(time.Minute, 2)
	})
}
