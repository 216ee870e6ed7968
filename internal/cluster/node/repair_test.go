//go:build integration || race

package node_test

import (
	"errors"
	"path/filepath"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/repair"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// diverge restarts a node with a wrong producer state, and lets the replicas compare theirs.
func diverge(c *nodetest.Corruptible, victim int32) {
	t := c.T
	t.Helper()
	c.Stop(victim)
	names := nodetest.FilesOf(t, c.Disk(victim), 1, ".base")
	snap, err := snapshot.Read(c.Disk(victim), names[len(names)-1], sections.Schema)
	if err != nil {
		t.Fatal(err)
	}
	table, err := dedupe.Parse(snap.Body)
	if err != nil {
		t.Fatal(err)
	}
	table.RaiseAllWatermarks()
	snap.Body = table.AppendTo(nil)
	if err := errors.Join(snapshot.Write(c.Disk(victim), filepath.Dir(names[0]), snap), c.Start(victim)); err != nil {
		t.Fatal(err)
	}
	c.AwaitLeader(1)
	nodetest.Advance(repair.ChecksumComparisonInterval)
	c.Produce(1) // after a checksum entry
	nodetest.Advance(2 * repair.ChecksumComparisonInterval)
}

// A replica whose producer state a majority contradicts is rebuilt, also if it leads.
func TestDivergedReplicaIsRebuilt(t *testing.T) {
	t.Parallel()
	for name, victim := range map[string]int32{"leader": 1, "follower": 3} {
		t.Run(name, func(t *testing.T) {
			nodetest.RunCorruptible(t, func(t *testing.T, c *nodetest.Corruptible) {
				diverge(c, victim)
				c.AwaitRebuilt(victim)
				c.Produce(1)
			})
		})
	}
}
