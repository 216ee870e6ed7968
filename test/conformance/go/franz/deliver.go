package main

import (
	"context"
	"fmt"
	"math/rand/v2"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/test/conformance/go/dialogue"
)

// deliverer serves all deliver commands.
var deliverer *kgo.Client

func deliver(ctx context.Context, args []string) (_ []string, err error) {
	d := dialogue.ParseDelivery(args)
	if deliverer == nil {
		if deliverer, err = client(deliveryOptions(d)...); err != nil {
			return nil, fmt.Errorf("create client: %w", err)
		}
	}

	if d.Has("together") {
		return deliverTogether(ctx, d), nil
	}
	return d.Run(func(id string) error { return deliverer.ProduceSync(ctx, paymentRecord(d, id)).FirstErr() }), nil
}

// deliverTogether passes all payments to one call, which keeps their order.
func deliverTogether(ctx context.Context, d dialogue.Delivery) (acknowledged []string) {
	var records []*kgo.Record
	for _, id := range d.IDs {
		records = append(records, paymentRecord(d, id))
	}

	for _, result := range deliverer.ProduceSync(ctx, records...) {
		if result.Err == nil {
			acknowledged = append(acknowledged, string(result.Record.Value))
		}
	}
	return acknowledged
}

func paymentRecord(d dialogue.Delivery, id string) *kgo.Record {
	record := &kgo.Record{Topic: d.Topic, Key: d.RecordKey(id), Value: []byte(id)}
	if d.Has("idempotency-key") {
		record.Headers = []kgo.RecordHeader{{Key: dialogue.KeyHeader, Value: []byte(id)}}
	}
	return record
}

func deliveryOptions(d dialogue.Delivery) (opts []kgo.Opt) {
	if millis, ok := d.Properties()["RecordDeliveryTimeout"]; ok {
		opts = append(opts, kgo.RecordDeliveryTimeout(dialogue.Millis(millis)))
	}
	if millis, ok := d.Properties()["RequestTimeout"]; ok { // franz-go waits for the sum of both
		opts = append(opts, kgo.ProduceRequestTimeout(dialogue.Millis(millis)/2), kgo.RequestTimeoutOverhead(dialogue.Millis(millis)/2))
	}
	if size, ok := d.Properties()["ProducerBatchMaxBytes"]; ok {
		opts = append(opts, kgo.ProducerBatchMaxBytes(int32(dialogue.Number(size))))
	}
	if d.Has("trace-interceptor") {
		opts = append(opts, kgo.WithHooks(traceHook{}))
	}
	return opts
}

// traceHook adds a header with a new span ID, as tracing does.
type traceHook struct{}

func (traceHook) OnProduceRecordBuffered(r *kgo.Record) {
	r.Headers = append(r.Headers, kgo.RecordHeader{Key: "span", Value: fmt.Append(nil, rand.Uint64())})
}
