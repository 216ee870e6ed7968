package main

// This file returns the shop's database to an earlier state, while the relays keep running. In that
// state rows are pending which the topic has by now, and the later payments are missing.

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/oncemq/oncemq/internal/testutil/pgtest"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

const pendingSQL = "SELECT idempotency_key FROM oncemq_outbox WHERE outcome IS NULL"

// ageSQL makes a dump older than the window of the topic's keys. It leaves out the later half of the
// pending rows, so that one restore has rows of both kinds.
const ageSQL = `
	UPDATE oncemq_outbox SET
		created_at = created_at - interval '40 days',
		first_sent_at = first_sent_at - interval '40 days',
		done_at = done_at - interval '40 days'
	WHERE created_at <= (SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY created_at) FROM oncemq_outbox WHERE outcome IS NULL);
	UPDATE oncemq_outbox_topics SET confirmed_at = confirmed_at - interval '40 days'`

// awaitPending waits until a copy of the shop's database would have rows to send.
func (w *world) awaitPending(ctx context.Context) error {
	return w.Await(ctx, "pending rows", func(ctx context.Context) error {
		untried, err := w.shopDB.keys(ctx, pendingSQL+" AND first_sent_at IS NULL")
		if err == nil && len(untried) < 2*enough {
			return fmt.Errorf("%d are pending", len(untried))
		}
		return err
	})
}

func (w *world) runPostgresProgram(ctx context.Context, name string, args ...string) error {
	program, err := pgtest.Program(name)
	if err == nil {
		_, err = w.Output(ctx, with([]string{program}, args...)...)
	}
	return err
}

// dumpDatabase pauses both relays for the dump, so that it has pending rows.
func (w *world) dumpDatabase(ctx context.Context) error {
	dump := func(ctx context.Context) error {
		if err := w.awaitPending(ctx); err != nil {
			return err
		}
		return w.runPostgresProgram(ctx, "pg_dump", "--format=custom", "--file="+w.Path("shop.dump"), "--dbname="+w.shopDB.url)
	}

	return chaos.Pause(w.relays[0]).Inject(ctx, func(ctx context.Context) error { return chaos.Pause(w.relays[1]).Inject(ctx, dump) })
}

// restoreDatabase replaces the shop's database with its aged dump. The relays must send the young
// pending rows again, and must leave exactly the old ones to an operator.
func (w *world) restoreDatabase(ctx context.Context) error {
	w.Logf("restoring the shop's database from an old dump")
	restored := database{server: w.shopDB.server}
	if err := restored.create(ctx, ""); err != nil {
		return err
	}
	if err := w.runPostgresProgram(ctx, "pg_restore", "--single-transaction", "--dbname="+restored.url, w.Path("shop.dump")); err != nil {
		return err
	}
	if err := restored.exec(ctx, ageSQL); err != nil {
		return err
	}

	old, oldErr := restored.keys(ctx, pendingSQL+" AND created_at < $1", w.started)
	pending, pendingErr := restored.keys(ctx, pendingSQL)
	if err := errors.Join(oldErr, pendingErr); err != nil {
		return err
	}

	if err := w.rollBackDatabase(ctx, func(ctx context.Context) error { return w.shopDB.replaceWith(ctx, restored) }); err != nil {
		return err
	}

	unknown, err := w.shopDB.keys(ctx, "SELECT idempotency_key FROM oncemq_outbox WHERE outcome = 'unknown'")
	if err != nil {
		return err
	}
	if len(old) == 0 || len(old) == len(pending) || len(unknown) != len(old) || len(old.without(unknown)) > 0 {
		return fmt.Errorf("%d of the dump's %d pending rows are older than the window: %v, but these are unknown: %v", len(old), len(pending), old, unknown)
	}
	w.tally.unknown += len(unknown)

	if err := w.requireFailedStatus(ctx, "rows are unknown"); err != nil {
		return err
	}

	// The operator dismisses them. The final check finds out whether the topic really has them.
	return w.shopDB.exec(ctx, "DELETE FROM oncemq_outbox WHERE outcome = 'unknown'")
}

// replaceWith drops db, and gives its name to another database of its server.
func (db *database) replaceWith(ctx context.Context, other database) error {
	own, ownErr := url.Parse(db.url)
	others, otherErr := url.Parse(other.url)
	if err := errors.Join(ownErr, otherErr); err != nil {
		return err
	}

	admin := database{url: db.server.URL("postgres")}
	if err := admin.exec(ctx, fmt.Sprintf("DROP DATABASE %s WITH (FORCE)", own.Path[1:])); err != nil {
		return err
	}
	return admin.exec(ctx, fmt.Sprintf("ALTER DATABASE %s RENAME TO %s", others.Path[1:], own.Path[1:]))
}

// copyDatabase makes a replica that gets no later commit. The relays are stopped for a promotion, so
// the replica has pending rows, and still has the IDs of the lost site.
func (w *world) copyDatabase(ctx context.Context) error {
	if err := w.awaitPending(ctx); err != nil {
		return err
	}

	return w.InTime(ctx, func(ctx context.Context) (err error) {
		if w.shopReplica, err = w.shopDB.server.Backup(ctx); err == nil {
			w.closeServerAtEnd(w.shopReplica, fmt.Sprint("shop-replica-", time.Now().Format("150405")))
		}
		return err
	})
}

// failOverDatabase lets the replica take over. The relays must follow the promotion a second time.
func (w *world) failOverDatabase(ctx context.Context) error {
	w.Logf("failing the shop's database over to a replica that lags")
	return w.rollBackDatabase(ctx, func(ctx context.Context) error {
		if err := w.shopDB.server.Kill(); err != nil {
			return err
		}
		w.shopDB.server = w.shopReplica
		return w.InTime(ctx, w.shopDB.server.Restart)
	})
}

// rollBackDatabase returns the shop's database to an earlier state with replace, and waits until that
// has no pending row.
//
// A payment that the database forgets before it is sent is gone, whatever a relay does. So all rows
// are sent first, and the final check can require each forgotten payment exactly once.
func (w *world) rollBackDatabase(ctx context.Context, replace chaos.Step) error {
	// These payments are in no copy of the database.
	if err := w.awaitSent(ctx, time.Now(), ""); err != nil {
		return err
	}
	if err := chaos.Steps(ctx, w.stopShops, w.awaitAllSent); err != nil {
		return err
	}
	committed, err := w.readPayments(ctx)
	if err != nil {
		return err
	}

	if err := replace(ctx); err != nil {
		return err
	}
	if err := w.recallPayments(ctx, committed); err != nil {
		return err
	}

	if err := w.awaitAllSent(ctx); err != nil {
		return err
	}
	return startAll(ctx, w.shops...)
}

// recallPayments puts the forgotten payments back into the shop's own tables, and not into its outbox.
// The final check thus stays the same, and the shops continue each customer's sequence.
func (w *world) recallPayments(ctx context.Context, committed []payment) error {
	const payments = "jsonb_to_recordset($1) AS p (key text, customer text, sequence integer, cents integer)"

	err := w.shopDB.exec(ctx, "INSERT INTO customers SELECT customer, max(sequence) FROM "+payments+
		" GROUP BY customer ON CONFLICT (customer) DO UPDATE SET payments = excluded.payments", committed)
	if err != nil {
		return err
	}

	forgotten, err := query(ctx, &w.shopDB, pgx.RowTo[string],
		"INSERT INTO payments SELECT * FROM "+payments+" ON CONFLICT (id) DO NOTHING RETURNING id", committed)
	if err == nil && len(forgotten) == 0 {
		return errors.New("the shop's database has forgotten no payment")
	}
	w.tally.forgotten += len(forgotten)
	return err
}
