package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

// leadersStay is the setting with which no leadership goes back to a first replica unless that is asked for.
const leadersStay = "auto.leader.rebalance.enable=false"

// The report of TestClusterUnderLoad (redpanda-data/redpanda issue 5355), for a follower that installs a snapshot under load. While
// it is away a producer comes and falls silent, and its batches are deleted from the disks of both others: so only by a snapshot can
// the follower catch up, and learn of that producer. When it leads, it answers the last five batches with their old offsets.
func TestSnapshotUnderLoad(t *testing.T) {
	const segmentBytes = 64 << 10
	c := startClusterAs(t, brokerproc.ClusterConfig{Nodes: 3, Set: []string{leadersStay, "log.retention.check.interval.ms=100"}})
	topic := replicatedTopic(t, c, map[string]string{"segment.bytes": fmt.Sprint(segmentBytes), "retention.ms": "-1"})
	away := preferred(t, c, topic)
	l := newLoad(t, c, topic, 1)
	l.client(0, "idempotent", (*loadClient).idempotent)
	l.client(0, "plain", (*loadClient).plain)
	l.client(0, "franz-go", (*loadClient).franz)
	l.client(0, "consumer", (*loadClient).consume)
	l.client(0, "ids", (*loadClient).askForIDs)
	l.awaitProgress("at the beginning")
	if err := c.Node(away).Kill(); err != nil {
		t.Fatal(err)
	}
	var silent *loadClient
	<-l.client(0, "silent", func(k *loadClient) { silent = k; k.produce(10, 0, 0) })
	defer silent.hangUp()
	<-l.client(0, "bulk", func(k *loadClient) { k.produce(5, segmentBytes/2, 0) })
	holds := func(node int) bool { return inSegments(t, c.Config(node).Data, silent.producer) }
	if !holds(leaderOf(t, c, topic, away)) {
		t.Fatal("what is stored is not found in the segments")
	}
	l.deleteRecords(away)
	eventually(t, func() (bool, string) {
		holders := slices.DeleteFunc([]int{0, 1, 2}, func(node int) bool { return !holds(node) })
		// A leader keeps segments for a follower for ten minutes, and gives them up as a follower.
		if leader := leaderOf(t, c, topic, away); slices.Equal(holders, []int{leader}) {
			terminate(t, c.Node(leader))
			if err := c.Start(leader); err != nil {
				t.Fatal(err)
			}
			l.awaitProgress("the leader was restarted")
		}
		return len(holders) == 0, "deleted records are on a disk"
	})

	if err := c.Start(away); err != nil {
		t.Fatal(err)
	}
	awaitWhole(t, c, topic)
	eventually(t, func() (bool, string) {
		l.elect()
		silent.deliver() // which compares the offsets
		return silent.node == away || t.Failed(), "another node answers the retries"
	})
	l.awaitProgress("the follower that was away leads")
	l.end()
}

// deleteRecords deletes what partition 0 holds now, and keeps a copy to judge.
func (l *load) deleteRecords(away int) {
	l.t.Helper()
	var log []rawclient.Batch
	eventually(l.t, func() (bool, string) {
		conn := dialNode(l.t, l.c, leaderOf(l.t, l.c, l.topic, away))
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

// inSegments reports whether any segment in a data directory holds a text.
func inSegments(t *testing.T, data, text string) bool {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(data, "groups", "*", "*.log"))
	if err != nil {
		t.Fatal(err)
	}
	return slices.ContainsFunc(files, func(file string) bool {
		content, err := os.ReadFile(file)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			t.Fatal(err)
		}
		return bytes.Contains(content, []byte(text))
	})
}
