package compat

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The names that Version3Data refers to. Both topics have two partitions.
const (
	KeyedTopic         = "invoices"
	TransactionalTopic = "ledger"
	TransactionalID    = "bookkeeper"
	TransactionalGroup = "ledger-readers"
)

// Version3Data is what an archive holds of the features of cluster version 3.
type Version3Data struct {
	// Invoices are the records of KeyedTopic, whose idempotency keys hold in the whole topic.
	Invoices []Invoice `json:"invoices"`
	// DeadLetters are the values of the conflicts in __dedup_conflicts.
	DeadLetters []string `json:"dead_letters"`
	// Committed are the values of the committed records in TransactionalTopic, which also has
	// aborted ones.
	Committed []string        `json:"committed"`
	Open      OpenTransaction `json:"open"`
}

// Invoice is a record with an idempotency key.
type Invoice struct {
	Key       string `json:"key"`
	Value     string `json:"value"`
	Partition int32  `json:"partition"`
}

// OpenTransaction is the ongoing transaction of TransactionalID.
type OpenTransaction struct {
	ProducerID int64    `json:"producer_id"`
	Epoch      int16    `json:"epoch"`
	Values     []string `json:"values"`
	// Offset is its pending offset for TransactionalGroup and partition 0 of TransactionalTopic.
	Offset int64 `json:"offset"`
}

// SendInvoice produces an invoice to KeyedTopic, as a new producer.
func (c *Client) SendInvoice(ctx context.Context, invoice Invoice, timestamp time.Time) error {
	cl, err := c.NewKafkaClient()
	if err != nil {
		return err
	}
	defer cl.Close()

	return cl.ProduceSync(ctx, &kgo.Record{
		Topic: KeyedTopic, Partition: invoice.Partition, Value: []byte(invoice.Value), Timestamp: timestamp,
		Headers: []kgo.RecordHeader{{Key: "Idempotency-Key", Value: []byte(invoice.Key)}},
	}).FirstErr()
}
