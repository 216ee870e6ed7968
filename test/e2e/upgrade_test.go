//go:build soak

package e2e

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func buildRelease(t *testing.T, commit string) string {
	t.Helper()
	binary, err := brokerproc.BuildCommit(t.Context(), commit, t.TempDir())
	noError(t, err)
	return binary
}

// restartWith stops a node if it runs, and starts it with a binary.
func restartWith(t *testing.T, c *brokerproc.Cluster, node int, binary string) {
	t.Helper()
	select {
	case <-c.Node(node).Done():
	default:
		terminate(t, c.Node(node))
	}
	noError(t, c.StartWith(node, func(cfg *brokerproc.Config) { cfg.Binary = binary }))
}

func wantExit(t *testing.T, b *brokerproc.Broker, code int, text string) {
	t.Helper()
	if got, err := waitExit(t, b); err != nil || got != code || !strings.Contains(b.Output(), text) {
		_ = b.Kill()
		t.Fatalf("exit code = %d (%v), want %d and %q:\n%s", got, err, code, text, b.Output())
	}
}

// A cluster of the last release is upgraded, rolled back and upgraded again, node by node and under load.
// It has never been finalized since the first release founded it, so the first upgraded node does that.
func TestRollbackAndUpgradeUnderLoad(t *testing.T) {
	t.Parallel()
	released, current := buildRelease(t, brokerproc.FifthRelease), oncemq(t)
	c := startClusterWith(t, brokerproc.ClusterConfig{Binary: buildRelease(t, brokerproc.FirstRelease), Nodes: 3})
	topic := replicatedTopic(t, c, nil)

	// A node that skips the last release is told so, and keeps its cluster version.
	restartWith(t, c, 2, current)
	eventually(t, func() (bool, string) {
		return strings.Contains(c.Node(2).Output(), "upgrade them together"), "no advice to upgrade:\n" + c.Node(2).Output()
	})
	noError(t, c.Terminate(t.Context()))
	for node := range c.Nodes() {
		restartWith(t, c, node, released)
	}
	awaitFullISR(t, c, topic)
	wantClusterVersion(t, c, metadata.Version1)

	sent, stop := startNumberedLoad(t, c, topic)
	for _, binary := range []string{current, released, current} {
		for node := range c.Nodes() {
			if node == 1 { // the other release must also read what a crash leaves
				noError(t, c.Node(node).Kill())
			}
			restartWith(t, c, node, binary)
			awaitFullISR(t, c, topic)
			wantClusterVersion(t, c, metadata.VersionMin)

			before := sent.Load()
			eventually(t, func() (bool, string) { return sent.Load() > before+10, "the producer makes no progress" })
		}
	}
	mustRun(t, c.Node(0), "", "cluster", "finalize", "--yes")
	stop()

	var want strings.Builder
	for n := range sent.Load() {
		fmt.Fprintln(&want, n)
	}
	if got := mustRun(t, c.Node(0), "", "consume", topic.Name, "-e"); got != want.String() {
		t.Errorf("the topic has %d records, want each of %d once and in order", strings.Count(got, "\n"), sent.Load())
	}

	restartWith(t, c, 0, released)
	wantExit(t, c.Node(0), exitNewerFormat, "newer format")
	restartWith(t, c, 0, current)
	awaitFullISR(t, c, topic)
}

// A single node of the first release has no identity file. The last release must read the one that
// the first start of this release creates.
func TestRollbackAndUpgradeOfASingleNode(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Binary: buildRelease(t, brokerproc.FirstRelease), Data: t.TempDir()})
	mustRun(t, b, "", "topic", "create", "payments")

	want := ""
	for i, binary := range []string{oncemq(t), buildRelease(t, brokerproc.FifthRelease), oncemq(t)} {
		record := fmt.Sprintln(i)
		mustRun(t, b, record, "produce", "payments")
		want += record

		terminate(t, b)
		b = ownBroker(t, brokerproc.Config{Binary: binary, Data: b.Config().Data})
		if got := mustRun(t, b, "", "consume", "payments", "-e"); got != want {
			t.Fatalf("after start %d: records = %q, want %q", i+1, got, want)
		}
	}
}

func wantClusterVersion(t *testing.T, c *brokerproc.Cluster, want metadata.Version) {
	t.Helper()
	req := &kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: "test", ClientSoftwareVersion: "1"}
	for node := range c.Nodes() {
		resp, err := rawclient.Roundtrip[*kmsg.ApiVersionsResponse](dialNode(t, c, node), req)
		noError(t, err)
		if got := resp.FinalizedFeatures[0].MaxVersionLevel; got != int16(want) {
			t.Fatalf("node %d has cluster version %d, want %d", node+1, got, want)
		}
	}
}

// startNumberedLoad produces the numbers from 0 on until stop. sent counts the acknowledged ones.
func startNumberedLoad(t *testing.T, c *brokerproc.Cluster, topic rawclient.Topic) (sent *atomic.Int64, stop func()) {
	sent = new(atomic.Int64)
	var load sync.WaitGroup
	t.Cleanup(load.Wait) // after the client is closed

	client := newFranz(t, c.Node(0), kgo.ProducerLinger(0), kgo.MetadataMinAge(100*time.Millisecond))
	running, cancel := context.WithCancel(t.Context())
	load.Go(func() {
		for ; running.Err() == nil; sent.Add(1) {
			record := &kgo.Record{Topic: topic.Name, Value: fmt.Append(nil, sent.Load())}
			if err := client.ProduceSync(t.Context(), record).FirstErr(); err != nil && t.Context().Err() == nil {
				t.Errorf("record %s: %v", record.Value, err)
			}
		}
	})
	return sent, func() {
		cancel()
		load.Wait()
	}
}

// Founders of two releases create a cluster at the older version. It cannot be finalized while the older
// release runs. Afterward that release opens no data directory, and is no peer on the one that was skipped.
func TestRollbackAndUpgradeOfMixedFounders(t *testing.T) {
	t.Parallel()
	released, current := buildRelease(t, brokerproc.FifthRelease), oncemq(t)
	for _, old := range []int{0, 2} { // the first founder chooses the version
		c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3})
		for node := range c.Nodes() {
			terminate(t, c.Node(node))
			noError(t, os.RemoveAll(c.Config(node).Data))
		}
		restartWith(t, c, old, released)
		restartWith(t, c, 1, current)
		restartWith(t, c, 2-old, current)
		awaitNodes(t, c)
		topic := replicatedTopic(t, c, nil)
		awaitFullISR(t, c, topic)
		resp, err := rawclient.Roundtrip[*kmsg.UpdateFeaturesResponse](dialNode(t, c, 1), &kmsg.UpdateFeaturesRequest{Version: 1,
			FeatureUpdates: []kmsg.UpdateFeaturesRequestFeatureUpdate{{Feature: "oncemq.version", MaxVersionLevel: int16(metadata.VersionMax), UpgradeType: 1}}})
		noError(t, err)
		if resp.ErrorCode == 0 || !strings.Contains(*resp.ErrorMessage, "upgrade it first") {
			t.Fatalf("finalizing beside the older release: %+v, want the advice to upgrade", resp)
		}

		terminate(t, c.Node(old))
		mustRun(t, c.Node(1), "", "cluster", "finalize", "--yes", "--without", strconv.Itoa(old+1))
		restartWith(t, c, old, released)
		eventually(t, func() (bool, string) {
			return strings.Contains(c.Node(old).Output(), "upgrade oncemq on node"), "no advice to upgrade:\n" + c.Node(old).Output()
		})
		restartWith(t, c, old, current)
		awaitNodes(t, c)
		for node := range c.Nodes() {
			restartWith(t, c, node, released)
			wantExit(t, c.Node(node), exitNewerFormat, "newer format")
		}
	}
}
