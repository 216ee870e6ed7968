package server_test

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/dedupe"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// However many batches are refused, of each cause there is a line now and then, which counts the others.
func TestRefusedBatchesInTheLog(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	p := node.At("t", 0)
	servertest.Run(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		refuse := func(n int, ack partition.Ack) {
			p.Mu.Lock()
			p.AckFunc = func(batch.Header) partition.Ack { return ack }
			p.Mu.Unlock()
			for range n {
				kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(11, -1, kafkatest.Batch(3, 0, 7, 3, "")))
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
