package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/segmentio/kafka-go"

	"github.com/oncemq/oncemq/test/conformance/go/dialogue"
)

// newAdvisedWriter returns the writer of the deliver command. By default a writer waits 1 s for a
// batch to fill.
func newAdvisedWriter() *kafka.Writer {
	return &kafka.Writer{Addr: kafka.TCP(dialogue.Brokers()...), RequiredAcks: kafka.RequireAll, BatchTimeout: 10 * time.Millisecond}
}

func deliver(ctx context.Context, w *kafka.Writer, args []string) (acknowledged []string, err error) {
	d := dialogue.ParseDelivery(args)
	var messages []kafka.Message
	for _, id := range d.IDs {
		headers := []kafka.Header{{Key: dialogue.KeyHeader, Value: []byte(id)}}
		messages = append(messages, kafka.Message{Topic: d.Topic, Key: d.RecordKey(id), Value: []byte(id), Headers: headers})
	}

	err = w.WriteMessages(ctx, messages...)
	if err != nil {
		fmt.Fprintln(os.Stderr, "kafkago:", err)
	}
	failures, isPerMessage := errors.AsType[kafka.WriteErrors](err)
	for i, m := range messages {
		if err == nil || isPerMessage && failures[i] == nil {
			acknowledged = append(acknowledged, string(m.Value))
		}
	}
	return acknowledged, nil
}
