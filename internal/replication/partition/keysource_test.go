package partition

import (
	"errors"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
)

func TestBatchThatRequiresAnotherKeySourceIsRejectedUnlessStored(t *testing.T) {
	for by, configure := range map[string]func(*Settings){"key": byKey, "none": func(*Settings) {}} {
		c := newCluster(t, 24, func(c *cluster) { c.configure = configure })
		l := c.leader()
		send := func(source wire.KeySource) Ack {
			p := newPending()
			s := &Submission{Batch: recordsOf(7, 0, "a=1"), Acks: -1, KeySource: &source, Done: p}
			s.Header, _ = batch.CheckProduce(s.Batch)
			p.batch = s.Batch
			must(t, l.p.Submit(s))
			c.Until("a response", p.ended)
			return p.ack
		}
		other := wire.KeySource{By: "header", Header: "id"}
		if ack := send(other); !errors.Is(ack.Err, raftgroup.ErrNotLeader) || l.p.Status().NextOffset != 0 {
			t.Errorf("dedup.by=%s: ack = %+v and next offset %d, want a retriable error and 0", by, ack, l.p.Status().NextOffset)
		}
		wantAck(t, send(wire.KeySource{By: by, Header: "unused"}), 0, 0)
		wantAck(t, send(other), 0, 0)
	}
}
