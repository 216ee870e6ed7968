package partition

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/raftlog"
	"github.com/oncemq/oncemq/internal/storage/statefile"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/steptest"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
	"github.com/oncemq/oncemq/internal/testutil/vfstest"
)

// disks checks, at each acknowledgment, what the three disks would hold after a simultaneous power
// loss.
type disks struct {
	*cluster
	responses int
	left      []outage
}

// powerCutIn is how many acknowledgments there are per full restart check.
const powerCutIn = 10

// outage is an acknowledged batch and the disks at that moment.
type outage struct {
	fs   []*memfs.FS
	sent []byte
	base batch.Offset
}

// witness is a Completion that checks the disks on success.
type witness struct {
	*pending
	d    *disks
	sent []byte
}

// Done implements Completion.
func (w *witness) Done(a Ack) {
	if a.Err == nil {
		w.d.look(w.sent, a.Base)
	}
	w.pending.Done(a)
}

func newDisks(t *testing.T, seed uint64, minInSync int) *disks {
	d := &disks{cluster: newCluster(t, seed, func(c *cluster) {
		c.minInSync = minInSync
		c.Loss, c.Late = int(seed%2)*10, 30*time.Millisecond
	})}
	for _, n := range d.nodes { // as the broker does before it opens a node
		must(t, errors.Join(n.FS.SyncDir("data"), n.FS.SyncDir(".")))
	}
	return d
}

// submit submits a batch with acks=all.
func (d *disks) submit(n *clusterNode, sent []byte) *pending {
	mine := bytes.Clone(sent)
	h, fault := batch.CheckProduce(mine)
	if fault != batch.FaultNone {
		d.T.Fatalf("invalid test batch: %v", fault)
	}
	w := &witness{pending: newPending(), d: d, sent: sent}
	w.batch, w.size = mine, len(mine)
	must(d.T, n.p.Submit(&Submission{Batch: mine, Header: h, Acks: -1, Done: w}))
	d.open = append(d.open, w.pending)
	return w.pending
}

// look checks that a batch is durable on a majority and on min.insync.replicas replicas.
func (d *disks) look(sent []byte, base batch.Offset) {
	left := outage{sent: sent, base: base}
	have := 0
	for _, n := range d.nodes {
		fs := n.FS.CrashClone(0, nil)
		left.fs = append(left.fs, fs)
		if d.has(fs, sent[batch.HeaderSize:]) {
			have++
		}
	}
	if have < max(2, d.minInSync) {
		d.T.Errorf("acknowledged with offset %d, but only %d disks have the batch", base, have)
	}
	d.responses++
	if d.responses%powerCutIn == 0 {
		d.left = append(d.left, left)
	}
}

// has reports whether a file of the log contains record.
func (d *disks) has(fs *memfs.FS, record []byte) bool {
	for _, content := range vfstest.ReadDir(d.T, fs, "data/groups/7") {
		if strings.Contains(content, string(record)) {
			return true
		}
	}
	return false
}

// turn steps the nodes at random speeds.
func (d *disks) turn() {
	for range 4 {
		d.Deliver()
		for _, n := range d.nodes {
			if !n.Stopped && d.Rand.IntN(2) == 0 {
				n.Step()
			}
			if !n.Stopped && !n.Frozen && d.Rand.IntN(3) == 0 {
				n.Flushers.Step()
			}
		}
	}
	d.Advance(time.Duration(d.Rand.IntN(20)) * 10 * time.Millisecond)
}

// Regression test for acknowledging before the fsync (nats-io/nats-server issue 7564). At each
// acknowledgment, the fsynced data of two of three disks must hold the batch, or of all three if
// min.insync.replicas is 3. Any two machines must restart with it and give its retry the same
// offset.
func TestAcknowledgedBatchSurvivesPowerLoss(t *testing.T) {
	for seed := range testsize.Pick[uint64](2, 6) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			d := newDisks(t, seed, 1+int(seed%3))
			next := make([]batch.Sequence, 3)
			for round := range 24 {
				l := d.leader()
				if round%10 == 9 && d.minInSync < 3 {
					_, slow := d.others(l)
					slow.Frozen = !slow.Frozen
				}
				if round%13 == 12 {
					a, _ := d.others(l)
					l.p.TransferLeadership(a.ReplicaID())
				}
				for id := range next {
					raw := d.batch(id, next[id])
					p := d.submit(l, raw)
					if d.Rand.IntN(3) == 0 {
						d.submit(l, raw) // a retry waits for the same disks
					}
					d.turn()
					for tries := 0; !p.ended() || p.ack.Err != nil; tries++ {
						if tries > 200 {
							t.Fatalf("batch %d of %d is not stored: %v", next[id], id, p.ack.Err)
						}
						if p.ended() {
							p = d.submit(d.leader(), raw)
						}
						d.turn()
					}
					next[id]++
				}
			}
			for _, o := range d.left {
				for down := range o.fs {
					o.restartWithout(t, down)
				}
			}
			t.Logf("%d acknowledgments, %d power losses", d.responses, 3*len(d.left))
		})
	}
}

func (d *disks) batch(id int, first batch.Sequence) []byte {
	return batchOf(batch.ProducerID(id+1), 0, first, 1, fmt.Appendf(nil, "<record %d of %d>", first, id))
}

// restartWithout restarts two of the three machines after the power loss and retries the batch.
func (o outage) restartWithout(t *testing.T, down int) {
	t.Helper()
	c := newStoppedCluster(t, uint64(down), func(c *cluster) { c.minInSync = 1 })
	for i, n := range c.nodes {
		if i != down {
			n.FS = o.fs[i].CrashClone(0, nil)
			n.recover()
			n.Start()
		}
	}
	l := c.leader()
	p := l.submit(o.sent, -1)
	c.Until("a response", p.ended)
	if p.ack.Err != nil || p.ack.Base != o.base || p.ack.Decision.Outcome != dedupe.Duplicate {
		t.Errorf("acknowledged with offset %d before the power loss; retry without node %d: %+v", o.base, down+1, p.ack)
	}
	c.Close()
}

// recover runs the recovery after a reboot, which trusts only fsynced data.
func (n *clusterNode) recover() {
	t := n.c.T
	t.Helper()
	state, report, err := statefile.Open(n.FS, "data", [16]byte{2})
	must(t, err)
	if report.SameBoot {
		t.Error("state file mistakes a power loss for a process crash")
	}
	log, _, err := raftlog.OpenGroup(raftlog.Config{
		FS:           n.FS,
		Dir:          steptest.Dir,
		Identity:     n.Identity(),
		State:        state,
		SegmentBytes: segmentBytes,
		Sections:     sections.Schema,
	})
	must(t, err)
	must(t, errors.Join(state.FinishRecovery(), log.Close(), state.Close()))
}
