//go:build soak

package e2e

import (
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// startAtVersion1 starts a cluster with the first release, and restarts its nodes with this one.
func startAtVersion1(t *testing.T, released string, cfg brokerproc.ClusterConfig) *brokerproc.Cluster {
	t.Helper()
	cfg.Binary = released
	c := startClusterWith(t, cfg)
	restartAllWith(t, c, oncemq(t))
	return c
}

// restartAllWith stops all nodes, and then starts them with a binary.
func restartAllWith(t *testing.T, c *brokerproc.Cluster, binary string) {
	t.Helper()
	for node := range c.Nodes() {
		terminate(t, c.Node(node))
	}
	for node := range c.Nodes() {
		restartWith(t, c, node, binary)
	}
	awaitNodes(t, c)
}

// awaitUpgradeAdvice waits until the nodes have logged that the first release is too old a peer.
func awaitUpgradeAdvice(t *testing.T, nodes ...*brokerproc.Broker) {
	t.Helper()
	for _, b := range nodes {
		eventually(t, func() (bool, string) {
			return strings.Contains(b.Output(), "upgrade all nodes to 0.2.0 first"), "no advice to upgrade:\n" + b.Output()
		})
	}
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

// wantVersion2SettingsRejected checks that no node accepts compaction or idempotency keys.
func wantVersion2SettingsRejected(t *testing.T, c *brokerproc.Cluster, topic string) {
	t.Helper()
	for node := range c.Nodes() {
		for name, value := range map[string]string{"cleanup.policy": "compact", "dedup.by": "header"} {
			req := &kmsg.IncrementalAlterConfigsRequest{Version: 1, Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
				ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic,
				Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}},
			}}}
			resp, err := rawclient.Roundtrip[*kmsg.IncrementalAlterConfigsResponse](dialNode(t, c, node), req)
			noError(t, err)
			if code := resp.Resources[0].ErrorCode; code != kerr.InvalidConfig.Code {
				t.Errorf("node %d: %s=%s has error code %d, want INVALID_CONFIG", node+1, name, value, code)
			}
		}
	}
}

// A node that skips release 0.2.0 in a rolling upgrade is told so, and can then run it. A stopped cluster
// can be upgraded and rolled back until it is finalized. After that the first release opens no data
// directory, and is no peer on the one that was skipped.
func TestRollbackAndUpgradeUntilFinalized(t *testing.T) {
	t.Parallel()
	released, current := buildRelease(t, brokerproc.FirstRelease), oncemq(t)
	c := startClusterWith(t, brokerproc.ClusterConfig{Binary: released, Nodes: 3})
	topic := replicatedTopic(t, c, nil)
	restartWith(t, c, 2, current)
	awaitUpgradeAdvice(t, c.Node(0), c.Node(2))
	mustRun(t, c.Node(0), "before\n", "produce", topic.Name)
	restartWith(t, c, 2, buildRelease(t, brokerproc.SecondRelease))
	awaitFullISR(t, c, topic)
	for _, binary := range []string{current, released, current} {
		restartAllWith(t, c, binary)
		awaitFullISR(t, c, topic)
		wantVersion2SettingsRejected(t, c, topic.Name)
	}

	terminate(t, c.Node(2))
	mustRun(t, c.Node(0), "", "cluster", "finalize", "--yes", "--without", "3")
	restartWith(t, c, 2, released)
	awaitUpgradeAdvice(t, c.Node(2))
	restartWith(t, c, 2, current)
	for node := range c.Nodes() {
		awaitFullISR(t, c, topic)
		restartWith(t, c, node, released)
		wantExit(t, c.Node(node), exitNewerFormat, "newer format")
		restartWith(t, c, node, current)
	}
	awaitFullISR(t, c, topic)
	if got := mustRun(t, c.Node(2), "", "consume", topic.Name, "-e"); got != "before\n" {
		t.Errorf("records = %q, want the one from before the upgrade", got)
	}
}

// The first release opens a single node's directory until it is finalized, and never a new one.
func TestRollbackAndUpgradeSingleNode(t *testing.T) {
	t.Parallel()
	released := buildRelease(t, brokerproc.FirstRelease)
	upgraded := startAtVersion1(t, released, brokerproc.ClusterConfig{Nodes: 1})
	for _, binary := range []string{released, oncemq(t)} {
		restartWith(t, upgraded, 0, binary)
		awaitNodes(t, upgraded)
	}
	mustRun(t, upgraded.Node(0), "", "cluster", "finalize", "--yes")
	for _, c := range []*brokerproc.Cluster{upgraded, startClusterWith(t, brokerproc.ClusterConfig{Nodes: 1})} {
		restartWith(t, c, 0, released)
		wantExit(t, c.Node(0), exitNewerFormat, "newer format")
	}
}

// Founders of two releases create a cluster at the older version. It cannot be finalized while the older
// release runs. Afterward that release opens no data directory, and is no peer on the one that was skipped.
func TestRollbackAndUpgradeFromLaterReleasesUntilFinalized(t *testing.T) {
	t.Parallel()
	commits := map[metadata.Version]string{
		metadata.Version2: brokerproc.SecondRelease,
		metadata.Version3: brokerproc.ThirdRelease,
		metadata.Version4: brokerproc.FourthRelease,
		metadata.Version5: brokerproc.FifthRelease,
	}
	for version := metadata.Version2; version < metadata.VersionMax; version++ {
		commit := commits[version]
		t.Run(commit, func(t *testing.T) { testMixedFounders(t, buildRelease(t, commit), oncemq(t)) })
	}
}

func testMixedFounders(t *testing.T, released, current string) {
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
