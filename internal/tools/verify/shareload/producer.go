package shareload

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/sharehistory"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

// A burst goes to one partition. It has one record, or as many as are due in burstInterval.
const burstInterval = 20 * time.Millisecond

func payloadOf(v sharehistory.Value) []byte { return workload.Payload(history.Value{Number: int64(v)}) }

// valueOf is the inverse of payloadOf.
func valueOf(payload []byte) sharehistory.Value {
	v, err := workload.ParsePayload(payload)
	if err != nil || v.Number < 1 {
		return sharehistory.Unreadable
	}
	return sharehistory.Value(v.Number)
}

// produce writes bursts until stop has ended and no action is missing.
func (l *load) produce(ctx, stop context.Context, rng *rand.Rand) {
	for partition := range l.Topic.Partitions {
		l.send(ctx, partition)
	}

	records := max(int(l.LimitedRate()*burstInterval.Seconds()), 1)
	ticker := time.NewTicker(time.Duration(float64(records) / l.LimitedRate() * float64(time.Second)))
	defer ticker.Stop()
	for start := time.Now(); ; {
		if _, missing := l.missingAction(); stop.Err() != nil && (!missing || time.Since(start) >= l.Timeout) {
			return
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}

		partition := rng.Int32N(l.Topic.Partitions)
		for range records {
			l.send(ctx, partition)
		}
	}
}

// send writes a record, unless the producer's buffer is full. Only one goroutine may call it.
func (l *load) send(ctx context.Context, partition int32) {
	if l.producer.BufferedProduceRecords() >= l.producer.OptValue(kgo.MaxBufferedRecords).(int64) {
		return
	}

	value := sharehistory.Value(l.Sent.Add(1))
	record := &kgo.Record{Topic: l.Topic.Name, Partition: partition, Value: payloadOf(value)}
	l.producer.Produce(ctx, record, func(r *kgo.Record, err error) {
		if err != nil {
			l.Doubt("a record was not acknowledged: %v", err)
			return
		}
		offset := batch.Offset(r.Offset)
		l.history.Produced(sharehistory.Place{Partition: partition, Offset: offset}, value)

		l.mu.Lock()
		defer l.mu.Unlock()
		l.ends[partition] = max(l.ends[partition], offset+1)
		l.Acknowledged.Add(1)
	})
}
