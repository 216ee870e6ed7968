package partition

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/lostrange"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/lossrules"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/testutil/sectiontest"
)

// useEverySection has the leader of a compacted partition use each feature that has a snapshot
// section, and returns the sections. All entries that have set them are then in sealed segments.
func useEverySection(l *clusterNode) snapshot.Sections {
	c := l.c
	c.T.Helper()

	// Transactions come first, because a topic with idempotency keys rejects them.
	first := l.beginTransaction(1, 0, 0, 7)
	c.expect(l.submitMarker(1, 7, false), first+1, nil)

	l.fetchShared(1, 1)

	var keyed Settings
	byKey(&keyed)
	c.changeKeys(func(s *keyrules.Settings) { *s = keyed.Keys }, c.nodes...)
	must(c.T, l.send("a=1 b=2").Err)

	l.setLostRange(lostrange.Of(0, 1))

	l.p.loop.Post(l.p.sm.recordAppendTime)

	// A target inside the active segment seals that segment.
	compaction := sections.Compaction{Target: l.p.Status().HighWatermark}
	l.p.loop.Post(func(time.Time) { l.p.sm.proposeCompaction(compaction) })
	c.Advance(500 * time.Millisecond)

	all := l.p.sm.appliedSections().Encode()
	sectiontest.WantAll(c.T, all)
	return all
}

func sectionsCluster(t *testing.T) (*cluster, *clusterNode) {
	c := newCluster(t, 1, func(c *cluster) { c.configure = compacted })
	return c, c.leader()
}

// wantRestored checks a replica's sections, and that they come from a snapshot and not from entries.
func wantRestored(n *clusterNode, want snapshot.Sections) {
	t := n.c.T
	t.Helper()
	loaded, err := n.Log.ExportSnapshot(n.Log.LoadedSnapshot().Index + 1)
	must(t, err)
	snap, err := snapshot.Decode("loaded", loaded, sections.Schema)
	must(t, err)

	sectiontest.WantEqual(t, snap.Sections, want)
	sectiontest.WantEqual(t, n.p.sm.appliedSections().Encode(), want)
}

func TestRestartKeepsEverySection(t *testing.T) {
	c, l := sectionsCluster(t)
	follower, _ := c.others(l)
	want := useEverySection(l)

	follower.CutPower()
	follower.Start()
	wantRestored(follower, want)
}

func TestSnapshotInstallKeepsEverySection(t *testing.T) {
	c, l := sectionsCluster(t)
	absent, _ := c.others(l)
	absent.Isolate(true)
	want := useEverySection(l)

	c.clean(l)
	c.Clock.Advance(11 * time.Minute) // the leader stops keeping segments
	c.Advance(2 * time.Second)

	absent.Isolate(false)
	c.Until("the install", func() bool { return absent.p.sm.installs.Load() == 1 })
	wantRestored(absent, want)
}

// Trimming a segment and accepting a loss write snapshots from this replay.
func TestReplayWithoutReplicaGivesEverySection(t *testing.T) {
	c, l := sectionsCluster(t)
	want := useEverySection(l)

	snap := snapshot.Snapshot{Body: c.InitialState}
	state, err := lossrules.Rules{}.Load(snap)
	must(t, err)
	for i := firstLeaderIndex; i <= l.p.sm.raft.Applied(); i++ {
		e, err := l.Log.Segments().Entry(i)
		must(t, err)
		h, _ := batch.ParseHeader(e.Data) // only that of a batch is used
		must(t, state.Apply(e, h))
	}

	state.Encode(&snap)
	sectiontest.WantEqual(t, snap.Sections, want)
}
