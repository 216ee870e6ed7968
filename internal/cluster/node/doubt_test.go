package node

import (
	"regexp"
	"testing"
	"time"
)

// Node 1 has lost the newest record, and node 3 never had it. The two meet briefly, and again much
// later, just before the intact node 2 returns. The time in between is no wait for node 2.
func TestWaitForAbsentVoterRestartsWithoutMajority(t *testing.T) {
	t.Parallel()
	oneSegment := func(cfg *Config) { cfg.Settings.SegmentEntries, cfg.Settings.WALBytes = 1000, 0 }
	runCorruptibleWith(t, oneSegment, func(t *testing.T, c *corruptible) {
		c.produce(1)
		c.net.isolate(c.founders[2])
		c.produceNewest()
		c.crashAll(true)
		corruptNewest(t, c.fs[0], diskCorruptions["lost write"], true)
		c.startUnlessCorrupt(0, 2)()
		advance(6 * time.Second)
		if logs := c.logs[0].String() + c.logs[2].String(); !regexp.MustCompile("election waits for all voters.*payments").MatchString(logs) {
			t.Fatalf("the partition does not wait for node 2:\n%s", logs)
		}
		c.net.isolate(c.founders[2])
		advance(30 * time.Second)
		c.net.reconnect(c.founders[2])
		advance(10 * time.Second)
		c.startUnlessCorrupt(1)()
		c.produce(1) // fails unless it gets the offset after the newest record
	})
}
