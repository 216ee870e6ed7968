package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

// payment is a row of the shop, the ledger or the provider, or a record.
type payment struct {
	Key      string `json:"key"` // the idempotency key
	Customer string `json:"customer"`
	Sequence int    `json:"sequence"` // counts the customer's payments in the order of their commits
	Cents    int    `json:"cents"`
}

// balance is a row of the ledger's balances.
type balance struct {
	Customer string
	Cents    int
}

// books has what a run has left behind. Records, Bookings and Charges are in their stored order.
type books struct {
	Payments, Records, Bookings, Charges []payment
	Balances                             []balance
	// Leftovers describe the dead letters and whatever else needs an operator.
	Leftovers []string
	// Concealed has the keys of sent payments that the topic lacked when `oncemq outbox status`
	// succeeded.
	Concealed []string
}

// group is the output of `oncemq group describe`.
type group struct {
	Lag        int
	Partitions []struct {
		Topic string
		Lag   *int // nil without a commit
		End   *int `json:"end_offset"`
	}
}

func (w *world) describeGroup(ctx context.Context, name string) (described group, err error) {
	err = w.Await(ctx, "a description of "+name, func(ctx context.Context) error {
		described, err = chaos.Object[group](ctx, w.Run, "group", "describe", name, "--profile", w.active.name)
		return err
	})
	return described, err
}

// finished counts the partitions of the topic in which the group has nothing left to do.
func (g group) finished() (count int) {
	isZero := func(n *int) bool { return n != nil && *n == 0 }
	for _, p := range g.Partitions {
		if p.Topic == topic && (isZero(p.Lag) || isZero(p.End)) {
			count++
		}
	}
	return count
}

// drain stops the shops, and waits until the relays and the groups have no work left. It does not
// wait for the books to agree, so that a lost payment is a violation and not a timeout.
func (w *world) drain(ctx context.Context) error {
	w.Logf("stopping the shops")
	if err := chaos.Steps(ctx, w.stopShops, w.awaitAllSent); err != nil {
		return err
	}

	for _, name := range []string{bookkeeperGroup, chargerGroup} {
		err := w.Await(ctx, name+" to finish", func(ctx context.Context) error {
			described, err := w.describeGroup(ctx, name)
			if err == nil && described.finished() < partitions {
				return fmt.Errorf("%d partitions are finished, and the lag is %d", described.finished(), described.Lag)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return killAll(w.workers()...)
}

func (w *world) stopShops(ctx context.Context) error {
	if err := stopAll(ctx, w.shops...); err != nil {
		return err
	}
	return w.awaitNone(ctx, "the shops' last commits", "SELECT query FROM pg_stat_activity WHERE application_name = 'shop'")
}

// awaitAllSent waits until each row has an outcome that refers to the active topic.
func (w *world) awaitAllSent(ctx context.Context) error {
	if err := w.awaitRelaysOnActiveSite(ctx); err != nil {
		return err
	}
	return w.awaitNone(ctx, "the relays to send all rows", pendingSQL)
}

func (w *world) readPayments(ctx context.Context) ([]payment, error) {
	return query(ctx, &w.shopDB, pgx.RowToStructByPos[payment], "SELECT id, customer, sequence, cents FROM payments")
}

// readBooks also saves the books as books.json, because the databases do not outlast the run.
func (w *world) readBooks(ctx context.Context) (books, error) {
	var b books
	var errs [6]error
	const columns = "SELECT coalesce(idempotency_key, ''), customer, sequence, cents FROM "
	scan := pgx.RowToStructByPos[payment]
	b.Payments, errs[0] = w.readPayments(ctx)
	b.Records, errs[1] = w.readTopic(ctx, w.active, topic)
	b.Bookings, errs[2] = query(ctx, &w.ledgerDB, scan, columns+"bookings ORDER BY id")
	b.Charges, errs[3] = query(ctx, &w.providerDB, scan, columns+"charges ORDER BY id")
	b.Balances, errs[4] = query(ctx, &w.ledgerDB, pgx.RowToStructByPos[balance], "SELECT customer, cents FROM balances")
	b.Leftovers, errs[5] = w.readLeftovers(ctx)
	b.Concealed = w.statuses.concealed
	if err := errors.Join(errs[:]...); err != nil {
		return b, err
	}

	text, err := json.MarshalIndent(b, "", " ")
	if err != nil {
		return b, err
	}
	return b, os.WriteFile(w.Path("books.json"), text, 0o644)
}

func (w *world) readLeftovers(ctx context.Context) ([]string, error) {
	leftovers, err := query(ctx, &w.ledgerDB, pgx.RowTo[string], "SELECT 'unbooked record ' || position || ': ' || reason FROM unbooked_records")
	if err != nil {
		return nil, err
	}

	deadLetters, err := w.readTopic(ctx, w.active, deadLetterTopic)
	if err != nil {
		return nil, err
	}
	for _, deadLetter := range deadLetters {
		leftovers = append(leftovers, fmt.Sprint("dead letter ", deadLetter))
	}

	problem, err := w.auditStatus(ctx)
	if problem != "" {
		leftovers = append(leftovers, problem)
	}
	return leftovers, err
}

// storedKeys returns the keys of the payments in a site's topic.
func (w *world) storedKeys(ctx context.Context, s *site) (keySet, error) {
	records, err := w.readTopic(ctx, s, topic)
	stored := keySet{}
	for _, record := range records {
		stored[record.Key] = true
	}
	return stored, err
}

// readTopic returns the payments of each partition in their order. A record that is no payment gets
// fields that match none.
func (w *world) readTopic(ctx context.Context, s *site, name string, flags ...string) ([]payment, error) {
	records, err := chaos.Objects[struct {
		Headers      []string
		Key, Payload string
	}](ctx, w.Run, with([]string{"consume", name, "-e", "--profile", s.name}, flags...)...)

	payments := make([]payment, len(records))
	for i, record := range records {
		p := &payments[i]
		if json.Unmarshal([]byte(record.Payload), p) != nil || p.Customer != record.Key {
			*p = payment{Customer: fmt.Sprintf("key %q, value %q", record.Key, record.Payload)}
		}
		for header := range slices.Chunk(record.Headers, 2) {
			if header[0] == "idempotency-key" {
				p.Key = header[1]
			}
		}
	}
	return payments, err
}
