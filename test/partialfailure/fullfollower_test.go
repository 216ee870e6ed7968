//go:build integration

package partialfailure

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/test/internal/smalldisk"
)

// inNamespace is set in a test process that may mount file systems.
const inNamespace = "PARTIALFAILURE_IN_NAMESPACE"

// reexecInNamespace runs the test again in a process that may mount file systems, and reports
// whether it has. That needs unprivileged user namespaces.
func reexecInNamespace(t *testing.T) bool {
	if os.Getenv(inNamespace) != "" {
		return false
	}
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	status, err := smalldisk.Reexec(t.Context(), []string{"-test.run=^" + t.Name() + "$", "-binary", path}, inNamespace+"=1")
	if err != nil || status != 0 {
		t.Fatalf("test in a namespace: exit code %d, %v", status, err)
	}
	return true
}

// startWithSmallFollower starts a cluster in which one node has a file system of 32 MiB.
func startWithSmallFollower(t *testing.T, node int) *cluster {
	c := newCluster(t, "disk.low.water.bytes=4194304")
	dir := c.Config(node).Data
	c.Must(os.MkdirAll(dir, 0o700))
	c.Must(smalldisk.Mount(dir, 32))
	t.Cleanup(func() {
		_ = c.Node(node).Kill() // it may have exited
		c.Must(smalldisk.Unmount(dir))
	})
	c.StartAll()
	return c
}

// awaitSpace waits until a node has at least half of its 32 MiB free.
func (c *cluster) awaitSpace(node int) {
	c.t.Helper()
	c.Await("free space", func() error {
		free, err := c.metric(node, "oncemq_disk_free_bytes", nil)
		if err == nil && free < 16<<20 {
			err = fmt.Errorf("%v bytes are free", free)
		}
		return err
	})
	c.AwaitMetric(node, 0, "oncemq_disk_full")
}

// makeRoomInStateFile allocates a block after the end of a node's state file. A start appends a few
// hundred bytes to that file, and waits for an operator if they do not fit. How much of the last
// block is left depends on timing.
func (c *cluster) makeRoomInStateFile(node int) {
	c.t.Helper()
	file, err := vfs.OS().Open(filepath.Join(c.Config(node).Data, "state-0000000000000001"))
	c.Must(err)
	defer file.Close()

	size, err := file.Size()
	c.Must(err)
	c.Must(file.Reserve(size, 4096))
}

// A follower with a smaller disk stops at its low-water mark, and DeleteRecords frees it.
func TestFollowerStopsAtLowWaterMark(t *testing.T) {
	if reexecInNamespace(t) {
		return
	}
	const leader, follower = 0, 2
	c := startWithSmallFollower(t, follower)
	strict := c.NewProducer(c.CreateTopic("strict", 1, leader, "min.insync.replicas=3"), 0)
	payments := c.CreateTopic("payments", 1, leader)
	p := c.NewProducer(payments, 0)
	p.RecordBytes = 128 << 10
	p.Produce(300)
	if _, err := os.Stat(filepath.Join(c.Config(follower).Data, "reserve")); err != nil {
		t.Fatalf("the follower has released its reserve: %v", err)
	}
	c.AwaitLog(leader, "follower's disk is full")
	c.Await("NOT_ENOUGH_REPLICAS", func() error {
		if err := strict.Try(); !errors.Is(err, kerr.NotEnoughReplicas) {
			return fmt.Errorf("produce with min.insync.replicas=3: %v", err) //nolint:errorlint // err may be nil
		}
		return nil
	})
	c.AwaitMetric(follower, 1, "oncemq_metadata_current")

	_, err := c.Dial(leader).DeleteRecords(payments.Topic, 0, -1)
	c.Must(err)
	c.awaitSpace(follower)
	c.AwaitInSync(payments)
	strict.Produce(1)
	c.Must(c.Node(1).Kill())
	p.Produce(1)
	p.Verify()
}

// A follower has neither a free block nor a reserve. Only its state file
// has some room. It is restarted after DeleteRecords, and later its topic is deleted.
func TestFollowerWithoutAnySpaceFreesIt(t *testing.T) {
	if reexecInNamespace(t) {
		return
	}
	const leader, follower = 0, 2
	c := startWithSmallFollower(t, follower)
	payments := c.CreateTopic("payments", 1, leader)
	p := c.NewProducer(payments, 0)
	p.RecordBytes = 32 << 10
	dir := c.Config(follower).Data
	exhaust := func() {
		p.Produce(640)
		p.AwaitReplicated()
		c.Must(os.Remove(filepath.Join(dir, "reserve")))
		c.makeRoomInStateFile(follower)
		c.Must(smalldisk.Fill(filepath.Join(dir, "ballast"), 0))
		p.Produce(20)
		c.AwaitMetric(follower, 1, "oncemq_disk_full")
	}

	exhaust()
	c.Must(c.Node(follower).Kill())
	c.Must(smalldisk.Fill(filepath.Join(dir, "ballast"), 0))
	_, err := c.Dial(leader).DeleteRecords(payments.Topic, 0, -1)
	c.Must(err)
	c.Must(c.Start(follower))
	c.AwaitNodeReady(follower)
	c.awaitSpace(follower)
	c.AwaitInSync(payments)
	p.Verify()

	c.Must(os.Remove(filepath.Join(dir, "ballast")))
	c.Await("a new reserve", func() error {
		_, err := os.Stat(filepath.Join(dir, "reserve"))
		return err
	})
	exhaust()
	c.Must(c.Dial(leader).DeleteTopic(payments.Name))
	c.awaitSpace(follower)
}
