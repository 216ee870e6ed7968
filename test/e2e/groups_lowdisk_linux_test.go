//go:build integration

package e2e

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// A real file system of 512 MiB has 20 MiB free, which is below the default low-water mark. The
// broker's first consumer group joins, reads and commits.
func TestConsumerGroupWorksOnLowDisk(t *testing.T) {
	t.Parallel()
	// BINARY serve --data DIR
	const mount = `mkdir "$3" && mount -t tmpfs -o size=512m small "$3" && exec "$0" "$@"`
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups, Wrapper: []string{"unshare", "-Urm", "sh", "-c", mount}})
	c := dial(t, b)
	topic := newTopic(t, c, 1)
	storeNoise(t, c, topic, 0, 10, 10)

	filler, err := os.Create(fmt.Sprintf("/proc/%d/root%s/filler", b.PID(), b.Config().Data))
	noError(t, err)
	defer filler.Close()
	var disk syscall.Statfs_t
	noError(t, syscall.Fstatfs(int(filler.Fd()), &disk))
	noError(t, syscall.Fallocate(int(filler.Fd()), 0, 0, int64(disk.Bavail)*disk.Bsize-20<<20))
	eventually(t, func() (bool, string) { return strings.Contains(b.Output(), "disk space low"), b.Output() })

	m := &rawMember{t: t, c: c, version: 5, group: "billing", topic: topic, session: waitTimeout}
	m.awaitCoordinator()
	m.join()
	m.joined(1, m)
	m.owns([]byte{0}, m.share(0))
	if committed := m.consume(0); committed != 10 {
		t.Errorf("committed offset = %d, want 10", committed)
	}
	if a := produce(t, c, topic, rawclient.Plain([]byte("payment")).Bytes()); a.Code != codeStorage {
		t.Errorf("produce: code = %d, want KAFKA_STORAGE_ERROR", a.Code)
	}
}
