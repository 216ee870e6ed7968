//go:build integration

package e2e

import (
	"fmt"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// Regression test for redpanda-data/redpanda issue 5355 (see
// TestLeaderChangesUnderLoadKeepGuarantees) with a follower that installs a snapshot under load.
// While the follower is down, a producer writes and goes idle, and both other nodes delete its
// batches, so the follower can learn its state only from a snapshot. As the leader it then
// deduplicates the producer's last five batches.
func TestSnapshotInstallRestoresProducerState(t *testing.T) {
	t.Parallel()
	const segmentBytes = 64 << 10
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: []string{noLeaderRebalance, "log.retention.check.interval.ms=100"}})
	topic := replicatedTopic(t, c, map[string]string{"segment.bytes": fmt.Sprint(segmentBytes), "retention.ms": "-1"})
	down := preferred(t, c, topic)
	l := newLoad(t, c, topic, 1)
	l.client(0, "idempotent", (*loadClient).idempotent)
	l.client(0, "plain", (*loadClient).plain)
	l.client(0, "franz-go", (*loadClient).franz)
	l.client(0, "consumer", (*loadClient).consume)
	l.client(0, "ids", (*loadClient).requestIDs)
	l.awaitProgress("initially")
	if err := c.Node(down).Kill(); err != nil {
		t.Fatal(err)
	}
	var silent *loadClient
	<-l.client(0, "silent", func(k *loadClient) { silent = k; k.produce(10, 0, 0) })
	defer silent.disconnect()
	<-l.client(0, "bulk", func(k *loadClient) { k.produce(5, segmentBytes/2, 0) })
	holds := func(node int) bool {
		segment, _, _ := findInLogs(t, c.Config(node).Data, silent.producer)
		return segment != ""
	}
	if !holds(leaderOf(t, c, topic, down)) {
		t.Fatal("stored records not found in the leader's segments")
	}
	l.deleteRecords(down)
	eventually(t, func() (bool, string) {
		holders := slices.DeleteFunc([]int{0, 1, 2}, func(node int) bool { return !holds(node) })
		// A leader retains segments for a follower for ten minutes; a restart releases them.
		if leader := leaderOf(t, c, topic, down); slices.Equal(holders, []int{leader}) {
			terminate(t, c.Node(leader))
			if err := c.Start(leader); err != nil {
				t.Fatal(err)
			}
			l.awaitProgress("leader restarted")
		}
		return len(holders) == 0, "deleted records are still on disk"
	})

	if err := c.Start(down); err != nil {
		t.Fatal(err)
	}
	awaitFullISR(t, c, topic)
	eventually(t, func() (bool, string) {
		l.elect()
		silent.deliver() // checks the offsets
		return silent.node == down || t.Failed(), "a different node handled the retries"
	})
	l.awaitProgress("restored follower leads")
	l.stopAndVerify()
}

// deleteRecords deletes the current records of partition 0 and keeps a copy for verify.
func (l *load) deleteRecords(down int) {
	l.t.Helper()
	var log []rawclient.Batch
	eventually(l.t, func() (bool, string) {
		conn := dialNode(l.t, l.c, leaderOf(l.t, l.c, l.topic, down))
		var err error
		if log == nil {
			log, _, err = conn.ReadLog(rawclient.FetchVersion, l.topic, 0)
		}
		if err == nil {
			end := log[len(log)-1].NextOffset()
			l.deleting.Store(int64(end))
			_, err = conn.DeleteRecords(l.topic, 0, end)
		}
		return err == nil, fmt.Sprint(err)
	})
	l.deleted = map[int32][]rawclient.Batch{0: log}
}
