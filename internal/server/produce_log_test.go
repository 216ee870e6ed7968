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

// Rejected batches are logged once per cause and interval, with a count of suppressed lines.
func TestRejectedBatchLogIsRateLimited(t *testing.T) {
	node := fakenode.New()
	node.AddTopic("t", 1)
	p := node.At("t", 0)
	servertest.Run(t, server.Config{}, node, func(t *testing.T, h *servertest.Harness, c *kafkatest.Client) {
		reject := func(n int, ack partition.Ack) {
			p.Mu.Lock()
			p.AckFunc = func(batch.Header) partition.Ack { return ack }
			p.Mu.Unlock()
			for range n {
				kafkatest.Ask[*kmsg.ProduceResponse](c, kafkatest.ProduceOne(11, -1, kafkatest.Batch(3, 0, 7, 3, "")))
			}
		}
		gap := partition.Ack{Err: partition.ErrRejected, Decision: dedupe.Decision{Outcome: dedupe.OutOfOrder, Reason: dedupe.SequenceGap, Expected: 4}}
		old := partition.Ack{Err: partition.ErrRejected, Decision: dedupe.Decision{Outcome: dedupe.Fenced, Reason: dedupe.OldEpoch, SeenEpoch: 6}}
		reject(50, gap)
		reject(50, old)
		reject(50, partition.Ack{Err: raftgroup.ErrNotLeader}) // routine, so not logged
		<-time.After(loglimit.Interval)
		reject(50, gap)
		got := strings.Join(h.Log.Lines(), "\n")
		if got != `batch rejected topic=t partition=0 code=OUT_OF_ORDER_SEQUENCE_NUMBER reason=expected sequence 4, got 7: 3 records before it are missing (producer 3, epoch 0) remote=pipe suppressed=0
batch rejected topic=t partition=0 code=INVALID_PRODUCER_EPOCH reason=expected epoch 6 or later, got 0: fenced by a newer instance of this producer (producer 3, epoch 0) remote=pipe suppressed=0
batch rejected topic=t partition=0 code=OUT_OF_ORDER_SEQUENCE_NUMBER reason=expected sequence 4, got 7: 3 records before it are missing (producer 3, epoch 0) remote=pipe suppressed=49` {
			t.Errorf("unexpected log:\n%s", got)
		}
	})
}
