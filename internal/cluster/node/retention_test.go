package node

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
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

// Records are deleted if two of three nodes consider them expired, and not if the leader alone
// does.
func TestRetentionNeedsAMajority(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		change func(*settings.Values)
		topic  map[string]string
		ahead  time.Duration
	}{
		"time":  {change: func(v *settings.Values) { v.Retention = time.Second }},
		"size":  {change: func(v *settings.Values) { v.RetentionBytes = 0 }},
		"clock": {change: func(*settings.Values) {}, topic: map[string]string{"retention.ms": "604800000"}, ahead: 8 * day},
	} {
		for odd, want := range map[int]batch.Offset{1: 0, 2: 1} {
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
					c.kill(2) // a replica that is down agrees to nothing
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

// A leader that has not heard of a longer retention deletes nothing, with or without its lease.
func TestRetentionNeedsConfirmedMetadata(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		defer c.stopAll()
		c.restartWith(0, nil)
		leader, follower, _ := c.roles()
		n, topic := c.nodes[follower], c.createOn("payments", map[string]string{"retention.ms": "500"}, follower)
		c.net.isolate(c.founders[follower])
		if err := c.nodes[leader].AlterTopic(t.Context(), topic, metadata.Change{Set: metadata.Settings{"retention.ms": "-1"}}); err != nil {
			t.Fatal(err)
		}
		if a := produceAt(t, n, topic, 0, producerID(t, n), 0); a.Err != nil {
			t.Fatal(a.Err)
		}
		advance(20 * time.Second)
		c.net.reconnect(c.founders[follower])
		advance(20 * time.Second)
		if got := c.logStart(topic); got != 0 {
			t.Errorf("log start = %d, want 0", got)
		}
	})
}

// A producer stays deduplicated while only its leader considers it expired.
func TestProducerExpirationNeedsAMajority(t *testing.T) {
	t.Parallel()
	for odd, expires := range map[int]bool{1: false, 2: true} {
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
		c.logs = make([]logBuffer, 3)
		c.restartWith(1, func(v *settings.Values) { v.OffsetsRetention = time.Minute })
		for _, ahead := range []time.Duration{8 * day, -8 * day, 0} {
			c.clocks[0].ahead.Store(int64(ahead))
			advance(2 * statusInterval)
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
		c.net.isolate(c.founders[0])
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

func TestAgree(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		votes  map[int32]int64
		nodes  []int32
		legacy []int32
		want   int64 // -1: no majority
	}{
		"the median":                    {map[int32]int64{1: 9, 2: 5, 3: 1}, []int32{1, 2, 3}, nil, 5},
		"not above this node":           {map[int32]int64{1: 1, 2: 5, 3: 9}, []int32{1, 2, 3}, nil, 1},
		"one down":                      {map[int32]int64{1: 9, 3: 1}, []int32{1, 2, 3}, nil, 1},
		"two down":                      {map[int32]int64{1: 9}, []int32{1, 2, 3}, nil, -1},
		"two replicas":                  {map[int32]int64{1: 9, 2: 5, 3: 9}, []int32{1, 2}, nil, 5},
		"one replica":                   {map[int32]int64{1: 9, 2: 5, 3: 5}, []int32{1}, nil, 9},
		"five replicas":                 {map[int32]int64{1: 9, 2: 9, 3: 5, 4: 1, 5: 1}, []int32{1, 2, 3, 4, 5}, nil, 5},
		"one of the first release":      {map[int32]int64{1: 9, 2: 5}, []int32{1, 2, 3}, []int32{3}, 5},
		"two of the first release":      {map[int32]int64{1: 9}, []int32{1, 2, 3}, []int32{2, 3}, 9},
		"one down, one of that release": {map[int32]int64{1: 9}, []int32{1, 2, 3}, []int32{3}, -1},
	} {
		p := &poll{self: 1, voters: map[int32]voter{}, legacy: test.legacy}
		for node, vote := range test.votes {
			p.voters[node] = voter{now: time.UnixMilli(vote)}
		}
		got, ok := agree(p, test.nodes, func(v voter) int64 { return v.now.UnixMilli() })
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
		if err := deleteAndFence(t.Context(), n, topic); err != nil {
			t.Fatal(err)
		}
		c.clocks[1].ahead.Store(int64(8 * day))
		advance(2 * statusAgeMax)
		if a := produceAt(t, n, c.createOn("payments", nil, 0), 0, id, 5); a.Err != nil {
			t.Errorf("the surviving producer: %+v", a)
		}
	})
}
