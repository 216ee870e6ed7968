package server_test

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

func transactionalBatch(epoch batch.Epoch, sequence batch.Sequence) []byte {
	return kafkatest.Transactional(kafkatest.Batch(5, epoch, sequence, 1, "x"))
}

func produceAs(id string, version int16, b []byte) *kmsg.ProduceRequest {
	req := kafkatest.ProduceOne(version, -1, b)
	req.TransactionID = &id
	return req
}

func (g *guarded) turnTransactionsOn() error {
	return g.Node.AlterNodes(g.t.Context(), metadata.AllNodes, metadata.Change{Set: metadata.Settings{"transactions.enable": "true"}})
}

// wantProduced checks the error code of a request for one partition, and a part of its message.
func (g *guarded) wantProduced(req kmsg.Request, code int16, text string) {
	g.t.Helper()
	resp := kafkatest.Ask[*kmsg.ProduceResponse](g.c, req)
	if got, message := resp.Topics[0].Partitions[0].ErrorCode, kafkatest.ProduceMessage(resp); got != code || !strings.Contains(message, text) {
		g.t.Errorf("error %d %q, want %d with %q", got, message, code, text)
	}
}

// Error 53 is fatal, so a node whose metadata may lag does not return it.
func TestProduceConfirmsThatTransactionsAreDisabled(t *testing.T) {
	runGuarded(t, acl.Off, func(t *testing.T, g *guarded) {
		g.wantProduced(produceAs("app", 12, transactionalBatch(0, 0)), 53, "transactions.enable=true")
		g.onRefresh(func() error { return errors.New("no quorum") })
		g.wantProduced(produceAs("app", 12, transactionalBatch(0, 0)), 6, "cannot confirm")
		g.onRefresh(g.turnTransactionsOn)
		g.wantProduced(produceAs("app", 12, transactionalBatch(0, 1)), 0, "")
		p := g.Node.At("t", 0)
		if len(p.Expected) != 1 || p.Expected[0].First != 0 {
			t.Errorf("the partition expects %v, want the retry of sequence 0", p.Expected)
		}
		marker, _ := batch.NewMarker(5, 0, false, 1, 0)
		p.Append(marker)
		g.wantProduced(produceAs("app", 12, transactionalBatch(1, 0)), 0, "")
		if len(p.Expected) != 1 {
			t.Errorf("the partition expects %v, although a new epoch has begun", p.Expected)
		}
	})
}

func TestProduceNeedsWriteOnTheTransactionalID(t *testing.T) {
	runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
		if err := g.turnTransactionsOn(); err != nil {
			t.Fatal(err)
		}
		g.grant(acl.Write, acl.Topic("t"))
		g.grant(acl.Write, acl.TransactionalID("app"))
		g.wantProduced(produceAs("other", 12, kafkatest.Transactional(kafkatest.Plain(1, ""))), 53, "not authorized")
		g.wantEvents("denial Produce WRITE TransactionalId:other denied")
		g.wantProduced(produceAs("app", 12, kafkatest.Plain(1, "")), 0, "")
		g.onRefresh(func() error { return errors.New("no quorum") })
		g.wantProduced(produceAs("other", 12, transactionalBatch(0, 0)), 6, "cannot confirm")
	})
}

// An old client has aborted with a batch in flight, and writes its next transaction on a new
// connection.
func TestDelayedBatchDoesNotJoinTheNextTransaction(t *testing.T) {
	runGuarded(t, acl.Off, func(t *testing.T, g *guarded) {
		if err := g.turnTransactionsOn(); err != nil {
			t.Fatal(err)
		}
		abandoned := g.c
		abandoned.WantOpen()
		g.c = g.Client()
		defer g.c.Close()

		g.wantProduced(produceAs("app", 7, transactionalBatch(0, 0)), 0, "")
		want := g.Node.At("t", 0).Status().HighWatermark
		abandoned.Send(produceAs("app", 7, transactionalBatch(0, 1)))
		abandoned.WantClosed()

		synctest.Wait()
		if end := g.Node.At("t", 0).Status().HighWatermark; end != want {
			t.Errorf("high watermark = %d, want %d", end, want)
		}
	})
}

func TestInvalidTransactionalProduce(t *testing.T) {
	runGuarded(t, acl.Off, func(t *testing.T, g *guarded) {
		if err := g.turnTransactionsOn(); err != nil {
			t.Fatal(err)
		}
		marker, _ := batch.NewMarker(5, 0, true, 1, 0)
		stamped := transactionalBatch(0, 0)
		batch.SetAppendTime(stamped, 1)
		g.wantProduced(kafkatest.ProduceOne(12, -1, transactionalBatch(0, 0)), 53, "needs a transactional ID")
		g.wantProduced(produceAs("app", 12, kafkatest.Transactional(kafkatest.Plain(1, ""))), 87, "needs a producer ID")
		g.wantProduced(produceAs("app", 12, marker), 87, "control bit")
		g.wantProduced(produceAs("app", 12, stamped), 32, "timestamp type")
		g.wantProduced(produceAs("", 12, transactionalBatch(0, 0)), 42, "between 1 and")
		g.wantProduced(kafkatest.Stretch(produceAs(kafkatest.Placeholder, 12, transactionalBatch(0, 0)), strings.Repeat("x", txn.IDBytesMax+1)), 42, "between 1 and")
		if n := len(g.Node.At("t", 0).Batches); n != 3 {
			t.Errorf("the partition has %d batches, want the 3 that it began with", n)
		}
	})
}

func TestTransactionalBatchReachesItsPartition(t *testing.T) {
	runGuarded(t, acl.Off, func(t *testing.T, g *guarded) {
		if err := g.turnTransactionsOn(); err != nil {
			t.Fatal(err)
		}
		p := g.Node.At("t", 0)
		p.SetStatus(func(s *partition.Status) {
			s.Compression = partition.Compression{Enforced: true, Codec: 2, MaxBatchBytes: 1 << 20}
		})
		p.Hold()
		for version, add := range map[int16]bool{11: false, 12: true, 13: true} {
			g.c.Send(produceAs("app", version, transactionalBatch(0, 0)))
			synctest.Wait()
			s := p.Pending[0]
			if want := (txn.Writer{TransactionalID: "app", Add: add}); *s.Transaction != want || s.Header.Codec() != 2 || !s.Header.Transactional() {
				t.Errorf("v%d: submitted %+v with the header %+v, want %+v with a recompressed transactional batch", version, s.Transaction, s.Header, want)
			}
			p.Finish(1)
			g.c.Receive()
		}
	})
}

func TestTransactionErrorsOfProduce(t *testing.T) {
	runGuarded(t, acl.Off, func(t *testing.T, g *guarded) {
		if err := g.turnTransactionsOn(); err != nil {
			t.Fatal(err)
		}
		for err, code := range map[error]int16{
			txn.ErrFenced: 47, txn.ErrInvalidState: 48, txn.ErrTooManyParticipants: 48, txn.ErrProducerID: 49, txn.ErrDisabled: 53,
			partition.ErrNotJoined: 19, partition.ErrKeyedTopic: 87, partition.ErrEndedTransaction: 45,
		} {
			p := g.Node.At("t", 0)
			p.Mu.Lock()
			p.AckFunc = func(batch.Header) partition.Ack { return partition.Ack{Base: -1, Err: err} }
			p.Mu.Unlock()
			g.wantProduced(produceAs("app", 12, transactionalBatch(0, 0)), code, err.Error())
		}
		counts := batchCounts(t, g.Harness)
		maps.DeleteFunc(counts, func(_ string, n float64) bool { return n == 0 })
		if got, want := fmt.Sprint(counts), "map[postponed/transaction_unconfirmed:1 refused/invalid_record:1 refused/transactional:6]"; got != want {
			t.Errorf("batches = %s, want %s", got, want)
		}
	})
}
