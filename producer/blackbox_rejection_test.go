package producer_test

import (
	"errors"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/oncemq/oncemq/oncemqtest"
	"github.com/oncemq/oncemq/producer"
)

// All records behind a rejected batch fail with that batch's error. Without idempotence,
// or if it has expired the producer, the broker stores those that are in flight, including the ones
// written after the rejection has arrived.
func TestRecordsBehindARejectedBatchAreNotMisreported(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		idempotence, expiration string
		failover                bool
		certain                 bool // no record may be in doubt
	}{
		"idempotent":          {idempotence: "true", expiration: "86400000", failover: false, certain: true},
		"after a failover":    {idempotence: "true", expiration: "86400000", failover: true, certain: true},
		"expired producer":    {idempotence: "true", expiration: "1", failover: false, certain: false},
		"without idempotence": {idempotence: "false", expiration: "86400000", failover: false, certain: false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx := hangContext(t)
			cluster := oncemqtest.Start(t, oncemqtest.Nodes(map[bool]int{false: 1, true: 3}[c.failover]),
				oncemqtest.Setting("producer.id.expiration.ms", c.expiration),
				oncemqtest.Setting("producer.id.expiration.check.interval.ms", "1"))
			cluster.CreateTopic("payments", 1)
			if c.failover {
				cluster.Stop(cluster.Leader("payments", 0))
			}
			p, err := producer.New(map[string]string{
				"bootstrap.servers": cluster.BootstrapServers(), "enable.idempotence": c.idempotence, "linger.ms": "0",
			})
			if err != nil {
				t.Fatal(err)
			}
			if _, err := p.Send(ctx, producer.Record{Topic: "payments"}); err != nil {
				t.Fatal(err)
			}
			results := make([]error, 400)
			for i := range results {
				r := producer.Record{Topic: "payments", Value: fmt.Append(nil, i)}
				if i%20 == 19 {
					r.Timestamp = time.Now().AddDate(1, 0, 0)
				}
				p.SendAsync(ctx, r, func(_ producer.Metadata, err error) { results[i] = err })
				pause(ctx, 200*time.Microsecond) // so that the records are in separate batches
			}
			if err := p.Close(); err != nil {
				t.Fatal(err)
			}
			copies := map[string]int{}
			for _, r := range cluster.Records("payments") {
				copies[string(r.Value)]++
			}
			for i, err := range results {
				if n := copies[strconv.Itoa(i)]; n > 1 || n == 0 && err == nil || n > 0 && errors.Is(err, producer.ErrNotStored) {
					t.Fatalf("record %d is stored %d times, and its error is %v", i, n, err)
				}
				if c.certain && errors.Is(err, producer.ErrInDoubt) {
					t.Fatalf("record %d: %v", i, err)
				}
			}
		})
	}
}
