// Command saramadeliver has the deliver command of test/conformance for sarama. It uses only what
// every tested version has, and each .mod file in this directory builds it with an earlier one:
//
//	go build -C test/conformance/go -modfile saramadeliver/1.29.mod ./saramadeliver
package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"

	"github.com/IBM/sarama"

	"github.com/oncemq/oncemq/test/conformance/go/dialogue"
)

// producer serves all deliver commands.
var producer sarama.SyncProducer

func main() {
	dialogue.Serve(map[string]dialogue.Command{"deliver": deliver})
}

func deliver(args []string) (_ []string, err error) {
	d := dialogue.ParseDelivery(args)
	if producer == nil {
		cfg := config(d)
		if producer, err = sarama.NewSyncProducer(dialogue.Brokers(), cfg); err != nil {
			return nil, fmt.Errorf("create producer: %w", err)
		}

		// One slow response would fail the creation, so a short timeout applies only afterward. sarama
		// reads it for each response.
		if millis, ok := d.Properties()["Net.ReadTimeout"]; ok {
			cfg.Net.ReadTimeout = dialogue.Millis(millis)
		}
	}

	if d.Has("together") {
		return deliverTogether(d)
	}
	return d.Run(func(id string) error {
		_, _, err := producer.SendMessage(message(d, id))
		return err
	}), nil
}

// deliverTogether passes all payments to one call, which keeps their order.
func deliverTogether(d dialogue.Delivery) (acknowledged []string, err error) {
	var messages []*sarama.ProducerMessage
	for _, id := range d.IDs {
		messages = append(messages, message(d, id))
	}

	var failures sarama.ProducerErrors
	if err := producer.SendMessages(messages); err != nil && !errors.As(err, &failures) {
		return nil, err
	}
	failed := make(map[*sarama.ProducerMessage]bool)
	for _, failure := range failures {
		fmt.Fprintln(os.Stderr, failure)
		failed[failure.Msg] = true
	}

	for i, m := range messages {
		if !failed[m] {
			acknowledged = append(acknowledged, d.IDs[i])
		}
	}
	return acknowledged, nil
}

// config returns the library's defaults with the advice of docs/clients.md and the options.
func config(d dialogue.Delivery) *sarama.Config {
	cfg := sarama.NewConfig()
	cfg.Net.MaxOpenRequests = 1
	cfg.Producer.Idempotent = true
	cfg.Producer.RequiredAcks = sarama.WaitForAll
	cfg.Producer.Return.Successes = true
	cfg.Producer.Retry.Max = 100
	cfg.Metadata.Retry.Max = 100 // a record also fails if its leader lookup runs out of retries

	if retries, ok := d.Properties()["Producer.Retry.Max"]; ok {
		cfg.Producer.Retry.Max = int(dialogue.Number(retries))
	}
	if messages, ok := d.Properties()["Producer.Flush.MaxMessages"]; ok {
		cfg.Producer.Flush.MaxMessages = int(dialogue.Number(messages))
	}
	if d.Has("trace-interceptor") {
		cfg.Producer.Interceptors = append(cfg.Producer.Interceptors, traceInterceptor{})
	}
	if d.Has("key-interceptor") {
		cfg.Producer.Interceptors = append(cfg.Producer.Interceptors, keyInterceptor{})
	}
	return cfg
}

func message(d dialogue.Delivery, id string) *sarama.ProducerMessage {
	m := &sarama.ProducerMessage{Topic: d.Topic, Value: sarama.StringEncoder(id)}
	if key := d.RecordKey(id); key != nil {
		m.Key = sarama.ByteEncoder(key)
	}
	if d.Has("idempotency-key") && !d.Has("key-interceptor") {
		addHeader(m, dialogue.KeyHeader, id)
	}
	if d.Has("unstable-encoder") {
		m.Value = &unstableEncoder{id: id, fields: []string{"amount=40", "currency=EUR", "customer=7"}}
	}
	return m
}

func addHeader(m *sarama.ProducerMessage, name, value string) {
	m.Headers = append(m.Headers, sarama.RecordHeader{Key: []byte(name), Value: []byte(value)})
}

// traceInterceptor adds a header with a new span ID, as tracing does.
type traceInterceptor struct{}

func (traceInterceptor) OnSend(m *sarama.ProducerMessage) {
	addHeader(m, "span", fmt.Sprint(rand.Uint64()))
}

// keyInterceptor adds a new idempotency key, as an application does that has no ID for a record.
type keyInterceptor struct{}

func (keyInterceptor) OnSend(m *sarama.ProducerMessage) {
	addHeader(m, dialogue.KeyHeader, fmt.Sprint(rand.Uint64()))
}

// unstableEncoder writes its fields in another order each time, as one that walks a map may.
type unstableEncoder struct {
	id     string
	fields []string
}

func (e *unstableEncoder) Encode() ([]byte, error) {
	e.fields = append(e.fields[1:], e.fields[0])
	return []byte(e.text()), nil
}

func (e *unstableEncoder) Length() int { return len(e.text()) }

func (e *unstableEncoder) text() string { return e.id + " " + strings.Join(e.fields, " ") }
