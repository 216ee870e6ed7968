// Package shop is a user's code that sends payments.
package shop

import (
	"context"

	"github.com/oncemq/oncemq/producer"
)

// Charge sends one payment and returns its offset.
func Charge(ctx context.Context, p *producer.Producer, invoice, amount string) (int64, error) {
	stored, err := p.Send(ctx, producer.Record{
		Topic:   "payments",
		Key:     []byte(invoice),
		Value:   []byte(amount),
		Headers: []producer.Header{{Key: "currency", Value: []byte("EUR")}},
	})
	return stored.Offset, err
}
