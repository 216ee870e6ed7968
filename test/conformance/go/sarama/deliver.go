package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/IBM/sarama"

	"github.com/oncemq/oncemq/test/conformance/go/dialogue"
)

// advisedProducer returns the one producer of all deliver commands.
var advisedProducer = sync.OnceValues(func() (sarama.SyncProducer, error) {
	cfg := idempotent()
	cfg.Producer.Partitioner = sarama.NewHashPartitioner
	return sarama.NewSyncProducer(dialogue.Brokers(), cfg)
})

func deliver(args []string) (acknowledged []string, err error) {
	producer, err := advisedProducer()
	if err != nil {
		return nil, fmt.Errorf("create producer: %w", err)
	}

	acknowledged = strings.Split(args[1], ",")
	var messages []*sarama.ProducerMessage
	for _, id := range dialogue.IDs(args[1]) {
		messages = append(messages, &sarama.ProducerMessage{
			Topic: args[0], Key: sarama.ByteEncoder(id), Value: sarama.ByteEncoder(id), Metadata: string(id),
			Headers: []sarama.RecordHeader{{Key: []byte(dialogue.KeyHeader), Value: id}},
		})
	}

	err = producer.SendMessages(messages)
	failures, isPerMessage := errors.AsType[sarama.ProducerErrors](err)
	if !isPerMessage {
		return acknowledged, err
	}
	for _, failure := range failures {
		fmt.Fprintln(os.Stderr, "sarama:", failure)
		acknowledged = slices.DeleteFunc(acknowledged, func(id string) bool { return id == failure.Msg.Metadata })
	}
	return acknowledged, nil
}
