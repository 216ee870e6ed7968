//go:build integration

package partialfailure

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/faultdisk"
)

// oncemq runs a command that must succeed, and returns its output.
func (c *cluster) oncemq(args ...string) string {
	c.t.Helper()
	path, err := binary()
	c.Must(err)
	out, err := exec.CommandContext(c.t.Context(), path, args...).CombinedOutput()
	if err != nil {
		c.t.Fatalf("oncemq %v: %v\n%s", args, err, out)
	}
	return string(out)
}

// awaitDescribed waits until `oncemq topic describe` prints text through every node.
func (c *cluster) awaitDescribed(t topic, text string, flags ...string) {
	c.t.Helper()
	for node := range nodeCount {
		c.Await("topic describe to print "+text, func() error {
			out := c.oncemq(slices.Concat([]string{"topic", "describe", t.Name, "-b", c.Addr(node)}, flags)...)
			if !strings.Contains(out, text) {
				return fmt.Errorf("node %d:\n%s", node, out)
			}
			return nil
		})
	}
}

// segments returns the paths of the segments of partition 0 on a node, oldest first.
func (c *cluster) segments(node int, t topic) []string {
	c.t.Helper()
	names, err := filepath.Glob(filepath.Join(c.Config(node).Data, t.Dirs[0], "*.log"))
	c.Must(err)
	return names
}

// flipByte corrupts or restores a byte in the middle of a file.
func (c *cluster) flipByte(name string) {
	c.t.Helper()
	b, err := os.ReadFile(name)
	c.Must(err)
	file, err := os.OpenFile(name, os.O_WRONLY, 0)
	c.Must(err)
	defer file.Close()
	_, err = file.WriteAt([]byte{b[len(b)/2] ^ 1}, int64(len(b)/2))
	c.Must(err)
}

// consumeAll reads the first records of a topic with franz-go, which must report no error.
func (c *cluster) consumeAll(t topic, records int64) {
	c.t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(c.Addr(0)), kgo.ConsumeTopics(t.Name))
	c.Must(err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()
	for next := int64(0); next < records; {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			c.t.Fatalf("consume at offset %d: %v", next, err)
		}
		for _, r := range fetches.Records() {
			if r.Offset != next {
				c.t.Fatalf("consumed offset %d, want %d", r.Offset, next)
			}
			next++
		}
	}
}

// fillSegments returns a topic led by node 0 that has several sealed segments, and its producer.
func (c *cluster) fillSegments() (topic, *producer) {
	c.t.Helper()
	payments := c.CreateTopic("payments", 1, 0)
	p := c.NewProducer(payments, 0)
	p.RecordBytes = 500 // the whole log is too small for sendfile, which verifies no checksum
	p.Produce(40)
	return payments, p
}

// A consumer gets all records although the leader has a corrupt byte, which is patched.
func TestCorruptLeaderIsPatched(t *testing.T) {
	c := startCluster(t, "log.segment.entries=16")
	payments, p := c.fillSegments()
	sealed := c.segments(0, payments)[0]
	written, err := os.ReadFile(sealed)
	c.Must(err)
	c.flipByte(sealed)
	c.consumeAll(payments, 40)
	c.AwaitMetric(0, 1, "oncemq_patched_entries_total")
	c.AwaitMetric(0, 0, "oncemq_replicas_corrupt")
	if now, err := os.ReadFile(sealed); err != nil || !bytes.Equal(now, written) {
		t.Errorf("the segment differs from what was written (%v)", err)
	}
	p.Verify()
}

// Replicas that are corrupt in the same entry are neither patched nor rebuilt, and every node says
// so. All heal once one file is restored.
func TestSameCorruptionOnAllCopiesWaitsForOneRestoredFile(t *testing.T) {
	c := startCluster(t, "log.segment.entries=16", "log.scrub.interval.ms=200")
	payments, p := c.fillSegments()
	p.AwaitReplicated()
	for node := range nodeCount {
		c.Stop(node)
	}
	for node := range nodeCount {
		c.flipByte(c.segments(node, payments)[0])
	}
	c.StartAll()
	c.awaitDescribed(payments, "partition 0: the replica on node 1 is corrupt; it leads only if no other replica can\n")
	c.awaitDescribed(payments, `"offline_replicas":[],"corrupt_replicas":[1,2,3]`, "--json")
	c.Stop(0)
	c.flipByte(c.segments(0, payments)[0])
	c.Must(c.Start(0))
	c.awaitHealed(payments)
	c.consumeAll(payments, 40)
	p.Verify()
}

// awaitHealed waits until no node lists a corrupt replica.
func (c *cluster) awaitHealed(t topic) {
	c.t.Helper()
	for node := range nodeCount {
		c.AwaitNodeReady(node)
	}
	c.awaitDescribed(t, `"offline_replicas":[],"corrupt_replicas":[]`, "--json")
}

// A read error counts as corruption. No patch helps against one that stays, so the replica is
// rebuilt. The new one cannot open either, and is reopened once the disk works.
func TestUnreadableReplicaIsRebuilt(t *testing.T) {
	c := startCluster(t, "log.segment.entries=16")
	payments, p := c.fillSegments()
	fault := c.Inject(0, faultdisk.Rule{Ops: []faultdisk.Op{faultdisk.Read}, Path: payments.Dirs[0] + `/.*\.log`, Err: syscall.EIO})
	c.consumeAll(payments, 40)
	c.AwaitLog(0, "set replica aside until it is rebuilt")
	c.awaitDescribed(payments, "partition 0: the replica on node 1 is corrupt and offline\n")
	c.awaitDescribed(payments, `"offline_replicas":[1],"corrupt_replicas":[1]`, "--json")
	fault.End()
	c.awaitHealed(payments)
	p.Produce(5)
	c.AwaitInSync(payments)
	p.Verify()
}
