//go:build integration

package main

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/fakebroker"
	"github.com/oncemq/oncemq/test/internal/harness"
)

// A fault is held until it has taken effect, its time is over and every partition has stored a
// record after that.
func TestHoldNeedsEvidenceAndProgress(t *testing.T) {
	const s, never = time.Second, time.Hour
	for _, test := range []struct {
		name                   string
		effect, stored, lasted time.Duration
		injected               bool
		problem                string
	}{
		{"failover after the fault's time", 2 * s, 20 * s, 20 * s, true, ""},
		{"no effect", never, 20 * s, effectTimeout, false, ""},
		{"stored only before the end", 2 * s, 6 * s, 7*s + livenessTimeout, true, "t/0 stored nothing"},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, start := newChaosTest(chaos.New("", io.Discard), config{}), time.Now()
				c.AddTopic(rawclient.Topic{Name: "t"}, 1)
				p := &probe{at: c.Partitions[0]}
				c.probes = []*probe{p}
				defer time.AfterFunc(test.stored, func() { p.success(time.Now()) }).Stop()
				injected, err := c.hold(t.Context(), fault{kind: hungDisk, duration: 5 * s}, func() (bool, error) {
					return time.Since(start) >= test.effect, nil
				})
				if lasted := time.Since(start).Truncate(s); injected != test.injected || err != nil || lasted != test.lasted {
					t.Errorf("hold = %t, %v after %v; want %t after %v", injected, err, lasted, test.injected, test.lasted)
				}
				fakebroker.WantError(t, c.TakeFailures(), test.problem)
			})
		})
	}
}

func TestLeaderChangesAreLimitedPerFault(t *testing.T) {
	c := newFixture(t)
	for _, test := range []struct {
		kind    kind
		changes int32
		problem string
	}{
		{hungDisk, 6, ""},
		{hungDisk, 7, "t/0 had 7 leader changes, limit 6"},
		{slowDisks, 2, ""},
		{slowDisks, 3, "t/0 had 3 leader changes, limit 2"},
	} {
		before := c.routes.epochs()
		c.routes.update(0, time.Now(), metadata(c, 1, before[0]+test.changes, three, three))
		if got := c.countElections(fault{kind: test.kind}, before); got != test.changes {
			t.Errorf("%s: counted %d leader changes, want %d", test.kind, got, test.changes)
		}
		fakebroker.WantError(t, c.TakeFailures(), test.problem)
	}
	if got, want := c.elections.String(), "slow-disks 3, hung-disk 7"; !strings.HasSuffix(got, want) {
		t.Errorf("report = %q, want it to end with %q", got, want)
	}
}

func TestOutageLimitDependsOnFault(t *testing.T) {
	for _, test := range []struct {
		kind    kind
		outage  time.Duration
		problem string
	}{
		{largePackets, 10 * time.Second, ""},
		{largePackets, 11 * time.Second, "large-packets: longest outage is 11s, limit 10s"},
		{hungDisk, 4 * time.Second, "p99 outage is 4s"},
		{fullFollower, 7 * time.Second, "full-follower: longest outage is 7s, limit 6s"},
	} {
		o := newOutages()
		for range minPercentileSamples {
			o.add(test.kind, ofLeader, test.outage)
		}
		fakebroker.WantError(t, o.checkLimits(3*time.Second, 6*time.Second), test.problem)
	}
}

func TestStorageErrorIsValidOnlyWithBadDisk(t *testing.T) {
	for full, violation := range map[bool]string{true: "", false: "error code 56 although no disk is full"} {
		c := newFixture(t)
		c.cfg.faults = []kind{fullFollower}
		c.pool = newPool(c)
		c.badDisk.Store(full)
		p := newProducer(c, 0)
		p.Begin(4, 0)
		p.Next(0)
		conn, _ := fakebroker.Client(t, fakebroker.Produced(harness.CodeStorage, -1))
		fakebroker.WantError(t, p.SendUnacked(conn), "batch rejected")
		fakebroker.WantError(t, c.Err(), violation)
	}
}
