package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

const (
	// enough is how many payments the test awaits in each state before it loses the site.
	enough = 5
	// refusedCustomers matches those whose payments the provider fails to charge before a loss.
	refusedCustomers = "[0-2]$"
)

// loss describes the latest loss of the first site.
type loss struct {
	time           time.Time // no relay marks a row for the lost site after it
	backlog        int       // the queue's lag on the lost site
	ends           []logEnd
	sent, uncopied keySet
}

// loseSite brings payments into each state that a failover must handle, and then kills prod:
//
//   - copied, but still in the queue
//   - booked and charged, but not copied
//   - marked as sent, but neither copied nor processed
func (w *world) loseSite(ctx context.Context) error {
	if err := w.copyBacklog(ctx); err != nil {
		return err
	}

	if err := w.copier.Kill(); err != nil {
		return err
	}
	if err := w.awaitProcessed(ctx, time.Now()); err != nil {
		return err
	}

	if err := killAll(w.workers()...); err != nil {
		return err
	}
	if err := w.awaitSent(ctx, time.Now(), ""); err != nil {
		return err
	}

	queue, err := w.describeGroup(ctx, chargerGroup)
	if err != nil {
		return err
	}
	w.tally.loss = loss{backlog: queue.Lag}
	if err := w.allOf(w.prod).Kill(); err != nil {
		return err
	}
	if err := w.requireFailedStatus(ctx, "the relays use a lost site"); err != nil {
		return err
	}
	return w.providerDB.exec(ctx, "ALTER TABLE charges DROP CONSTRAINT outage")
}

// copyBacklog makes the provider fail for some customers, and waits until the standby has their
// payments. Those stay in the queue while other customers' later ones are charged.
func (w *world) copyBacklog(ctx context.Context) error {
	err := w.providerDB.exec(ctx, "ALTER TABLE charges ADD CONSTRAINT outage CHECK (customer !~ '"+refusedCustomers+"') NOT VALID")
	if err != nil {
		return err
	}
	if err := w.awaitSent(ctx, time.Now(), refusedCustomers); err != nil {
		return err
	}
	return w.awaitCheckpoint(ctx)
}

// sentKeys returns the sent payments that were saved after a time, for the customers that match a
// regular expression.
func (w *world) sentKeys(ctx context.Context, since time.Time, customers string) (keySet, error) {
	return w.shopDB.keys(ctx,
		"SELECT idempotency_key FROM oncemq_outbox WHERE outcome = 'sent' AND created_at > $1 AND key ~ $2", since, customers)
}

func (w *world) processedKeys(ctx context.Context) (booked, charged keySet, _ error) {
	booked, ledgerErr := w.ledgerDB.keys(ctx, "SELECT idempotency_key FROM bookings")
	charged, providerErr := w.providerDB.keys(ctx, "SELECT coalesce(idempotency_key, '') FROM charges")
	return booked, charged, errors.Join(ledgerErr, providerErr)
}

func (w *world) awaitSent(ctx context.Context, since time.Time, customers string) error {
	return w.Await(ctx, "the relays to send new payments", func(ctx context.Context) error {
		sent, err := w.sentKeys(ctx, since, customers)
		if err == nil && len(sent) < enough {
			return fmt.Errorf("%d are sent", len(sent))
		}
		return err
	})
}

func (w *world) awaitProcessed(ctx context.Context, since time.Time) error {
	return w.Await(ctx, "the workers to process new payments", func(ctx context.Context) error {
		sent, err := w.sentKeys(ctx, since, "")
		if err != nil {
			return err
		}
		booked, charged, err := w.processedKeys(ctx)
		if err == nil && len(sent.and(booked).and(charged)) < enough {
			return fmt.Errorf("%d are sent, %d booked and %d charged", len(sent), len(sent.and(booked)), len(sent.and(charged)))
		}
		return err
	})
}

// measureLoss compares the promoted topic with the databases before any client starts. It fails
// unless payments are really in each state that loseSite has aimed for.
func (w *world) measureLoss(ctx context.Context, ends []logEnd) error {
	sent, err := w.sentKeys(ctx, time.Time{}, "")
	if err != nil {
		return err
	}
	booked, charged, err := w.processedKeys(ctx)
	if err != nil {
		return err
	}
	copied, err := w.storedKeys(ctx, w.standby)
	if err != nil {
		return err
	}

	l := &w.tally.loss
	l.time = time.Now()
	l.ends = ends
	l.sent = sent
	l.uncopied = sent.without(copied)

	unprocessed := len(l.uncopied.without(booked).without(charged))
	processed := len(l.uncopied.and(booked).and(charged))
	copiedBacklog := len(copied.without(charged))
	w.Logf("prod is lost: %d sent payments are uncopied (%d processed, %d untouched), and the queue has %d (%d copied)",
		len(l.uncopied), processed, unprocessed, l.backlog, copiedBacklog)
	if min(unprocessed, processed, l.backlog, copiedBacklog) == 0 {
		return errors.New("the loss of the site has left no payment in one of these states")
	}

	w.tally.uncopied += len(l.uncopied)
	w.tally.backlog += l.backlog
	return nil
}

// countResent waits until the relays use the promoted topic, and counts the rows that they have
// made pending again.
func (w *world) countResent(ctx context.Context) error {
	if err := w.awaitRelaysOnActiveSite(ctx); err != nil {
		return err
	}
	later, err := w.shopDB.keys(ctx, "SELECT idempotency_key FROM oncemq_outbox WHERE outcome IS NULL OR done_at > $1", w.tally.loss.time)
	w.tally.resent += len(later.and(w.tally.loss.sent))
	return err
}
