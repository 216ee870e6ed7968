//go:build integration

package node_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/deadletter"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/peercall"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyround"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// A record is written as KEY=VALUE, and its key is its idempotency key. So "a=2" is a conflict once
// "a=1" is stored.

// conflictCluster has a partition whose only replica is on the node sender, and which holds the key
// a. The node receiver leads its partition of __dedup_conflicts.
type conflictCluster struct {
	*nodetest.Cluster
	topic                   *metadata.Topic
	sender, receiver, third int32
}

func withConflictCluster(t *testing.T, replication int16, test func(*testing.T, *conflictCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &conflictCluster{Cluster: nodetest.StartClusterWith(t, 3, func(cfg *node.Config) { cfg.Settings.OffsetsReplication = replication })}
		defer c.StopAll()
		c.topic = c.Create(1, node.NewTopic{Name: "payments", Assignment: [][]int32{{1}, {2}, {3}},
			Settings: map[string]string{
				"dedup.by": "key", "dedup.conflict": "dead-letter", "dedup.scope": "partition", "max.message.bytes": "8000000",
			}})
		c.receiver = c.Leader(c.Node(1).Topics().ConflictsTopic(), deadletter.ConflictsPartition(c.topic.ID))
		c.sender, c.third = nodetest.OtherTwo(c.receiver)
		c.want(nil, "a=1")
		test(t, c)
	})
}

type ackError chan error

func (ackError) ReleaseBuffer() {}

func (c ackError) Done(ack partition.Ack) { c <- ack.Err }

func (c *conflictCluster) source() *partition.Replica {
	p, _ := c.Node(c.sender).Partition(c.topic.ID, c.sender-1)
	return p
}

// submit sends one batch. Each record is KEY=VALUE.
func (c *conflictCluster) submit(records ...string) ackError {
	data, done := make([]byte, batch.HeaderSize), make(ackError, 1)
	for i, r := range records {
		key, value, _ := strings.Cut(r, "=")
		data = record.Append(data, int32(i), []byte(key), []byte(value))
	}
	header := batch.PutHeader(data, int32(len(records)), time.Now().UnixMilli())
	if err := c.source().Submit(&partition.Submission{Batch: data, Header: header, Acks: -1, Done: done}); err != nil {
		done <- err
	}
	return done
}

func (c *conflictCluster) want(want error, records ...string) {
	c.T.Helper()
	if err := <-c.submit(records...); !errors.Is(err, want) {
		c.T.Fatalf("batch %.20q: error = %v, want %v", records, err, want)
	}
}

func (c *conflictCluster) retry(records ...string) {
	c.T.Helper()
	nodetest.Eventually(c.T, "the batch is accepted", func() bool { return <-c.submit(records...) == nil })
}

// conflicts returns the high watermark of the partition of __dedup_conflicts.
func (c *conflictCluster) conflicts() batch.Offset {
	topic, index := c.Node(c.sender).Topics().ConflictsTopic(), deadletter.ConflictsPartition(c.topic.ID)
	p, _ := c.Node(c.receiver).Partition(topic.ID, index)
	return p.Status().HighWatermark
}

func (c *conflictCluster) wantConflicts(want batch.Offset) {
	c.T.Helper()
	if got := c.conflicts(); got != want {
		c.T.Fatalf("conflicts = %d, want %d", got, want)
	}
}

func (c *conflictCluster) restart(id int32) {
	c.T.Helper()
	if err := c.Start(id); err != nil {
		c.T.Fatal(err)
	}
}

func (c *conflictCluster) link(from, to int32) memnet.Link {
	return memnet.Link{c.Address(from), c.Address(to)}
}

// A node that supports only version 5 would show a rejected conflict without its mark.
func TestRejectedConflictsAreKeptFromClusterVersion6(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &conflictCluster{Cluster: nodetest.StartClusterWith(t, 3, nodetest.AtOldestVersion), sender: 1}
		defer c.StopAll()
		c.topic = c.Create(1, node.NewTopic{Name: "payments", Assignment: [][]int32{{1}},
			Settings: map[string]string{"dedup.by": "key", "dedup.conflict": "reject"}})
		c.retry("a=1")

		c.want(keydedup.ErrKeyConflict, "a=2")
		if c.Node(1).Topics().ConflictsTopic() != nil {
			t.Fatal("a rejected conflict is kept at cluster version 5")
		}

		nodetest.MustSucceed(t, c.Node(1).FinalizeTo(t.Context(), metadata.Version6, nil))
		c.want(keydedup.ErrKeyConflict, "a=2")
		c.receiver = c.Leader(c.Node(1).Topics().ConflictsTopic(), deadletter.ConflictsPartition(c.topic.ID))
		c.wantConflicts(1)
	})
}

// A probe that succeeded during the fault would make each conflict delay its partition again.
func TestUnavailableConflictsTopicHoldsUpOnlyConflicts(t *testing.T) {
	for name, tc := range map[string]struct {
		replication int16
		fault       func(*conflictCluster) (repair func())
	}{
		"no leader": {1, func(c *conflictCluster) func() {
			c.Kill(c.receiver)
			return func() { c.restart(c.receiver) }
		}},
		"small ISR": {3, func(c *conflictCluster) func() {
			n, change := c.Node(c.receiver), metadata.Change{Set: metadata.Settings{"min.insync.replicas": "3"}}
			if err := n.AlterTopic(c.T.Context(), n.Topics().ConflictsTopic(), change); err != nil {
				c.T.Fatal(err)
			}
			c.Kill(c.third)
			return func() { c.restart(c.third) }
		}},
		"full disk": {1, func(c *conflictCluster) func() {
			disk := c.Disk(c.receiver).(*memfs.FS)
			disk.SetCapacity(1)
			nodetest.Eventually(c.T, "the disk is full", c.Node(c.receiver).DiskFull)
			return func() { disk.SetCapacity(1 << 40) }
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withConflictCluster(t, tc.replication, func(t *testing.T, c *conflictCluster) {
				repair := tc.fault(c)
				c.want(keydedup.ErrConflictsUnwritten, "a=2", "b=1")
				nodetest.Advance(time.Second)
				start := time.Now()
				c.want(keydedup.ErrConflictsUnwritten, "a=2", "b=1")
				c.want(nil, "a=1", "c=1")
				if took, held := time.Since(start), c.source().Status().KeysHeld; took > 100*time.Millisecond || held != 2 {
					t.Errorf("during the fault: %d keys after %v, want 2 at once", held, took)
				}
				repair()
				c.retry("a=2", "b=1")
				c.wantConflicts(1)
			})
		})
	}
}

func TestCrashBetweenConflictAndBatch(t *testing.T) {
	withConflictCluster(t, 3, func(t *testing.T, c *conflictCluster) {
		c.Net.SetFault(memnet.Fault{Latency: 50 * time.Millisecond}, c.link(c.receiver, c.sender))
		done := c.submit("a=2", "b=1")
		nodetest.Eventually(t, "the conflict is committed", func() bool { return c.conflicts() == 1 })
		c.Kill(c.sender)
		c.restart(c.sender)
		if err, held := <-done, c.source().Status().KeysHeld; err == nil || held != 1 {
			t.Fatalf("after the crash: error %v and %d keys, want an error and 1 key", err, held)
		}
		c.retry("a=2", "b=1")
		c.wantConflicts(1)
		if held := c.source().Status().KeysHeld; held != 2 {
			t.Errorf("after the retry: %d keys, want 2", held)
		}
	})
}

// The conflicts take several batches, and one of them exceeds the size of a call.
func TestLargeConflictsCrossASlowLink(t *testing.T) {
	withConflictCluster(t, 1, func(t *testing.T, c *conflictCluster) {
		c.Net.SetFault(memnet.Fault{Rate: 1 << 20}, c.link(c.sender, c.receiver))
		start := time.Now()
		c.want(nil, "a=2", "a="+strings.Repeat("x", 5<<20), "a=3")
		c.wantConflicts(3)
		if took := time.Since(start); took <= keyround.Timeout {
			t.Errorf("the write took %v, want more than the timeout of one call", took)
		}
	})
}

func TestConflictsPassThroughAThirdNode(t *testing.T) {
	withConflictCluster(t, 1, func(t *testing.T, c *conflictCluster) {
		c.Net.SetFault(memnet.Fault{MTU: 1}, c.link(c.sender, c.receiver), c.link(c.receiver, c.sender))
		nodetest.Eventually(t, "the link is down", func() bool {
			return !c.Node(c.sender).Parts().Transport.Connected(transport.NodeID(c.receiver))
		})
		for i := range 3 {
			nodetest.Advance(2 * time.Second)
			c.retry(fmt.Sprint("a=", i, strings.Repeat("x", 200<<10)))
		}
		c.wantConflicts(3)
	})
}

func TestAbandonedConflictsReleaseTheirMemory(t *testing.T) {
	withConflictCluster(t, 1, func(t *testing.T, c *conflictCluster) {
		send := func(size, offset uint32) error {
			request, _ := binary.Append(nil, binary.BigEndian, []uint32{9, 1, uint32(deadletter.ConflictsPartition(c.topic.ID)), size, offset})
			_, err := c.Node(c.sender).Call(t.Context(), c.receiver, peercall.DeadLetters, append(request, 0))
			return err
		}
		if errs := []error{send(0, 0), send(1, 0), send(3, 1), send(metadata.ConflictBytesMax+1, 0)}; slices.Contains(errs, nil) {
			t.Errorf("invalid chunks: errors = %v, want one for each", errs)
		}
		if err := send(16<<20, 0); err != nil { // more than the partition's allowance
			t.Fatal(err)
		}
		c.retry("a=2")
	})
}

// The batches behind a conflict wait too, so a write must not outlast the leadership of its receiver.
func TestConflictsFollowTheSuccessorOfASilentLeader(t *testing.T) {
	withConflictCluster(t, 3, func(t *testing.T, c *conflictCluster) {
		c.want(nil, "a=2")
		silent, n := c.receiver, c.Node(c.sender)
		c.Net.SetFault(memnet.Fault{MTU: 1}, c.link(c.sender, silent), c.link(silent, c.sender), c.link(c.third, silent), c.link(silent, c.third))
		done := c.submit("a=3", "b=1")
		nodetest.Eventually(t, "another node leads", func() bool {
			c.receiver = n.Leadership(n.Topics().ConflictsTopic(), deadletter.ConflictsPartition(c.topic.ID)).Leader
			return c.receiver >= 1 && c.receiver != silent
		})
		elected := time.Now()
		if err := <-done; err != nil || time.Since(elected) > 100*time.Millisecond {
			t.Fatalf("error = %v, %v after the election; want success within 100 ms", err, time.Since(elected))
		}
		c.wantConflicts(2)
	})
}

func TestConflictIsStoredAgainAfterAShortRetention(t *testing.T) {
	withConflictCluster(t, 1, func(t *testing.T, c *conflictCluster) {
		c.want(nil, "a=2")
		n, change := c.Node(c.receiver), metadata.Change{Set: metadata.Settings{"retention.ms": "240000"}}
		if err := n.AlterTopic(t.Context(), n.Topics().ConflictsTopic(), change); err != nil {
			t.Fatal(err)
		}
		c.want(nil, "a=2")
		c.wantConflicts(1)
		nodetest.Advance(4 * time.Minute) // the stored conflict may be deleted from here on
		c.want(nil, "a=2")
		c.wantConflicts(2)
	})
}
