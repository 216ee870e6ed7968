//go:build linux

package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"
)

// This file makes the payments that the relay and Debezium send, and checks them in a topic.

const (
	paymentPartitions = 6
	// paymentsPerTransaction is large, which spares Debezium the decoding of a commit for each row.
	paymentsPerTransaction = 1000
)

// selectPayments returns the payments $1 to $2. An ID is the payment's number as a UUID, so IDs
// ascend like those of version 7. A hash picks one of 10,000 customers. A value has about 200
// bytes.
const selectPayments = `
	SELECT id, customer, format(
		'{"id":"%s","customer":"%s","amount":"%s.00","currency":"EUR","iban":"DE89370400440532013000","reference":"%s"}',
		id, customer, n % 1000, md5(n::text)) AS value
	FROM generate_series($1::int, $2::int) AS n,
		LATERAL (SELECT lpad(to_hex(n), 32, '0')::uuid AS id, 'customer-' || abs(hashint4(n) % 10000) AS customer) AS named`

func paymentID(n int) string { return fmt.Sprintf("00000000-0000-0000-0000-%012x", n) }

func paymentNumber(id string) (int, error) {
	n, err := strconv.ParseInt(id[strings.LastIndex(id, "-")+1:], 16, 32)
	return int(n), err
}

// insertPayments inserts the payments from 0 on. In insert, a query named payments has the rows,
// and $3 is the destination. It leaves the statistics current and no dirty pages, as after a long
// outage.
func insertPayments(ctx context.Context, conn *pgx.Conn, insert, destination string, count int) error {
	for first := 0; first < count; first += paymentsPerTransaction {
		last := min(first+paymentsPerTransaction, count) - 1
		if _, err := conn.Exec(ctx, withPayments(insert), first, last, destination); err != nil {
			return fmt.Errorf("insert payments: %w", err)
		}
	}

	_, err := conn.Exec(ctx, "ANALYZE; CHECKPOINT")
	return err
}

func withPayments(insert string) string { return "WITH payments AS (" + selectPayments + ") " + insert }

// paymentCheck checks the records of a topic against the payments from 0 on.
type paymentCheck struct {
	header  string // that has a payment's ID
	seen    []bool // by the payment's number
	missing int
	latest  map[string]int // the number of each customer's latest payment
}

func newPaymentCheck(header string, count int) *paymentCheck {
	return &paymentCheck{header: header, seen: make([]bool, count), missing: count, latest: make(map[string]int)}
}

// add fails unless a record is a new payment, and follows the earlier ones of its customer.
func (c *paymentCheck) add(r *kgo.Record) error {
	var id string
	for _, h := range r.Headers {
		if h.Key == c.header {
			id = string(h.Value)
		}
	}
	n, err := paymentNumber(id)
	customer := string(r.Key)

	switch {
	case err != nil || n >= len(c.seen) || !strings.HasPrefix(string(r.Value), `{"id":"`+id+`","customer":"`+customer+`"`):
		return fmt.Errorf("record with ID %q, key %q and value %q is no payment", id, r.Key, r.Value)
	case c.seen[n]:
		return fmt.Errorf("payment %d arrived twice", n)
	case n < c.latest[customer]:
		return fmt.Errorf("payment %d of %s arrived after payment %d", n, customer, c.latest[customer])
	}

	c.seen[n] = true
	c.missing--
	c.latest[customer] = n
	return nil
}

// verifyPayments reads a topic until all payments have arrived, each once and in order.
func (e endpoint) verifyPayments(ctx context.Context, topic, header string, count int) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()

	check := newPaymentCheck(header, count)
	err := e.consume(ctx, topic, func(fetches kgo.Fetches) (bool, error) {
		for r := range fetches.RecordsAll() {
			if err := check.add(r); err != nil {
				return false, err
			}
		}
		return check.missing == 0, nil
	})
	if err != nil {
		return fmt.Errorf("with %d of %d payments missing: %w", check.missing, count, err)
	}
	return nil
}
