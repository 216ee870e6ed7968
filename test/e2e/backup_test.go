//go:build soak

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/backup"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// A cluster is backed up under load, while replicas move and a node is killed. The restored node has
// all that was acknowledged before the last run, and grows to three nodes that survive its loss.
func TestBackupRestoresAndGrows(t *testing.T) {
	t.Parallel()
	const topic, partitions = "payments", 3
	set := []string{"log.segment.entries=64", "offsets.topic.num.partitions=2"}
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: set})
	dir := filepath.Join(t.TempDir(), "backup")
	mustRun(t, c.Node(0), "", "topic", "create", topic, "--partitions", "3", "--replication-factor", "2")

	ctx, stop := context.WithCancel(t.Context())
	var producers sync.WaitGroup
	defer producers.Wait()
	defer stop()
	client := newFranz(t, c.Node(0), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0))
	var acked [partitions]atomic.Int64
	for p := range int32(partitions) {
		producers.Go(func() {
			for ctx.Err() == nil {
				value := strconv.AppendInt(nil, acked[p].Load(), 10)
				if err := client.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Partition: p, Value: value}).FirstErr(); err != nil {
					t.Error(err)
					return
				}
				acked[p].Add(1)
			}
		})
	}
	var before [partitions]int64
	backUp := func() (s backup.Summary) {
		for p := range before {
			eventually(t, func() (bool, string) { return acked[p].Load() > before[p]+100, "the producer makes no progress" })
			before[p] = acked[p].Load()
		}
		noError(t, json.Unmarshal([]byte(mustRun(t, c.Node(0), "", "backup", dir, "--json")), &s))
		return s
	}
	backUp()
	mustRun(t, c.Node(0), "", "topic", "alter", topic, "--replication-factor", "3")
	backUp()
	mustRun(t, c.Node(0), "", "cluster", "status", "--wait")
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 1, 150, -1)
	noError(t, kadm.NewClient(client).CommitAllOffsets(t.Context(), "billing", offsets))
	noError(t, c.Node(2).Kill())
	noError(t, json.Unmarshal([]byte(mustRun(t, c.Node(0), "", "backup", dir, "--json")), new(backup.Summary))) // during the failover
	noError(t, c.Start(2))
	awaitNodes(t, c)
	summary := backUp()
	stop()

	first := brokerproc.Config{Binary: oncemq(t), Data: filepath.Join(t.TempDir(), "data"), Set: set, Peer: freeAddr(t)}
	for _, args := range [][]string{{"restore", dir, "--data", first.Data}, {"check-data", first.Data}} {
		out, err := exec.CommandContext(t.Context(), oncemq(t), args...).CombinedOutput()
		if t.Logf("%s", out); err != nil {
			t.Fatal(err)
		}
	}
	wantBackup := func(b *brokerproc.Broker) {
		t.Helper()
		for _, p := range slices.DeleteFunc(slices.Clone(summary.Partitions), func(p backup.Partition) bool { return p.Topic != topic }) {
			var want strings.Builder
			for i := range max(p.End, before[p.Partition]) {
				fmt.Fprintln(&want, i)
			}
			if got := mustRun(t, b, "", "consume", topic, "-p", fmt.Sprint(p.Partition), "-o", "beginning", "-e"); got != want.String() {
				t.Fatalf("partition %d has %d records, want 0 to %d once each", p.Partition, strings.Count(got, "\n"), max(p.End, before[p.Partition])-1)
			}
		}
		committed, err := kadm.NewClient(newFranz(t, b)).FetchOffsets(t.Context(), "billing")
		if err != nil || committed[topic][1].At != 150 {
			t.Fatalf("committed offsets = %v, %v, want 150", committed, err)
		}
	}
	restored := ownBroker(t, first)
	wantBackup(restored)

	var joined *brokerproc.Broker
	for range 2 {
		joined = ownBroker(t, brokerproc.Config{Data: filepath.Join(t.TempDir(), "data"), Set: set, Peer: freeAddr(t), Join: []string{first.Peer}})
	}
	mustRun(t, restored, "", "cluster", "status", "--wait")
	terminate(t, restored)
	wantBackup(joined)
	mustRun(t, joined, "more\n", "produce", topic)
}

// The runbook also restores the backups of earlier releases, with their replication factors.
func TestBackupRestoresAndGrowsFromEarlierReleases(t *testing.T) {
	t.Parallel()
	for _, release := range []string{brokerproc.SecondRelease, brokerproc.ThirdRelease, brokerproc.FourthRelease, brokerproc.FifthRelease} {
		t.Run(release, func(t *testing.T) { followRestoreRunbook(t, buildRelease(t, release)) })
	}
}
