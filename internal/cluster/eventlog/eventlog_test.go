package eventlog

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/base/raftid"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

func TestSensitiveConfigValuesAreHidden(t *testing.T) {
	for _, name := range []string{"ssl.key.password", "setting.of.a.newer.version"} {
		if got := configValue(metadata.Settings{name: "secret"}, name, settings.Broker); got != "(hidden)" {
			t.Errorf("value of %s = %q, want (hidden)", name, got)
		}
	}
}

func TestAddedPartitionsAreWarnedAboutOnlyInPartitionScope(t *testing.T) {
	for scope, want := range map[string]int{"partition": 1, "topic": 0} {
		var logs logtest.Buffer
		var m Metadata
		m.init(logs.Logger())
		for partitions := 1; partitions <= 2; partitions++ {
			own := metadata.Settings{"dedup.by": "header", "dedup.scope": scope}
			m.TopicChanged(&metadata.Topic{Settings: own, Partitions: make([]metadata.Partition, partitions)})
			m.Live.Store(true)
		}
		logtest.WantCounts(t, logs.String(), map[string]int{"WARN": want, "set dedup.scope=topic": want})
	}
}

func TestSplitOfATopicThatIsKeptTogetherIsWarnedAboutOnce(t *testing.T) {
	on := func(placement string, second ...int32) *metadata.Topic {
		partitions := []metadata.Partition{{Replicas: []int32{1, 2}}, {Replicas: second}}
		return &metadata.Topic{Settings: metadata.Settings{"dedup.placement": placement}, Partitions: partitions}
	}
	for name, test := range map[string]struct {
		versions []*metadata.Topic
		want     int
	}{
		"created whole":   {[]*metadata.Topic{on("together", 1, 2)}, 0},
		"created split":   {[]*metadata.Topic{on("together", 1, 3)}, 1},
		"split by a move": {[]*metadata.Topic{on("together", 1, 2), on("together", 1, 3), on("together", 4, 3)}, 1},
		"new placement":   {[]*metadata.Topic{on("spread", 1, 3), on("together", 1, 3)}, 1},
		"spread":          {[]*metadata.Topic{on("spread", 1, 2), on("spread", 1, 3)}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			var logs logtest.Buffer
			var m Metadata
			m.init(logs.Logger())
			m.Live.Store(true)
			for _, topic := range test.versions {
				m.TopicChanged(topic)
			}
			logtest.WantCounts(t, logs.String(), map[string]int{"WARN": test.want, "kept together": test.want})
		})
	}
}

func TestSplitWarningSuggestsIncludePinnedOnlyForAPinnedPartition(t *testing.T) {
	for pinned, want := range map[bool]int{false: 0, true: 1} {
		var logs logtest.Buffer
		var m Metadata
		m.init(logs.Logger())
		m.Live.Store(true)

		apart := metadata.Partition{Replicas: []int32{2}}
		placement := apart.Placement()
		placement.Pinned = pinned
		partitions := []metadata.Partition{{Replicas: []int32{1}}, apart.WithPlacement(placement)}
		m.TopicChanged(&metadata.Topic{Settings: metadata.Settings{"dedup.placement": "together"}, Partitions: partitions})

		logtest.WantCounts(t, logs.String(), map[string]int{"cluster rebalance": 1, "--include-pinned": want})
	}
}

// ledBy returns a replica's view of a leader. Only a leader knows the ISR.
func ledBy(leader int32, term batch.Term, isr ...int32) raftgroup.Leadership {
	l := raftgroup.Leadership{Leader: metadata.ReplicaID(leader, metadata.FirstIncarnation), Term: term, Ready: len(isr) > 0}
	for _, node := range isr {
		l.InSync = append(l.InSync, metadata.ReplicaID(node, metadata.FirstIncarnation))
	}
	return l
}

// withReplicaLogs runs a test on the leader log of node 1, which follows node 3 in all partitions.
// Node 3 is down.
func withReplicaLogs(t *testing.T, partitions int, test func(t *testing.T, events *Log, replicas []*Replica, logs *logtest.Buffer)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var logs logtest.Buffer
		events := New(logs.Logger())
		defer events.Close()
		events.Leaders.Init(1, func(node int32) bool { return node != 3 }, func() bool { return false })
		replicas := make([]*Replica, partitions)
		for i := range replicas {
			log := events.With("topic", "payments", "partition", i)
			replicas[i] = events.Leaders.Track(raftid.Group(i+1), metadata.Partition{Replicas: []int32{3, 1, 2}}.Placement, log, func() bool { return true })
			replicas[i].Observe(ledBy(3, 2))
		}
		test(t, events, replicas, &logs)
	})
}

func TestFailoverOf3000PartitionsIsSummarized(t *testing.T) {
	withReplicaLogs(t, 3000, func(t *testing.T, _ *Log, replicas []*Replica, logs *logtest.Buffer) {
		for i, r := range replicas {
			r.Observe(raftgroup.Leadership{Term: 2})
			if i%2 == 0 {
				r.Observe(ledBy(1, 3, 1))
				r.Observe(ledBy(1, 3, 1, 2))
			} else {
				r.Observe(ledBy(2, 3))
			}
		}
		logtest.WantCounts(t, logs.Take(), map[string]int{"partition leader changed": 50, "isr=1,2 removed=3": 50, "\n": 100})
		advance(loglimit.Interval)
		logtest.WantOnly(t, logs.Take(),
			`INFO msg="suppressed similar log lines" message="partition leader changed" suppressed=2950 by_topic=payments:2950 by_leader="1:1475 2:1475"`,
			`WARN msg="suppressed similar log lines" message="ISR shrank" suppressed=1450 by_topic=payments:1450 by_removed=3:1450`)
	})
}

func TestNewLeaderLogsConnectedButLaggingFollowerAfterSettling(t *testing.T) {
	withReplicaLogs(t, 1, func(t *testing.T, events *Log, replicas []*Replica, logs *logtest.Buffer) {
		replicas[0].Observe(ledBy(1, 3, 1))
		for range settleChecks - 1 {
			events.Leaders.Check()
		}
		logtest.WantOnly(t, logs.Take(), "partition leader changed")
		for range 2 * settleChecks {
			events.Leaders.Check()
		}
		replicas[0].Observe(ledBy(1, 3, 1, 2))
		logtest.WantOnly(t, logs.Take(), "isr=1 removed=2,3", "isr=1,2 added=2")
	})
}

// advance lets virtual time pass and waits until all goroutines are idle.
func advance(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}
