//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"

	"github.com/jackc/pgx/v5"

	"github.com/oncemq/oncemq/internal/outbox/store"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
)

// outboxBench is a PostgreSQL server that all subjects of a row share.
type outboxBench struct {
	*session
	*outboxSuite
	postgres *pgtest.Server
}

// withPostgres calls f with a new server. It has PostgreSQL's default settings, including fsync,
// and the WAL level that Debezium needs.
func (b *outboxSuite) withPostgres(ctx context.Context, s *session, f func(*outboxBench) error) error {
	postgres, err := pgtest.Start(ctx, pgtest.Options{Settings: map[string]string{"wal_level": "logical"}})
	if err != nil {
		return err
	}
	return errors.Join(f(&outboxBench{session: s, outboxSuite: b, postgres: postgres}), postgres.Close())
}

// database is a database of the server, and a connection to it.
type database struct {
	*pgx.Conn
	name, url string
}

func (b *outboxBench) newDatabase(ctx context.Context, schema string) (*database, error) {
	name, err := b.postgres.CreateDatabase(ctx)
	if err != nil {
		return nil, err
	}
	db := &database{name: name, url: b.postgres.URL(name)}
	if db.Conn, err = pgx.Connect(ctx, db.url); err != nil {
		return nil, err
	}

	if _, err := db.Exec(ctx, schema); err != nil {
		return nil, errors.Join(fmt.Errorf("create the tables: %w", err), db.Close(ctx))
	}
	return db, nil
}

// withOutbox calls f with a new database that has the relay's tables. It then drops the database,
// so that no autovacuum of it disturbs the next run.
func (b *outboxBench) withOutbox(ctx context.Context, f func(*database) error) error {
	schema, err := exec.CommandContext(ctx, b.cfg.binary, "outbox", "schema").Output()
	if err != nil {
		return fmt.Errorf("print the outbox's schema: %w", err)
	}
	db, err := b.newDatabase(ctx, string(schema))
	if err != nil {
		return err
	}

	return errors.Join(f(db), db.Close(ctx), b.dropDatabase(ctx, db.name))
}

func (b *outboxBench) dropDatabase(ctx context.Context, name string) error {
	conn, err := pgx.Connect(ctx, b.postgres.URL("postgres"))
	if err != nil {
		return err
	}

	_, err = conn.Exec(ctx, "DROP DATABASE "+name+" WITH (FORCE)")
	return errors.Join(err, conn.Close(ctx))
}

// insertOutbox is an argument of insertPayments, whose destination is a topic.
const insertOutbox = "INSERT INTO oncemq_outbox (topic, idempotency_key, key, value) SELECT $3, id, customer, value FROM payments"

// isRelayed reports whether none of a number of payments is pending. It looks at the last one
// first, because a search for pending rows would compete with the relay.
func (db *database) isRelayed(ctx context.Context, count int) (relayed bool, err error) {
	const query = `SELECT CASE WHEN outcome IS NULL THEN false ELSE NOT EXISTS (SELECT FROM oncemq_outbox WHERE outcome IS NULL) END
		FROM oncemq_outbox WHERE topic = $1 AND idempotency_key = $2`

	err = db.QueryRow(ctx, query, topicName, paymentID(count-1)).Scan(&relayed)
	return relayed, err
}

func (db *database) awaitRelayed(ctx context.Context, count int) error {
	return await(ctx, "the relay", pollInterval, func() (bool, error) { return db.isRelayed(ctx, count) })
}

// verifySent fails unless the outbox has a number of sent rows, and no others.
func (db *database) verifySent(ctx context.Context, count int) error {
	var sent, all int
	err := db.QueryRow(ctx, "SELECT count(*) FILTER (WHERE outcome = 'sent'), count(*) FROM oncemq_outbox").Scan(&sent, &all)
	if err == nil && (sent != count || all != count) {
		err = fmt.Errorf("%d of %d rows are sent, want %d", sent, all, count)
	}
	return err
}

func (db *database) openStore() (_ *store.Store, closeStore func(), _ error) {
	table, err := store.ParseTable(store.DefaultTable)
	if err != nil {
		return nil, nil, err
	}

	pool, err := store.Open(db.url)
	if err != nil {
		return nil, nil, err
	}
	return pool.Store(table), pool.Close, nil
}
