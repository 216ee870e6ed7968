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

// One node of three has a full disk (redpanda-data/redpanda issues 24492 and 2166): each has a small file system of its own, and
// that of the leader is filled to the last byte under load. The other two go on acknowledging, more than its reserve could hold.
// It stays up, catches up when there is room, and as the leader serves each record once.
func TestOneFullDiskOfThree(t *testing.T) {
	const diskBytes = 32 << 20
	if out, err := exec.Command("unshare", "-Urm", "mount", "-t", "tmpfs", "small", t.TempDir()).CombinedOutput(); err != nil {
		t.Fatalf("this needs unshare, and leave to mount in a user namespace (sysctl user.max_user_namespaces, or root): %v: %s", err, out)
	}
	mount := fmt.Sprintf(`mkdir "$3" && mount -t tmpfs -o size=%d small "$3" && exec "$0" "$@"`, diskBytes) // BINARY serve --data DIR
	c := startClusterAs(t, brokerproc.ClusterConfig{Nodes: 3, Set: []string{leadersStay, "replica.lag.time.max.ms=1000"},
		Wrapper: func(int) []string { return []string{"unshare", "-Urm", "sh", "-c", mount} }})
	topic := replicatedTopic(t, c, nil)
	full := preferred(t, c, topic)
	l := newLoad(t, c, topic, 1)
	l.notNow = append(slices.Clone(notNow), codeStorage)
	l.elect()
	l.client(0, "steady", (*loadClient).steady)
	l.client(0, "franz-go", (*loadClient).franz)
	l.client(0, "consumer", (*loadClient).consume)
	l.awaitProgress("at the beginning")

	filler := fmt.Sprintf("/proc/%d/root%s/filler", c.Node(full).PID(), c.Config(full).Data)
	if err := os.WriteFile(filler, make([]byte, diskBytes), 0o600); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("fill the disk: %v", err)
	}
	<-l.client(0, "bulk", func(k *loadClient) { k.produce(30, 50<<10, 0) }) // the reserve is a fiftieth of the disk
	inSync(t, c, topic, leaderOf(t, c, topic, full), 2)
	l.awaitProgress("one disk is full")
	eventually(t, func() (bool, string) {
		said := c.Node(full).Output()
		return metadataOf(c, full, topic.Name) != nil && strings.Contains(said, "the disk is full"), "the full node answers, and says so:\n" + said
	})

	if err := os.Remove(filler); err != nil {
		t.Fatal(err)
	}
	awaitWhole(t, c, topic)
	l.elect()
	l.awaitProgress("the node that was full leads")
	l.end()
}
