//go:build integration && soak

package e2e

import (
	"context"
	"flag"
	"fmt"
	"math"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

var consolePicture = flag.String("console-picture", "", "make TestConsoleUnderLoad write the overview to this `file`")

func TestConsolePagesTenThousandPartitions(t *testing.T) {
	c := startConsole(t)
	c.checkPaging(10_000)
	c.Click("aside a", "Overview")
	c.shows("#health dd", "3 of 3", "1", "10,000 including internal")
	c.mustBeClean()
}

// TestConsoleUnderLoad fills the overview's charts with a minute of traffic that has duplicates of
// two causes, and compares the page's counts with those sent.
func TestConsoleUnderLoad(t *testing.T) {
	c := startConsole(t)
	c.Resize(1360, 984)
	c.createTopic("payments", 6, 3, "dedup.by", "header")
	c.createTopic("orders", 12, 3)
	c.createTopic("ledger", 1, 3)
	ctx, stop := context.WithCancel(c.ctx)
	var consumers sync.WaitGroup
	defer consumers.Wait()
	defer stop()
	for _, topics := range [][]string{{"payments", "orders"}, {"payments"}} {
		consumer := newFranz(t, c.cluster.Node(0), kgo.ConsumeTopics(topics...))
		consumers.Go(func() {
			for ctx.Err() == nil {
				consumer.PollFetches(ctx)
			}
		})
	}

	retried, resent := c.sendTraffic(600)
	c.Await(`[...document.querySelectorAll("#throughput b, #latency b")].every((b) => parseFloat(b.textContent) > 0)`)
	if *consolePicture != "" {
		c.writeImage(*consolePicture)
	}
	c.Await(fmt.Sprintf(`%s.map((n) => n.replace(",", "")).join() === "%d,0,%d"`, textsOf(".causes b"), retried, resent))
	c.inspect("overview-load")
	c.visit("topics/payments/records")
	c.Click("tr:nth-child(3) .opener", "")
	c.mentions(".record .properties", "invoice-")
	c.inspect("records-load")
	c.mustBeClean()
}

// sendTraffic sends ten rounds of records a second. It returns how many records it has sent again
// in the same batch, and in a new batch with the same idempotency key.
func (c *console) sendTraffic(rounds int) (retried, resent int) {
	ledger, err := rawtest.FindTopic(dialNode(c.t, c.cluster, 0), "ledger")
	noError(c.t, err)
	awaitFullISR(c.t, c.cluster, ledger)
	leader := dialNode(c.t, c.cluster, leaderOf(c.t, c.cluster, ledger))
	id := newProducerID(c.t, leader)
	payment := func(n int) *kgo.Record {
		return &kgo.Record{
			Topic: "payments", Partition: int32(n % 6), Key: fmt.Append(nil, "customer-", n%600),
			Value:   fmt.Appendf(nil, `{"invoice":%d,"amount":%d.50,"currency":"EUR","captured":true}`, n, 5+n%90),
			Headers: []kgo.RecordHeader{{Key: "idempotency-key", Value: fmt.Append(nil, "invoice-", n)}},
		}
	}
	ticker := time.NewTicker(100 * time.Millisecond)
	defer ticker.Stop()
	invoices := 0
	for round := range rounds {
		<-ticker.C
		wave := func(period float64) float64 { return 1 + math.Sin(float64(round)/period) }
		records := numberedRecords("orders", int32(round%12), 0, 150+int(40*wave(45)+15*wave(13)))
		for range 60 + int(20*wave(70)) {
			records = append(records, payment(invoices))
			invoices++
		}
		for n := range int(1.6 * wave(35)) {
			records = append(records, payment(invoices-1-n))
			resent++
		}
		c.produce(records...)

		const size = 4
		entries := rawclient.Idempotent(id, 0, batch.Sequence(round*size), payloads("entry", size)...).Bytes()
		mustStore(c.t, leader, ledger, entries, batch.Offset(round*size))
		if wave(22) > 1.5 || round%5 == 0 {
			mustStore(c.t, leader, ledger, entries, batch.Offset(round*size))
			retried += size
		}
	}
	return retried, resent
}
