//go:build integration

package partialfailure

import (
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/faultdisk"
)

// fill stores records of 600 kB in every partition of a topic, and returns their producers and total
// bytes.
func (c *cluster) fill(t topic, records int) (producers []*producer, bytes int64) {
	c.t.Helper()
	var running sync.WaitGroup
	for partition := range t.Dirs {
		p := c.NewProducer(t, partition)
		p.RecordBytes, p.Timeout = 600_000, waitTimeout
		producers, bytes = append(producers, p), bytes+int64(records*p.RecordBytes)
	}
	const parallel = 4
	for first := range parallel {
		running.Go(func() {
			for i := first; i < len(producers); i += parallel {
				for range records {
					if err := producers[i].store(c.t.Context()); err != nil {
						c.t.Errorf("produce to %s/%d: %v", t.Name, i, err)
					}
				}
			}
		})
	}
	running.Wait()
	return producers, bytes
}

// A follower returns and lacks 6 MB in each of 64 partitions. The leader reads nothing while it is
// down, then reads each byte about once, and holds only a small part of them at a time.
func TestCatchUpReadsOnceInBoundedMemory(t *testing.T) {
	const leader, follower = 0, 2
	c := startCluster(t)
	payments := c.CreateTopic("payments", 64, leader)
	c.Must(c.Node(follower).Kill())
	before := c.DiskStats(leader).ReadBytes
	producers, needed := c.fill(payments, 10)
	if read := c.DiskStats(leader).ReadBytes - before; read > needed/100 {
		t.Errorf("%d bytes read for a follower that is down", read)
	}
	before = c.DiskStats(leader).ReadBytes
	_, peakBefore, err := c.Node(leader).Memory()
	c.Must(err)

	c.Links.Set(leader, follower, brokerproc.Condition{BytesPerSecond: 100 << 20})
	c.Must(c.Start(follower))
	c.AwaitNodeReady(follower)
	c.AwaitInSync(payments)
	// The metric comes first, so that a read in between cannot make it exceed the disk's count.
	counted := int64(c.Metric(leader, "oncemq_catchup_read_bytes_total"))
	read := c.DiskStats(leader).ReadBytes - before
	_, peak, err := c.Node(leader).Memory()
	c.Must(err)
	t.Logf("needed %d MiB, read %d MiB, peak RSS from %d to %d MiB", needed>>20, read>>20, peakBefore>>20, peak>>20)
	if read > needed*3/2 || peak-peakBefore > 128<<20 {
		t.Error("want at most 1.5 times the bytes read, and at most 128 MiB more memory")
	}
	if counted < needed || counted > read {
		t.Errorf("oncemq_catchup_read_bytes_total = %d, want from %d to %d", counted, needed, read)
	}
	c.Must(c.Node(1).Kill())
	producers[63].Produce(1)
	producers[63].Verify()
}

// A partition that needs all replicas keeps its ISR and commits while the catch-up of another topic
// fills the link, and long before that has ended.
func TestLivePartitionOvertakesCatchUp(t *testing.T) {
	const leader, follower = 0, 2
	c := startCluster(t)
	backlog := c.CreateTopic("backlog", 16, leader)
	live := c.CreateTopic("live", 1, leader, "min.insync.replicas=3")
	p := c.NewProducer(live, 0)
	c.Must(c.Node(follower).Kill())
	_, needed := c.fill(backlog, 20)

	// The link is so slow that the backlog outlasts the follower's start on overloaded CPUs.
	c.Links.Set(leader, follower, brokerproc.Condition{BytesPerSecond: 8 << 20})
	before := c.Links.Traffic(leader, follower).Bytes
	c.Must(c.Start(follower))
	c.AwaitNodeReady(follower)
	p.Produce(1)

	began := c.Links.Traffic(leader, follower).Bytes
	const records = 5
	p.Produce(records)
	ended := c.Links.Traffic(leader, follower).Bytes
	t.Logf("each record waited for %d KiB of catch-up traffic", (ended-began)/records>>10)
	if ended-before >= needed {
		t.Errorf("the live partition waited for all %d bytes of the other topic", needed)
	}

	c.Links.Set(leader, follower, brokerproc.Condition{})
	c.AwaitInSync(backlog)
	p.Verify()
}

// While reads for a lagging follower take longer than an election timeout, the partition keeps its
// leader and commits.
func TestSlowCatchUpReadDoesNotStopThePartition(t *testing.T) {
	const leader, follower = 0, 2
	c := startCluster(t)
	payments := c.CreateTopic("payments", 1, leader, "segment.bytes=1048576")
	c.Must(c.Node(follower).Kill())
	producers, _ := c.fill(payments, 10)
	epochs := c.Epochs(payments)
	slow := c.Inject(leader, faultdisk.Rule{
		Ops: []faultdisk.Op{faultdisk.Read}, Path: payments.Dirs[0], Delay: 2200 * time.Millisecond, Times: 2,
	})
	c.Must(c.Start(follower))
	slow.AwaitHit()
	producers[0].Produce(10)
	c.AwaitInSync(payments)
	if now := c.Epochs(payments); now != epochs {
		t.Errorf("leader epoch went from %d to %d", epochs, now)
	}
	producers[0].Verify()
}
