package server

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

// A refusal says how much is missing, as a table that has stored some batches decides.
func TestDecisionTexts(t *testing.T) {
	table := dedupe.New(dedupe.RulesVersion, 0)
	table.Record(batch.Identity{ID: 1, Epoch: 2, First: 0, Last: 41}, 0)
	table.Record(batch.Identity{ID: 2, First: 0, Last: math.MaxInt32 - 1}, 100)
	for _, x := range []struct {
		stamp batch.Identity
		want  string
	}{
		{batch.Identity{ID: 1, Epoch: 2, First: 57, Last: 60}, "expected sequence 42, got 57: 15 records before it are missing (producer 1, epoch 2)"},
		{batch.Identity{ID: 1, Epoch: 2, First: 43, Last: 43}, "expected sequence 42, got 43: 1 record before it is missing (producer 1, epoch 2)"},
		{batch.Identity{ID: 1, Epoch: 2, First: 40, Last: 43}, "expected sequence 42, got 40 to 43: it is older than the last 5 batches, which a retry is recognised by, or cut in another way than they were (producer 1, epoch 2)"},
		{batch.Identity{ID: 1, Epoch: 3, First: 4, Last: 4}, "expected sequence 0, got 4: 4 records before it are missing, since epoch 3, which follows epoch 2, begins at 0 (producer 1, epoch 3)"},
		{batch.Identity{ID: 1, Epoch: 1, First: 42, Last: 42}, "expected epoch 2 or a newer one, got 1: a newer incarnation of this producer has taken over (producer 1, epoch 1)"},
		{batch.Identity{ID: 2, First: 2, Last: 2}, "expected sequence 2147483647, got 2: 3 records before it are missing (producer 2, epoch 0)"},
		{batch.Identity{ID: 3, First: 7, Last: 9}, "expected sequence 0, got 7: 7 records before it are missing, since the producer is new to this partition (producer 3, epoch 0)"},
	} {
		if got := decisionText(table.Decide(x.stamp), x.stamp); got != x.want {
			t.Errorf("%+v:\n%s, want\n%s", x.stamp, got, x.want)
		}
	}
}

// However many batches are refused, of each cause there is a line now and then, which counts the others.
func TestRefusedBatchesInTheLog(t *testing.T) {
	node := newFakeNode()
	node.AddTopic("t", 1)
	p := node.At("t", 0)
	served(t, Config{}, node, func(t *testing.T, h *harness, c *client) {
		refuse := func(n int, ack partition.Ack) {
			p.Mu.Lock()
			p.AckFunc = func(batch.Header) partition.Ack { return ack }
			p.Mu.Unlock()
			for range n {
				ask[*kmsg.ProduceResponse](c, one(11, -1, records(3, 0, 7, 3, "")))
			}
		}
		gap := partition.Ack{Err: partition.ErrRejected, Decision: dedupe.Decision{Outcome: dedupe.OutOfOrder, Reason: dedupe.Gap, Expected: 4}}
		old := partition.Ack{Err: partition.ErrRejected, Decision: dedupe.Decision{Outcome: dedupe.Fenced, Reason: dedupe.OldEpoch, SeenEpoch: 6}}
		refuse(50, gap)
		refuse(50, old)
		refuse(50, partition.Ack{Err: raftgroup.ErrNotLeader}) // a client finds its way
		<-time.After(loglimit.Interval)
		refuse(50, gap)
		got := strings.Join(h.Log.Lines(), "\n")
		if got != `batch refused topic=t partition=0 code=45 reason=expected sequence 4, got 7: 3 records before it are missing (producer 3, epoch 0) remote=pipe similar=0
batch refused topic=t partition=0 code=47 reason=expected epoch 6 or a newer one, got 0: a newer incarnation of this producer has taken over (producer 3, epoch 0) remote=pipe similar=0
batch refused topic=t partition=0 code=45 reason=expected sequence 4, got 7: 3 records before it are missing (producer 3, epoch 0) remote=pipe similar=49` {
			t.Errorf("the log has\n%s", got)
		}
	})
}
