// Package store has all SQL of the outbox, for PostgreSQL 14 and later.
//
// Each method is one transaction, which it sends in a single write and which needs no session
// state. So the methods work through PgBouncer, and no transaction waits for a process that is
// paused. For the same reason, no statement that changes rows returns a large result, whose reader
// could stall it.
//
// All times are those of the database's clock.
package store

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	// transactionTimeout limits a transaction, and resendTimeout one that may change millions of
	// rows.
	transactionTimeout = 30 * time.Second
	resendTimeout      = time.Hour
)

// Store is a pool of connections to the database of one outbox table. It is safe for concurrent
// use.
type Store struct {
	table Table
	names *strings.Replacer
	pool  *pgxpool.Pool
}

// Open returns a Store that has not connected yet, and that the caller must close. url is a
// PostgreSQL connection string, which the PG* variables complete. No error quotes it.
func Open(url string, table Table) (*Store, error) {
	pool, err := openPool(url)
	if err != nil {
		return nil, err
	}
	return &Store{table: table, names: table.replacer(), pool: pool}, nil
}

// Table returns the table that was passed to Open.
func (s *Store) Table() Table { return s.table }

// Close closes the connections.
func (s *Store) Close() { s.pool.Close() }

// settingsSQL makes a transaction independent of the database's defaults.
//
//   - A synchronous commit also makes all rows durable that the transaction has read.
//   - A short wait for locks keeps one blocked topic from using up the connections.
//   - A row security policy must fail the query instead of hiding rows.
//   - The statistics usually say that no row is pending. With a backlog, every plan but the scan of
//     a partial index would read all of it for each round. The cost of a disabled plan would start
//     JIT.
const settingsSQL = `SELECT
	set_config('synchronous_commit',
		CASE current_setting('synchronous_commit') WHEN 'remote_apply' THEN 'remote_apply' ELSE 'on' END, true),
	set_config('statement_timeout', $1, true), set_config('lock_timeout', '2s', true),
	set_config('row_security', 'off', true),
	set_config('enable_seqscan', 'off', true), set_config('enable_bitmapscan', 'off', true),
	set_config('jit', 'off', true),
	set_config('bytea_output', 'hex', true), set_config('datestyle', 'ISO', true)`

// transaction collects statements, which commit then runs.
type transaction struct {
	store   *Store
	timeout time.Duration
	batch   pgx.Batch
}

func (s *Store) begin(timeout time.Duration) *transaction {
	tx := &transaction{store: s, timeout: timeout}
	tx.batch.Queue("BEGIN ISOLATION LEVEL READ COMMITTED")
	tx.batch.Queue(settingsSQL, strconv.FormatInt(timeout.Milliseconds(), 10))
	return tx
}

// add appends a statement, which can use the placeholders {outbox} and {topics}.
func (tx *transaction) add(sql string, arguments ...any) *pgx.QueuedQuery {
	return tx.batch.Queue(tx.store.names.Replace(sql), arguments...)
}

// addCounted appends a statement, and will add the number of its rows to count.
func (tx *transaction) addCounted(count *int64, sql string, arguments ...any) {
	tx.add(sql, arguments...).Exec(func(tag pgconn.CommandTag) error {
		*count += tag.RowsAffected()
		return nil
	})
}

// readOnlyTransaction is PostgreSQL's error code for a write on a replica.
const readOnlyTransaction = "25006"

// commit runs the statements. what names them in an error, after which they may have been
// committed.
func (tx *transaction) commit(ctx context.Context, what string) error {
	ctx, cancel := context.WithTimeout(ctx, tx.timeout)
	defer cancel()

	tx.batch.Queue("COMMIT")
	err := tx.store.pool.SendBatch(ctx, &tx.batch).Close()
	if err == nil {
		return nil
	}

	// After a failover of the database, new connections may reach the new primary.
	if rejected, ok := errors.AsType[*pgconn.PgError](err); ok && rejected.Code == readOnlyTransaction {
		tx.store.pool.Reset()
	}
	return fmt.Errorf("%s: %w", what, explainConnectError(err))
}

// scanOne returns a callback that scans a statement's only row into targets.
func scanOne(targets ...any) func(pgx.Row) error {
	return func(row pgx.Row) error { return row.Scan(targets...) }
}

// collect returns a callback that stores a statement's rows in list.
func collect[T any](list *[]T, scan pgx.RowToFunc[T]) func(pgx.Rows) error {
	return func(rows pgx.Rows) (err error) {
		*list, err = pgx.CollectRows(rows, scan)
		return err
	}
}
