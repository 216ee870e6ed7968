package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

// windowBatches is the number of batches that an idempotent producer may have in flight to a
// partition. A broker must recognize a retry of any of them.
const windowBatches = producerconfig.InFlightMax

// sendScripted sends each partition the batches that random faults rarely or never cause: those of
// retryWindow and of sendProbes.
func (r *run) sendScripted(ctx context.Context) error {
	c, err := r.NewClient(r.Proxy.Dial)
	if err != nil {
		return err
	}
	defer c.Close()
	c.Timeout = r.Admin.Timeout

	name := r.names.Add(1)
	var retrying, probing rawclient.Batch
	for _, b := range []*rawclient.Batch{&retrying, &probing} {
		if *b, err = r.Admin.InitProducer(ctx); err != nil {
			r.Doubt("%v", err)
			return nil
		}
		b.Timestamp = time.Now().UnixMilli() // a broker may reject old records
	}
	r.setID(name, retrying.ProducerID)
	var running sync.WaitGroup
	for _, p := range r.partitions {
		running.Go(func() {
			p.scriptedErr = cmp.Or(r.retryWindow(ctx, c, p, name, retrying), r.sendProbes(ctx, p, probing))
		})
	}
	running.Wait()
	return nil
}

// retryWindow sends windowBatches batches of one record twice, with the producer ID and epoch of b,
// as a producer does that has lost all its responses. The requests of c pass through the proxy, so
// that the wiretap counts and compares the responses.
func (r *run) retryWindow(ctx context.Context, c *workload.Client, p *partition, name int32, b rawclient.Batch) error {
	var window [][]byte
	for number := range int64(windowBatches) {
		value := history.Value{Producer: name, Number: number}
		b.Sequence, b.Records = batch.Sequence(number), [][]byte{workload.Payload(value)}
		window = append(window, b.Bytes())
		acknowledged, _ := p.invoke(value)
		r.Sent.Add(1)
		offset, err := produceBatch(ctx, c, r.topic, p.Partition, window[number])
		if err != nil {
			return fmt.Errorf("a batch was not acknowledged: %w", err)
		}
		acknowledged(offset)
		r.Acknowledged.Add(1)
	}
	for _, raw := range window {
		if _, err := produceBatch(ctx, c, r.topic, p.Partition, raw); err != nil {
			return fmt.Errorf("a retry of one of the producer's last %d batches was not acknowledged: %w", windowBatches, err)
		}
	}
	return nil
}

// invoke enters the only send of a value in the partition's history, and returns the functions that
// enter its outcome.
func (p *partition) invoke(v history.Value) (acknowledged func(batch.Offset), rejected func()) {
	if p.keys != nil {
		p.keys.Invoke(v)
		return func(offset batch.Offset) { p.keys.Acknowledged(v, offset) }, func() { p.keys.Rejected(v) }
	}
	id := p.History.Invoke(v.Producer, v.Number, 1)
	return func(offset batch.Offset) { acknowledge(p.History, id, offset) }, func() { p.History.Rejected(id) }
}

// produceBatch sends an encoded batch with acks=all until it is acknowledged, and returns its
// offset, or -1 if the response has none.
func produceBatch(ctx context.Context, c *workload.Client, topic rawclient.Topic, partition int32, raw []byte) (batch.Offset, error) {
	req := rawclient.ProduceRequest(0, topic, partition, raw)
	req.TimeoutMillis = int32(workload.ResponseTimeout.Milliseconds())
	resp, _, err := workload.Call[*kmsg.ProduceResponse](ctx, c, workload.Leader(topic.Name, partition), req)
	switch {
	case errors.Is(err, kerr.DuplicateSequenceNumber):
		return -1, nil
	case err != nil:
		return -1, err
	}
	return batch.Offset(resp.Topics[0].Partitions[0].BaseOffset), nil
}
