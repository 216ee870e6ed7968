//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// Regression test for a full disk on one of three nodes (redpanda-data/redpanda issues 24492 and
// 2166). Each node has a small file system, and the leader's is filled under load. The other two
// acknowledge more data than the disk reserve could hold. The full node stays up, catches up once
// space is freed, and then serves each record once as the leader.
func TestClusterSurvivesOneFullDisk(t *testing.T) {
	t.Parallel()
	const diskBytes = 32 << 20
	if out, err := exec.Command("unshare", "-Urm", "mount", "-t", "tmpfs", "small", t.TempDir()).CombinedOutput(); err != nil {
		t.Fatalf("need unshare and permission to mount in a user namespace (sysctl user.max_user_namespaces, or root): %v: %s", err, out)
	}
	// BINARY serve --data DIR
	mount := fmt.Sprintf(`mkdir "$3" && mount -t tmpfs -o size=%d small "$3" && exec "$0" "$@"`, diskBytes)
	c := startClusterWith(t, brokerproc.ClusterConfig{Nodes: 3, Set: []string{noLeaderRebalance, "replica.lag.time.max.ms=1000", "disk.reserve.bytes=0"},
		Wrapper: func(int) []string { return []string{"unshare", "-Urm", "sh", "-c", mount} }})
	topic := replicatedTopic(t, c, nil)
	full := preferred(t, c, topic)
	l := newLoad(t, c, topic, 1)
	l.retriable = append(slices.Clone(retriableCodes), codeStorage)
	l.elect()
	l.client(0, "steady", (*loadClient).steady)
	l.client(0, "franz-go", (*loadClient).franz)
	l.client(0, "consumer", (*loadClient).consume)
	l.awaitProgress("initially")

	filler := fmt.Sprintf("/proc/%d/root%s/filler", c.Node(full).PID(), c.Config(full).Data)
	if err := os.WriteFile(filler, make([]byte, diskBytes), 0o600); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("fill the disk: %v", err)
	}
	// the default reserve is 2% of the disk
	<-l.client(0, "bulk", func(k *loadClient) { k.produce(30, 50<<10, 0) })
	awaitISRSize(t, c, topic, leaderOf(t, c, topic, full), 2)
	l.awaitProgress("one disk full")
	// Either a failed write or the periodic check of the free space finds the full disk first. Both
	// lead to this line.
	const logged = "disk space low; rejecting new batches"
	eventually(t, func() (bool, string) {
		stderr := c.Node(full).Output()
		return metadataOf(c, full, topic.Name) != nil && strings.Contains(stderr, logged), "want the full node to respond and log the full disk:\n" + stderr
	})

	if err := os.Remove(filler); err != nil {
		t.Fatal(err)
	}
	awaitFullISR(t, c, topic)
	l.elect()
	l.awaitProgress("recovered node leads")
	l.stopAndVerify()
}
