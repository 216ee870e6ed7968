package server_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// A produce response begins with PARTITION:ERROR@, so "0:0@" is a success for partition 0.

// A partition that commits its allowance every 2 s only slows its producers down, although their
// requests fill the Produce budget and wait for several commits.
func TestBusyPartitionRejectsNothing(t *testing.T) {
	const clients, perAllowance = 20, 5
	for _, acks := range []int16{-1, 0} {
		runStalled(t, func(t *testing.T, h *servertest.Harness) {
			var all []*kafkatest.Client
			for id := range batch.ProducerID(clients) {
				c, req := h.Client(), toStalled(0, id, 0, forever)
				defer c.Close()
				req.Acks = acks
				c.Send(req)
				all = append(all, c)
			}
			p := h.Node.At("stalled", 0)
			for round := range clients / perAllowance {
				<-time.After(2 * time.Second)
				if synctest.Wait(); len(p.Pending) != perAllowance {
					t.Fatalf("acks=%d, commit %d: %d batches pending, want %d", acks, round, len(p.Pending), perAllowance)
				}
				p.Finish(perAllowance)
			}
			for _, c := range all[:clients*-int(acks)] {
				if got := kafkatest.FormatProduce(c.Receive().(*kmsg.ProduceResponse)); !strings.HasPrefix(got, "0:0@") {
					t.Errorf("response = %s, want success", got)
				}
			}
			h.WantNoLog()
		})
	}
}

// A deposed leader keeps its uncommitted entries, and their allowance, until it hears from its
// successor. It must redirect clients meanwhile: REQUEST_TIMED_OUT does not make them refresh their
// metadata.
func TestDeposedLeaderRedirectsAtFullAllowance(t *testing.T) {
	runStalled(t, func(t *testing.T, h *servertest.Harness) {
		fillAllowance(t, h)
		c, p := h.Client(), h.Node.At("stalled", 0)
		defer c.Close()
		c.Send(toStalled(0, 9, 0, forever), toStalled(0, 9, 1, forever))
		synctest.Wait()
		began := time.Now()
		p.SetStatus(func(s *partition.Status) { s.Ready = false })
		for range 2 {
			kafkatest.WantProduced(t, c.Receive(), failedWith(kerr.NotLeaderForPartition))
		}
		if took := time.Since(began); took > request.Tick || len(p.Expected) != 2 {
			t.Errorf("redirected after %v with %d retries expected, want at most %v and 2", took, len(p.Expected), request.Tick)
		}
		h.WantNoLog()
	})
}

// A batch that has only just reached its partition is no reason to end an earlier, slow request.
func TestFreshBufferPreemptsNothing(t *testing.T) {
	runStalled(t, func(t *testing.T, h *servertest.Harness) {
		c, other, p := h.Client(), h.Client(), h.Node.At("t", 0)
		defer c.Close()
		defer other.Close()
		c.Send(toStalled(0, 0, 0, forever))
		<-time.After(10*request.Tick - time.Millisecond)
		p.Hold()
		c.Send(kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")))
		synctest.Wait()
		other.Send(kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, strings.Repeat("x", stalledLimit-1000))))
		<-time.After(2 * time.Millisecond)
		for _, p := range []interface{ Finish(int) }{p, h.Node.At("stalled", 0), p} {
			p.Finish(1)
			synctest.Wait()
		}
		kafkatest.WantProduced(t, c.Receive(), storedAt(0))
		c.Receive()
		other.Receive()
	})
}
