package partition

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func withRules1(c *cluster) { c.rules = dedupe.Rules1 }

// rollingRestart restarts each node from a snapshot of the whole log, and returns the leader.
func (c *cluster) rollingRestart() *clusterNode {
	for _, n := range c.nodes {
		c.leader().stored(batchOf(-1, -1, -1, 1, make([]byte, segmentBytes)))
		c.leader().stored(batchOf(-1, -1, -1, 1, []byte("x")))
		c.Advance(time.Second)
		n.Kill(true)
		n.Start()
	}
	return c.leader()
}

func wantStoredWithoutOffset(t *testing.T, a Ack) {
	t.Helper()
	if a.Err != nil || a.Base != -1 || a.Decision.Reason != dedupe.BeforeLeaderChange {
		t.Fatalf("ack = %+v, want a success without an offset", a)
	}
}

// A rolling restart loses the saved windows. Rules1 then rejects batches that are stored.
func TestOldRetryAfterRollingRestart(t *testing.T) {
	for _, rules := range []uint16{dedupe.Rules1, dedupe.Rules2} {
		c := newCluster(t, 209, func(c *cluster) { c.rules = rules })
		l := failOverWithUnackedBatches(c)
		for n := range batch.Sequence(10) {
			l.stored(next(7, 6+n))
		}
		if base := l.stored(next(7, 1)); base != 1 {
			t.Fatalf("rules %d: retry before the restart is at offset %d, want 1", rules, base)
		}
		l = c.rollingRestart()
		end := l.p.Status().NextOffset
		for n := range batch.Sequence(6) {
			if a := l.produce(next(7, n)); rules == dedupe.Rules1 {
				wantRejected(t, a, dedupe.Stale)
			} else {
				wantStoredWithoutOffset(t, a)
			}
		}
		wantRejected(t, l.produce(next(7, 10)), dedupe.Stale) // sixth-oldest, all under one leader
		if base := l.stored(next(7, 11)); base != 11 || l.p.Status().NextOffset != end {
			t.Fatalf("rules %d: retry is at offset %d, status = %+v; want 11 and nothing new", rules, base, l.p.Status())
		}
	}
}

// A known offset takes precedence over a success without one, also for a caught-up producer.
func TestOldRetryKeepsOffsetWhileKnown(t *testing.T) {
	l := failOverWithUnackedBatches(newCluster(t, 210, nil))
	for n := range batch.Sequence(6) {
		l.stored(next(7, 1+n))
	}
	if base := l.stored(next(7, 1)); base != 1 {
		t.Fatalf("retry is at offset %d, want 1", base)
	}
	wantStoredWithoutOffset(t, l.produce(next(7, 0)))
}

func TestRestartOfSingleVoterIsNoLeaderChange(t *testing.T) {
	fs := memfs.New()
	s := openStack(t, fs, 1)
	must(t, s.produce(next(7, 0)).Err)
	s.close()
	s = openStack(t, fs, 1)
	defer s.close()
	for n := range batch.Sequence(5) {
		must(t, s.produce(next(7, 1+n)).Err)
	}
	wantRejected(t, s.produce(next(7, 0)), dedupe.Stale)
}

// No entry of the newer rules is written until the host allows it, and then only with the
// next batch. Batches from before the switch count as stored afterward.
func TestRulesSwitchWithNextBatch(t *testing.T) {
	c := newCluster(t, 211, withRules1)
	l := failOverWithUnackedBatches(c)
	l.stored(next(7, 6))
	allow := func(rules uint16) {
		for _, n := range c.nodes {
			n.rules.Store(uint32(rules))
		}
		c.Advance(time.Second)
	}
	newEntries := func() (kinds []seglog.Kind) {
		for i, log := firstLeaderIndex, l.Log.Segments(); i <= log.LastIndex(); i++ {
			e, err := log.Entry(i)
			must(t, err)
			if e.Kind == seglog.KindRules || e.Kind == seglog.KindLeaderChange {
				kinds = append(kinds, e.Kind)
			}
		}
		return kinds
	}
	allow(dedupe.Rules1)
	l.stored(next(7, 7))
	if allow(dedupe.Rules2); len(newEntries()) > 0 {
		t.Fatalf("entries before the first batch at version 2 = %v, want none", newEntries())
	}
	l.submit(next(7, 8), -1)
	l.stored(next(7, 9))
	if got, want := newEntries(), []seglog.Kind{seglog.KindRules, seglog.KindLeaderChange}; !slices.Equal(got, want) {
		t.Fatalf("entries = %v, want %v", got, want)
	}
	c.Advance(time.Second)
	l.Kill(true)
	l.Start()
	l = c.rollingRestart()
	l.stored(next(7, 10))
	wantStoredWithoutOffset(t, l.produce(next(7, 0)))
}

func (c *cluster) setLogAppendTime(on bool) {
	settings := testSettings()
	settings.LogAppendTime, settings.TimestampBeforeMax = on, 0
	if !on {
		settings.TimestampBeforeMax = math.MaxInt64
	}
	for _, n := range c.nodes {
		n.p.ApplyConfig(func() *Settings { return settings })
	}
	c.Run()
}

func TestRetryGetsOriginalAppendTime(t *testing.T) {
	c := newCluster(t, 212, nil)
	l := c.leader()
	l.stored(next(7, 0))
	c.setLogAppendTime(true)
	a, b := c.others(l)
	a.Frozen, b.Frozen = true, true
	original := l.submit(next(7, 1), -1)
	c.Run()
	want := c.Clock.Now().UnixMilli()
	c.Advance(50 * time.Millisecond)
	retry := l.submit(next(7, 1), -1)
	c.Run()
	a.Frozen, b.Frozen = false, false
	c.Until("the retry is acknowledged", retry.ended)
	check := func(when string, a Ack, want int64) {
		t.Helper()
		if a.Err != nil || a.Decision.AppendTime != want {
			t.Fatalf("%s: ack = %+v, want append time %d", when, a, want)
		}
	}
	check("original", original.ack, want)
	check("in flight", retry.ack, want)
	stored, err := l.p.Read(nil, 1, 0, true)
	must(t, err)
	if h, err := batch.CheckStored(stored); err != nil || h.AppendTime() != want {
		t.Fatalf("stored batch = %+v, %v; want append time %d", h, err, want)
	}
	check("original with CreateTime", l.produce(next(7, 0)), 0)

	c.setLogAppendTime(false)
	check("new batch with CreateTime", l.produce(next(7, 2)), 0)
	check("after a change of the setting", l.produce(next(7, 1)), want)
	l = c.rollingRestart()
	check("after restarts from snapshots", l.produce(next(7, 1)), want)
	for n := range batch.Sequence(6) {
		l.stored(next(7, 3+n))
	}
	check("from a saved window", l.produce(next(7, 1)), want)
}

func TestRules1KeepsCreateTime(t *testing.T) {
	s := openFilesWith(t, memfs.New(), 1, snapshot.Snapshot{Body: dedupe.New(dedupe.Rules1, 0).AppendTo(nil)})
	s.settings.LogAppendTime = true
	s.opened()
	defer s.close()
	if a := s.produce(next(7, 0)); a.Err != nil || a.Decision.AppendTime != 0 {
		t.Fatalf("ack at version 1 = %+v, want no append time", a)
	}
	s.host.rules.Store(uint32(dedupe.Rules2))
	if a := s.produce(next(7, 1)); a.Err != nil || a.Decision.AppendTime == 0 || s.produce(next(7, 1)).Decision.AppendTime != a.Decision.AppendTime {
		t.Fatalf("ack of the first batch at version 2 = %+v, want an append time that its retry gets too", a)
	}
}
