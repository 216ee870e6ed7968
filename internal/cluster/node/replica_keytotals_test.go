package node

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
)

// Release 0.2.0 cannot read counts, so they begin with the first batch after Finalize, which needs
// no change of the topic.
func TestKeyTotalsBeginAtClusterVersion3(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		l := &ledger{testCluster: startClusterWith(t, 3, atVersion1)}
		defer l.stopAll()
		mustSucceed(t, l.nodes[0].FinalizeTo(t.Context(), metadata.Version2, nil))
		l.topic = l.createOn("payments", dedupByHeader(), 0, 1, 2)
		leader := l.leader(l.topic, 0)
		wantTotalsAfter := func(records []batch.Offset, want keyrules.Counts) {
			t.Helper()
			for _, r := range records {
				mustSucceed(t, l.send(l.nodes[leader], r, -1).Err)
			}
			advance(time.Second)
			for _, n := range l.nodes {
				if p, _ := n.Partition(l.topic.ID, 0); p.Status().KeyTotals != want {
					t.Errorf("node %d: totals = %+v, want %+v", n.NodeID(), p.Status().KeyTotals, want)
				}
			}
		}
		wantTotalsAfter([]batch.Offset{0, 0}, keyrules.Counts{})
		mustSucceed(t, finalize(t, l.nodes[(leader+1)%3]))
		for _, n := range l.nodes {
			if version := n.Topics().Version(); version != metadata.VersionMax {
				t.Errorf("node %d is still at version %d", n.NodeID(), version)
			}
		}
		wantTotalsAfter([]batch.Offset{0, 1, 1}, keyrules.Counts{Stored: 1, Duplicate: 2})
	})
}

// Record 1 is deleted, so only the snapshot and a key run know it. The only segment has record 3
// between duplicates frames, or just those frames. Each part of it is corrupted in turn.
func TestAcceptLossAmongDuplicatesFrames(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		for _, sent := range [][]batch.Offset{{1, 1, 1}, {1, 3, 3, 1}} {
			intact := &ledger{testCluster: startClusterWith(t, 3, ledgerConfig)}
			intact.topic = intact.createOn("payments", dedupByHeader(), 0)
			n := intact.nodes[intact.leader(intact.topic, 0)]
			mustSucceed(t, intact.send(n, 1, -1).Err)
			p, _ := n.Partition(intact.topic.ID, 0)
			_, err := p.DeleteRecords(t.Context(), 1)
			mustSucceed(t, err)
			advance(time.Second)
			var producers []batch.ProducerID
			for i, record := range sent {
				producers = append(producers, producerID(t, n))
				mustSucceed(t, intact.send(n, record, producers[i]).Err)
			}
			intact.stopAll()
			segment := filesOf(t, intact.fs[0], 1, ".log")[0]
			for at := len(content(t, intact.fs[0], segment)) - 1; at >= 0; at -= 96 {
				l := intact.fork()
				rewriteFile(t, l.fs[0], segment, func(b []byte) []byte { b[at] ^= 1; return b })
				plan, err := l.acceptLoss(l.fs[0], 0)
				mustSucceed(t, err)
				l.startAll()
				n = l.nodes[l.leader(l.topic, 0)]
				p, _ = n.Partition(l.topic.ID, 0)
				for i, record := range slices.Backward(sent) {
					mustSucceed(t, l.send(n, record, producers[i]).Err)
				}
				stored, err := p.Read(nil, p.Status().LogStart, 1<<20, true)
				mustSucceed(t, err)
				ones, threes := bytes.Count(stored, []byte("<1>")), bytes.Count(stored, []byte("<3>"))
				hasRecord, loss := slices.Contains(sent, 3), plan.Partition.Loss
				mayForget := hasRecord && within(loss.Keys, 0)
				if hasRecord && threes != 1 || ones > 0 && !mayForget {
					t.Errorf("sent %v, byte %d, loss %+v: the retries leave %d of record 1 and %d of record 3", sent, at, loss, ones, threes)
				}
				l.stopAll()
			}
		}
	})
}
